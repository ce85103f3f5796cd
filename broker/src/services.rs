//! What a worker needs from the rest of the node.

use std::collections::BTreeMap;
use std::sync::Arc;

use rookery_base::ids::{BrokerId, ClientId, Epoch, IngestId, NodeId, Nonce, WorkerId};
use rookery_shard::Progress;
use rookery_shard::worker_api::FeedPort;
use rookery_shard::worker_api::{
    ClaimRequest, EventsPublished, Leave, Need, Replicas, Report, Run, SendError, SubscriptionChanges,
};
use rookery_storage::retained::Time;
use rookery_storage::retained::store::Store;

use super::budgets::Budgets;
use super::core::{
    Admitted, AuthRequest, Bulletin, ConnKey, HookMessage, IngestBatch, Passed, Quota, Refusal, Traffic, View,
};
use super::mailbox::Mailbox;
use super::transport::Incoming;

/// What a worker needs from the rest of the node. No call waits; answers come to the worker's mailbox.
pub trait Services: Send + Sync + 'static {
    /// What the core sees of the node.
    fn view(&self) -> &dyn View;
    /// The node's counts of connections and subscribers.
    fn quota(&self) -> Box<dyn Quota>;
    /// The node's budgets for the memory of connections and subscriptions.
    fn budgets(&self) -> &Arc<Budgets>;
    /// Where the workers exchange figures for `$SYS` topics, if these are enabled.
    fn bulletin(&self) -> Option<Box<dyn Bulletin>>;
    /// Adds a worker's recent traffic to the usage of brokers.
    fn meter(&self, traffic: BTreeMap<BrokerId, Traffic>);
    /// The client of a token that was checked before and is still valid. Takes no longer than handling a packet. `None`
    /// for all other tokens, which [`Services::authenticate`] checks.
    fn recognise(&self, request: &AuthRequest) -> Option<Admitted>;
    /// The broker and client ID of a credential that this node knows, although it may no longer be valid. That is quicker
    /// than [`Services::recognise`].
    fn bearer(&self, request: &AuthRequest) -> Option<(BrokerId, ClientId)>;
    /// Checks a token off this thread, then posts [`super::Mail::Authenticated`].
    fn authenticate(self: Arc<Self>, answer: Arc<Mailbox>, conn: ConnKey, request: AuthRequest);
    /// Logs a refusal, and keeps it for administrators.
    fn refused(&self, refusal: Refusal);
    /// Gives a connection to the cell that serves its broker.
    fn pass(&self, incoming: Incoming, passed: Box<Passed>);
    /// Requests a claim.
    fn claim(&self, request: ClaimRequest);
    /// Withdraws the request for a claim.
    fn abandon(&self, broker: BrokerId, client: ClientId, nonce: Nonce);
    /// Releases a claim.
    fn release(&self, broker: BrokerId, client: ClientId, epoch: Epoch, nonce: Nonce, leave: Leave);
    /// Tells the shard that a watched connection has begun or ended.
    fn report(&self, nonce: Nonce, report: Report);
    /// Client events were published, or could not be.
    fn events_published(&self, answer: EventsPublished);
    /// Stores changes of a session's subscriptions in its shard.
    fn persist(&self, changes: SubscriptionChanges);
    /// Asks a session's shard for its subscriptions and the state of its queue.
    fn recall(&self, broker: BrokerId, client: ClientId, nonce: Nonce);
    /// The way to the queues of sessions, if shards have them.
    fn feeds(&self) -> Option<&dyn FeedPort>;
    /// Tells a session's shard what the connection `nonce` has done with its queue.
    fn progress(&self, nonce: Nonce, epoch: Epoch, progress: Progress);
    /// The store of retained messages, if the node has one.
    fn store(&self) -> Option<Store>;
    /// The nodes that must accept a retained message that is published now.
    fn replicas(&self) -> Arc<Replicas>;
    /// Fixes the time of a will that is to be retained, in case it is published more than once.
    fn will_timed(&self, token: u64, time: Time);
    /// A will is published.
    fn will_published(&self, token: u64);
    /// A will was not published.
    fn will_refused(&self, token: u64);
    /// Tells other workers and nodes of a filter.
    fn subscribe(&self, worker: WorkerId, broker: BrokerId, filter: Arc<str>, need: Need, token: u64);
    /// Tells other workers and nodes that `worker` has no subscribers of the filter with this need any more.
    fn unsubscribe(&self, worker: WorkerId, broker: BrokerId, filter: Arc<str>, need: Need);
    /// See [`crate::core::Effect::UnsubscribeSoon`].
    fn unsubscribe_soon(&self, worker: WorkerId, broker: BrokerId, filter: Arc<str>) {
        self.unsubscribe(worker, broker, filter, Need::Unqueued);
    }
    /// Asks how many subscribers the broker's `filters` have at all other nodes, then posts [`super::Mail::Counted`].
    fn count_subscribers(
        self: Arc<Self>,
        answer: Arc<Mailbox>,
        conn: ConnKey,
        broker: BrokerId,
        filters: Vec<Arc<str>>,
    );
    /// Asks the brokers' on-publish hooks about messages, then posts [`super::Mail::Hooked`] for each: always, and for one
    /// publisher in the order of its messages.
    fn ask_hook(self: Arc<Self>, answer: Arc<Mailbox>, messages: Vec<HookMessage>);
    /// Appends messages to the log of an ingest, then posts [`super::Mail::Ingested`].
    fn ingest(&self, answer: Arc<Mailbox>, ingest: IngestId, token: u64, batch: IngestBatch);
    /// Confirms changes of interest.
    fn interest_seen(&self, worker: WorkerId, token: u64);
    /// Sends a batch to a peer.
    fn send(&self, worker: WorkerId, peer: NodeId, runs: Vec<Run>) -> Result<u64, (SendError, Vec<Run>)>;
}
