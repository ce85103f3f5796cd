//! The REST API, without a network.

use axum::body::{Body, to_bytes};
use axum::http::{Method, Request, Response};
use serde_json::{Value, json};

use super::*;

const ACCOUNT: &str = "/client/v4/accounts/00000000000000000000000000000001/pubsub/namespaces";

/// A request of a test.
pub(super) struct Ask<'a> {
    method: Method,
    path: String,
    body: Value,
    headers: Vec<(&'static str, &'a str)>,
}

pub(super) fn ask(method: Method, path: &str, body: Value) -> Ask<'static> {
    Ask { method, path: format!("{ACCOUNT}{path}"), body, headers: Vec::new() }
}

/// A request with `path` right below the API's base.
pub(super) fn ask_at_base(method: Method, path: &str, body: Value) -> Ask<'static> {
    Ask { path: format!("/client/v4{path}"), ..ask(method, "", body) }
}

pub(super) fn get(path: &str) -> Ask<'static> {
    ask(Method::GET, path, Value::Null)
}

impl World {
    async fn answer(&self, ask: Ask<'_>) -> Response<Body> {
        let mut request = Request::builder().method(ask.method).uri(ask.path);
        if !ask.headers.iter().any(|(name, _)| *name == "authorization") {
            request = request.header("authorization", format!("Bearer {}", self.token));
        }
        for (name, text) in ask.headers {
            request = request.header(name, text);
        }
        let body = if ask.body.is_null() { Body::empty() } else { Body::from(ask.body.to_string()) };
        respond(&self.service, request.body(body).unwrap()).await
    }

    /// The result for the holder of `token`, or the message of the error.
    pub(super) async fn rest_as(&self, token: &str, ask: Ask<'_>) -> Result<Value, String> {
        let bearer = format!("Bearer {token}");
        match self.rest(Ask { headers: vec![("authorization", &bearer)], ..ask }).await {
            (200, mut envelope) => Ok(envelope["result"].take()),
            (_, envelope) => Err(envelope["errors"][0]["message"].as_str().unwrap().to_owned()),
        }
    }

    /// The status and the envelope.
    pub(super) async fn rest(&self, ask: Ask<'_>) -> (u16, Value) {
        let response = self.answer(ask).await;
        let status = response.status().as_u16();
        let envelope = to_bytes(response.into_body(), usize::MAX).await.unwrap();
        let envelope: Value = serde_json::from_slice(&envelope).unwrap();
        assert_eq!(envelope["success"], json!(status == 200), "{envelope}");
        (status, envelope)
    }

    pub(super) async fn done(&self, ask: Ask<'_>) -> Value {
        let (status, mut envelope) = self.rest(ask).await;
        assert_eq!(status, 200, "{envelope}");
        envelope["result"].take()
    }
}

#[tokio::test]
async fn namespaces_and_brokers() {
    let world = World::new().await;
    let made = world.done(ask(Method::POST, "", json!({"name": "My-Namespace", "description": "first"}))).await;
    assert_eq!((&made["name"], &made["description"]), (&json!("my-namespace"), &json!("first")));
    assert_eq!(world.done(get("")).await, json!([made]));
    assert_eq!(world.done(get("/my-namespace")).await, made);
    let broker = json!({"name": "b", "expiration": 0.5, "on_publish": {"url": "https://hook.example"}});
    let broker = world.done(ask(Method::POST, "/my-namespace/brokers", broker)).await;
    assert_eq!(broker["endpoint"], "mqtts://b.my-namespace.example.com:8883");
    assert_eq!(
        (&broker["auth_type"], &broker["authType"], &broker["limits"]),
        (&json!("TOKEN"), &json!("TOKEN"), &json!({}))
    );
    assert_eq!((&broker["expiration"], &broker["on_publish"]), (&json!(1), &json!({"url": "https://hook.example"})));
    let change = json!({"description": "mine", "expiration": null, "on_publish": null, "limits": {"retain": false}});
    let changed = world.done(ask(Method::PATCH, "/my-namespace/brokers/b", change)).await;
    assert_eq!((&changed["description"], &changed["expiration"]), (&json!("mine"), &Value::Null));
    assert_eq!((changed.get("on_publish"), &changed["limits"]), (None, &json!({"retain": "off"})));
    let same = world.done(ask(Method::PATCH, "/my-namespace/brokers/b", json!({}))).await;
    assert_eq!((&same["description"], &same["limits"]), (&changed["description"], &changed["limits"]));
    assert_eq!(world.done(get("/my-namespace/brokers")).await, json!([same]));
    let (status, held) = world.rest(ask(Method::DELETE, "/my-namespace", Value::Null)).await;
    assert_eq!((status, &held["errors"][0]["code"]), (409, &json!(1012)));
    for gone in ["/my-namespace/brokers/b", "/my-namespace"] {
        assert_eq!(world.done(ask(Method::DELETE, gone, Value::Null)).await, Value::Null);
        assert_eq!(world.rest(get(gone)).await.0, 404);
    }
}

#[tokio::test]
async fn credentials_and_their_revocations() {
    let world = World::with_broker().await;
    let path = |rest: &str| format!("/demo/brokers/hello/{rest}");
    let issued = world.done(get(&path("credentials?type=TOKEN&topicAcl="))).await;
    assert_eq!(issued.as_object().unwrap().len(), 1);
    let issued =
        world.done(get(&path("credentials?number=1&type=token&clientid=z%20z&clientId=a+a&expiration=-1"))).await;
    let limited = world.done(get(&path("credentials?clientid=c&topicAcl=sensors/+/temp"))).await;
    let now = rookery_base::clock::Clock::wall(&SystemClock);
    let limited = Verifier::new().verify(&world.metadata.view(), None, limited["c"].as_str().unwrap(), now).unwrap();
    assert!(limited.acl.may_publish("sensors/1/temp") && !limited.acl.may_publish("sensors"));
    let issued_to_odd_name = world.answer(get(&path("credentials?clientid=modified_on"))).await;
    assert_eq!(issued_to_odd_name.headers().get("etag"), None, "headers are logged");
    for client in ["z z", "a a"] {
        let verified =
            Verifier::new().verify(&world.metadata.view(), None, issued[client].as_str().unwrap(), now).unwrap();
        assert_eq!((&*verified.client_id, verified.expires), (client, None));
    }
    let revoked = world.done(ask(Method::POST, &path("revocations?jti=a+a&jti=z+z"), Value::Null)).await;
    assert_eq!(revoked["client_ids"], json!(["a a", "z z"]));
    let (_, listed) = world.rest(get(&path("revocations?page=2&per_page=1"))).await;
    assert_eq!(listed["result"].as_array().map(Vec::len), Some(1));
    assert_eq!(
        listed["result_info"],
        json!({"page": 2, "per_page": 1, "count": 1, "total_count": 2, "total_pages": 2})
    );
    let withdrawn = world.done(ask(Method::DELETE, &path("revocations?jti=a+a&jti=nobody"), Value::Null)).await;
    assert_eq!(withdrawn["not_revoked"], json!(["nobody"]));
    let (_, listed) = world.rest(get(&path("revocations"))).await;
    assert_eq!((&listed["result"][0]["client_id"], &listed["result_info"]["total_count"]), (&json!("z z"), &json!(1)));
    let keys = world.done(get(&path("publickeys"))).await;
    assert_eq!((keys["keys"].as_array().map(Vec::len), &keys["keys"][0]["use"]), (Some(2), &json!("sig")));
    for _ in 0..2 {
        let revoke = ask(Method::POST, &path("revocations?jti=c"), Value::Null);
        let revoked = world.done(Ask { headers: vec![("idempotency-key", "k")], ..revoke }).await;
        assert_eq!(revoked["client_ids"], json!(["c"]), "a repeated request has the same answer");
    }
}

#[tokio::test]
async fn bad_input_is_refused_with_the_name_of_the_field() {
    let world = World::with_broker().await;
    let post = |path: &str, body: Value| ask(Method::POST, path, body);
    for (asked, status, code, named) in [
        (post("", json!({"name": "a", "colour": "red"})), 400, 1000, "\"colour\""),
        (post("", json!({"description": "no name"})), 400, 1000, "name is missing"),
        (post("", json!({"name": 5})), 400, 1000, "name must be a string"),
        (post("", json!({"name": "no_good"})), 400, 1000, "a name has only"),
        (post("", json!({"name": "demo"})), 400, 1011, "demo already exists"),
        (post("", json!(["name"])), 400, 1001, "JSON object"),
        (post("/demo/brokers", json!({"name": "b", "expiration": 0})), 400, 1000, "expiration must be"),
        (
            post("/demo/brokers", json!({"name": "b", "on_publish": {"url": "ftp://x"}})),
            400,
            1000,
            "on_publish must be",
        ),
        (post("/demo/brokers", json!({"name": "b", "limits": {"no_such": 1}})), 400, 1000, "no_such"),
        (get("/demo/brokers/hello/credentials?number=101"), 400, 1000, "number must be"),
        (get("/demo/brokers/hello/credentials?expirations=5"), 400, 1000, "\"expirations\""),
        (get("/demo/brokers/hello/credentials?expiration=1d"), 400, 1000, "expiration must be"),
        (get("/demo/brokers/hello/credentials?expiration="), 400, 1000, "expiration must be"),
        (get("/demo/brokers/hello/credentials?type=SASL"), 400, 1000, "type must be TOKEN, PASSWORD or MTLS"),
        (get("/demo/brokers/hello/credentials?clientid=%FF"), 400, 1000, "%FF"),
        (post("/demo/brokers/hello/revocations", Value::Null), 400, 1000, "jti is missing"),
        (post("/demo/brokers/hello/revocations?jti=", Value::Null), 400, 1000, "jti: "),
        (get("/demo/brokers/nobody"), 404, 1010, "\"nobody\""),
        (get("//brokers/hello"), 400, 1000, "namespace is missing"),
        (get("/demo/colours"), 404, 7000, "/demo/colours"),
        (ask(Method::PUT, "/demo", json!({})), 405, 7001, "GET or DELETE or PATCH, not PUT"),
    ] {
        let what = format!("{} {} {}", asked.method, asked.path, asked.body);
        let (found, envelope) = world.rest(asked).await;
        assert_eq!((found, &envelope["errors"][0]["code"]), (status, &json!(code)), "{what}: {envelope}");
        let message = envelope["errors"][0]["message"].as_str().unwrap();
        assert!(message.contains(named), "{what}: {message}");
        assert_eq!(envelope["result"], Value::Null);
    }
    let allowed = world.answer(ask(Method::PUT, "/demo", json!({}))).await;
    assert_eq!(allowed.headers()["allow"], "GET, DELETE, PATCH");
}

#[tokio::test]
async fn an_account_of_the_path_hides_the_others() {
    let world = World::with_broker().await;
    let memberships = Ask { path: "/client/v4/memberships?page=1".to_owned(), ..get("") };
    let accounts = world.done(memberships).await;
    let names: Vec<_> = accounts.as_array().unwrap().iter().map(|one| &one["account"]["name"]).collect();
    assert_eq!(names, ["default", "other"]);
    let of = |account: &str, rest: &str| Ask {
        path: format!("/client/v4//accounts/{account}/pubsub/namespaces{rest}"),
        ..get("")
    };
    assert_eq!(world.done(of(&AccountId(2).to_string(), "")).await, json!([]));
    assert_eq!(world.rest(of(&AccountId(2).to_string(), "/demo")).await.0, 404);
    assert_eq!(world.done(of(&AccountId(1).to_string(), "/demo")).await["name"], "demo");
    assert_eq!(world.rest(of(&AccountId(3).to_string(), "")).await.0, 404);
    assert_eq!(world.rest(of("mine", "")).await.0, 400);
    let other = World::token_of(&world.metadata, Scope::Account(AccountId(2))).await;
    let world = World { token: other, ..world };
    assert_eq!(world.rest(of(&AccountId(1).to_string(), "/demo")).await.0, 404);
    let world = World { token: "wrong".to_owned(), ..world };
    assert_eq!(world.rest(get("")).await.0, 403);
    let world = World { token: String::new(), ..world };
    assert_eq!(world.rest(get("")).await.0, 401);
    let head = world.answer(Ask { method: Method::HEAD, ..get("") }).await;
    assert_ne!(head.headers()["content-length"], "0");
}

#[tokio::test]
async fn the_same_request_with_the_same_key_is_carried_out_once() {
    let world = World::new().await;
    let key = vec![("idempotency-key", "my first try")];
    let create = |name: &str| Ask { headers: key.clone(), ..ask(Method::POST, "", json!({"name": name})) };
    let first = world.done(create("a")).await;
    assert_eq!(world.done(create("a")).await, first);
    assert_eq!(world.done(create("b")).await["name"], "b");
    let other = Ask { headers: vec![("idempotency-key", "another")], ..create("a") };
    assert_eq!(world.rest(other).await.0, 400);
    let delete = || Ask { headers: key.clone(), ..ask(Method::DELETE, "/a", Value::Null) };
    for _ in 0..2 {
        world.done(delete()).await;
    }
    let long = "k".repeat(256);
    assert_eq!(world.rest(Ask { headers: vec![("idempotency-key", long.as_str())], ..create("c") }).await.0, 400);
}

#[tokio::test]
async fn of_two_changes_to_what_was_read_one_is_made() {
    let world = World::with_broker().await;
    let path = "/demo/brokers/hello";
    let tag = world.answer(get(path)).await.headers()["etag"].to_str().unwrap().to_owned();
    let update = |tag, text: &str| Ask {
        headers: vec![("if-match", tag)],
        ..ask(Method::PATCH, path, json!({"description": text}))
    };
    assert_eq!(world.done(update(&tag, "first")).await["description"], "first");
    let (status, second) = world.rest(update(&tag, "second")).await;
    assert_eq!((status, &second["errors"][0]["code"]), (412, &json!(1014)));
    assert_eq!(world.done(update("*", "third")).await["description"], "third");
    for (bad, status) in [("first", 400), ("W/\"x\"", 400), ("\"x\"", 412)] {
        assert_eq!(world.rest(update(bad, "never")).await.0, status);
    }
    let current = world.answer(get(path)).await.headers()["etag"].to_str().unwrap().to_owned();
    for (tag, status) in [(&tag, 412), (&current, 200)] {
        let mut keyed = update(tag, "fourth");
        keyed.headers.push(("idempotency-key", "k"));
        assert_eq!(world.rest(keyed).await.0, status, "with another tag it is another request");
    }
    let asked = admin::UpdateBrokerRequest {
        namespace: "demo".into(),
        broker: "hello".into(),
        unchanged_since: tag.trim_matches('"').into(),
        ..<_>::default()
    };
    assert_eq!(world.brokers().update(world.ask(asked)).await.unwrap_err().code(), Code::FailedPrecondition);
    let delete = |tag| Ask { headers: vec![("if-match", tag)], ..ask(Method::DELETE, path, Value::Null) };
    assert_eq!(world.rest(delete(&tag)).await.0, 412);
    let tag = world.answer(get(path)).await.headers()["etag"].to_str().unwrap().to_owned();
    world.done(delete(&tag)).await;
    let create = Ask { headers: vec![("if-match", &*tag)], ..ask(Method::POST, "", json!({"name": "a"})) };
    assert_eq!(world.rest(create).await.0, 400);
}

#[tokio::test]
async fn api_tokens_with_roles() {
    let world = World::with_broker().await;
    let tokens = |method, path: &str, body| Ask { path: format!("/client/v4/tokens{path}"), ..ask(method, "", body) };
    let viewer = json!({"name": "board", "role": "Viewer", "namespace": "demo", "expiration": 60});
    let made = world.done(tokens(Method::POST, "", viewer)).await;
    assert_eq!((&made["role"], &made["namespace"], &made["name"]), (&json!("viewer"), &json!("demo"), &json!("board")));
    let listed = world.done(tokens(Method::GET, "", Value::Null)).await;
    assert_eq!((listed[0]["id"].clone(), listed[0].get("token")), (made["id"].clone(), None));
    assert_eq!((&listed[1]["role"], &listed[1]["expires_on"]), (&json!("admin"), &Value::Null));

    let viewer = World { token: made["token"].as_str().unwrap().to_owned(), ..world };
    assert_eq!(viewer.done(get("/demo/brokers/hello")).await["name"], "hello");
    for forbidden in [get("/demo/brokers/hello/credentials"), tokens(Method::GET, "", Value::Null)] {
        let (status, refused) = viewer.rest(forbidden).await;
        assert_eq!((status, &refused["errors"][0]["code"]), (403, &json!(10_001)), "{refused}");
    }
    let world = World { token: World::token_of(&viewer.metadata, Scope::All).await, ..viewer };
    let path = format!("/{}", made["id"].as_str().unwrap());
    assert_eq!(
        world.done(tokens(Method::DELETE, &path, Value::Null)).await,
        json!({"revoked": ["board"], "warning": null})
    );
    assert_eq!(world.rest(tokens(Method::DELETE, &path, Value::Null)).await.0, 404);
    let audit = |query: &str| Ask { path: format!("/client/v4/audit{query}"), ..get("") };
    let told = world.done(audit("?after=3&limit=1")).await;
    let record = &told["records"][0];
    assert_eq!(
        (&record["who"], &record["door"], &record["outcome"]),
        (&json!("board"), &json!("rest"), &json!("refused"))
    );
    assert_eq!((&record["address"], &told["next"], &told["dropped"]), (&Value::Null, &json!(4), &json!(0)));
    assert_eq!(world.rest(audit("?after=-1")).await.0, 400);
}

#[tokio::test]
async fn the_document_describes_every_request() {
    let world = World::new().await;
    let response = world.answer(Ask { path: "/client/v4/openapi.json".to_owned(), ..get("") }).await;
    let document = to_bytes(response.into_body(), usize::MAX).await.unwrap();
    let document: Value = serde_json::from_slice(&document).unwrap();
    assert_eq!(document["openapi"], "3.1.0");
    let broker = &document["paths"]["/accounts/{account}/pubsub/namespaces/{namespace}/brokers/{broker}"];
    let operations: Vec<_> = ["get", "patch", "delete"].iter().map(|method| &broker[method]["operationId"]).collect();
    assert_eq!(operations, ["describeBroker", "updateBroker", "deleteBroker"]);
    let parameters = broker["patch"]["parameters"].as_array().unwrap().iter().map(|one| one["name"].as_str().unwrap());
    assert_eq!(parameters.collect::<Vec<_>>(), ["account", "namespace", "broker", "Idempotency-Key", "If-Match"]);
}

#[tokio::test]
async fn names_change_and_the_old_ones_work_until_they_are_given_up() {
    let world = World::with_broker().await;
    let rename = |name: &str| ask(Method::PATCH, "/demo/brokers/hello", json!({"name": name, "description": "d"}));
    assert_eq!(world.done(rename("hello")).await["description"], "d", "the name that it has");
    let renamed = world.done(rename("hallo")).await;
    assert_eq!((&renamed["name"], &renamed["former_names"]), (&json!("hallo"), &json!(["hello"])));
    assert_eq!(renamed["endpoint"], "mqtts://hallo.demo.example.com:8883");
    let before = world.done(get("/demo")).await;
    let etag = format!("{:?}", before["modified_on"].as_str().unwrap());
    let guarded = Ask { headers: vec![("if-match", &etag)], ..ask(Method::PATCH, "/demo", json!({"name": "shop"})) };
    assert_eq!(world.done(guarded).await["former_names"], json!(["demo"]));
    for path in ["/demo/brokers/hello", "/shop/brokers/hallo"] {
        assert_eq!(world.done(get(path)).await["endpoint"], "mqtts://hallo.shop.example.com:8883");
    }
    let taken = world.rest(ask(Method::POST, "", json!({"name": "demo"}))).await;
    assert_eq!(taken.1["errors"][0]["code"], 1011);
    for path in ["/shop/brokers/hallo/former_names/hello", "/shop/former_names/demo"] {
        assert_eq!(world.done(ask(Method::DELETE, path, Value::Null)).await, Value::Null);
        assert_eq!(world.rest(ask(Method::DELETE, path, Value::Null)).await.0, 404);
    }
    assert_eq!(world.rest(get("/demo")).await.0, 404);
    world.done(ask(Method::POST, "", json!({"name": "demo"}))).await;
}

#[tokio::test]
async fn passwords_over_rest() {
    let world = World::with_broker().await;
    let path = |rest: &str| format!("/demo/brokers/hello/credentials{rest}");
    let issue = path("?type=password&clientid=a&clientid=b");
    assert_eq!(world.answer(ask(Method::HEAD, &issue, Value::Null)).await.status(), 405, "HEAD must change nothing");
    let issued = world.done(get(&issue)).await;
    assert_eq!(issued["a"].as_str().map(str::len), Some(26));
    let key = || Ask { headers: vec![("idempotency-key", "k")], ..get(&issue) };
    assert_eq!(world.done(key()).await, world.done(key()).await);
    let listed = world.done(get(&path("/stored?clientid=a"))).await;
    assert_eq!((&listed["total"], listed["credentials"].as_array().map(Vec::len)), (&json!(4), Some(2)));
    assert_eq!((&listed["credentials"][0]["type"], &listed["next"]), (&json!("PASSWORD"), &json!("")));
    let deleted = world.done(ask(Method::DELETE, &path("/stored?jti=a&jti=c"), Value::Null)).await;
    assert_eq!(deleted, json!({"not_found": ["c"]}));
    assert_eq!(world.done(get(&path("/stored?per_page=1"))).await["total"], 2);
}

#[test]
fn every_action_is_in_rest_and_in_the_document() {
    let grpc_only = [
        // Streams of binary records. Only the command line turns them into a file, and back.
        std::any::type_name_of_val(&resources::cluster::actions::backup),
        std::any::type_name_of_val(&resources::broker_backups::actions::backup),
        std::any::type_name_of_val(&resources::broker_backups::actions::begin_restore),
        std::any::type_name_of_val(&resources::broker_backups::actions::restore_part),
        std::any::type_name_of_val(&resources::broker_backups::actions::finish_restore),
        // Callers of REST poll the list.
        std::any::type_name_of_val(&resources::changes::actions::watch),
        // These combine other routes for the command line.
        std::any::type_name_of_val(&resources::definitions::actions::export),
        std::any::type_name_of_val(&resources::definitions::actions::plan),
        std::any::type_name_of_val(&resources::definitions::actions::apply),
        // `resources::http` has these.
        std::any::type_name_of_val(&resources::messages::actions::publish),
        std::any::type_name_of_val(&resources::messages::actions::subscribe),
        std::any::type_name_of_val(&resources::messages::actions::ask),
    ];
    let catalog = resources::catalog();
    let document = crate::api::rest::openapi::document(&catalog);
    for action in catalog.grpc.iter().flat_map(|service| &service.actions).filter(|it| !grpc_only.contains(it)) {
        assert!(catalog.routes.iter().any(|route| route.action == *action), "{action} has no REST route");
    }
    for route in &catalog.routes {
        let operation = &document["paths"][&route.path][route.method.to_lowercase()];
        assert_eq!(operation["operationId"], route.id, "{} {}", route.method, route.path);
        let parameters = operation["parameters"].as_array().unwrap().iter().filter(|it| it["in"] == "path");
        let described: Vec<_> = parameters.map(|it| format!("{{{}}}", it["name"].as_str().unwrap())).collect();
        assert_eq!(described, route.path.split('/').filter(|part| part.starts_with('{')).collect::<Vec<_>>());
    }
}

#[test]
fn every_service_of_the_api_is_served() {
    let files = <prost_types::FileDescriptorSet as prost::Message>::decode(rookery_proto::DESCRIPTORS).unwrap().file;
    let between_nodes = [
        "rookery.control.",
        "rookery.forward.",
        "rookery.homes.",
        "rookery.join.",
        "rookery.queues.",
        "rookery.raft.",
        "rookery.ingest.v1.IngestPeers",
    ];
    let served: Vec<_> = resources::catalog().grpc.iter().map(|service| service.name).collect();
    for file in &files {
        for name in file.service.iter().map(|service| format!("{}.{}", file.package(), service.name())) {
            assert_ne!(served.contains(&name.as_str()), between_nodes.iter().any(|it| name.starts_with(it)), "{name}");
        }
    }
}

#[tokio::test]
async fn the_cluster_and_the_limit_of_an_account() {
    let world = World::with_nodes(&["a"]).await;
    let at = |method, path: &str, body| ask_at_base(method, path, body);
    let status = world.done(at(Method::GET, "/cluster/status", Value::Null)).await;
    assert_eq!(
        json!([status["ready"], status["leases"][0]["lease"], status["groups"][0]["leader"]]),
        json!([false, "live", 1])
    );
    assert_eq!(world.done(at(Method::GET, "/cluster/members", Value::Null)).await[0]["name"], "a");
    assert!(world.done(at(Method::POST, "/cluster/join_tokens", json!({"uses": 2}))).await["join_token"].is_string());
    assert_eq!(world.metadata.view().join_tokens().map(|(_, token)| token.uses).collect::<Vec<_>>(), [2]);
    assert_eq!(world.rest(at(Method::DELETE, "/cluster/members/b", Value::Null)).await.1["errors"][0]["code"], 1010);
    let most = json!({"max_namespaces": 7});
    let changed = world.done(at(Method::PATCH, &format!("/accounts/{}", AccountId(2)), most.clone())).await;
    assert_eq!((&changed["name"], &changed["max_namespaces"]), (&json!("other"), &json!(7)));
    assert_eq!(world.rest(at(Method::PATCH, "/accounts/", most)).await.0, 400, "no ID does not mean the first account");
}

#[tokio::test]
async fn odd_paths_get_the_answers_of_earlier_releases() {
    let world = World::with_broker().await;
    let broker = format!("{ACCOUNT}/demo/brokers/hello");
    for (path, status, said) in [
        ("/x".to_owned(), 404, "there is no path /x: all paths begin with /client/v4/"),
        ("/client/v4".to_owned(), 404, "all paths begin with"),
        ("/client/v4//x".to_owned(), 404, "there is no path /client/v4/x"),
        ("/client/v4///accounts?page=0".to_owned(), 400, "page must be"),
        ("/client/v4/%61ccounts".to_owned(), 404, "there is no path"),
        ("/client/v4/accounts/".to_owned(), 405, "not GET"),
        (format!("{ACCOUNT}/"), 400, "namespace is missing"),
        (format!("{ACCOUNT}//hubs"), 400, "namespace is missing"),
        (format!("{ACCOUNT}/%FF"), 400, "is not UTF-8"),
        (format!("{ACCOUNT}/%64emo/brokers/x"), 404, "in namespace demo"),
        (format!("{broker}/"), 404, "there is no path"),
        (format!("{broker}/clients/"), 400, "the client ID is missing"),
        (format!("{broker}/request/a/b"), 405, "the method must be POST"),
        ("/publish//a/".to_owned(), 405, "the method must be POST"),
        ("/publish/".to_owned(), 405, "the method must be POST"),
        ("/published/a".to_owned(), 404, "there is no path"),
        ("/client/v4/publish/a".to_owned(), 404, "there is no path"),
    ] {
        let (found, envelope) = world.rest(Ask { path: path.clone(), ..get("") }).await;
        let message = envelope["errors"][0]["message"].as_str().unwrap();
        assert!(found == status && message.contains(said), "{path}: {found} {message}");
    }
}

#[tokio::test]
async fn the_account_in_a_path_takes_no_right_from_a_cluster_admin() {
    let world = World::with_broker().await;
    let add = || ask(Method::POST, "/demo/brokers/hello/domains", json!({"domain": "iot.example.org"}));
    let of_account = json!({"name": "t", "role": "admin", "account": AccountId(1).to_string()});
    let tenant = world.create_token(&world.token, of_account).await.unwrap();
    assert!(world.rest_as(&tenant, add()).await.unwrap_err().contains("not the whole cluster"));
    assert_eq!(world.rest_as(&world.token, add()).await.unwrap()["domains"], json!(["iot.example.org"]));
}
