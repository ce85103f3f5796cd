//! The inputs of a worker's core, and the effects that its driver must perform.

use std::sync::Arc;

use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, ClientId, Epoch, GroupId, IngestId, Nonce, WorkerId};
use rookery_shard::Progress;
use rookery_shard::worker_api::{
    ClaimEvent, ClaimRequest, ClientKey, Consumer, ConsumerOrder, EventBatch, EventsPublished, FeedEvent, FeedOrder,
    FiringWill, Holder, InterestChange, Kicked, Leave, Need, QueueReport, Reader, Report, Run, SubscriptionChanges,
};
use rookery_storage::retained::{Cursor, Page, Pages, Time};

use super::{
    Addressees, Admitted, AuthRequest, Batch, ConnKey, HookMessage, IngestBatch, Logged, ProgramPublish, Settings,
    Verdict,
};
use crate::mqtt::codec::ReasonCode;

/// An event for a worker.
#[derive(Debug)]
pub enum Input<'a> {
    /// Bytes arrived from a client.
    Read { conn: ConnKey, bytes: &'a [u8] },
    /// The socket is gone.
    Closed { conn: ConnKey },
    /// The node's budgets have no room for what is held for the connection, so it must end.
    NoMemory {
        /// The connection.
        conn: ConnKey,
    },
    /// The token was checked. After an error, CONNACK has this reason code.
    Authenticated { conn: ConnKey, result: Result<Admitted, ReasonCode> },
    /// News about a claim.
    Claim(ClaimEvent),
    /// Publishes from another node or worker, which [`super::origin`] identifies. They are delivered to this worker's
    /// clients only. Exception: if all members of a shared subscription have left this worker, members elsewhere get
    /// the message.
    Forwarded { origin: u64, via: Via<'a>, runs: &'a [Run] },
    /// News of the queues in shards.
    Feed(&'a FeedEvent),
    /// `from` accepted this worker's batches up to `through`.
    Accepted { from: Holder, through: u64 },
    /// There is credit again on the route to `to`.
    Credit { to: Holder },
    /// There was no credit for a batch. The core keeps it until `Credit`.
    NoCredit { to: Holder, batch: Batch },
    /// The batches for `to` after `through` never left this node. Comes before `Expired`. Without this input, any batch
    /// may have arrived.
    Sent { to: Holder, through: u64 },
    /// The incarnation of `holder` is over. It need not accept anything any more, and its next incarnation gets batches
    /// from number 1 on.
    Expired { holder: Holder },
    /// The peer has no members of shared subscriptions any more. The list that clears all its filters may come much later.
    Left { holder: Holder },
    /// The interest of other workers or nodes changed.
    Interest { token: u64, changes: &'a [InterestChange] },
    /// A barrier ended. `seen`: all workers and live nodes know the filter.
    Barrier { token: u64, seen: bool },
    /// The answer to [`Effect::CountSubscribers`]: the number of subscribers of each filter, in the same order; `None`
    /// if a live node did not answer.
    Counted { conn: ConnKey, elsewhere: Option<Vec<u32>> },
    /// A will is to be published.
    Will { token: u64, broker: BrokerId, will: &'a FiringWill },
    /// Client events are to be published; answered by [`Effect::EventsPublished`].
    Events(&'a EventBatch),
    /// From now on, this node gives new retained messages a later time than all acknowledged ones.
    RetainedInStep,
    /// Every retained message that was acknowledged is in this node's store.
    RetainedComplete,
    /// The page that [`Effect::ReadRetained`] requested, up to date.
    Retained { conn: ConnKey, filter: &'a str, page: Page },
    /// Every live peer's interest is known (R11): connections may publish.
    InterestComplete,
    /// Revocations, keys or settings of `broker` (`None`: of any broker) may have changed: checks the connections
    /// again.
    Recheck { broker: Option<BrokerId> },
    /// A move has paused the broker. This worker ends its connections, and acknowledges nothing that they or programs sent.
    Pause(BrokerId),
    /// The broker's limits changed.
    Reconfigured { broker: BrokerId, settings: Arc<Settings> },
    /// An administrator disconnects a client. With `session`, its session ends too. Answered by [`Effect::Kicked`].
    Kick { ticket: u64, client: &'a ClientKey, session: bool },
    /// An administrator ends a session, whether its client is connected or not. Answered by [`Effect::Kicked`].
    Evict { ticket: u64, client: &'a ClientKey },
    /// The on-publish hook's answers to [`Effect::AskHook`], by token.
    Hooked(Vec<(u64, Verdict)>),
    /// The answer to [`Effect::Ingest`].
    Ingested { ingest: IngestId, token: u64, logged: Logged },
    /// The log of this ingest is not full any more.
    IngestReady(IngestId),
    /// A program publishes a message without a connection. Answered by [`Effect::Published`].
    Publish { ticket: u64, publish: ProgramPublish },
    /// Delivers a PUBLISH of MQTT 5 to the named clients only, each with at most its QoS. They need no subscription.
    /// Answered by [`Effect::Published`].
    Address { ticket: u64, broker: BrokerId, to: &'a Addressees, packet: &'a [u8] },
    /// This node stops serving. Closes every connection with `reason`.
    CloseAll { reason: ReasonCode },
    /// This node is drained. Refuses new clients from now on, and sends up to `most` connected ones to other nodes.
    Redirect { most: usize },
    /// This node takes clients again.
    EndRedirect,
    /// Disconnects up to `most` clients that connected before `before`, so that they spread over the nodes.
    Rebalance { most: usize, before: Moment },
    /// The process has not run for a while, so sockets and mail may have been unread for that long.
    Resumed,
    /// Other connections have had their turn, so publishers of broadcasts may go on.
    NextTurn,
    /// Time passed.
    Tick,
}

/// The sender of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Via<'a> {
    /// Another worker of this node.
    Worker,
    /// Another node: batch `seq` of one of its workers. All of `workers` get the batch. They compute the same choice of
    /// who selects the member for each shared subscription.
    Node { workers: &'a [WorkerId], seq: u64 },
}

/// An action for the driver.
#[derive(Debug, PartialEq, Eq)]
pub enum Effect {
    /// Check a token, off this thread (R18); answered by [`Input::Authenticated`].
    Authenticate { conn: ConnKey, request: Box<AuthRequest> },
    /// Request the claim on a client ID.
    Claim(ClaimRequest),
    /// Withdraw the request for a claim, because its connection is gone.
    Abandon { broker: BrokerId, client: ClientId, nonce: Nonce },
    /// Release a claim. With `after`, first flush this connection's output, for `limits::RELEASE_FLUSH` at most. Only
    /// then may another connection get its CONNACK.
    Release { broker: BrokerId, client: ClientId, epoch: Epoch, nonce: Nonce, leave: Leave, after: Option<ConnKey> },
    /// Tell the shard that a watched connection has begun or ended.
    Report { nonce: Nonce, report: Report },
    /// Store changes of a session's subscriptions; answered by [`ClaimEvent::Persisted`].
    Persist(SubscriptionChanges),
    /// Ask the shard for a session; answered by [`ClaimEvent::Resumed`] or [`ClaimEvent::Recalled`].
    Recall { broker: BrokerId, client: ClientId, nonce: Nonce },
    /// Pass on an order of the connection `nonce`, which reads its session's queue; answered by [`Input::Feed`].
    Feed { shard: GroupId, nonce: Nonce, reader: Reader, order: FeedOrder },
    /// Pass on an order of a member of a shared subscription; answered by [`Input::Feed`].
    Consume { shard: GroupId, consumer: Consumer, order: Box<ConsumerOrder> },
    /// Read the messages of these reports from the shard's store; answered by [`Input::Feed`].
    ReadDropped { shard: GroupId, broker: BrokerId, reports: Vec<QueueReport> },
    /// Tell the shard what a connection has done; answered by [`ClaimEvent::Progressed`].
    Progress { nonce: Nonce, epoch: Epoch, progress: Box<Progress> },
    /// The answer to [`Input::Kick`].
    Kicked { ticket: u64, kicked: Kicked },
    /// All workers and nodes that must accept a will have accepted it.
    WillPublished { token: u64 },
    /// A will is to be retained. Have its shard fix `time` as the time of the message, then post the will again.
    TimeWill { token: u64, time: Time },
    /// A will was not published, or too few nodes have confirmed it (P9). Post it again later.
    WillRefused { token: u64 },
    /// The answer to [`Input::Events`].
    EventsPublished(EventsPublished),
    /// Tell the other workers and nodes of a filter; answered by [`Input::Barrier`].
    Subscribe { broker: BrokerId, filter: Arc<str>, need: Need, token: u64 },
    /// Tell them that no client here is subscribed to the filter with this need any more.
    Unsubscribe { broker: BrokerId, filter: Arc<str>, need: Need },
    /// The same for [`Need::Unqueued`], when the session stays in its shard. The others need not learn of that at once.
    UnsubscribeSoon { broker: BrokerId, filter: Arc<str> },
    /// Confirm that the interest changes of `token` are in effect here.
    InterestSeen { token: u64 },
    /// Ask how many subscribers the filters have at all other nodes; answered by [`Input::Counted`].
    CountSubscribers { conn: ConnKey, broker: BrokerId, filters: Vec<Arc<str>> },
    /// Read some of the retained messages that match a filter; answered by [`Input::Retained`].
    ReadRetained { conn: ConnKey, broker: BrokerId, filter: Arc<str>, after: Option<Cursor>, most: Pages },
    /// Send a batch; answered by [`Input::Accepted`] or, at once, by [`Input::NoCredit`].
    Send { to: Holder, batch: Batch },
    /// Ask the brokers' on-publish hooks about messages; answered by [`Input::Hooked`], for each publisher in the order of
    /// its messages.
    AskHook(Vec<HookMessage>),
    /// Append messages to the log of an ingest; answered by [`Input::Ingested`].
    Ingest { ingest: IngestId, token: u64, batch: IngestBatch },
    /// The answer to [`Input::Publish`] and [`Input::Address`]: the reason code that a PUBACK would have.
    Published { ticket: u64, reason: ReasonCode },
    /// Close the socket once its output is flushed or a time limit is over; then comes [`Input::Closed`].
    Close { conn: ConnKey },
}
