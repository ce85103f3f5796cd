//! Decides which records go into the next requests. PURE.
//!
//! A partition has one batch in flight, and gets no further one after a failure. That keeps each key in order.

use std::collections::{BTreeMap, VecDeque};

use super::records;
use super::responses::Outcome;
use crate::{Address, Message, Outage};

/// Maximum size of a request, unless it has only one record. It is below Kafka's default limit for a batch.
const MAX_REQUEST_BYTES: usize = 1_000_000;

/// The IDs of the messages that Kafka has written, or has rejected with an error.
pub(super) type Settled = BTreeMap<u128, Result<(), String>>;

pub(super) struct Batch<'a> {
    pub partition: usize,
    pub messages: Vec<&'a Message>,
}

struct Queue<'a> {
    leader: &'a Address,
    messages: VecDeque<&'a Message>,
    /// Maximum number of records in the next batch. Rejections halve it, until the record at fault is alone.
    limit: usize,
}

/// The messages that are not settled, by partition.
pub(super) struct Pending<'a> {
    queues: BTreeMap<usize, Queue<'a>>,
    settled: &'a mut Settled,
    outage: Option<Outage>,
}

impl<'a> Pending<'a> {
    pub(super) fn new(messages: &'a [Message], leaders: &'a [Option<Address>], settled: &'a mut Settled) -> Self {
        let mut queues = BTreeMap::new();
        let mut leaderless = None;
        for message in messages.iter().filter(|message| !settled.contains_key(&message.id)) {
            let partition = records::partition(&message.topic, leaders.len());
            match &leaders[partition] {
                Some(leader) => {
                    let empty = Queue { leader, messages: VecDeque::new(), limit: usize::MAX };
                    queues.entry(partition).or_insert(empty).messages.push_back(message);
                }
                None => leaderless = Some(partition),
            }
        }
        let outage = leaderless.map(|partition| Outage::new(format!("Kafka has no leader for partition {partition}")));
        Self { queues, settled, outage }
    }

    /// One request for each leader that has work. Record their outcomes before the next call.
    pub(super) fn requests(&self) -> Vec<(&'a Address, Vec<Batch<'a>>)> {
        let mut requests: BTreeMap<&Address, (usize, Vec<Batch<'a>>)> = BTreeMap::new();
        for (&partition, queue) in self.queues.iter().filter(|(_, queue)| !queue.messages.is_empty()) {
            let (bytes, batches) = requests.entry(queue.leader).or_default();
            let mut messages = Vec::new();
            for &message in queue.messages.iter().take(queue.limit) {
                let size = records::size(message);
                if *bytes > 0 && *bytes + size > MAX_REQUEST_BYTES {
                    break;
                }
                *bytes += size;
                messages.push(message);
            }
            if !messages.is_empty() {
                batches.push(Batch { partition, messages });
            }
        }
        requests.into_iter().map(|(leader, (_, batches))| (leader, batches)).collect()
    }

    pub(super) fn record(&mut self, batch: &Batch<'_>, outcome: Outcome) {
        let queue = self.queues.get_mut(&batch.partition).expect("the batch was taken from this queue");
        let count = batch.messages.len();
        let result = match outcome {
            Outcome::Written => {
                queue.limit = queue.limit.saturating_mul(2);
                Ok(())
            }
            Outcome::Rejected(error) if count == 1 => Err(error),
            Outcome::Rejected(_) => {
                queue.limit = count / 2;
                return;
            }
            Outcome::Failed(outage) => {
                queue.messages.clear();
                self.outage = Some(outage);
                return;
            }
        };
        self.settled.extend(queue.messages.drain(..count).map(|message| (message.id, result.clone())));
    }

    /// Gives up on all partitions of a leader that did not respond.
    pub(super) fn fail(&mut self, leader: &Address, outage: Outage) {
        self.queues.retain(|_, queue| queue.leader != leader);
        self.outage = Some(outage);
    }

    pub(super) fn finish(self) -> Result<(), Outage> {
        self.outage.map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::message;

    #[test]
    fn rejections_and_failures_neither_lose_repeat_nor_reorder_other_records() {
        let payload = "x".repeat(30_000);
        let messages: Vec<_> = (0..200).map(|id| message(id, &format!("t/{}", id % 9), &payload)).collect();
        let leaders = [Address::new("a", 1), Address::new("a", 1), Address::new("b", 1)];
        let mut settled = Settled::new();
        let mut written: Vec<u128> = Vec::new();
        let mut sent = 0;
        loop {
            let mut pending = Pending::new(&messages, &leaders, &mut settled);
            while let Some((_, batches)) = pending.requests().pop() {
                let bytes: usize = batches.iter().map(|batch| records::batch(&batch.messages).len()).sum();
                assert!(bytes <= MAX_REQUEST_BYTES);
                for batch in batches {
                    sent += 1;
                    let outcome = if sent % 11 == 0 {
                        Outcome::Failed(Outage::new("down"))
                    } else if batch.messages.iter().any(|message| message.id % 50 == 7) {
                        Outcome::Rejected("bad".to_owned())
                    } else {
                        written.extend(batch.messages.iter().map(|message| message.id));
                        Outcome::Written
                    };
                    pending.record(&batch, outcome);
                }
            }
            if pending.finish().is_ok() {
                break;
            }
        }
        for key in 0..9 {
            let expected = (0..200).filter(|id| id % 9 == key && id % 50 != 7);
            assert!(written.iter().copied().filter(|id| id % 9 == key).eq(expected));
        }
        settled.retain(|_, result| result.is_err());
        assert_eq!(Vec::from_iter(settled.into_keys()), [7, 57, 107, 157]);
    }
}
