use std::cell::Cell;
use std::net::TcpListener;

use tokio::io::AsyncReadExt as _;

use super::errors::remedy;
use super::*;

fn options(endpoint: Option<&str>, token: Option<&str>, file: Option<&str>, dev_dir: Option<&str>) -> ApiOptions {
    let (endpoint, api_token) = (endpoint.map(str::to_owned), token.map(str::to_owned));
    let (api_token_file, dev_dir) = (file.map(PathBuf::from), dev_dir.map(PathBuf::from));
    let (context, output, answered) = (None, Output::Table, Arc::default());
    ApiOptions { context, endpoint, api_token, api_token_file, api_ca: None, data_dir: None, dev_dir, output, answered }
}

/// A context beats the folder of `rookery dev`. Its token is not sent elsewhere.
#[test]
fn a_context_is_used_where_nothing_else_is_given() {
    let dev = r#"{"namespace":"n","broker":"b","api_token_file":"dev-token","ca":"c","credentials":{},"nodes":[],"settled":true}"#;
    let dev: DevInfo = serde_json::from_str(dev).unwrap();
    let (endpoints, token, ca) =
        (vec!["https://a:1".to_owned(), "https://b:1".to_owned()], Some("kept".into()), Some("ca".into()));
    let context = Context { endpoints: endpoints.clone(), token, ca, ..Context::default() };
    let plain = options(None, None, None, None);
    let found = plain.target(Some(&dev), Some(&context), |_| None).unwrap();
    assert_eq!(found, Target { endpoints, token: Token::Text("kept".into()), ca: Some("ca".into()) });
    let other = options(Some("http://other"), None, None, None);
    assert!(other.target(None, Some(&context), |_| None).unwrap_err().to_string().starts_with("no API token"));
    let other = options(Some("http://other"), Some("t"), None, None).target(None, Some(&context), |_| None).unwrap();
    assert_eq!((other.endpoints, other.token, other.ca), (vec!["http://other".into()], Token::Text("t".into()), None));
}

#[test]
fn the_nodes_of_a_context_never_get_the_token_of_the_environment() {
    let env = |name: &str| (name != "ROOKERY_ENDPOINT").then(|| "of env".to_owned());
    let (endpoints, token, ca) = (vec!["https://a:1".to_owned()], Some("kept".into()), Some("ca".into()));
    let context = Context { endpoints: endpoints.clone(), token, ca, ..Context::default() };
    let without = Context { endpoints, ..Context::default() };
    let plain = options(None, None, None, None);
    let named = ApiOptions { context: Some("a".into()), ..plain.clone() };
    for used in [plain, named] {
        let found = used.target(None, Some(&context), env).unwrap();
        assert_eq!((found.token, found.ca), (Token::Text("kept".into()), Some("ca".into())));
        let said = used.target(None, Some(&without), env).unwrap_err().to_string();
        assert!(said.contains("ROOKERY_API_TOKEN may belong to another cluster"), "{said}");
    }
    let flag = options(None, Some("t"), None, None).target(None, Some(&context), env).unwrap();
    assert_eq!(flag.token, Token::Text("t".into()));
    let elsewhere = options(Some("https://b:1"), None, None, None).target(None, Some(&context), env).unwrap();
    assert_eq!((elsewhere.token, elsewhere.ca), (Token::Text("of env".into()), Some("of env".into())));
}

#[test]
fn variables_that_name_two_servers_are_refused_unless_a_flag_decides() {
    let env = |name: &str| Some(format!("{name} of env"));
    let said = options(None, None, None, None).chosen_context(env).unwrap_err().to_string();
    assert!(said.starts_with("ROOKERY_ENDPOINT and ROOKERY_CONTEXT are both set"), "{said}");
    for by_flag in [options(Some("http://a"), None, None, None), options(None, None, None, Some("d"))] {
        assert_eq!(by_flag.chosen_context(env).unwrap(), None);
    }
}

/// An API with two endpoints. They accept connections, and the test answers the calls.
fn two_endpoints() -> (Api, [TcpListener; 2]) {
    let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [first, second] = listeners.each_ref().map(|listener| {
        listener.set_nonblocking(true).unwrap();
        format!("http://{}", listener.local_addr().unwrap())
    });
    let mut api = Api::find(&options(Some(&first), Some("t"), None, None)).unwrap();
    api.endpoints.push(endpoint(&second, None).unwrap());
    (api, listeners)
}

/// How many connections were made to each.
fn connections(listeners: &[TcpListener; 2]) -> [usize; 2] {
    listeners.each_ref().map(|listener| std::iter::from_fn(|| listener.accept().ok()).count())
}

#[tokio::test]
async fn the_next_call_begins_with_the_endpoint_that_answered() {
    let (api, listeners) = two_endpoints();
    let calls = Cell::new(0);
    let only_the_first_fails = |_: Authorized| {
        calls.set(calls.get() + 1);
        std::future::ready(if calls.get() == 1 { Err(Status::unavailable("")) } else { Ok(Response::new(())) })
    };
    api.call_async(true, only_the_first_fails).await.unwrap();
    assert_eq!(connections(&listeners), [1, 1]);
    api.call_async(true, only_the_first_fails).await.unwrap();
    assert_eq!(connections(&listeners), [0, 1]);
}

#[tokio::test]
async fn what_must_not_happen_twice_is_not_repeated_after_a_lost_answer() {
    let (api, listeners) = two_endpoints();
    let lost = |_: Authorized| std::future::ready(Err::<Response<()>, _>(Status::deadline_exceeded("lost")));
    let failed = api.call_async(false, lost).await.unwrap_err();
    assert_eq!((failed, connections(&listeners)), (Failure::unknown("lost").into_unknown(), [1, 0]));
}

#[test]
fn a_flag_beats_every_variable() {
    let dev = r#"{"namespace":"n","broker":"b","api_token_file":"dev-token","ca":"c","credentials":{},"nodes":[],"settled":true}"#;
    let dev: DevInfo = serde_json::from_str(dev).unwrap();
    let env = |name: &str| Some(format!("{name} of env"));
    let found = |options: ApiOptions| {
        let Target { endpoints, token, .. } = options.target(Some(&dev), None, env).unwrap();
        (endpoints.first().cloned().unwrap_or_default(), token)
    };
    let text = |text: &str| Token::Text(text.to_owned());
    let (url, secret) = ("ROOKERY_ENDPOINT of env", text("ROOKERY_API_TOKEN of env"));
    assert_eq!(found(options(None, None, None, None)), (url.to_owned(), secret));
    assert_eq!(found(options(None, None, Some("f"), None)), (url.to_owned(), Token::File("f".into())));
    assert_eq!(found(options(Some("http://a "), Some("t\n"), None, None)), ("http://a".to_owned(), text("t")));
    assert_eq!(found(options(None, None, None, Some("d"))), (String::new(), Token::File("dev-token".into())));
    let none = options(None, None, None, None).target(None, None, |_| None).unwrap_err();
    assert!(none.to_string().starts_with("no server is given"), "{none}");
}

#[test]
fn a_wrong_name_is_not_taken_for_an_unknown_authority() {
    assert!(remedy("invalid peer certificate: certificate not valid for name \"b\"").starts_with("use a host name"));
    assert!(remedy("invalid peer certificate: UnknownIssuer").contains("--api-ca"));
}

#[test]
fn what_is_committed_but_not_everywhere_has_its_own_text() {
    let failed = failure(&Status::aborted("committed, but node 2 has not confirmed"));
    assert!(failed.to_string().starts_with("committed, but node 2 has not confirmed; the change stays"), "{failed}");
    assert_eq!(format!("{:?}", failed.exit_code()), format!("{:?}", std::process::ExitCode::from(4)));
    assert!(!may_retry(&Status::aborted("")));
    let removal = failure(&Status::aborted("node b is being removed: run the command again to wait for it"));
    assert!(removal.to_string().ends_with("wait for it"), "{removal}");
}

#[tokio::test]
async fn a_port_that_is_not_the_apis_is_named() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    // Like an MQTT listener: it closes the connection when it does not understand the bytes.
    let server = async {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.read(&mut [0; 16]).await;
        }
    };
    let found = options(Some(&url), Some("t"), None, None);
    let api = Api::find(&found).unwrap();
    let list = |via| async move {
        rookery_proto::admin::tokens_client::TokensClient::new(via)
            .list(rookery_proto::admin::ListTokensRequest::default())
            .await
    };
    let failed = tokio::select! {
        () = server => panic!("ended"),
        answered = api.call_async(true, list) => answered.unwrap_err(),
    };
    assert!(failed.to_string().contains("is not the administration API"), "{failed}");
}
