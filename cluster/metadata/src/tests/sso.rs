//! Single sign-on and its sessions.

use rookery_base::ids::TokenId;

use super::pushes::backup;
use super::*;

const GRANT: TokenGrant = TokenGrant { role: Role::User, namespace: Some(NAMESPACE), broker: Some(BROKER) };

fn role() -> GroupRole {
    GroupRole { group: "team".into(), scope: Scope::Account(ACCOUNT), grant: GRANT }
}

fn change(change: SsoChange) -> CommandBody {
    CommandBody::Administer(Administer::Sso(change))
}

fn issue(token: ApiToken) -> CommandBody {
    CommandBody::Administer(Administer::IssueToken(token.into()))
}

fn session(id: u128, subject: &str) -> ApiToken {
    let person = Some(Person { issuer: "i".into(), subject: subject.into(), name: subject.into() });
    ApiToken {
        id: TokenId(id),
        hash: [0; 32],
        name: subject.into(),
        scope: Scope::Account(ACCOUNT),
        created_on: UnixMillis(0),
        expires: Some(UnixMillis(u64::MAX)),
        grant: Some(GRANT),
        last_used: None,
        provenance: Provenance { person, is_session: true, group: Some("team".into()), ..Provenance::default() },
    }
}

fn with_provider() -> Log {
    let mut log = Log::with_broker();
    log.done(CommandBody::RaiseLevel { to: Level::SIGN_IN });
    let [issuer, client_id, oauth_scopes, groups_claim] = ["i", "c", "openid", "groups"].map(String::from);
    let provider = SsoProvider { issuer, client_id, oauth_scopes, groups_claim, ..SsoProvider::default() };
    log.done(change(SsoChange::SetProvider(Some(provider.into()))));
    log.done(change(SsoChange::Grant(role())));
    log
}

#[test]
fn a_sign_in_removes_expired_sessions_and_the_oldest_of_its_person() {
    let mut log = with_provider();
    log.created(issue(ApiToken { expires: Some(UnixMillis(1)), ..session(1, "bob") }));
    log.created(issue(session(2, "bob")));
    for id in (3..).take(MAX_SESSIONS_OF_PERSON + 1) {
        log.created(issue(session(id, "ann")));
    }
    assert_eq!(Vec::from_iter(log.state.tokens().take(2).map(|it| it.id.0)), [2, 4]);
    assert_eq!(log.state.tokens().count(), 1 + MAX_SESSIONS_OF_PERSON);
}

#[test]
fn a_token_is_refused_if_its_role_or_its_parent_was_revoked_first() {
    let mut log = with_provider();
    log.created(issue(session(1, "ann")));
    log.done(change(SsoChange::Revoke(role())));
    assert_eq!(log.refused(issue(session(2, "ann"))), RefusedKind::Precondition);
    let provenance = Provenance { parent: Some(TokenId(1)), ..Provenance::default() };
    assert_eq!(log.refused(issue(ApiToken { provenance, ..session(3, "ann") })), RefusedKind::Precondition);
}

#[test]
fn snapshots_and_backups_have_it_and_a_role_ends_with_its_broker() {
    let mut log = with_provider();
    log.created(issue(session(1, "ann")));
    let mut restored = Log::default();
    restored.done(CommandBody::RaiseLevel { to: Level::QUEUE_IMPORT });
    restored.done(CommandBody::Restore { entries: backup(&log.state) });
    for state in [restored.state, State::from_snapshot(&log.state.snapshot()).unwrap()] {
        assert_eq!((&state.sso, &state.tokens), (&log.state.sso, &log.state.tokens));
    }
    log.done(CommandBody::DeleteBroker { id: BROKER });
    assert_eq!(log.state.group_roles(), []);
}
