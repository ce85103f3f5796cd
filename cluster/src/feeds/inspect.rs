//! Reads queues for people: for administrators, for reports of dropped messages, and for backups.

use std::num::NonZeroUsize;
use std::sync::Arc;

use bytes::Bytes;
use rookery_base::blocking::spawn_blocking;
use rookery_base::ids::{BrokerId, GroupId, WorkerId};
use rookery_base::topics::Partition;
use rookery_shard::worker_api::{
    CLIENTS_PER_PAGE, ClientsAsked, ClientsFound, FeedEvent, Kicked, KickedSession, QueueReport, QueueReports,
    ReportedMessages, TracedStep, cut, readiness,
};
use rookery_shard::{BackupEntry, ClaimKey, Delivery, Queue, QueueSpan, QueuedMessage, StoredMessage};
use rookery_storage::messages::{Amount, Key, MessageStore};
use rookery_storage::retained::Lag;
use serde::{Deserialize, Serialize};

use super::replica::Replica;
use super::{Feeds, named, service};

/// What one part of a backup holds. The last message may exceed it.
const PART_BYTES: usize = 1 << 20;
/// The size of one backup entry. An entry must fit into a command.
const ENTRY: Amount = Amount { messages: 1024, bytes: 64 << 10 };
/// Queues that are looked at for one part.
const PART_QUEUES: usize = 10_000;
/// Claims that are counted at a time, because the shard applies nothing in the meantime.
const COUNTED_AT_ONCE: NonZeroUsize = NonZeroUsize::new(1024).unwrap();

/// The result can be off by the clients that connect or leave during the count.
fn count_offline(replica: &Replica, broker: BrokerId) -> u64 {
    let mut offline = u64::from(replica.read(|state| state.tally(broker).sessions));
    let mut next = Some(ClaimKey { broker, client: "".into() });
    while let Some(from) = next.filter(|_| offline > 0) {
        let (present, rest) = replica.read(|state| state.count_present(&from, COUNTED_AT_ONCE));
        offline = offline.saturating_sub(present);
        next = rest;
    }
    offline
}

/// Where the next part of a shard's messages begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessagesCursor {
    from: Key,
    /// Where the queue ended when its copy began. Publishers may be faster than the copy.
    until: Option<u64>,
}

/// Entries of a backup, and where the next ones begin. `None` after the last.
pub type MessagesPart = (Vec<BackupEntry>, Option<MessagesCursor>);

/// Copies the messages from `cursor` on. `next_span` is [`ShardState::next_span`](rookery_shard::ShardState::next_span).
/// Blocks.
///
/// # Errors
/// A queue has a message that cannot be read now. The text is for people.
pub fn copy_messages(
    store: &MessageStore,
    next_span: impl Fn(Key) -> Option<QueueSpan>,
    mut cursor: MessagesCursor,
) -> Result<MessagesPart, String> {
    let (mut scan, mut entries, mut bytes) = (store.scan(), Vec::new(), 0);
    for _ in 0..PART_QUEUES {
        let Some(QueueSpan { owner, from, end, next }) = next_span(cursor.from) else { return Ok((entries, None)) };
        let until = cursor.until.filter(|_| from.queue == cursor.from.queue).unwrap_or(next);
        let count = end.min(until).saturating_sub(from.position).min(ENTRY.messages as u64);
        if count == 0 {
            cursor = MessagesCursor { from: Key { position: u64::MAX, ..from }, until: None };
            continue;
        }
        let read = match scan.read(from, Amount { messages: count as usize, ..ENTRY }) {
            Ok(read) => read,
            // Its client has just finished it.
            Err(_) if next_span(from).is_none_or(|span| span.from != from) => continue,
            Err(why) => return Err(format!("a message for {:?} cannot be read: {why}", owner.client)),
        };
        cursor = MessagesCursor { from: from.plus(read.len() as u64), until: Some(until) };
        bytes += owner.client.len() + read.iter().map(|message| message.body.len() + 16).sum::<usize>();
        let messages =
            (from.position..).zip(read).map(|(position, it)| StoredMessage { position, tag: it.tag, body: it.body });
        entries.push(BackupEntry::Messages { key: owner, queue: from.queue, messages: messages.collect() });
        if bytes >= PART_BYTES {
            break;
        }
    }
    Ok((entries, Some(cursor)))
}

/// Turns the cluster times of copied messages into dates, because a restored cluster takes its time from a wall clock.
pub fn with_dates(part: MessagesPart, lag: Lag) -> MessagesPart {
    map_bodies(part, |body| QueuedMessage::shifted(body, lag.0))
}

/// As [`with_dates`], for a backup below level 14. It drops the original times, which 0.2.0 could not read.
pub(super) fn with_dates_only(part: MessagesPart, lag: Lag) -> MessagesPart {
    map_bodies(part, |body| match QueuedMessage::decode(body) {
        Some(message) if lag != Lag::default() => {
            QueuedMessage { queued_at: lag.date_of(message.queued_at), ..message }.encode()
        }
        _ => body.clone(),
    })
}

fn map_bodies(mut part: MessagesPart, change: impl Fn(&Bytes) -> Bytes) -> MessagesPart {
    for entry in &mut part.0 {
        let BackupEntry::Messages { messages, .. } = entry else { continue };
        for stored in messages {
            stored.body = change(&stored.body);
        }
    }
    part
}

impl Replica {
    /// See [`copy_messages`].
    pub(super) async fn copy_messages(self, cursor: MessagesCursor) -> Result<MessagesPart, String> {
        let next_span = {
            let machine = self.machine.clone();
            move |from| machine.lock().next_stored_span(from)
        };
        let copied = spawn_blocking(move || copy_messages(&self.source.store, next_span, cursor)).await;
        copied.unwrap_or_else(|why| Err(why.to_string()))
    }
}

impl Feeds {
    /// A part of a shard's messages for a backup, from its leader.
    ///
    /// # Errors
    /// The part cannot be made now. The text is for people.
    pub async fn copy_messages(&self, shard: GroupId, cursor: MessagesCursor) -> Result<MessagesPart, String> {
        let config = &self.0.config;
        let mut why_not = format!("session shard {shard} has no leader");
        for node in config.consensus.status(shard).leader.into_iter().chain(config.meta.replicas(shard)) {
            let copied = match node == config.own.node {
                true => service::copy_here(&config.sources, &config.consensus, shard, cursor).await,
                false => service::copy_there(&config.peers, node, shard, cursor).await,
            };
            match copied {
                Some(Ok(part)) => return Ok(part),
                Some(Err(why)) => why_not = why,
                None => {}
            }
        }
        Err(why_not)
    }

    /// What the shards that this node leads know about clients. While a shard has no leader, its replicas answer.
    pub fn clients(&self, asked: &ClientsAsked) -> Vec<ClientsFound> {
        let config = &self.0.config;
        let at = (config.own.node, config.clock.wall());
        let answer = |shard: GroupId, replica: Replica| match asked {
            ClientsAsked::List(wanted) => replica.read(|state| state.list_away(wanted, at)),
            ClientsAsked::LookUp(keys) => ClientsFound {
                clients: replica.read(|state| keys.iter().filter_map(|key| state.look_up_session(key, at)).collect()),
                ..<_>::default()
            },
            ClientsAsked::Kick { client, .. } => {
                let key = ClaimKey { broker: client.0, client: client.1.clone() };
                let is_away = replica.read(|it| it.holder(&key).is_none() && it.describe_session(&key, at).is_some());
                let session = if is_away { KickedSession::Kept } else { KickedSession::None };
                ClientsFound { kicked: Kicked { disconnected: false, session }, ..<_>::default() }
            }
            ClientsAsked::Describe(client) => {
                let key = ClaimKey { broker: client.0, client: client.1.clone() };
                ClientsFound {
                    clients: Vec::from_iter(replica.read(|it| it.describe_session(&key, at))),
                    ..<_>::default()
                }
            }
            ClientsAsked::Trace(wanted) => {
                replica.source.trace(config.clock.now(), wanted);
                ClientsFound::default()
            }
            ClientsAsked::Receivers { broker, topic } => {
                let machine = &mut *replica.machine.lock();
                let found = machine.away_receivers(*broker, topic);
                let step = |(queue, delivery): &(&Queue, Delivery)| TracedStep {
                    at: at.1,
                    node: at.0,
                    message: String::new(),
                    client: cut(&Partition::shown(&queue.owner().client)),
                    topic: cut(topic),
                    step: if delivery.is_shared { "shares" } else { "subscribed" }.to_owned(),
                    detail: readiness(false, delivery.qos, queue.size().messages),
                };
                let (steps, missed) =
                    (found.iter().take(CLIENTS_PER_PAGE), found.len().saturating_sub(CLIENTS_PER_PAGE));
                ClientsFound { steps: steps.map(step).collect(), missed: missed as u64, ..<_>::default() }
            }
            ClientsAsked::Partitions(broker) => {
                ClientsFound { partitions: named::see(config, shard, &replica, Some(*broker)), ..<_>::default() }
            }
            ClientsAsked::Traffic(_) => ClientsFound::default(),
        };
        let without_moved = |(shard, replica): (GroupId, Replica)| {
            let mut found = answer(shard, replica);
            found.clients.retain(|it| config.meta.group_of(it.key.0, &it.key.1) == shard);
            found
        };
        self.answering().map(without_moved).collect()
    }

    /// The number of the broker's offline sessions in each shard for which [`Feeds::clients`] answers.
    pub fn offline_sessions(&self, broker: BrokerId) -> impl Iterator<Item = (GroupId, u64)> {
        self.answering().map(move |(shard, replica)| (shard, count_offline(&replica, broker)))
    }

    pub(super) fn answering(&self) -> impl Iterator<Item = (GroupId, Replica)> {
        let config = &self.0.config;
        let answers_for = |shard: &&GroupId| {
            let status = config.consensus.status(**shard);
            status.leads || status.leader.is_none()
        };
        config.shards.iter().filter(answers_for).filter_map(|shard| Some((*shard, config.sources.replica(*shard)?)))
    }

    /// Reads dropped messages from a shard's store, as far as it still has them. Answered by [`FeedEvent::Reports`].
    pub(super) fn report_dropped(
        &self,
        worker: WorkerId,
        (shard, broker): (GroupId, BrokerId),
        wanted: Vec<QueueReport>,
    ) {
        let (config, permit) = (self.0.config.clone(), self.0.readers_of_dropped.clone().try_acquire_owned().ok());
        let store = config.sources.replica(shard).filter(|_| permit.is_some()).map(|it| it.source.store.clone());
        let read = move || {
            let mut reports = QueueReports::default();
            wanted.into_iter().for_each(|report| read_report(store.as_deref(), report, &mut reports));
            config.post(worker, FeedEvent::Reports { shard, broker, reports, unread: Arc::default() });
        };
        match permit {
            Some(permit) => _ = self.0.runtime.spawn(async move { drop((spawn_blocking(read).await, permit)) }),
            None => read(),
        }
    }
}

/// Adds a report for each message that can be read. Blocks if there is a store.
fn read_report(store: Option<&MessageStore>, report: QueueReport, into: &mut QueueReports) {
    let QueueReport { owner, fate, messages: ReportedMessages::Stored(queue, mut positions) } = report else { return };
    while let Some(store) = store.filter(|_| !positions.is_empty() && into.has_room()) {
        let most = Amount { messages: (positions.end - positions.start).min(ENTRY.messages as u64) as usize, ..ENTRY };
        let Ok(read) = store.read(Key { queue, position: positions.start }, most) else { break };
        positions.start += read.len() as u64;
        for message in read {
            into.keep(QueueReport { owner: owner.clone(), fate, messages: ReportedMessages::Body(message.body) });
        }
    }
    into.omitted += positions.end - positions.start;
}
