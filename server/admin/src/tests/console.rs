//! What the console needs of the REST port.

use axum::body::Body;
use axum::http::{Method, Request};
use rookery_base::clock::{Clock, Moment, UnixMillis};
use serde_json::{Value, json};

use super::rest::ask_at_base;
use super::*;
use crate::resources::console::actions::redeem;

struct At(u64);

impl Clock for At {
    fn now(&self) -> Moment {
        Moment::default()
    }
    fn wall(&self) -> UnixMillis {
        UnixMillis(self.0)
    }
}

#[tokio::test]
async fn a_link_hides_the_token_and_works_until_it_expires() {
    let world = World::new().await;
    let link = world.done(ask_at_base(Method::POST, "/console_links", json!({}))).await;
    let code = link["url"].as_str().unwrap().strip_prefix("http://n1:7949/console/#login=").unwrap();
    assert!(!code.contains(&world.token));
    let end = crate::api::time::from_rfc3339(link["expires_on"].as_str().unwrap()).unwrap().0;
    let at = |time, code| {
        let tools = Tools { clock: Arc::new(At(time)), ..world.service.tools().clone() };
        redeem(&tools, code).map_err(|error| error.to_string())
    };
    assert_eq!(at(end - 1, code), Ok(world.token.clone()));
    assert!(at(end, code).unwrap_err().contains("has expired"));
    for broken in ["", &code[..code.len() - 4], &world.token] {
        assert!(at(0, broken).unwrap_err().contains("is incomplete"));
    }
}

#[tokio::test]
async fn a_node_without_a_console_serves_none_of_its_paths() {
    let world = World::new().await;
    let mut tools = world.service.tools().clone();
    tools.endpoint.console = None;
    let without = Service::new(world.metadata.clone(), tools, resources::catalog());
    for (path, status) in
        [("/", 307), ("/console", 307), ("/console/", 200), ("/console/nodes", 200), ("/console/../mod.rs", 404)]
    {
        let request = || Request::get(path).header("accept", "text/html").body(Body::empty()).unwrap();
        assert_eq!(respond(&world.service, request()).await.status(), status, "{path}");
        assert_eq!(respond(&without, request()).await.status(), 404, "{path}");
    }
}

#[tokio::test]
async fn the_audit_log_is_read_backwards_in_parts() {
    let world = World::with_broker().await;
    for name in ["a", "b", "c"] {
        world.create_broker("demo", name).await.unwrap();
    }
    let read =
        async |query: String| world.done(ask_at_base(Method::GET, &format!("/audit?{query}"), Value::Null)).await;
    let last = read("before=0&limit=2".into()).await;
    let rest = read(format!("before={}", last["next"])).await;
    assert_eq!(
        [&last["records"][0], &last["records"][1], &rest["records"][0]].map(|it| &it["subject"]),
        ["demo/c", "demo/b", "demo/a"]
    );
    assert_eq!(rest["next"], 0);
}
