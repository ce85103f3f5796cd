//! The REST API, with the clients that its users have.

use std::path::Path;

use rookery_broker::mqtt::codec::{QoS, ReasonCode};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::dev::Cluster;
use crate::harness::{blocks, ended, output, start, three};

/// The API token that `rookery dev` made.
pub fn api_token(cluster: &Cluster) -> String {
    std::fs::read_to_string(&cluster.info().api_token_file).expect("dev writes it").trim().to_owned()
}

/// The URL of node `id` that all paths follow.
pub fn base(cluster: &Cluster, id: u64) -> String {
    format!("http://{}/client/v4", cluster.info().node(id).rest)
}

/// The variables with which clients of Cloudflare Pub/Sub find node `id`.
pub fn pointed<'a>(command: &'a mut Command, cluster: &Cluster, id: u64) -> &'a mut Command {
    command
        .env("CLOUDFLARE_API_BASE_URL", base(cluster, id))
        .env("CLOUDFLARE_ACCOUNT_ID", &cluster.info().account)
        .env("CLOUDFLARE_API_TOKEN", api_token(cluster))
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn each_request_may_go_to_another_node() {
    let cluster = three().await;
    rookery_net::pki::install_crypto();
    let client = reqwest::Client::new();
    let (token, account) = (api_token(&cluster), cluster.info().account.clone());
    let ask = async |node: u64, method: reqwest::Method, path: &str, body: Value| {
        let url = format!("{}/accounts/{account}/pubsub/namespaces{path}", base(&cluster, node));
        let mut request = client.request(method, url).bearer_auth(&token);
        if !body.is_null() {
            request = request.json(&body);
        }
        let answer = request.send().await.expect("an answer").json::<Value>().await.expect("JSON");
        assert_eq!(answer["success"], true, "{answer}");
        answer["result"].clone()
    };
    use reqwest::Method;
    ask(1, Method::POST, "", json!({"name": "shop"})).await;
    let broker = ask(2, Method::POST, "/shop/brokers", json!({"name": "orders"})).await;
    assert_eq!(ask(3, Method::GET, "/shop/brokers", Value::Null).await[0]["id"], broker["id"]);
    let issued = ask(1, Method::GET, "/shop/brokers/orders/credentials?clientid=till", Value::Null).await;
    let token = issued["till"].as_str().expect("a token").to_owned();
    let (mut till, _) = cluster.connect(2, "till", &token).await.expect("is admitted");
    let (queues, sales) = ("/shop/brokers/orders/queues", "/shop/brokers/orders/queues/sales");
    ask(1, Method::POST, queues, json!({"name": "sales", "filter": "sales/#"})).await;
    till.publish("sales/1", "sold", QoS::AtLeastOnce, false).await.expect("is answered");
    assert_eq!(ask(3, Method::GET, sales, Value::Null).await["messages"], 1);
    assert_eq!(ask(2, Method::POST, &format!("{sales}/purge"), Value::Null).await["messages"], 0);
    ask(1, Method::DELETE, sales, Value::Null).await;
    assert_eq!(ask(3, Method::GET, queues, Value::Null).await, json!([]));
    ask(3, Method::POST, &format!("/shop/brokers/orders/revocations?jti={token}"), Value::Null).await;
    assert_eq!(ended(&mut till).await, ReasonCode::NOT_AUTHORIZED);
    ask(1, Method::DELETE, "/shop/brokers/orders", Value::Null).await;
    ask(2, Method::DELETE, "/shop", Value::Null).await;
}

/// The blocks of a page that have the word `curl`, as one script.
pub fn examples(page: &str) -> String {
    let text = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(page)).expect("a page of the book");
    blocks(&text, "sh").into_iter().filter(|block| block.contains("curl")).collect()
}

#[tokio::test]
#[ignore = "interop: needs curl"]
async fn the_examples_of_the_manual_run() {
    let cluster = start(1).await;
    let script = examples("docs/reference/rest.md");
    let requests = script.lines().filter(|line| line.starts_with("api ")).count();
    assert!(requests > 5, "{script}");
    let said = output(pointed(Command::new("bash").args(["-euo", "pipefail", "-c", &script]), &cluster, 1)).await;
    assert_eq!(said.matches("\"success\":true").count(), requests, "{said}");
}
