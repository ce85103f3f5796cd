//! Decides when a node that is drained or removed stops accepting frames, and what it has to deliver or
//! discard.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use rookery_base::ids::IngestId;
use rookery_ingest::log::{Deleted, Logs};
use rookery_metadata::Undelivered;
use rookery_query::ingests::DeletedIngest;
use rookery_query::status::IngestStatus;

use super::feature::IngestFeature;
use crate::context::Context;

/// A drained node accepts frames until its clients have left, because it cannot refuse a message with QoS 0.
/// A node whose removal does not wait for it may stop at any time, so it accepts none.
pub(super) fn follow_drain(Context { metadata, node, .. }: &Context, logs: &Logs, clients_have_left: bool) {
    logs.set_emptying(|is_emptying| {
        let view = metadata.view();
        let may_stop = view.is_leaving(*node) && !view.must_deliver(*node) || view.was_removed(*node);
        may_stop || view.drain_of(*node).is_some() && (is_emptying || clients_have_left)
    });
}

impl IngestFeature {
    /// What only this node can deliver now; `None` if it does not know. If the node is drained and its
    /// `clients_have_left`, it first stops accepting frames until the drain ends.
    pub async fn backlog(&self, clients_have_left: bool) -> Option<Vec<Undelivered>> {
        let (logs, view) = (self.logs()?, self.context.metadata.view());
        follow_drain(&self.context, &logs, clients_have_left);
        let mut backlog = logs.backlog()?;
        // Copies for a running node do not count, because that node delivers the originals. A lease outlasts a crash,
        // so only an answer proves that a node runs.
        let mut origins = BTreeMap::from_iter(backlog.iter().filter_map(|it| Some((it.copies_of?, it.ingest))));
        origins.retain(|node, _| view.live_set().contains_key(node));
        let ask =
            |(node, ingest)| async move { self.context.queries.ask(node, IngestStatus(ingest)).await.map(|_| node) };
        let running = join_all(origins.into_iter().map(ask)).await;
        backlog.retain(|it| it.copies_of.is_none() || !running.contains(&it.copies_of));
        Some(backlog)
    }

    /// What this node has of deleted ingests; `None` if it does not know.
    pub fn deleted(&self) -> Option<Vec<DeletedIngest>> {
        let of = |(id, Deleted { record, bytes, error })| DeletedIngest {
            id,
            origin: record.map(|it| (it.broker, it.name.to_string())),
            bytes,
            error,
        };
        Some(self.logs()?.deleted()?.into_iter().map(of).collect())
    }

    /// See [`Logs::discard`].
    ///
    /// # Errors
    /// Why some of the data may be left.
    pub async fn discard(&self, id: IngestId) -> Result<Option<u64>, String> {
        self.logs().ok_or("it is starting")?.discard(id).await
    }
}
