//! Actions on the credentials that the cluster stores.

use rookery_cluster::blocking::run_blocking;
use rookery_cluster::ids::BrokerId;
use rookery_cluster::metadata::{CommandBody, State, StoredKind, TextHash};

use super::{Caller, Service};
use crate::api::action::{BrokerRef, StoredPage};
use crate::api::error::{ApiError, ApiErrorKind};
use crate::api::reply::{Reply, StoredList, StoredView};
use crate::auth::{
    DELETED_AT_ONCE, Order, Seed, deletion, is_stored_revoked, issued_passwords, new_passwords, stored_id, stored_named,
};

impl Service {
    /// Issues passwords. After the reply, every node admits them. `asked` is the request ID that the caller chose.
    pub(super) async fn issue_passwords(
        &self,
        caller: Caller<'_>,
        broker: &BrokerRef,
        order: Order,
    ) -> Result<Reply, ApiError> {
        let id = caller.broker(caller.state, broker)?.1.id;
        let (count, rng) = (order.clients.count(), self.0.rng.as_ref());
        let seed = self.seed(caller).await?;
        let now = self.0.clock.wall();
        let command = |state: &State| Ok(CommandBody::Stored(new_passwords(state, id, order, &seed, now, rng)?));
        let (index, _) = self.write(caller, command).await?;
        self.everywhere(index).await?;
        let issued = issued_passwords(self.see(index).await?.as_ref(), id, &seed, count);
        issued.map(Reply::Issued).ok_or_else(|| {
            ApiError::new(
                ApiErrorKind::Precondition,
                "this request ID belongs to an earlier request whose passwords were others, or have been deleted: use a \
                 new request ID",
            )
        })
    }

    /// Where the stored credentials of this request come from.
    pub(super) async fn seed(&self, caller: Caller<'_>) -> Result<Seed, ApiError> {
        if caller.request.is_some_and(|request| caller.state.outcome_of(request).is_some()) {
            // The log must say who gets the credentials of an earlier try.
            self.note(caller, "again".to_owned()).await?;
        }
        Ok(match caller.asked.zip(caller.request) {
            Some((asked, bound)) => Seed::of_request(&self.sealer(caller.state), [asked, bound]),
            None => Seed::random(self.0.rng.as_ref()),
        })
    }

    pub(super) fn list_stored(
        &self,
        caller: Caller<'_>,
        broker: &BrokerRef,
        page: &StoredPage,
    ) -> Result<Reply, ApiError> {
        let state = caller.state;
        let broker = caller.broker(state, broker)?.1.id;
        Ok(Reply::Stored(list(state, broker, page)))
    }

    /// Deletes stored credentials. After the reply, no node admits them.
    pub(super) async fn delete_stored(
        &self,
        caller: Caller<'_>,
        broker: &BrokerRef,
        named: &[String],
    ) -> Result<Reply, ApiError> {
        let (mut found, mut missing) = (Vec::new(), Vec::new());
        if caller.request.is_none_or(|request| caller.state.outcome_of(request).is_none()) {
            let id = caller.broker(caller.state, broker)?.1.id;
            let (hashes, unknown) = run_blocking(|| stored_named(caller.state, id, named));
            (found, missing) = (hashes.into_iter().collect(), unknown);
        }
        let command = |state: &State, hashes: &[TextHash]| {
            let id = caller.broker(state, broker)?.1.id;
            Ok(CommandBody::Stored(deletion(state, id, hashes.to_vec(), !hashes.is_empty())))
        };
        let mut parts = found.chunks(DELETED_AT_ONCE);
        // Only the last part has the request's ID, so that a retry deletes what an interrupted try has left.
        let last = parts.next_back().unwrap_or_default();
        for part in parts {
            self.write(Caller { request: None, ..caller }, |state| command(state, part)).await?;
        }
        self.restrict(caller, |state| command(state, last)).await?;
        Ok(Reply::StoredDeleted(missing))
    }
}

fn list(state: &State, broker: BrokerId, page: &StoredPage) -> StoredList {
    let after = page.after.map(|start| {
        let mut hash = [0xff; 32];
        hash[..8].copy_from_slice(&start.to_be_bytes());
        hash
    });
    let view = |(hash, it)| {
        let jti = stored_id(hash, it);
        let revoked = is_stored_revoked(state, &jti, it);
        let kind = match it.grant.kind {
            StoredKind::Password => "PASSWORD",
            StoredKind::IngestKey { .. } => "INGEST_KEY",
        };
        StoredView { client_id: it.client.to_string(), jti, kind, expires: it.grant.expires, revoked }
    };
    let total = state.stored_count(broker);
    let credentials: Vec<StoredView> = match &page.client {
        Some(client) => state.stored_of_client(broker, client, after).take(page.most).map(view).collect(),
        None => state.stored_of(broker, after.as_ref()).take(page.most).map(view).collect(),
    };
    let next = credentials.last().filter(|_| credentials.len() == page.most).map(|last| last.jti.clone());
    StoredList { credentials, next: next.unwrap_or_default(), total }
}
