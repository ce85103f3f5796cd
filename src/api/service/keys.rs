//! Actions on signing keys, and on the key that encrypts them.

use rookery_cluster::metadata::{
    Broker, CommandBody, Kid, Level, MAX_KEYS_AT_ONCE, SealingKeyId, State, TrustCommand as Trust,
};
use rookery_cluster::rng::Rng;

use super::{Caller, Service, broker_gone, misrouted};
use crate::api::action::{Action, BrokerRef};
use crate::api::error::{ApiError, ApiErrorKind};
use crate::api::keys::{Rotation, keys_of};
use crate::api::reply::Reply;
use crate::auth::{Lifetime, Sealer, generate_key, key_of, outdated, outdated_authorities, reseal_authority};

/// A node may have signed with the old key shortly after the rotation, so that key verifies this much longer, seconds.
const MARGIN_S: u64 = 60;

impl Service {
    pub(super) async fn keys(&self, caller: Caller<'_>, action: Action) -> Result<Reply, ApiError> {
        match action {
            Action::PublicKeys { broker } => {
                let (_, broker) = caller.broker(caller.state, &broker)?;
                Ok(Reply::Keys(keys_of(caller.state, broker)))
            }
            Action::RotateKeys { broker, rotation } => {
                let command = |state: &State, broker: &Broker| self.rotation(state, broker, rotation);
                self.change_keys(caller, &broker, rotation == Rotation::Emergency, command).await
            }
            Action::RemoveKey { broker, kid } => {
                let kid = Kid::from(kid.as_str());
                let command = |_: &State, broker: &Broker| Ok(CommandBody::RemoveKey { broker: broker.id, kid });
                self.change_keys(caller, &broker, true, command).await
            }
            Action::ChangeSealingKey => {
                let changed = self.change_sealing_key().await?;
                self.note(caller, String::new()).await?;
                Ok(changed)
            }
            other => Err(misrouted(&other)),
        }
    }

    /// Writes the command for the broker. If it `restricts`, waits until every node respects it (P2).
    async fn change_keys(
        &self,
        caller: Caller<'_>,
        target: &BrokerRef,
        restricts: bool,
        command: impl FnOnce(&State, &Broker) -> Result<CommandBody, ApiError>,
    ) -> Result<Reply, ApiError> {
        let (index, _) = self.write(caller, |state| command(state, caller.broker(state, target)?.1)).await?;
        if restricts {
            self.everywhere(index).await?;
        }
        let state = self.see(index).await?;
        let (_, broker) = caller.broker(&state, target).map_err(|_| broker_gone())?;
        Ok(Reply::Keys(keys_of(&state, broker)))
    }

    fn rotation(&self, state: &State, broker: &Broker, rotation: Rotation) -> Result<CommandBody, ApiError> {
        let (sealer, rng, id) = (self.sealer(state), self.0.rng.as_ref(), broker.id);
        let Rotation::Planned(overlap) = rotation else {
            let keys = vec![generate_key(&sealer, rng), generate_key(&sealer, rng)];
            return Ok(CommandBody::Trust(Trust::Replace { broker: id, keys }));
        };
        let seconds = match (overlap, broker.longest_lifetime()) {
            (Some(Lifetime::Never), _) => None,
            (Some(Lifetime::Seconds(seconds)), _) => Some(seconds),
            (None, Some(longest)) => Some(longest.saturating_add(MARGIN_S)),
            (None, None) => {
                return Err(ApiError::invalid(
                    "credentials of this broker may never expire: say with `overlap` how long the old key still verifies \
                     them, or -1 for until you remove that key",
                ));
            }
        };
        let (next, overlap) = (generate_key(&sealer, rng), seconds.map(|seconds| seconds.saturating_mul(1000)));
        Ok(CommandBody::Trust(Trust::Rotate { broker: id, next, overlap }))
    }

    /// Encrypts new secrets with the same key as all others.
    pub(super) fn sealer(&self, state: &State) -> Sealer {
        state.cluster().map_or_else(|| self.0.sealer.clone(), |cluster| self.0.sealer.like(&cluster.sealed_ca_key))
    }

    /// Encrypts all stored secrets with the newest key of this node. The authority's key comes first: from then on, all
    /// nodes encrypt new secrets with the same key.
    async fn change_sealing_key(&self) -> Result<Reply, ApiError> {
        let Some(to) = self.0.sealer.key_ids().first().copied() else { return Err(unreadable()) };
        let mut changed = 0;
        loop {
            let state = self.read().await?;
            if state.level() < Level::ACCESS_CONTROL {
                return Err(ApiError::new(
                    ApiErrorKind::Precondition,
                    "the key can be changed only when every node of the cluster runs this release",
                ));
            }
            let (command, count) = resealed(&state, &self.0.sealer, to, self.0.rng.as_ref())?;
            // The other secrets come first: their command checks that every node has the key.
            let (command, count) =
                if count > 0 { (CommandBody::Trust(command), count) } else { self.resealed_hubs(&state)? };
            if count == 0 {
                changed += self.reseal_buckets(&state, to).await?;
                return Ok(Reply::SealingKey { id: to.to_string(), changed });
            }
            let written = self.0.metadata.propose(command).await;
            written.map_err(|error| self.explained(error))?.1.into_result()?;
            changed += count;
        }
    }
}

/// Some secrets that another key than `to` encrypts, encrypted with `to`, and how many these are. 0: there are no more.
fn resealed(state: &State, sealer: &Sealer, to: SealingKeyId, rng: &dyn Rng) -> Result<(Trust, usize), ApiError> {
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

pub(super) fn unreadable() -> ApiError {
    ApiError::new(
        ApiErrorKind::Precondition,
        "this node cannot decrypt all stored secrets: its cluster.sealing_key lacks the key that encrypts them now",
    )
}

#[cfg(test)]
mod tests {
    use rookery_cluster::clock::UnixMillis;
    use rookery_cluster::ids::{AccountId, BrokerId, LogIndex, NamespaceId, RequestId};
    use rookery_cluster::limits::MAX_COMMAND_BYTES;
    use rookery_cluster::metadata::{BrokerSettings, ClientAuthPatch, Command, Name, Outcome, apply};
    use rookery_cluster::rng::SystemRng;

    use super::*;
    use crate::auth::new_authority;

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
        done(&mut state, CommandBody::RaiseLevel { to: Level::ACCESS_CONTROL });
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
