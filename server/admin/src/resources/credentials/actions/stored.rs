//! Actions on the credentials that the cluster stores.

mod search;

use rookery_base::blocking::run_blocking;
use rookery_edge::auth::{
    Clients, Credential, DELETED_AT_ONCE, Order, deletion, is_stored_revoked, issued_passwords, new_passwords,
    start_of_hash, stored_id, stored_named,
};
use rookery_metadata::{CommandBody, StoredKind, TextHash};
use rookery_proto::admin;

use self::search::Search;
use super::{about, jtis};
use crate::api::parse::BrokerRef;
use crate::api::{Access, ApiError, ApiResult, Call, Caller, Page, rfc3339};

/// Most stored credentials in one answer.
pub const MAX_STORED_PER_PAGE: usize = 1000;

/// After the reply, every node admits the passwords.
pub(super) async fn issue_passwords(
    call: Call,
    target: &BrokerRef,
    order: Order,
    request_id: &str,
) -> ApiResult<Vec<Credential>> {
    let about = |it: &Caller| match &order.clients {
        Clients::Named(clients) => it.about_broker(target).with(format!("for clients {}", clients.join(", "))),
        Clients::Generate(number) => it.about_broker(target).setting("number", Some(number)),
    };
    let caller = call.change(Access::USER, super::ISSUE_PASSWORDS, request_id, about).await?;
    super::check_order(&order)?;
    let (broker, count, seed) = (caller.broker(target)?.id, order.clients.count(), caller.seed().await?);
    let (now, rng) = (caller.clock.wall(), caller.rng.as_ref());
    let command = || Ok(CommandBody::Stored(new_passwords(&caller.state, broker, order, &seed, now, rng)?));
    issued_passwords(&caller.apply(command).await?.state, broker, &seed, count).ok_or_else(|| {
        ApiError::precondition(
            "this request ID belongs to an earlier request whose passwords were others, or have been deleted: use a new \
             request ID",
        )
    })
}

pub async fn list_credentials(call: Call, r: admin::ListCredentialsRequest) -> ApiResult<admin::ListCredentialsReply> {
    let target = BrokerRef::parse(&r.namespace, &r.broker)?;
    let search = Search::parse(&r)?;
    let most = if r.most == 0 { MAX_STORED_PER_PAGE } else { MAX_STORED_PER_PAGE.min(r.most as usize) };
    let caller = call.read(Access::VIEWER).await?;
    let (state, broker) = (&caller.state, caller.broker(&target)?.id);
    let message = |(hash, it)| {
        let jti = stored_id(state, hash, it);
        let revoked = is_stored_revoked(state, &jti, it);
        let kind = match it.grant.kind {
            StoredKind::Password => "PASSWORD",
            StoredKind::IngestKey { .. } => "INGEST_KEY",
        };
        let (client_id, expires_on) = (it.client.to_string(), it.grant.expires.map(rfc3339));
        admin::StoredCredential {
            client_id,
            jti,
            r#type: kind.to_owned(),
            issued_on: rfc3339(it.issued),
            expires_on,
            revoked,
        }
    };
    let total = state.stored_count(broker) as u64;
    if let Some(search) = search {
        let page = Page { after: &r.after, skip: 0, most };
        let found = caller.scan(|| search.run(state, broker, caller.clock.wall(), page)).await?.map(message);
        return Ok(admin::ListCredentialsReply { credentials: found.rows, next: found.next, total });
    }
    let after = Some(&r.after).filter(|after| !after.is_empty()).map(|id| hash_behind(id)).transpose()?;
    let credentials: Vec<_> = match r.client_id.as_str() {
        "" => state.stored_of(broker, after.as_ref()).take(most).map(message).collect(),
        client => state.stored_of_client(broker, client, after).take(most).map(message).collect(),
    };
    let next = credentials.last().filter(|_| credentials.len() == most).map(|last| last.jti.clone());
    Ok(admin::ListCredentialsReply { credentials, next: next.unwrap_or_default(), total })
}

/// After the reply, no node admits the credentials.
pub async fn delete_credentials(
    call: Call,
    r: admin::DeleteCredentialsRequest,
) -> ApiResult<admin::DeleteCredentialsReply> {
    let (target, named) = (BrokerRef::parse(&r.namespace, &r.broker)?, jtis(r.credentials)?);
    let caller =
        call.change(Access::USER, "delete credentials", &r.request_id, |it| about(it, &target, &named)).await?;
    let (mut found, mut not_found) = (Vec::new(), Vec::new());
    if !caller.is_retry() {
        let broker = caller.broker(&target)?.id;
        let (hashes, unknown) = run_blocking(|| stored_named(&caller.state, broker, &named));
        (found, not_found) = (hashes.into_iter().collect(), unknown);
    }
    let command = |hashes: &[TextHash]| {
        let broker = caller.broker(&target)?.id;
        Ok(CommandBody::Stored(deletion(&caller.state, broker, hashes.to_vec(), !hashes.is_empty())))
    };
    let mut parts = found.chunks(DELETED_AT_ONCE);
    // Only the last part has the request's ID, so that a retry deletes what an interrupted try has left.
    let last = parts.next_back().unwrap_or_default();
    for part in parts {
        caller.write_part(command(part)?).await?;
    }
    caller.restrict(|| command(last)).await?;
    Ok(admin::DeleteCredentialsReply { not_found })
}

/// The highest hash that the credential with this ID can have.
fn hash_behind(id: &str) -> ApiResult<TextHash> {
    let start = start_of_hash(id).ok_or_else(|| ApiError::invalid("after must be the `next` of a response"))?;
    let mut hash = [0xff; 32];
    hash[..8].copy_from_slice(&start.to_be_bytes());
    Ok(hash)
}
