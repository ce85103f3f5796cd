//! Who created an API token or a console link, and revocations that cascade.

use axum::http::Method;
use serde_json::{Value, json};

use super::rest::{Ask, ask_at_base};
use super::*;
use crate::resources::console::actions::redeem;

pub(super) fn read(path: &str) -> Ask<'static> {
    ask_at_base(Method::GET, path, Value::Null)
}

impl World {
    pub(super) async fn create_token(&self, by: &str, body: Value) -> Result<String, String> {
        Ok(self.rest_as(by, ask_at_base(Method::POST, "/tokens", body)).await?["token"].as_str().unwrap().to_owned())
    }

    /// Returns the names of the revoked tokens.
    pub(super) async fn revoke_as(&self, by: &str, name: &str, cascade: bool) -> Result<Vec<String>, String> {
        let request = admin::RevokeTokenRequest { token: name.into(), cascade, ..<_>::default() };
        let reply = self.tokens().revoke(ask_as(by, request)).await;
        reply.map(|it| it.into_inner().revoked).map_err(|status| status.message().to_owned())
    }

    pub(super) async fn is_valid(&self, token: &str) -> bool {
        self.rest_as(token, read("/token")).await.is_ok()
    }

    pub(super) async fn last_record(&self) -> admin::AuditRecord {
        self.audit(&self.token, self.metadata.view().newest_audit() - 1, 0).await.unwrap().records.remove(0)
    }

    /// The token that a new console link signs in with.
    pub(super) async fn open_link(&self, by: &str, body: Value) -> Result<String, String> {
        let link = self.rest_as(by, ask_at_base(Method::POST, "/console_links", body)).await?;
        Ok(redeem(self.service.tools(), link["url"].as_str().unwrap().split_once("#login=").unwrap().1).unwrap())
    }
}

#[tokio::test]
async fn a_cascade_reaches_past_a_creator_that_was_revoked_before() {
    let world = World::new().await;
    let create = async |by: &str, name: &str| world.create_token(by, json!({"name": name})).await.unwrap();
    let sibling = create(&world.token, "sibling").await;
    let mut last = world.token.clone();
    for name in ["a", "b", "c", "d"] {
        last = create(&last, name).await;
    }
    assert_eq!(world.revoke_as(&world.token, "c", false).await.unwrap(), ["c"]);
    assert_eq!(world.rest_as(&last, read("/token")).await.unwrap()["created_by"], "c");
    assert!(world.revoke_as(&world.token, "test", true).await.unwrap_err().contains("every API token"));
    assert_eq!(world.revoke_as(&world.token, "a", true).await.unwrap(), ["a", "b", "d"]);
    assert!(!world.is_valid(&last).await && world.is_valid(&sibling).await);
}

#[tokio::test]
async fn during_an_upgrade_no_record_has_a_field_that_0_2_0_lacks() {
    let world = World::at_level(Level::REVISIONS, BOUNDS, None).await;
    world.create_namespace("demo", "").await.unwrap();
    world.create_broker("demo", "hello").await.unwrap();
    world.done(rest::ask(Method::PATCH, "/demo/brokers/hello", json!({"description": "d"}))).await;
    let token = world.create_token(&world.token, json!({"name": "a"})).await.unwrap();
    assert_eq!(world.rest_as(&token, read("/token")).await.unwrap()["created_by"], Value::Null);
    let of_broker = json!({"name": "b", "namespace": "demo", "broker": "hello"});
    assert!(world.create_token(&world.token, of_broker).await.unwrap_err().contains("upgrade"));
    let state = world.metadata.view();
    assert!(state.audit_after(0).all(|(_, it)| it.event.broker.is_none()));
    assert!(state.revisions_after(state.revision().unwrap() - 3).unwrap().all(|(_, it)| it.broker_id.is_none()));
}

#[tokio::test]
async fn the_audit_log_names_the_person_who_got_a_link() {
    let world = World::new().await;
    let session = world.open_link(&world.token, json!({"person": "ann"})).await.unwrap();
    let record = world.last_record().await;
    assert_eq!([record.who, record.action, record.subject], ["test", "create console link", "ann"]);
    let child = world.create_token(&session, json!({"name": "t", "role": "user"})).await.unwrap();
    assert_eq!(world.last_record().await.who, "ann (link from test)");
    assert!(world.revoke_as(&session, "test", false).await.is_err(), "a session does not replace the last token");

    let sign_out = async |token| world.rest_as(token, ask_at_base(Method::DELETE, "/session", Value::Null)).await;
    assert!(sign_out(&world.token).await.unwrap_err().contains("not a session"));
    sign_out(&session).await.unwrap();
    assert!(!world.is_valid(&session).await && !world.is_valid(&child).await);
}

#[tokio::test]
async fn a_viewer_gets_any_number_of_console_links_and_cannot_fill_the_audit_log() {
    let world = World::with_broker().await;
    let viewer = world.with_role(rookery_metadata::Role::Viewer, Scope::All, None).await;
    for _ in 0..200 {
        let request = admin::CreateConsoleLinkRequest::default();
        world.call(&viewer).run(resources::console::actions::create_link, request).await.unwrap();
    }
    assert!(world.metadata.view().audit_after(0).count() < 100);
}
