//! The lanes of a push subscription. Each has its own [`Backlog`] and one batch in flight. A topic always uses the same
//! lane, so its messages stay in order. PURE.

use std::sync::Arc;

use rookery_base::clock::Moment;
use rookery_base::topics::name_hash;
use rookery_broker::mqtt::codec::PacketId;
use rookery_metadata::{PushKind, PushTarget};

use super::backlog::{Backlog, Failure, Next, Pace};
use super::encode;
use super::message::Taken;
use crate::hooks::queue::BATCH_BYTES;

/// Maximum number of messages taken from the session. It is half of `SEND_WINDOW`; the other half is for acknowledgements
/// that the shard has yet to commit.
const MAX_WINDOW: usize = 1 << 14;

/// Begins the errors about rejected messages. What follows a colon in them may quote a payload.
pub const REJECTED: &str = "the destination has rejected a message";

/// How the sending of a batch ended.
#[derive(Debug, PartialEq, Eq)]
pub enum Sent {
    /// The destination has taken so many messages.
    Delivered(usize),
    /// For each message, why the destination has rejected it. It has taken the others, and rejected at least one.
    Rejected(Vec<Option<String>>),
    /// The whole batch must be sent again. With the error for people.
    Failed(Failure, String),
    /// No request began: the subscription was changed, or the node stopped serving, while the request waited for memory.
    Withdrawn,
    /// For each message, whether its dead letter was published or dropped. If one was neither, the error says why.
    DeadLetters(Vec<bool>, Option<String>),
}

/// Messages to send now.
pub struct Batch {
    pub lane: usize,
    pub messages: Vec<Arc<Taken>>,
    /// Set if they are dead letters: the lane's last error.
    pub given_up: Option<String>,
}

struct Lane {
    backlog: Backlog<Arc<Taken>>,
    is_sending: bool,
    /// The subscription has changed, which counts once no batch is in flight.
    is_outdated: bool,
    error: String,
}

pub struct Lanes {
    lanes: Vec<Lane>,
    window: usize,
    /// The numbers and packet identifiers of finished messages that are not acknowledged yet.
    finished: Vec<(u64, PacketId)>,
}

fn pace(target: &PushTarget) -> Pace {
    if target.destination.kind == PushKind::Http { Pace::HTTP } else { Pace::BULK }
}

/// How many messages are taken from the session: a batch for each lane, and one more. Further ones wait in the queue.
pub fn window(target: &PushTarget) -> usize {
    MAX_WINDOW.min((target.lanes() as usize + 1) * pace(target).batch_messages)
}

impl Lanes {
    pub fn new(target: &PushTarget) -> Self {
        let lane = |_| Lane {
            backlog: Backlog::new(pace(target)),
            is_sending: false,
            is_outdated: false,
            error: String::new(),
        };
        Self { lanes: (0..target.lanes()).map(lane).collect(), window: window(target), finished: Vec::new() }
    }

    /// Whether another message may be taken from the session.
    pub fn has_room(&self) -> bool {
        let bytes: usize = self.lanes.iter().map(|lane| lane.backlog.bytes()).sum();
        self.held() < self.window && bytes < (self.lanes.len() + 1) * BATCH_BYTES
    }

    /// The number of unfinished messages.
    pub fn held(&self) -> usize {
        self.lanes.iter().map(|lane| lane.backlog.messages().len()).sum()
    }

    /// The number of unfinished messages of QoS 0, which no queue has.
    pub fn unqueued(&self) -> usize {
        self.lanes.iter().flat_map(|lane| lane.backlog.messages()).filter(|it| it.message.packet_id.is_none()).count()
    }

    /// The number of messages for which the session awaits an acknowledgement.
    pub fn unacknowledged(&self) -> usize {
        self.held() - self.unqueued() + self.finished.len()
    }

    /// The unfinished message that was queued first.
    pub fn oldest(&self) -> Option<&Arc<Taken>> {
        self.lanes.iter().filter_map(|lane| lane.backlog.messages().next()).min_by_key(|it| it.queued_on)
    }

    pub fn is_failing(&self) -> bool {
        self.lanes.iter().any(|lane| lane.backlog.is_failing())
    }

    pub fn add(&mut self, taken: Taken) {
        // The lowest bit of the hash is always set.
        let lane = ((name_hash(&taken.message.topic) >> 1) % self.lanes.len() as u64) as usize;
        let bytes = encode::size(&taken);
        self.lanes[lane].backlog.add(Arc::new(taken), bytes);
    }

    /// See [`Backlog::begin_again`].
    pub fn begin_again(&mut self) {
        for lane in &mut self.lanes {
            lane.is_outdated = true;
        }
    }

    /// The batches to send now, and when the first retry delay ends. The caller reports each to [`Lanes::settle`].
    pub fn take_due(&mut self, now: Moment) -> (Vec<Batch>, Option<Moment>) {
        let mut batches = Vec::new();
        let mut retry_at: Option<Moment> = None;
        for (number, lane) in self.lanes.iter_mut().enumerate().filter(|(_, lane)| !lane.is_sending) {
            if std::mem::take(&mut lane.is_outdated) {
                lane.backlog.begin_again();
            }
            let (count, given_up) = match lane.backlog.next(now) {
                Next::Send(count) => (count, None),
                Next::DeadLetter(count) => (count, Some(lane.error.clone())),
                Next::Wait(until) => {
                    retry_at = Some(retry_at.map_or(until, |at| at.min(until)));
                    continue;
                }
                Next::Nothing => continue,
            };
            lane.is_sending = true;
            batches.push(Batch {
                lane: number,
                messages: lane.backlog.messages().take(count).cloned().collect(),
                given_up,
            });
        }
        (batches, retry_at)
    }

    /// The batch of `lane` has ended.
    pub fn settle(&mut self, lane: usize, sent: &Sent, target: &PushTarget, now: Moment) {
        let Lane { backlog, is_sending, error, .. } = &mut self.lanes[lane];
        *is_sending = false;
        let attempts = target.dead_letter_topic.is_some().then_some(target.attempts);
        let done = match sent {
            Sent::Delivered(count) => backlog.done(*count),
            Sent::Rejected(rejections) => {
                let done = backlog.done_with(&Vec::from_iter(rejections.iter().map(Option::is_none)));
                for (at, rejection) in rejections.iter().flatten().enumerate() {
                    if let Some(taken) = backlog.get_mut(at) {
                        Arc::make_mut(taken).rejection = Some(rejection.clone());
                    }
                }
                backlog.failed(now, Failure::Rejected, attempts);
                done
            }
            Sent::Failed(why, text) => {
                let waits = *why == Failure::Unavailable && target.waits_in_outage();
                backlog.failed(now, *why, if waits { None } else { attempts });
                error.clone_from(text);
                return;
            }
            Sent::Withdrawn => return,
            Sent::DeadLetters(settled, failure) => {
                let done = backlog.done_with(settled);
                if failure.is_some() {
                    backlog.keep_dead_letters(now);
                }
                done
            }
        };
        self.finished.extend(done.iter().filter_map(|it| Some((it.number, it.message.packet_id?))));
    }

    /// The messages to acknowledge now. They wait for older batches in flight, because gaps are expensive for the worker and
    /// the shard. They do not wait for a lane that is paused, or between two attempts.
    pub fn take_acknowledgements(&mut self) -> Vec<PacketId> {
        let in_flight =
            self.lanes.iter().filter(|lane| lane.is_sending).filter_map(|lane| lane.backlog.messages().next());
        let first = in_flight.map(|it| it.number).min().unwrap_or(u64::MAX);
        let mut due = Vec::from_iter(self.finished.extract_if(.., |(number, _)| *number < first));
        due.sort_by_key(|(number, _)| *number);
        due.into_iter().map(|(_, id)| id).collect()
    }
}

#[cfg(test)]
mod tests;
