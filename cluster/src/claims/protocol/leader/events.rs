//! A shard's leader gives client events to the workers of its node to publish.
//!
//! Each broker has one batch under way in each shard, and a batch always begins with the broker's oldest event that
//! the shard still has. So no event overtakes an earlier one, however often a batch is repeated, and by whom.

use std::collections::BTreeMap;
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, GroupId};
use rookery_base::limits::{CLAIM_RESEND, PUBLISH_TIMEOUT};
use rookery_shard::worker_api::{EventBatch, EventsPublished};
use rookery_shard::{Command, ShardView};

use super::Action;

/// Most events in a batch.
const BATCH: usize = 512;
/// A batch is repeated if no worker has answered for this long. The worker may have ended with its incarnation.
const ANSWER_WITHIN: Duration = PUBLISH_TIMEOUT.saturating_mul(2);

/// The brokers whose events are under way. Bounded by the brokers that have events in the shards.
#[derive(Debug, Default)]
pub struct Events(BTreeMap<(GroupId, BrokerId), Progress>);

#[derive(Clone, Copy, Debug)]
struct Progress {
    /// The last event that was published, until the shard knows of that.
    published: Option<u64>,
    /// When the current step is repeated.
    again: Moment,
}

impl Events {
    /// Begins the batches of `group` that are due, and repeats confirmations that the shard has not applied.
    pub fn due(&mut self, now: Moment, group: GroupId, view: &ShardView, actions: &mut Vec<Action>) {
        self.0.retain(|(of, broker), _| *of != group || view.events.contains_key(broker));
        let mut brokers = Vec::new();
        for (&broker, events) in &view.events {
            let Some(&(first, _)) = events.get_min() else { continue };
            let progress = self.0.entry((group, broker)).or_insert(Progress { published: None, again: now });
            match progress.published {
                Some(through) if through >= first => {
                    if now >= progress.again {
                        actions.push(progress.confirm(now, group, broker, through));
                    }
                }
                None if now < progress.again => {}
                _ => {
                    *progress = Progress { published: None, again: now + ANSWER_WITHIN };
                    brokers.push(broker);
                }
            }
        }
        if !brokers.is_empty() {
            actions.push(Action::ReadEvents(group, brokers));
        }
    }

    /// Forgets the shards that this node does not lead any more. Their new leaders publish the events.
    pub fn retain_led(&mut self, leads: impl Fn(GroupId) -> bool) {
        self.0.retain(|(group, _), _| leads(*group));
    }

    /// Makes the batches of `brokers`. `view` is `None` if this node does not lead the shard any more.
    pub fn read(&mut self, shard: GroupId, brokers: Vec<BrokerId>, view: Option<&ShardView>) -> Vec<Action> {
        let mut actions = Vec::new();
        for broker in brokers {
            match view.and_then(|view| view.events.get(&broker)) {
                Some(events) => {
                    let events = events.iter().take(BATCH).map(|(number, event)| (*number, event.clone())).collect();
                    actions.push(Action::PublishEvents(EventBatch { shard, broker, events }));
                }
                None => _ = self.0.remove(&(shard, broker)),
            }
        }
        actions
    }

    /// Takes a worker's answer to a batch.
    pub fn answered(&mut self, now: Moment, answer: EventsPublished) -> Option<Action> {
        let EventsPublished { shard, broker, through } = answer;
        let progress = self.0.get_mut(&(shard, broker))?;
        let Some(through) = through.max(progress.published) else {
            progress.again = now + CLAIM_RESEND;
            return None;
        };
        Some(progress.confirm(now, shard, broker, through))
    }
}

impl Progress {
    fn confirm(&mut self, now: Moment, shard: GroupId, broker: BrokerId, through: u64) -> Action {
        *self = Self { published: Some(through), again: now + CLAIM_RESEND };
        Action::Propose(shard, Command::EventsPublished { broker, through })
    }
}
