//! Changes the key that encrypts the stored secrets.

use rookery_base::rng::Rng;
use rookery_edge::auth::{
    LinkSecrets, Sealer, key_of, outdated, outdated_access_keys, outdated_authorities, reseal_authority, reseal_bucket,
    seal_headers, unseal_headers,
};
use rookery_edge::sso::reseal_secret;
use rookery_metadata::{
    Administer, CommandBody, HubChange, IngestChange, LinkChange, MAX_KEYS_AT_ONCE, RulesChange, SealingKeyId,
    SsoChange, State, TrustCommand as Trust,
};
use rookery_proto::admin;

use crate::api::{Access, ApiError, ApiResult, Call, Caller};

/// Encrypts all stored secrets with the newest key of this node. The authority's key comes first: from then on, all
/// nodes encrypt new secrets with the same key. Repeating it changes nothing.
pub async fn change_sealing_key(
    call: Call,
    _: admin::ChangeSealingKeyRequest,
) -> ApiResult<admin::ChangeSealingKeyReply> {
    let caller = call.audited(Access::ADMIN.of_cluster(), "change key of stored keys", Caller::about).await?;
    let (sealer, rng, mut changed) = (&caller.sealer, caller.rng.as_ref(), 0);
    let to = sealer.key_ids().first().copied().ok_or_else(unreadable)?;
    let state = loop {
        let state = caller.service().read().await?;
        // These come before the keys of hubs, because their command checks that every node has the key.
        let (command, count) = match resealed(&state, sealer, to, rng)? {
            (_, 0) => {
                let keys = outdated_access_keys(&state, sealer, MAX_KEYS_AT_ONCE, rng).map_err(|_| unreadable())?;
                let count = keys.len();
                (CommandBody::Hub(HubChange::Reseal { keys }), count)
            }
            (command, count) => (CommandBody::Trust(command), count),
        };
        if count == 0 {
            break state;
        }
        caller.write_more(None, command).await?;
        changed += count as u64;
    };
    for ingest in state.ingests() {
        let Some(old) = ingest.secret().filter(|sealed| key_of(sealed) != Some(to)).cloned() else { continue };
        let new = reseal_bucket(ingest, sealer, sealer, rng).ok().flatten().ok_or_else(unreadable)?;
        caller.write_more(None, CommandBody::Ingest(IngestChange::Reseal { id: ingest.id, old, new })).await?;
        changed += 1;
    }
    for link in state.links() {
        let Some(old) = link.server().map(|it| it.secrets.clone()).filter(|it| key_of(it) != Some(to)) else {
            continue;
        };
        let new = LinkSecrets::unseal(link.id, &old, sealer).map_err(|_| unreadable())?.seal(link.id, sealer, rng);
        let change = LinkChange::Reseal { broker: link.broker, id: link.id, old, new };
        caller.write_more(None, CommandBody::Link(change.into())).await?;
        changed += 1;
    }
    for (broker, old) in Vec::from_iter(state.secret_headers().filter(|(_, it)| key_of(&it.sealed) != Some(to))) {
        let headers = unseal_headers(broker, Some(old), sealer).map_err(|_| unreadable())?;
        let (old, new) = (old.sealed.clone(), seal_headers(broker, headers, sealer, rng).sealed);
        caller.write_more(None, CommandBody::Rules(RulesChange::ResealHeaders { broker, old, new })).await?;
        changed += 1;
    }
    if let Some(old) = state.sso_provider().and_then(|it| it.sealed_secret.clone()).filter(|it| key_of(it) != Some(to))
    {
        let new = reseal_secret(&old, sealer, sealer, rng).map_err(|_| unreadable())?;
        caller.write_more(None, CommandBody::Administer(Administer::Sso(SsoChange::Reseal { old, new }))).await?;
        changed += 1;
    }
    caller.note(String::new()).await?;
    Ok(admin::ChangeSealingKeyReply { key_id: to.to_string(), changed })
}

/// Some secrets that another key than `to` encrypts, encrypted with `to`, and how many these are. 0: there are no more.
fn resealed(state: &State, sealer: &Sealer, to: SealingKeyId, rng: &dyn Rng) -> ApiResult<(Trust, usize)> {
    let authority = state.cluster().map(|cluster| &cluster.sealed_ca_key);
    let authority = authority.filter(|sealed| key_of(sealed).is_some_and(|id| id != to));
    let authority = authority.map(|sealed| reseal_authority(sealed, sealer, rng)).transpose();
    let signing = outdated(state, sealer, MAX_KEYS_AT_ONCE, rng);
    let (authority, signing) = (authority.map_err(|_| unreadable())?, signing.map_err(|_| unreadable())?);
    // The key of a broker's authority is longer than a signing key. A command has no room for both.
    let most = if signing.is_empty() { MAX_KEYS_AT_ONCE / 2 } else { 0 };
    let clients = outdated_authorities(state, sealer, most, rng).map_err(|_| unreadable())?;
    let count = usize::from(authority.is_some()) + signing.len() + clients.len();
    Ok((Trust::Reseal { to, authority: authority.unwrap_or_default(), signing, clients }, count))
}

pub fn unreadable() -> ApiError {
    ApiError::precondition(
        "this node cannot decrypt all stored secrets: its cluster.sealing_key lacks the key that encrypts them now",
    )
}

#[cfg(test)]
mod tests {
    use rookery_base::clock::UnixMillis;
    use rookery_base::ids::{AccountId, BrokerId, LogIndex, NamespaceId, RequestId};
    use rookery_base::limits::MAX_COMMAND_BYTES;
    use rookery_base::rng::SystemRng;
    use rookery_edge::auth::{generate_key, new_authority};
    use rookery_metadata::{BrokerSettings, ClientAuthPatch, Command, Name, Outcome, apply};

    use super::*;

    const BROKERS: u32 = 150;

    #[test]
    fn the_secrets_of_many_brokers_fit_into_several_commands() {
        let (older, newer) = (Sealer::new([1; 32], &[]), Sealer::new([2; 32], &[[1; 32]]));
        let (mut state, mut index) = (State::default(), 0_u64);
        let mut done = |state: &mut State, body: CommandBody| {
            index += 1;
            let command = Command { request_id: RequestId(index.into()), at: UnixMillis(index), body };
            let bytes = command.encode().len();
            assert!(bytes <= MAX_COMMAND_BYTES, "a command has {bytes} bytes");
            let outcome = apply(state, LogIndex(index), &command);
            assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
        };
        let (account, namespace, named) = (AccountId(1), NamespaceId(1), |text: &str| Name::parse(text).unwrap());
        let (name, description) = (named("ns"), String::new());
        done(&mut state, CommandBody::RaiseLevel { to: rookery_base::level::Level::LATEST });
        done(&mut state, CommandBody::CreateAccount { id: account, name: "a".into(), max_namespaces: 1 });
        let max_brokers = BROKERS;
        done(&mut state, CommandBody::CreateNamespace { id: namespace, account, name, description, max_brokers });
        for n in 1..=BROKERS {
            let (id, name, settings) = (BrokerId(n.into()), named(&format!("b{n}")), BrokerSettings::default());
            let keys = vec![generate_key(&older, &SystemRng), generate_key(&older, &SystemRng)];
            done(&mut state, CommandBody::CreateBroker { id, namespace, name, settings, keys });
            let first_authority =
                Some(new_authority(&older, id, "b", UnixMillis(1_654_041_700_123), &SystemRng).unwrap());
            let patch = ClientAuthPatch { first_authority, ..ClientAuthPatch::default() };
            done(&mut state, CommandBody::Trust(Trust::SetClientAuth { broker: id, patch }));
        }
        let (to, mut changed) = (newer.key_ids()[0], 0);
        loop {
            let (command, count) = resealed(&state, &newer, to, &SystemRng).unwrap();
            if count == 0 {
                break;
            }
            changed += count;
            assert!(changed <= 3 * BROKERS as usize, "a secret was changed twice");
            done(&mut state, CommandBody::Trust(command));
        }
        assert_eq!(changed, 3 * BROKERS as usize, "two signing keys and an authority of each broker");
    }
}
