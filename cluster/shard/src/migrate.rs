//! `Import`: takes the queues that nodes of 0.1.0 have saved ([how](../../../docs/internals/queue-import.md)).

use bytes::Bytes;
use rookery_base::ids::{GroupId, Incarnation, QueueId, SessionId, SessionName};
use rookery_base::level::Level;
use rookery_storage::messages::Key;
use serde::{Deserialize, Serialize};

use super::{ClaimKey, Effect, Outcome, Queued, QueuedMessage, ShardState};
use crate::queues::queued::Delivery;
use crate::queues::shared::inner_filter;
use crate::worker_api::{Membership, Subscription};

/// The size of a part, and of a command, unless it has only one message.
const IMPORT_BYTES: usize = 512 << 10;
/// What a part or a message takes besides its texts and bodies, at most.
const OVERHEAD: usize = 64;
/// Most deliveries in flight that keep their packet identifiers. The connection needs free ones for other messages.
pub const KEPT_IDENTIFIERS: usize = 16_384;

/// The command. It may be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Import {
    /// The incarnation that proposes.
    pub by: Incarnation,
    /// The incarnation that has kept the sessions. If a session has another home, this copy of it is outdated.
    pub home: Incarnation,
    /// Parts of sessions.
    pub parts: Vec<ImportPart>,
}

/// A session as its home had it, or some of its messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportPart {
    /// The client.
    pub key: ClaimKey,
    /// The session.
    pub session: SessionId,
    /// Only in the first part.
    pub head: Option<ImportHead>,
    /// The number of messages in the earlier parts.
    pub first: u64,
    /// The messages. Those in flight come first.
    pub messages: Vec<ImportedMessage>,
    /// Whether no part follows.
    pub is_last: bool,
}

/// What a session has besides its messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportHead {
    /// The packet identifiers of the PUBRELs that the client has yet to answer.
    pub releasing: Vec<u16>,
    /// Those of the client's QoS 2 publishes whose PUBREL has not come.
    pub published: Vec<u16>,
    /// Whether the client may remember further identifiers.
    pub has_lost_identifiers: bool,
    /// The subscriptions whose retained messages the client has yet to get.
    pub unread: Vec<Subscription>,
}

/// A message of a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedMessage {
    /// Set if it is in flight.
    pub packet_id: Option<u16>,
    /// See [`Delivery::tag`].
    pub tag: u64,
    /// See [`QueuedMessage::encode`].
    pub body: Bytes,
}

impl ImportPart {
    /// A whole session, in parts that fit into commands.
    pub fn all(key: ClaimKey, session: SessionId, head: ImportHead, messages: Vec<ImportedMessage>) -> Vec<Self> {
        let mut part = Self { key, session, head: Some(head), first: 0, messages: Vec::new(), is_last: false };
        let (mut parts, mut bytes) = (Vec::new(), part.bytes());
        for message in messages {
            bytes += OVERHEAD + message.body.len();
            if bytes > IMPORT_BYTES {
                let (key, first) = (part.key.clone(), part.first + part.messages.len() as u64);
                let next = Self { key, session, head: None, first, messages: Vec::new(), is_last: false };
                bytes = next.bytes() + OVERHEAD + message.body.len();
                parts.push(std::mem::replace(&mut part, next));
            }
            part.messages.push(message);
        }
        parts.push(Self { is_last: true, ..part });
        parts
    }

    fn bytes(&self) -> usize {
        let head = self.head.as_ref().map_or(0, |ImportHead { releasing, published, unread, .. }| {
            3 * (releasing.len() + published.len()) + unread.iter().map(|(it, _)| OVERHEAD + it.len()).sum::<usize>()
        });
        let messages: usize = self.messages.iter().map(|message| OVERHEAD + message.body.len()).sum();
        OVERHEAD + self.key.client.len() + head + messages
    }
}

impl Import {
    /// The commands for these parts, which belong to one shard.
    pub fn all(by: Incarnation, home: Incarnation, parts: Vec<ImportPart>) -> Vec<Self> {
        let (mut commands, mut bytes) = (Vec::<Self>::new(), 0);
        for part in parts {
            bytes += part.bytes();
            match commands.last_mut() {
                Some(last) if bytes <= IMPORT_BYTES => last.parts.push(part),
                _ => {
                    bytes = part.bytes();
                    commands.push(Self { by, home, parts: vec![part] });
                }
            }
        }
        commands
    }
}

impl ShardState {
    pub(super) fn import(&mut self, import: Import, queued: &mut Queued, out: &mut Vec<Effect>) -> Outcome {
        let Import { by, home, parts } = import;
        self.end_earlier_incarnations(by, out);
        // The release of the session's last connection names its home. At the next level, a connection may hold the
        // claim for long, and takes the home away when it reads the session.
        let is_held = |part: &ImportPart| self.names.contains(&part.session) && self.holder(&part.key).is_some();
        if !self.has_queues() || self.level < Level::QUEUES_IN_USE && parts.iter().any(is_held) {
            return Outcome::NoQueuesYet;
        }
        parts.into_iter().for_each(|part| self.import_part(home, part, queued));
        self.queues.note_command();
        Outcome::Done
    }

    fn import_part(&mut self, home: Incarnation, part: ImportPart, queued: &mut Queued) {
        let ImportPart { key, session: id, head, first, messages, is_last } = part;
        let Some(session) = self.sessions.get_mut(&key) else { return };
        if session.id != id || session.home().is_none_or(|it| it.incarnation != home) {
            return;
        }
        let queue = QueueId::from(id);
        if let Some(head) = head {
            self.queues.change(queue, |queue| queue.begin_import(&head));
            let unread = head.unread.into_iter().filter(|(filter, _)| session.subscriptions.contains_key(filter));
            let unread = Vec::from_iter(unread.map(|(filter, options)| (filter, Some(options))));
            self.change_subscriptions(&key, &unread);
        }
        let Some(taken) = self.queue(queue).and_then(|it| it.imported()?.checked_sub(first)) else { return };
        for ImportedMessage { packet_id, tag, body } in messages.into_iter().skip(taken as usize) {
            let Some(message) = QueuedMessage::decode(&body) else { continue };
            if let Some(position) = self.queues.change(queue, |queue| queue.import(&message, packet_id)) {
                queued.add_stored(Key { queue, position }, tag, &body);
            }
        }
        if is_last {
            self.queues.change(queue, |queue| queue.end_import());
            self.sessions.entry(key).and_modify(|session| session.home = None);
        }
    }

    /// The shared subscriptions of this shard's sessions, as they must join their queues. `shard` is this shard.
    pub fn memberships(&self, shard: GroupId) -> Vec<(ClaimKey, Membership)> {
        let mut all = Vec::new();
        for (ClaimKey { broker, client }, session) in &self.sessions {
            for (filter, options) in session.subscriptions.iter() {
                if Delivery::by(*options).qos > 0 && inner_filter(filter).is_some() {
                    let (client, session) = (client.clone(), SessionName { shard, id: session.id });
                    let membership = Membership { client, session, joins: true, has_others: true };
                    all.push((ClaimKey { broker: *broker, client: filter.clone() }, membership));
                }
            }
        }
        all
    }
}
