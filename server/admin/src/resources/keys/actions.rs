//! Actions on the signing keys of brokers.

pub mod ca;
pub mod sealing;

use rookery_edge::auth::{Jwk, Lifetime, generate_key, jwk_set};
use rookery_metadata::{Broker, CommandBody, Key, KeyState, Kid, State, TrustCommand};
use rookery_proto::admin;

use crate::api::parse::{self, BrokerRef};
use crate::api::{Access, ApiError, ApiResult, Call, Caller, broker_gone, rfc3339};

/// A node may have signed with the old key shortly after the rotation, so that key verifies this much longer, seconds.
const MARGIN_S: u64 = 60;

pub async fn public_keys(call: Call, r: admin::PublicKeysRequest) -> ApiResult<admin::PublicKeysReply> {
    let target = BrokerRef::parse(&r.namespace, &r.broker)?;
    reply(&call.read(Access::VIEWER).await?, &target)
}

pub async fn rotate(call: Call, r: admin::RotateKeysRequest) -> ApiResult<admin::PublicKeysReply> {
    let target = BrokerRef::parse(&r.namespace, &r.broker)?;
    if r.now && r.overlap.is_some() {
        return Err(ApiError::invalid("with `now`, the old keys verify nothing any more: leave overlap out"));
    }
    let overlap = parse::duration("overlap", r.overlap)?;
    let about =
        |it: &Caller| it.about_broker(&target).with(if r.now { "now" } else { "" }).lifetime("overlap", overlap);
    let caller = call.change(Access::USER, "rotate keys", &r.request_id, about).await?;
    let key = || generate_key(&caller.sealer_for(&caller.state), caller.rng.as_ref());
    let command = || {
        let broker = caller.broker(&target)?;
        Ok(CommandBody::Trust(match r.now {
            true => TrustCommand::Replace { broker: broker.id, keys: vec![key(), key()] },
            false => TrustCommand::Rotate { broker: broker.id, overlap: overlap_ms(broker, overlap)?, next: key() },
        }))
    };
    let (index, _) = caller.write(command).await?;
    if r.now {
        caller.everywhere(index).await?;
    }
    reply(&caller.after(index).await?, &target).map_err(|_| broker_gone())
}

pub async fn remove(call: Call, r: admin::RemoveKeyRequest) -> ApiResult<admin::PublicKeysReply> {
    let target = BrokerRef::parse(&r.namespace, &r.broker)?;
    // Another text than the ID of a key may be a secret.
    let about = |it: &Caller| {
        let is_known = it.broker(&target).is_ok_and(|broker| broker.key(&r.kid).is_some());
        it.about_broker(&target).with(if is_known { &r.kid } else { "" })
    };
    let caller = call.change(Access::USER, "remove key", &r.request_id, about).await?;
    let command = || Ok(CommandBody::RemoveKey { broker: caller.broker(&target)?.id, kid: Kid::from(r.kid.as_str()) });
    reply(&caller.apply(command).await?, &target).map_err(|_| broker_gone())
}

/// How long the old key still verifies; `None`: until it is removed. By default, as long as credentials can be valid.
fn overlap_ms(broker: &Broker, asked: Option<Lifetime>) -> ApiResult<Option<u64>> {
    match (asked, broker.longest_lifetime()) {
        (Some(Lifetime::Never), _) => Ok(None),
        (Some(Lifetime::Seconds(seconds)), _) => Ok(Some(seconds.saturating_mul(1000))),
        (None, Some(longest)) => Ok(Some(longest.saturating_add(MARGIN_S).saturating_mul(1000))),
        (None, None) => Err(ApiError::invalid(
            "credentials of this broker may never expire: say with `overlap` how long the old key still verifies them, or \
             -1 for until you remove that key",
        )),
    }
}

fn reply(caller: &Caller, target: &BrokerRef) -> ApiResult<admin::PublicKeysReply> {
    Ok(admin::PublicKeysReply { keys: keys_of(&caller.state, caller.broker(target)?) })
}

/// The signing keys of a broker, the oldest first.
pub fn keys_of(state: &State, broker: &Broker) -> Vec<admin::Jwk> {
    let message = |(Jwk { kty, crv, alg, usage, kid, x }, key): (Jwk, &Key)| {
        let verifies_until = state.removal_of(key.kid.as_str()).map(|removal| rfc3339(removal.until));
        let state = match key.state {
            KeyState::Retired => "retired",
            KeyState::Active => "active",
            KeyState::Next => "next",
        };
        let (state, created_on) = (state.to_owned(), rfc3339(key.created_on));
        admin::Jwk { kty, crv, alg, r#use: usage, kid, x, state, created_on, verifies_until }
    };
    jwk_set(broker).keys.into_iter().zip(&broker.keys).map(message).collect()
}
