//! Messages of clients that connected with the key of an ingest. They are published like others, and also go to the
//! ingest's log. Their acknowledgements wait until the log has them on its disk.

use std::collections::BTreeMap;
use std::mem;

use rookery_base::ids::IngestId;

use super::{ConnKey, Core, Effect};
use crate::mqtt::codec::{PublishRef, ReasonCode};
use crate::mqtt::session::Ending;

/// Bytes that a worker may have on their way to one log. Above it, nothing is read from the ingest's publishers.
pub(super) const WINDOW_BYTES: usize = 4 << 20;
/// What a message counts besides its topic and its payload, bytes.
const MESSAGE_BYTES: usize = 32;

const CLOSED: Ending = Ending::with(ReasonCode::SERVER_BUSY, "the ingest accepts no messages on this node");

/// Messages for the log of an ingest, in their order of arrival.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct IngestBatch {
    users: String,
    topics: String,
    payloads: Vec<u8>,
    /// Where each message ends in the three.
    ends: Vec<(usize, usize, usize)>,
}

impl IngestBatch {
    /// The publisher's user name, the topic and the payload of each message.
    pub fn messages(&self) -> impl Iterator<Item = (&str, &str, &[u8])> {
        let starts = [(0, 0, 0)].into_iter().chain(self.ends.iter().copied());
        starts
            .zip(&self.ends)
            .map(|(from, to)| (&self.users[from.0..to.0], &self.topics[from.1..to.1], &self.payloads[from.2..to.2]))
    }
}

/// What became of an [`IngestBatch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Logged {
    /// It is on the disk.
    Synced,
    /// It is on the disk, and the log is full until [`Input::IngestReady`](super::Input::IngestReady).
    Full,
    /// It may not be on the disk: the ingest was deleted, or the node stops or is drained.
    Closed,
}

/// The messages that are on their way to logs.
#[derive(Debug, Default)]
pub(super) struct Ingests {
    queues: BTreeMap<IngestId, Queue>,
    /// Batches that the driver has, by token.
    sent: BTreeMap<u64, Sent>,
    last: u64,
    is_due: bool,
}

#[derive(Debug, Default)]
struct Queue {
    /// The batch for the next flush.
    next: IngestBatch,
    of_next: Sent,
    /// Bytes of `next` and of the batches that the driver has.
    bytes: usize,
    is_full: bool,
    has_paused: bool,
}

#[derive(Debug, Default)]
struct Sent {
    bytes: usize,
    /// The acknowledgements that wait, by connection and number.
    acks: Vec<(ConnKey, u64)>,
}

impl Queue {
    fn has_room(&self) -> bool {
        !self.is_full && self.bytes < WINDOW_BYTES
    }
}

impl Ingests {
    /// Whether the next flush has a batch to send.
    pub fn is_due(&self) -> bool {
        self.is_due
    }

    /// Whether another message may be read for this ingest.
    pub fn has_room(&self, ingest: IngestId) -> bool {
        self.queues.get(&ingest).is_none_or(Queue::has_room)
    }

    /// Adds a message to the next batch. Returns how many acceptances its acknowledgement `ack` must wait for.
    pub fn append(
        &mut self,
        ingest: IngestId,
        user: &str,
        topic: &str,
        payload: &[u8],
        ack: Option<(ConnKey, u64)>,
    ) -> u16 {
        let Queue { next, of_next, bytes, .. } = self.queues.entry(ingest).or_default();
        next.users.push_str(user);
        next.topics.push_str(topic);
        next.payloads.extend_from_slice(payload);
        next.ends.push((next.users.len(), next.topics.len(), next.payloads.len()));
        let size = MESSAGE_BYTES + user.len() + topic.len() + payload.len();
        *bytes += size;
        of_next.bytes += size;
        of_next.acks.extend(ack);
        self.is_due = true;
        u16::from(ack.is_some())
    }

    /// Hands the turn's messages to the driver.
    pub fn flush(&mut self, out: &mut Vec<Effect>) {
        if !mem::take(&mut self.is_due) {
            return;
        }
        for (&ingest, queue) in self.queues.iter_mut().filter(|(_, queue)| !queue.next.ends.is_empty()) {
            self.last += 1;
            self.sent.insert(self.last, mem::take(&mut queue.of_next));
            out.push(Effect::Ingest { ingest, token: self.last, batch: mem::take(&mut queue.next) });
        }
    }
}

impl Core {
    /// Stops reading from the connection until the log has room.
    #[cold]
    pub(super) fn pause_for_log(&mut self, key: ConnKey, ingest: IngestId) {
        self.ingests.queues.entry(ingest).or_default().has_paused = true;
        self.stats.publishers_paused += 1;
        self.clients.pause_for_log(key);
    }

    /// As [`Ingests::append`], for the PUBLISH that gets the client's next acknowledgement.
    pub(super) fn log_publish(&mut self, key: ConnKey, ingest: IngestId, topic: &str, publish: &PublishRef<'_>) -> u16 {
        let client = self.clients.served(key);
        let ack = publish.packet_id.and(client).map(|it| (key, it.session().acks.next_number()));
        self.ingests.append(ingest, client.map_or("", |it| it.stamp().user), topic, publish.payload, ack)
    }

    pub(super) fn on_ingested(&mut self, ingest: IngestId, token: u64, logged: Logged, out: &mut Vec<Effect>) {
        let Some(Sent { bytes, acks }) = self.ingests.sent.remove(&token) else { return };
        for same in acks.chunk_by(|a, b| a.0 == b.0) {
            let conn = same[0].0;
            if logged == Logged::Closed && self.clients.served(conn).is_some() {
                self.note_last_refusal(conn, CLOSED);
                self.end(conn, CLOSED, out);
            }
            let Some(client) = self.clients.active(conn) else { continue };
            for &(_, ack) in same {
                if logged == Logged::Closed {
                    client.session_mut().doubt(ack);
                }
                client.session_mut().acks.accepted(ack, false);
            }
            self.clients.send_due_acks(conn);
        }
        if let Some(queue) = self.ingests.queues.get_mut(&ingest) {
            queue.bytes -= bytes;
            queue.is_full |= logged == Logged::Full;
        }
        self.resume_for_log(ingest);
    }

    pub(super) fn on_ingest_room(&mut self, ingest: IngestId) {
        if let Some(queue) = self.ingests.queues.get_mut(&ingest) {
            queue.is_full = false;
        }
        self.resume_for_log(ingest);
    }

    fn resume_for_log(&mut self, ingest: IngestId) {
        let Some(queue) = self.ingests.queues.get_mut(&ingest).filter(|queue| queue.has_room()) else { return };
        if mem::take(&mut queue.has_paused) {
            self.clients.resume_for_log(ingest);
        }
        if queue.bytes == 0 {
            self.ingests.queues.remove(&ingest);
        }
    }
}
