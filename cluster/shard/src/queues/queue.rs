//! One queue, as counters. The messages themselves are in the [message store](rookery_storage::messages).

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{GroupId, QueueId, SessionId, SessionName, is_link_client_id};
use rookery_storage::messages::Positions;
use serde::{Deserialize, Serialize};

use super::attempts::Attempts;
use super::ceiling::Excess;
use super::extras::{Drops, QueueExtras};
use super::filters::Demand;
use super::identities::{ShortOwner, is_filled_by_another};
use super::queue_limits::{Admission, Arrival, Bound, BrokerFill, QueueLimits, QueueSize, WhenFull};
use super::queued::QueuedMessage;
use super::terms::BrokerTerms;
use crate::news::Fate;
use crate::worker_api::{OpenPublishes, QueueState};
use crate::{ClaimKey, ImportHead};

/// A message may be sent only while it is less than this many positions behind the first one in the committed queue.
/// Its packet identifier follows from its position, so sending needs no commit.
pub const SEND_WINDOW: u64 = 1 << 15;

/// What a queue may hold beyond its limits while a connection serves it. That is room for the messages that are on
/// their way to the client, and for those that the client has finished and the shard has yet to hear of.
pub const SERVED_SLACK: QueueSize = QueueSize { messages: 2 * SEND_WINDOW, bytes: 16 << 20 };
/// Further room in a full queue that refuses publishes, or makes links wait. Workers go on accepting messages until they
/// hear that it is full.
const REFUSING_SLACK: QueueSize = QueueSize { messages: 1 << 20, bytes: 256 << 20 };
/// What a queue with a connection may hold however full its broker is, so offline clients cannot take its room. A client
/// that keeps up stays below it.
const SERVED_RESERVE: QueueSize = QueueSize { messages: 4096, bytes: 4 << 20 };
/// The shared queues whose last assignment a session remembers.
const ASSIGNERS: usize = 4096;

/// The messages that wait for one session or one shared subscription, or that are not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queue {
    /// The client, or the shared subscription. Derived from the sessions and the shared queues.
    #[serde(skip)]
    pub(crate) owner: ClaimKey,
    /// The identity for which its messages count. Derived from its session, or from [`QueueExtras::identity`].
    #[serde(skip)]
    pub(crate) identity: Option<ShortOwner>,
    /// Their positions.
    waiting: Positions,
    /// The position of the next message.
    next: u64,
    size: QueueSize,
    bound: Bound,
    /// See [`QueueState::sent`] and [`QueueState::maybe_sent`].
    sent: u64,
    maybe_sent: u64,
    connection: Connection,
    expiry: Expiry,
    /// See [`Queue::left_at`].
    left_at: UnixMillis,
    /// Boxed, because most sessions have none.
    handshakes: Option<Box<Handshakes>>,
    #[serde(skip)]
    extras: Option<Box<QueueExtras>>,
}

/// What a session must remember for QoS 2.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Handshakes {
    /// See [`QueueState::releasing`].
    releasing: Positions,
    /// See [`QueueState::publishes`].
    publishes: OpenPublishes,
    /// See [`QueueState::unclear_before`].
    unclear_before: u64,
    /// The number of the last message that each shared queue has assigned to the session.
    assigned: BTreeMap<(GroupId, QueueId), u64>,
    /// See [`QueueState::first_ids`].
    first_ids: Vec<u16>,
    /// While an import is unfinished, the number of messages that it has brought.
    imported: Option<u64>,
}

/// The connection of a queue's session. For a shared queue: whether any member is connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Connection {
    None,
    Sending,
    /// It has said how far it has sent, and sends no more.
    Stopped,
}

/// What is known about the expiry of a queue's messages. Only its oldest messages are looked at.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Expiry {
    /// No message expires.
    Never,
    /// The oldest message does not expire, but a later one may.
    Later,
    /// The oldest message expires at this time at the earliest.
    At(UnixMillis),
}

/// What a connection has done with its session's queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The positions of the messages that it has finished since its last report.
    pub finished: Positions,
    /// The total size of those messages. The shard subtracts it without reading the store.
    pub bytes: u64,
    /// Those among them that the client has answered with PUBREC. Their PUBREL leaves once this report is committed.
    pub received: Positions,
    /// The positions of earlier such messages whose PUBCOMP has come.
    pub completed: Positions,
    /// Set once the connection has ended.
    pub stop: Option<Stop>,
    /// A subscription whose retained messages are all in the queue.
    pub retained_queued: Option<Arc<str>>,
}

/// How a connection has left its session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stop {
    /// It has sent no message from this position on.
    pub position: u64,
    /// When it ended.
    pub at: UnixMillis,
    /// See [`QueueState::publishes`].
    pub publishes: OpenPublishes,
    /// Whether the client has left a PUBREL for an unclear identifier unanswered. Some clients cannot handle those.
    pub cannot_clear: bool,
}

impl Queue {
    pub(crate) fn new(owner: ClaimKey) -> Self {
        Self {
            bound: if is_link_client_id(&owner.client) { Bound::Link } else { Bound::Broker },
            owner,
            identity: None,
            waiting: Positions::default(),
            next: 0,
            size: QueueSize::default(),
            sent: 0,
            maybe_sent: 0,
            connection: Connection::None,
            expiry: Expiry::Never,
            left_at: UnixMillis(0),
            handshakes: None,
            extras: None,
        }
    }

    /// The client, or the shared subscription.
    pub fn owner(&self) -> &ClaimKey {
        &self.owner
    }

    /// The positions of its messages.
    pub fn waiting(&self) -> &Positions {
        &self.waiting
    }

    /// Whether a message at one of these positions has left it.
    pub fn has_lost(&self, positions: &Positions) -> bool {
        positions.without(&self.waiting).ranges().first().is_some_and(|range| range.start < self.next)
    }

    /// The position of its oldest message, or else of the next one.
    pub fn first(&self) -> u64 {
        self.waiting.ranges().first().map_or(self.next, |range| range.start)
    }

    /// Set if it is the log of a partition: how long it keeps messages, seconds.
    pub fn keep_s(&self) -> Option<u32> {
        if let Bound::Log { keep_s, .. } = self.bound { Some(keep_s) } else { None }
    }

    /// Whether it belongs to a named queue.
    pub(crate) fn is_named(&self) -> bool {
        matches!(self.bound, Bound::Bytes(_) | Bound::Log { .. })
    }

    pub(crate) fn begin_partition(&mut self, bound: Bound, first: u64) {
        (self.bound, self.next) = (bound, first);
    }

    pub(crate) fn set_bound(&mut self, bound: Bound) {
        self.bound = bound;
    }

    pub(crate) fn extras(&self) -> Option<&QueueExtras> {
        self.extras.as_deref()
    }

    pub(crate) fn change_extras<T>(&mut self, change: impl FnOnce(&mut QueueExtras) -> T) -> T {
        let mut extras = self.extras.take().unwrap_or_default();
        let result = change(&mut extras);
        self.extras = Some(extras).filter(|extras| **extras != QueueExtras::default());
        result
    }

    pub(crate) fn excess(&self) -> Option<&Excess> {
        self.extras()?.excess.as_ref()
    }

    /// The messages that it has dropped at a limit.
    pub fn drops(&self) -> Option<Drops> {
        self.extras()?.drops
    }

    /// The history of the job at `position`.
    pub fn attempts(&self, position: u64) -> Attempts {
        self.extras().and_then(|extras| extras.attempts.get(&position)).copied().unwrap_or_default()
    }

    /// The number of its jobs that were delivered and given back.
    pub fn attempted(&self) -> usize {
        self.extras().map_or(0, |extras| extras.attempts.len())
    }

    /// The number of messages that have left it.
    pub fn finished(&self) -> u64 {
        self.next - self.size.messages
    }

    /// Whether it takes no publishes.
    pub(crate) fn is_closed(&self) -> bool {
        self.extras().is_some_and(|extras| extras.is_closed)
    }

    /// Whether a connected client takes its messages. See [`Reading`](crate::Reading).
    fn is_read(&self) -> bool {
        self.is_served() && self.extras().is_none_or(|extras| extras.stalled_for == 0)
    }

    /// The position of the next message.
    pub fn next(&self) -> u64 {
        self.next
    }

    /// What it holds. The bytes are an estimate after messages were displaced, until it is empty.
    pub fn size(&self) -> QueueSize {
        self.size
    }

    /// When a connection of its session last ended in an orderly way. 0 if none has.
    pub fn left_at(&self) -> UnixMillis {
        self.left_at
    }

    /// Whether a connection takes its messages.
    pub fn is_served(&self) -> bool {
        self.connection == Connection::Sending
    }

    pub(crate) fn has_stopped(&self) -> bool {
        self.connection == Connection::Stopped
    }

    /// What a connection needs to go on with it.
    pub fn state(&self) -> QueueState {
        let Handshakes { releasing, publishes, unclear_before, first_ids, .. } =
            self.handshakes.as_deref().cloned().unwrap_or_default();
        let (waiting, next, sent, maybe_sent) = (self.waiting.clone(), self.next, self.sent, self.maybe_sent);
        QueueState {
            waiting,
            next,
            sent,
            maybe_sent,
            releasing,
            publishes,
            unclear_before,
            first_ids,
            original_id: None,
        }
    }

    fn change_handshakes<T>(&mut self, change: impl FnOnce(&mut Handshakes) -> T) -> T {
        let mut handshakes = self.handshakes.take().unwrap_or_default();
        let result = change(&mut handshakes);
        self.handshakes = Some(handshakes).filter(|it| **it != Handshakes::default());
        result
    }

    /// What it may hold now.
    fn room(&self, limits: QueueLimits) -> QueueSize {
        if self.is_served() { limits.most + SERVED_SLACK } else { limits.most }
    }

    /// Its own limits, in a broker with `limits`.
    fn limits(&self, mut limits: QueueLimits, fill: BrokerFill) -> (QueueLimits, BrokerFill) {
        if let Some(when_full) = self.extras().and_then(|extras| extras.when_full) {
            limits.when_full = when_full;
        }
        if let Some(bytes) = self.extras().and_then(|extras| extras.most_bytes) {
            limits.most = QueueSize { messages: u64::MAX, bytes };
        }
        self.bound.apply(self.size, limits, fill)
    }

    /// What workers must do with its messages while it [is full](Queue::is_full).
    pub(crate) fn demand_when_full(&self, limits: QueueLimits) -> Demand {
        match self.limits(limits, BrokerFill::Room).0.when_full {
            WhenFull::Refuse => Demand::Refuse,
            WhenFull::DropNewest | WhenFull::DropOldest => Demand::Pace,
        }
    }

    /// Whether publishes for it must be refused, or links must wait for its client.
    pub(crate) fn is_full(&self, limits: QueueLimits, terms: BrokerTerms) -> bool {
        let (own, _) = self.limits(limits, BrokerFill::Room);
        let is_identity_full = terms.is_full_only_for(self.identity);
        let is_limited = is_identity_full || terms.is_full && !is_filled_by_another(terms.filled_by, self.identity);
        let is_beyond_ceiling = terms.is_full && self.excess().is_some_and(|it| it.is_exhausted);
        let lacks_room = is_limited && self.size.reaches(SERVED_RESERVE) || is_beyond_ceiling;
        match self.demand_when_full(limits) {
            // While only one identity is at a limit, workers still accept publishes. So all its queues count as full.
            Demand::Refuse => self.size.reaches(self.room(own)) || lacks_room || is_identity_full,
            _ => self.is_read() && (self.size.reaches(own.most) || lacks_room),
        }
    }

    /// Whether a message from another queue of its partition fits. It takes no further room of the broker.
    pub(crate) fn has_room_for(&self, message: &QueuedMessage<'_>) -> bool {
        let Bound::Bytes(most) = self.bound else { return false };
        self.size.messages == 0 || self.size.bytes + message.bytes() <= most
    }

    /// Adds a message. Returns the positions of the messages that it has displaced, and its own position or why it is
    /// dropped.
    pub(crate) fn push(
        &mut self,
        message: &QueuedMessage<'_>,
        admission: Admission,
    ) -> (Vec<Range<u64>>, Result<u64, Fate>) {
        let (limits, fill) = self.limits(admission.limits, admission.fill);
        let one = QueueSize { messages: 1, bytes: message.bytes() };
        let mut room = self.room(limits);
        let is_broker_full = if self.is_served() {
            fill == BrokerFill::Overfull && (!admission.has_reserve || self.size.reaches(SERVED_RESERVE))
        } else {
            fill != BrokerFill::Room
        };
        let mut displaced = Vec::new();
        match (admission.arrival, limits.when_full) {
            (Arrival::Assigned, _) => room = self.size + one,
            (Arrival::Published | Arrival::Moved, WhenFull::Refuse) => room = room + REFUSING_SLACK,
            (Arrival::Moved, _) if self.is_read() => room = room + REFUSING_SLACK,
            _ if is_broker_full || admission.is_at_ceiling => return (displaced, Err(Fate::BrokerFull)),
            // A connection has asked for the waiting messages by their positions, so they must stay.
            (_, WhenFull::DropOldest) if !self.is_served() && !one.exceeds(room) => {
                displaced = self.shrink_to(room - one);
            }
            _ => {}
        }
        if (self.size + one).exceeds(room) {
            return (displaced, Err(Fate::QueueFull));
        }
        self.put(self.next, message);
        (displaced, Ok(self.next - 1))
    }

    /// Adds a message at a position that has had none, whatever the limits are.
    pub(crate) fn put(&mut self, position: u64, message: &QueuedMessage<'_>) {
        self.waiting.insert(position..position + 1);
        self.next = self.next.max(position + 1);
        self.size = self.size + QueueSize { messages: 1, bytes: message.bytes() };
        self.expiry = match (self.expiry, message.leaves(self.keep_s())) {
            (Expiry::At(earlier), Some(at)) => Expiry::At(earlier.min(at)),
            (Expiry::Never, Some(at)) => Expiry::At(at),
            (known, _) => known,
        };
    }

    /// Drops the oldest messages that were never sent, until it holds no more than `most`. Their sizes are in the
    /// store, so each counts with the average.
    fn shrink_to(&mut self, most: QueueSize) -> Vec<Range<u64>> {
        if !self.size.exceeds(most) {
            return Vec::new();
        }
        let (excess, average) = (self.size - most, self.size.bytes.div_ceil(self.size.messages.max(1)).max(1));
        let mut left = excess.messages.max(excess.bytes.div_ceil(average));
        let oldest = self.waiting.within(self.maybe_sent..u64::MAX).map_while(|range| {
            let count = left.min(range.end - range.start);
            left -= count;
            (count > 0).then(|| range.start..range.start + count)
        });
        let oldest: Positions = oldest.collect();
        self.finish(&oldest, oldest.count().saturating_mul(average));
        oldest.ranges().to_vec()
    }

    /// Removes messages, which have so many bytes.
    pub(crate) fn finish(&mut self, positions: &Positions, bytes: u64) {
        if positions.is_empty() {
            return;
        }
        self.waiting = self.waiting.without(positions);
        if self.extras.is_some() {
            self.change_extras(|extras| extras.finish(positions, bytes));
        }
        self.size = QueueSize { messages: self.waiting.count(), bytes: self.size.bytes.saturating_sub(bytes) };
        if self.waiting.is_empty() {
            (self.size.bytes, self.expiry) = (0, Expiry::Never);
        } else if self.expiry != Expiry::Never {
            // Another message may be the oldest now.
            self.expiry = Expiry::At(UnixMillis(0));
        }
    }

    /// When the leader must look at its oldest messages. A connection drops expired messages by itself.
    pub(crate) fn due(&self) -> Option<UnixMillis> {
        match self.expiry {
            Expiry::At(at) if self.connection == Connection::None => Some(at),
            _ => None,
        }
    }

    /// The oldest messages that may expire, up to the first gap. One whose delivery has begun may not (MQTT-4.3.3-7).
    pub(crate) fn expirable(&self) -> Option<Range<u64>> {
        self.waiting.within(self.sent..u64::MAX).next()
    }

    /// Its messages may expire earlier than they said.
    pub(crate) fn look_for_expired(&mut self) {
        if !self.waiting.is_empty() {
            self.expiry = Expiry::At(UnixMillis(0));
        }
    }

    /// The oldest message that may expire does so at this time, or never.
    pub(crate) fn expires_next(&mut self, at: Option<UnixMillis>) {
        if self.expiry != Expiry::Never {
            self.expiry = at.map_or(Expiry::Later, Expiry::At);
        }
    }

    /// These QoS 2 messages are gone. The client may have some of them, and needs a PUBREL to use their identifiers again.
    pub(crate) fn release_if_sent(&mut self, positions: &Positions) {
        let sent: Positions = positions.within(0..self.maybe_sent).collect();
        self.release(&sent, &Positions::default());
    }

    fn release(&mut self, received: &Positions, completed: &Positions) {
        if !received.is_empty() || !completed.is_empty() {
            self.change_handshakes(|it| it.releasing = it.releasing.with(received).without(completed));
        }
    }

    pub(crate) fn advance(&mut self, progress: &Progress) {
        self.finish(&progress.finished, progress.bytes);
        self.release(&progress.received, &progress.completed);
        if let Some(Handshakes { first_ids, releasing, .. }) = self.handshakes.as_deref()
            && !first_ids.is_empty()
            && [&self.waiting, releasing]
                .iter()
                .all(|open| open.within(0..first_ids.len() as u64).all(|it| it.is_empty()))
        {
            self.change_handshakes(|it| it.first_ids = Vec::new());
        }
        if let Some(Stop { position, at, publishes, cannot_clear }) = &progress.stop {
            self.keep_before((*position).min(self.next));
            (self.left_at, self.connection) = (*at, Connection::Stopped);
            self.change_handshakes(|it| {
                it.publishes = publishes.clone();
                if *cannot_clear || *position >= it.unclear_before {
                    it.unclear_before = 0;
                }
            });
        }
    }

    /// The delivery of the messages before `position` has begun.
    pub(crate) fn keep_before(&mut self, position: u64) {
        (self.sent, self.maybe_sent) = (self.sent.max(position), self.maybe_sent.max(position));
    }

    /// Whether the session has yet to get the assignment with this number.
    pub(crate) fn takes_assignment(&mut self, from: (GroupId, QueueId), number: u64) -> bool {
        self.change_handshakes(|Handshakes { assigned, .. }| {
            if assigned.len() >= ASSIGNERS && !assigned.contains_key(&from) {
                assigned.pop_first();
            }
            let last = assigned.entry(from).or_default();
            std::mem::replace(last, number.max(*last)) < number
        })
    }

    /// The shared queues that have assigned messages to the session.
    pub(crate) fn assigners(&self) -> impl Iterator<Item = SessionName> {
        let all = self.handshakes.iter().flat_map(|it| it.assigned.keys());
        all.map(|&(shard, id)| SessionName { shard, id: SessionId(id.0) })
    }

    /// Renames the [assigners](Queue::assigners) after a move. An assigner without a new name has ended, and is removed.
    pub(crate) fn rename_assigners(&mut self, new_name: impl Fn(SessionName) -> Option<SessionName>) {
        let Some(handshakes) = &mut self.handshakes else { return };
        for ((shard, id), number) in std::mem::take(&mut handshakes.assigned) {
            if let Some(new) = new_name(SessionName { shard, id: SessionId(id.0) }) {
                handshakes.assigned.insert((new.shard, new.id.into()), number);
            }
        }
    }

    /// From now on, the shard does not know which QoS 2 packet identifiers the client still remembers.
    pub(crate) fn lose_identifiers(&mut self) {
        let end = self.next.saturating_add(SEND_WINDOW);
        self.change_handshakes(|it| it.unclear_before = end);
    }

    /// See [`Handshakes::imported`].
    pub(crate) fn imported(&self) -> Option<u64> {
        self.handshakes.as_ref()?.imported
    }

    /// The deliveries in flight keep their packet identifiers, unless the queue has had other messages already.
    pub(crate) fn begin_import(&mut self, head: &ImportHead) {
        if self.imported().is_some() {
            return;
        }
        let first_ids = if self.next == 0 { head.releasing.clone() } else { Vec::new() };
        let (is_late, count) = (self.next > 0, first_ids.len() as u64);
        let delivered = head.published.iter().map(|id| u64::from(*id)..u64::from(*id) + 1);
        let publishes = OpenPublishes { delivered: Vec::from_iter(delivered).into(), are_unknown: false };
        let releasing = (count > 0).then_some(0..count).into_iter().collect();
        self.handshakes =
            Some(Handshakes { releasing, publishes, first_ids, imported: Some(0), ..<_>::default() }.into());
        self.next += count;
        self.keep_before(count);
        if is_late || head.has_lost_identifiers {
            self.lose_identifiers();
        }
    }

    /// Adds a message whatever the limits are, and returns its position.
    pub(crate) fn import(&mut self, message: &QueuedMessage<'_>, packet_id: Option<u16>) -> u64 {
        let position = self.next;
        self.put(position, message);
        let handshakes = self.handshakes.get_or_insert_default();
        handshakes.imported = handshakes.imported.map(|count| count + 1);
        if let Some(id) = packet_id.filter(|_| handshakes.first_ids.len() as u64 == position) {
            handshakes.first_ids.push(id);
            self.keep_before(position + 1);
        }
        position
    }

    pub(crate) fn end_import(&mut self) {
        self.change_handshakes(|it| it.imported = None);
    }

    /// A connection has got the session. For a shared queue: a member is connected.
    pub(crate) fn connection_began(&mut self) {
        if !self.is_served() && self.extras.is_some() {
            self.change_extras(|extras| extras.stalled_for = 0);
        }
        self.connection = Connection::Sending;
    }

    /// That connection has ended. `has_served`: unless it has said otherwise, it may have sent a whole window, and its
    /// client may have begun or finished any QoS 2 publish.
    pub(crate) fn connection_ended(&mut self, has_served: bool) {
        if std::mem::replace(&mut self.connection, Connection::None) != Connection::Stopped && has_served {
            self.maybe_sent = self.maybe_sent.max(self.next.min(self.first().saturating_add(SEND_WINDOW)));
            self.change_handshakes(|it| it.publishes = OpenPublishes { are_unknown: true, ..Default::default() });
        }
    }

    /// Whether a shard can have made it.
    pub(crate) fn is_sound(&self) -> bool {
        self.waiting.ranges().last().is_none_or(|last| last.end <= self.next) && self.next < u64::MAX / 2
    }
}
