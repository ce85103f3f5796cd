//! Named queues. Their messages are in the shards, which follow these records.

use std::ops::RangeInclusive;
use std::sync::Arc;

use rookery_base::ids::{BrokerId, NamedQueueId};
use rookery_base::topics::{MAX_PARTITIONS, NamedQueue, QueueFilter, QueueOptions};
use serde::{Deserialize, Serialize};

use super::apply::{Answer, Cx};
use super::brokers::{self, Broker};
use super::journal::Change;
use super::names::Name;
use super::outcome::{Outcome, Refused};
use super::pushes::check_filter;
use super::shares::SharedLimit;
use super::state::State;

/// Most named queues of one broker.
const MAX_OF_BROKER: usize = 64;
const SHARED: SharedLimit = SharedLimit { what: "queues", account: 512, cluster: 2048 };
/// Bytes that a partition may be given.
pub const PARTITION_BYTES: RangeInclusive<u64> = 1 << 10..=1 << 40;

/// A change of named queues.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueueChange {
    Create {
        id: NamedQueueId,
        broker: BrokerId,
        name: Name,
        filter: String,
        keep_s: u32,
        partitions: u16,
        partition_bytes: u64,
    },
    Purge {
        broker: BrokerId,
        name: Name,
    },
    Delete {
        broker: BrokerId,
        name: Name,
    },
}

impl State {
    /// The named queues of each broker that has any.
    pub fn queues_by_broker(&self) -> impl Iterator<Item = &Arc<Vec<NamedQueue>>> {
        self.queues.values()
    }

    fn queue_count(&self) -> usize {
        self.queues_by_broker().map(|all| all.len()).sum()
    }

    /// The named queues of a broker. `None` if it has none.
    pub fn queues_of(&self, broker: BrokerId) -> Option<&Arc<Vec<NamedQueue>>> {
        self.queues.get(&broker)
    }

    /// The queue with this name.
    ///
    /// # Errors
    /// The broker has none.
    pub fn find_queue(&self, broker: BrokerId, name: &Name) -> Result<&NamedQueue, Refused> {
        let found = self.queues_of(broker).and_then(|all| all.iter().find(|queue| queue.name == name.as_str()));
        found.ok_or_else(|| Refused::not_found(format!("the broker has no queue {name}")))
    }
}

pub(super) fn run(state: &mut State, cx: Cx, change: &QueueChange) -> Answer {
    match change.clone() {
        QueueChange::Create { id, broker, name, filter, keep_s, partitions, partition_bytes } => {
            let (name, created_on) = (name.to_string(), cx.at);
            let queue = NamedQueue {
                id,
                broker,
                name,
                filter,
                keep_s,
                partitions,
                partition_bytes,
                purges: 0,
                created_on,
                options: QueueOptions::default(),
                updates: 0,
            };
            check_settings(&queue, check_room(state, &queue)?)?;
            let held = state.queues.iter().map(|(broker, all)| (state.namespace_holder(*broker), all.len()));
            SHARED.check_share(state, (state.namespace_holder(broker), 1), state.queue_count(), held)?;
            edit(state, cx, broker, |all| all.push(queue));
        }
        QueueChange::Purge { broker, name } => {
            let id = state.find_queue(broker, &name)?.id;
            edit(state, cx, broker, |all| all.iter_mut().filter(|it| it.id == id).for_each(|it| it.purges += 1));
        }
        QueueChange::Delete { broker, name } => {
            let id = state.find_queue(broker, &name)?.id;
            edit(state, cx, broker, |all| all.retain(|queue| queue.id != id));
        }
    }
    Ok(Outcome::Done)
}

/// Adds a queue of a backup.
pub(super) fn restore(state: &mut State, cx: Cx, queue: &NamedQueue) {
    if check_room(state, queue).is_ok() && (1..=MAX_PARTITIONS).contains(&queue.partitions) {
        edit(state, cx, queue.broker, |all| all.push(queue.clone()));
    }
}

fn edit(state: &mut State, cx: Cx, broker: BrokerId, change: impl FnOnce(&mut Vec<NamedQueue>)) {
    let mut all = state.queues.remove(&broker).map(Arc::unwrap_or_clone).unwrap_or_default();
    change(&mut all);
    if !all.is_empty() {
        state.queues.insert(broker, all.into());
    }
    state.note(cx.index, Change::Broker { id: broker, restricts: false });
}

/// Checks that a new queue has a broker, a free name and a place within the limits. Returns the broker.
fn check_room<'a>(state: &'a State, queue: &NamedQueue) -> Result<&'a Arc<Broker>, Refused> {
    let broker = brokers::existing(state, queue.broker)?;
    let others = state.queues_of(queue.broker).map_or(&[][..], |all| all);
    if others.iter().any(|other| other.name == queue.name || other.id == queue.id) {
        return Err(Refused::exists(format!("the broker has a queue {} already", queue.name)));
    }
    match [("a broker", others.len(), MAX_OF_BROKER), ("the cluster", state.queue_count(), SHARED.cluster)]
        .into_iter()
        .find(|(_, count, most)| count >= most)
    {
        Some((owner, _, most)) => Err(Refused::limit(format!("{owner} has at most {most} queues: delete one first"))),
        None => Ok(broker),
    }
}

fn check_settings(queue: &NamedQueue, broker: &Broker) -> Result<(), Refused> {
    check_filter("a queue", &queue.filter, &broker.settings.limits)?;
    let why = if QueueFilter::parse(&queue.filter).is_some() {
        "filter: a queue cannot read another queue; give it the same filter".to_owned()
    } else if !(1..=MAX_PARTITIONS).contains(&queue.partitions) {
        format!("partitions: it must be a number from 1 to {MAX_PARTITIONS}")
    } else if !PARTITION_BYTES.contains(&queue.partition_bytes) {
        "partition_bytes: it must be from 1 KiB to 1 TiB".to_owned()
    } else {
        return Ok(());
    };
    Err(Refused::invalid(why))
}
