//! Passwords over gRPC.

use rookery_base::clock::Clock;
use rookery_proto::admin::Credential;

use super::*;

impl World {
    async fn issue_passwords(&self, ids: &[&str], number: u32, request: &str) -> Result<Vec<Credential>, Status> {
        let issue = admin::IssueRequest {
            namespace: "demo".into(),
            broker: "hello".into(),
            number,
            client_ids: ids.iter().map(ToString::to_string).collect(),
            r#type: "PASSWORD".into(),
            request_id: request.into(),
            ..<_>::default()
        };
        self.brokers().issue(self.ask(issue)).await.map(|reply| reply.into_inner().credentials)
    }

    async fn stored(&self, client: &str, after: &str, most: u32) -> admin::ListCredentialsReply {
        let (namespace, broker, client_id, after) = ("demo".into(), "hello".into(), client.into(), after.into());
        let list = admin::ListCredentialsRequest { namespace, broker, client_id, after, most, ..<_>::default() };
        self.brokers().list_credentials(self.ask(list)).await.unwrap().into_inner()
    }

    fn client_of(&self, password: &str) -> Option<String> {
        let verified = Verifier::new().verify(&self.metadata.view(), None, password, SystemClock.wall()).ok()?;
        Some(verified.client_id.to_string())
    }
}

#[tokio::test]
async fn passwords_are_in_force_everywhere_and_a_retry_gets_the_same() {
    let world = World::with_broker().await;

    let waited = world.others.waited.load(Ordering::Relaxed);
    let named = world.issue_passwords(&["z", "a"], 0, "").await.unwrap();
    assert_eq!(world.others.waited.load(Ordering::Relaxed), waited + 1);
    let clients: Vec<_> = named.iter().map(|it| (it.client_id.as_str(), world.client_of(&it.token))).collect();
    assert_eq!(clients, [("z", Some("z".into())), ("a", Some("a".into()))]);

    let id = "00000000000000000000000000000abc";
    *world.others.deaf.lock() = true;
    assert_eq!(world.issue_passwords(&[], 3, id).await.unwrap_err().code(), Code::Aborted);
    *world.others.deaf.lock() = false;
    let first = world.issue_passwords(&[], 3, id).await.unwrap();
    assert_eq!(world.issue_passwords(&[], 3, id).await.unwrap(), first);
    assert_eq!(world.stored("", "", 0).await.total, 5);
    assert_eq!(world.issue_passwords(&[], 4, id).await.unwrap_err().code(), Code::FailedPrecondition);
    assert_eq!(world.issue_passwords(&["x", "x"], 0, "").await.unwrap_err().code(), Code::InvalidArgument);
}

#[tokio::test]
async fn passwords_are_listed_part_by_part_and_deleted() {
    let world = World::with_broker().await;
    let issued = world.issue_passwords(&["a", "b", "c", "d", "e"], 0, "").await.unwrap();
    let jtis = vec![issued[0].jti.clone()];
    let revoke = admin::RevokeRequest { namespace: "demo".into(), broker: "hello".into(), jtis, ..<_>::default() };
    world.brokers().revoke(world.ask(revoke)).await.unwrap();
    let (mut listed, mut after) = (Vec::new(), String::new());
    loop {
        let part = world.stored("", &after, 2).await;
        listed.extend(part.credentials.into_iter().map(|it| (it.client_id, it.jti, it.revoked)));
        after = part.next;
        if after.is_empty() {
            break;
        }
    }
    listed.sort();
    let all: Vec<_> = issued.iter().map(|it| (it.client_id.clone(), it.jti.clone(), it.client_id == "a")).collect();
    assert_eq!(listed, all);
    assert_eq!(world.stored("c", "", 0).await.credentials[0].jti, issued[2].jti);

    let credentials = vec!["a".into(), issued[1].token.clone(), issued[2].jti.clone(), "x".into()];
    let (namespace, broker, request_id) = ("demo".into(), "hello".into(), String::new());
    let delete = admin::DeleteCredentialsRequest { namespace, broker, credentials, request_id };
    let reply = world.brokers().delete_credentials(world.ask(delete)).await.unwrap().into_inner();
    assert_eq!(reply.not_found, ["x"]);
    let left: Vec<_> = issued.iter().filter_map(|it| world.client_of(&it.token)).collect();
    assert_eq!(left, ["d", "e"]);
    let show = admin::ShowRevocationsRequest { namespace: "demo".into(), broker: "hello".into(), ..<_>::default() };
    let revocations = world.brokers().show_revocations(world.ask(show)).await.unwrap().into_inner().revocations;
    assert_eq!(revocations, [], "the revocation has become useless");
}

#[tokio::test]
async fn one_call_deletes_more_passwords_than_one_command_holds() {
    let world = World::with_broker().await;
    let credentials: Vec<String> = (0..100).map(|n| format!("device-{n}")).collect();
    let ids: Vec<&str> = credentials.iter().map(String::as_str).collect();
    for _ in 0..6 {
        world.issue_passwords(&ids, 0, "").await.unwrap();
    }
    world.issue_passwords(&["other"], 0, "").await.unwrap();
    let (namespace, broker, request_id) = ("demo".into(), "hello".into(), format!("{:032x}", 1));
    let delete = admin::DeleteCredentialsRequest { namespace, broker, credentials, request_id };
    world.brokers().delete_credentials(world.ask(delete.clone())).await.unwrap();
    assert_eq!(world.stored("", "", 0).await.total, 1);
    world.issue_passwords(&["device-0"], 0, "").await.unwrap();
    world.brokers().delete_credentials(world.ask(delete)).await.unwrap();
    assert_eq!(world.stored("device-0", "", 0).await.credentials.len(), 1, "a retry deletes nothing more");
}
