//! `Append`: publishes of one worker, which the shard puts into the queues of the sessions that they match.
//!
//! Each worker of each incarnation numbers its publishes to a shard from 0, and the shard takes only the next one. So a
//! command may be repeated, in whole or in part, and none overtakes another. The order of the log decides between a
//! publish and a SUBSCRIBE.

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize, Serializer};

use super::command::{decode, encode};
use super::queued::{Delivery, Queued};
use super::{ClaimKey, Effect, Outcome, Refusal, ShardState};
use crate::consensus::UnknownCommand;
use crate::handle::Run;
use crate::ids::{BrokerId, Incarnation, QueueId, SessionId, WorkerId};
use crate::queues::Key;

/// The first byte. That of a [`Command`](super::Command) is 1.
const VERSION: u8 = 2;

/// The command. It can be large, so it borrows its topics and contents from the encoded bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Append<'a> {
    /// The node and its incarnation.
    pub incarnation: Incarnation,
    /// Its worker.
    pub worker: WorkerId,
    /// The number of the first publish.
    pub first: u64,
    /// The publishes, in order.
    #[serde(borrow)]
    pub runs: Vec<AppendRun<'a>>,
}

/// Publishes of one broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppendRun<'a> {
    /// The broker.
    pub broker: BrokerId,
    /// Its limits, as the proposer knows them.
    pub limits: QueueLimits,
    /// The publishes.
    #[serde(borrow)]
    pub publishes: Vec<Publish<'a>>,
}

/// What one queue may hold. Further messages are dropped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueLimits {
    /// Messages.
    pub messages: u64,
    /// Bytes of their topics and contents.
    pub bytes: u64,
}

/// A message of QoS 1 or 2.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publish<'a> {
    /// Its topic name.
    pub topic: &'a str,
    /// Its QoS.
    pub qos: u8,
    /// Who gets it.
    #[serde(borrow)]
    pub to: Receivers<'a>,
    /// The rest of the message, encoded by the broker.
    #[serde(serialize_with = "at_once")]
    pub content: &'a [u8],
}

/// Who gets a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Receivers<'a> {
    /// The sessions with a matching subscription.
    Subscribers {
        /// The publisher's session, if it is in this shard. Its subscriptions with No Local do not count.
        publisher: Option<SessionId>,
    },
    /// One session, whatever it is subscribed to.
    Session {
        /// Its client.
        client: &'a str,
        /// Its ID. `None`: whichever session the client has.
        id: Option<SessionId>,
        /// The options of a subscription, by which the message is delivered.
        options: u64,
    },
}

/// serde would write a slice byte by byte.
fn at_once<S: Serializer>(bytes: &&[u8], to: S) -> Result<S::Ok, S::Error> {
    to.serialize_bytes(bytes)
}

impl Publish<'_> {
    /// Encodes all of a publish but its content, which the caller adds.
    pub fn encode_head(to: &mut BytesMut, topic: &str, qos: u8, receivers: Receivers<'_>, content_bytes: usize) {
        // Writing to a buffer that grows cannot fail.
        *to = postcard::to_extend(&(topic, qos, receivers, content_bytes), std::mem::take(to)).unwrap_or_default();
    }
}

impl<'a> Append<'a> {
    /// Encodes it for the log.
    pub fn encode(&self) -> Bytes {
        encode(VERSION, self)
    }

    /// The same bytes, from runs whose bodies are encoded publishes, see [`Publish::encode_head`].
    pub fn join(
        from: (Incarnation, WorkerId),
        first: u64,
        runs: &[&Run],
        limits: impl Fn(BrokerId) -> QueueLimits,
    ) -> Bytes {
        let mut command = Vec::with_capacity(runs.iter().map(|run| run.body.len() + 48).sum::<usize>() + 48);
        // Writing to a vector cannot fail.
        command = postcard::to_extend(&(VERSION, from, first, runs.len()), command).unwrap_or_default();
        for run in runs {
            command = postcard::to_extend(&(run.broker, limits(run.broker), run.count), command).unwrap_or_default();
            command.extend_from_slice(&run.body);
        }
        command.into()
    }

    /// Decodes a command of the log; `None` if it is of another kind.
    pub fn decode(bytes: &'a [u8]) -> Option<Result<Self, UnknownCommand>> {
        (bytes.first() == Some(&VERSION)).then(|| decode(VERSION, bytes, "shard append"))
    }
}

impl ShardState {
    /// Takes the publishes that are next in their worker's stream, until `out` is full. Adds their messages to `out`.
    pub fn append(&mut self, append: &Append<'_>, out: &mut Queued, effects: &mut Vec<Effect>) -> Outcome {
        let stream = (append.incarnation, append.worker);
        if self.has_ended(append.incarnation) {
            return Outcome::Refused(Refusal::Expired);
        }
        let (mut next, mut dropped) = (self.queues.streams.get(&stream).copied().unwrap_or(0), 0);
        if append.first > next || !self.has_queues() {
            return Outcome::Appended { next, dropped };
        }
        self.end_earlier_incarnations(append.incarnation, effects);
        let (mut taken_before, mut deliveries) = (next - append.first, Vec::new());
        for run in &append.runs {
            let skipped = taken_before.min(run.publishes.len() as u64);
            taken_before -= skipped;
            for publish in &run.publishes[skipped as usize..] {
                if out.is_full() {
                    break;
                }
                self.find_receivers(run.broker, publish, &mut deliveries);
                dropped += self.enqueue(run, publish, &deliveries, out);
                next += 1;
            }
        }
        self.queues.commands = self.queues.commands.wrapping_add(1);
        if self.queues.streams.insert(stream, next).is_none() {
            self.count(append.incarnation);
        }
        Outcome::Appended { next, dropped }
    }

    fn find_receivers(&mut self, broker: BrokerId, publish: &Publish<'_>, found: &mut Vec<(QueueId, Delivery)>) {
        found.clear();
        match publish.to {
            // No index is made for it, because nothing would remove that again.
            Receivers::Subscribers { .. } if self.tally(broker).sessions == 0 => {}
            Receivers::Subscribers { publisher } => {
                self.subscribers.of(broker, &self.sessions).find(publish.topic, publisher, found);
            }
            Receivers::Session { client, id, options } => {
                let session = self.sessions.get(&ClaimKey { broker, client: client.into() });
                let session = session.filter(|session| id.is_none_or(|id| id == session.id));
                found.extend(session.map(|session| (session.id.into(), Delivery::by(options))));
            }
        }
        found.retain_mut(|(_, delivery)| {
            delivery.qos = delivery.qos.min(publish.qos);
            delivery.qos > 0
        });
    }

    /// Returns how many of the queues were full.
    fn enqueue(
        &mut self,
        run: &AppendRun<'_>,
        publish: &Publish<'_>,
        to: &[(QueueId, Delivery)],
        out: &mut Queued,
    ) -> u64 {
        let bytes = (publish.topic.len() + publish.content.len()) as u64;
        let taken = to.iter().filter_map(|&(queue, delivery)| {
            let position = self.queues.by_id.entry(queue).or_default().push(bytes, run.limits)?;
            Some((Key { queue, position }, delivery))
        });
        (to.len() - out.add(self.time, publish, taken)) as u64
    }

    /// Forgets the streams of `incarnation` and of the earlier ones of its node.
    pub(super) fn end_append_streams(&mut self, incarnation: Incarnation) {
        let has_ended = |of: &Incarnation| of.node == incarnation.node && of.number <= incarnation.number;
        let ended: Vec<_> = self.queues.streams.keys().filter(|(of, _)| has_ended(of)).copied().collect();
        for stream in ended {
            self.queues.streams.remove(&stream);
            self.discount(stream.0);
        }
    }
}
