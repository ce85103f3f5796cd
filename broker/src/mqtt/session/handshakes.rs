//! The QoS 2 publishes of a client whose session is in a shard.
//!
//! Shards and workers remember the packet identifiers of these messages, so they can skip one that the client sends again.
//! PUBCOMP waits until they have released the identifier. Otherwise they would skip the next message that has it.

use std::collections::{BTreeMap, BTreeSet};

use rookery_base::ids::GroupId;
use rookery_base::shrink::Shrink;
use rookery_shard::worker_api::{Holder, OpenPublishes};
use rookery_storage::messages::Positions;

use super::{PendingAcks, Session};
use crate::mqtt::codec::PacketId;

/// Most ranges of identifiers that a report names, so that it fits into a command.
const REPORTED_RANGES: usize = 1000;
/// The memory for the identifier of a publish until its PUBREL, bytes.
const RECEIVED_BYTES: usize = 12;
/// The same for the list of the shards and nodes that remember it.
const OPEN_BYTES: usize = 308;

/// The shards, nodes and other workers that may remember a packet identifier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Remembering {
    /// These.
    These(Vec<Holder>),
    /// Any, because an earlier connection may have published the message.
    Any,
}

/// The handshakes of one connection.
#[derive(Debug, Default)]
pub struct Handshakes {
    open: BTreeMap<PacketId, Remembering>,
    /// Those of `open` whose PUBLISH had DUP, and may have been delivered for an earlier connection.
    repeated: BTreeSet<PacketId>,
    /// Whether earlier connections may have left handshakes that this one does not know.
    has_unknown: bool,
    /// Whether the client has sent PUBREL for a publish of this connection. By then it has repeated all old publishes.
    has_caught_up: bool,
    /// The PUBCOMPs that wait for releases.
    pub completions: PendingAcks,
    /// The shards that may have yet to commit a publish or a release of this connection.
    owing: Vec<GroupId>,
}

impl Handshakes {
    /// A QoS 2 publish has come. Some clients repeat one without DUP.
    pub(super) fn begin(&mut self, id: PacketId, dup: bool) {
        let may_repeat = self.has_unknown && (dup || !self.has_caught_up);
        self.open.insert(id, if may_repeat { Remembering::Any } else { Remembering::These(Vec::new()) });
        if may_repeat && dup {
            self.repeated.insert(id);
        }
    }

    /// Whether an earlier connection may have published the message that has `id`.
    pub fn may_repeat(&self, id: PacketId) -> bool {
        self.open.get(&id) == Some(&Remembering::Any)
    }

    /// The message that has `id` is on its way to `holder`, which will remember the identifier.
    pub fn note_sent(&mut self, id: PacketId, holder: Holder) {
        if let Some(Remembering::These(holders)) = self.open.get_mut(&id) {
            holders.push(holder);
        }
    }

    /// The handshake is over. `is_released`: by a PUBREL.
    pub fn end(&mut self, id: PacketId, is_released: bool) -> Remembering {
        self.repeated.remove(&id);
        let known = self.open.remove(&id);
        self.has_caught_up |= is_released && known.is_some();
        known.unwrap_or(if self.has_unknown { Remembering::Any } else { Remembering::These(Vec::new()) })
    }

    pub(super) fn shrink(&mut self) {
        self.open.shrink();
        self.completions.shrink();
    }
}

impl Session {
    /// Its handshakes, if its queue is in its shard.
    pub fn handshakes(&mut self) -> Option<&mut Handshakes> {
        self.feed_mut().map(|feed| &mut feed.handshakes)
    }

    /// Whether the publish `id` has come with DUP, and may have been delivered for an earlier connection.
    pub fn is_repeated(&self, id: PacketId) -> bool {
        self.feed().is_some_and(|feed| feed.handshakes.repeated.contains(&id))
    }

    /// How many QoS 2 publishes wait for their PUBREL, including those of earlier connections.
    pub fn open_handshakes(&self) -> usize {
        self.received.len()
    }

    /// How many publishes the client may have unacknowledged.
    pub fn receive_maximum(&self) -> u16 {
        self.receive_maximum
    }

    /// The memory for the QoS 2 publishes that wait for their PUBREL. They can exceed the Receive Maximum. Those of earlier
    /// connections take little, so a client that resumes has room to release them.
    pub fn handshake_bytes(&self) -> usize {
        self.received.len() * RECEIVED_BYTES + self.feed().map_or(0, |feed| feed.handshakes.open.len() * OPEN_BYTES)
    }

    /// Goes on with what an earlier connection has left.
    pub(super) fn resume_publishes(&mut self, publishes: &OpenPublishes) {
        let ids = publishes.delivered.within(0..1 << 16).flatten();
        self.received = ids.filter_map(|id| PacketId::new(id as u16)).collect();
        let has_unknown = publishes.are_unknown || !publishes.delivered.is_empty();
        self.handshakes().into_iter().for_each(|handshakes| handshakes.has_unknown = has_unknown);
    }

    /// A publish or a release of this connection is on its way to `shard`.
    pub fn note_appended(&mut self, shard: GroupId) {
        let Some(Handshakes { owing, .. }) = self.handshakes() else { return };
        owing.extend((!owing.contains(&shard)).then_some(shard));
    }

    /// The shards that may have yet to commit a publish or a release of this connection.
    pub fn owing_shards(&mut self) -> &[GroupId] {
        let is_acknowledged = self.acks.is_empty();
        let Some(Handshakes { completions, owing, .. }) = self.handshakes() else { return &[] };
        if is_acknowledged && completions.is_empty() {
            owing.clear();
        }
        owing
    }

    /// What the next connection must know. `are_accepted`: all have accepted the publishes whose PUBREC is still owed.
    pub fn open_publishes(&self, are_accepted: bool) -> OpenPublishes {
        let owed = self.acks.owed_receipts(are_accepted);
        let delivered = self.received.iter().filter(|id| !owed.contains(id)).map(|id| u64::from(id.get()));
        let delivered: Positions = delivered.map(|id| id..id + 1).collect();
        let is_open = |it: &Handshakes| {
            it.has_unknown && !it.has_caught_up
                || !it.open.is_empty()
                || !it.completions.is_empty()
                || self.acks.owes_any()
        };
        OpenPublishes {
            delivered: delivered.ranges().iter().take(REPORTED_RANGES).cloned().collect(),
            are_unknown: !self.received.is_empty() || self.feed().is_some_and(|feed| is_open(&feed.handshakes)),
        }
    }
}
