//! Revoking a credential by its ID, its token or its client.

use rookery_base::clock::Clock;
use rookery_proto::admin::Credential;

use super::*;

/// A client ID in the form of generated ones.
const GENERATED: &str = "01G4EXAMP0E000000000000000";

impl World {
    async fn issue_for(&self, client: &str) -> Credential {
        let (namespace, broker, client_ids) = ("demo".into(), "hello".into(), vec![client.to_owned()]);
        let issue = admin::IssueRequest { namespace, broker, client_ids, ..<_>::default() };
        self.brokers().issue(self.ask(issue)).await.unwrap().into_inner().credentials.remove(0)
    }

    async fn revoke(&self, named: &str) -> Result<admin::RevokeReply, Status> {
        let (namespace, broker, jtis) = ("demo".to_owned(), "hello".to_owned(), vec![named.to_owned()]);
        let revoke = admin::RevokeRequest { namespace, broker, jtis, request_id: String::new() };
        self.brokers().revoke(self.ask(revoke)).await.map(tonic::Response::into_inner)
    }

    async fn unrevoke(&self, named: &str) -> Vec<String> {
        let (namespace, broker, jtis) = ("demo".to_owned(), "hello".to_owned(), vec![named.to_owned()]);
        let unrevoke = admin::UnrevokeRequest { namespace, broker, jtis, request_id: String::new() };
        self.brokers().unrevoke(self.ask(unrevoke)).await.unwrap().into_inner().not_revoked
    }

    async fn revocations(&self) -> Vec<admin::Revocation> {
        let show = admin::ShowRevocationsRequest { namespace: "demo".into(), broker: "hello".into(), ..<_>::default() };
        self.brokers().show_revocations(self.ask(show)).await.unwrap().into_inner().revocations
    }

    fn admits(&self, credential: &Credential) -> bool {
        Verifier::new().verify(&self.metadata.view(), None, &credential.token, SystemClock.wall()).is_ok()
    }
}

#[tokio::test]
async fn an_id_in_any_letter_case_and_the_token_itself_are_revoked() {
    let world = World::with_broker().await;
    for form in [|c: &Credential| c.jti.to_lowercase(), |c: &Credential| format!(" {}\n", c.token)] {
        let (credential, other) = (world.issue_for("c").await, world.issue_for("c").await);
        assert_eq!(world.revoke(&form(&credential)).await.unwrap(), admin::RevokeReply::default());
        assert!(!world.admits(&credential) && world.admits(&other));
        assert_eq!(world.unrevoke(&form(&credential)).await, [""; 0]);
        assert!(world.admits(&credential));
        assert_eq!(world.unrevoke(&credential.jti).await, std::slice::from_ref(&credential.jti));
    }
    let mut foreign = world.issue_for("c").await.token;
    foreign.replace_range(foreign.len() - 8.., "AAAAAAAA");
    let refused = world.revoke(&foreign).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    assert_eq!(refused.message(), "this token was not issued by the broker: token with a wrong signature");
}

#[tokio::test]
async fn a_client_id_revokes_what_was_issued_for_it_and_nothing_later() {
    let world = World::with_broker().await;
    let long = "l".repeat(900);
    for client in ["dev-7", "a@b", &long, GENERATED] {
        let (one, two, other) =
            (world.issue_for(client).await, world.issue_for(client).await, world.issue_for("dev").await);
        let reply = world.revoke(client).await.unwrap();
        assert_eq!(reply.client_ids, [client]);
        assert_eq!(reply.older_ids.len(), usize::from(client == GENERATED));
        assert!(!world.admits(&one) && !world.admits(&two) && world.admits(&other), "{client}");
        let later = world.issue_for(client).await;
        assert!(world.admits(&later), "{client}");
        world.revoke(client).await.unwrap();
        assert!(!world.admits(&later), "{client}");
        let listed = world.revocations().await;
        assert_eq!(
            listed.iter().filter(|r| !r.client_id.is_empty()).count(),
            1,
            "the later revocation includes the earlier one: {listed:?}"
        );
        assert_eq!(world.unrevoke(client).await, [""; 0]);
        assert!([&one, &two, &later].into_iter().all(|credential| world.admits(credential)));
        assert_eq!(world.revocations().await, []);
    }
    world.revoke(&GENERATED.to_lowercase()).await.unwrap();
    assert_eq!(world.unrevoke(GENERATED).await, [""; 0]);
    assert_eq!(world.revocations().await, []);
    assert_eq!(world.revoke("a\u{1b}b").await.unwrap_err().code(), Code::InvalidArgument);
}
