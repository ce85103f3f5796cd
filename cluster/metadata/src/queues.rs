//! Named queues. Their messages are in the shards, which follow these records.

use std::ops::RangeInclusive;
use std::sync::Arc;

use rookery_base::ids::{BrokerId, NamedQueueId};
use rookery_base::level::Level;
use rookery_base::limits::WhenFull;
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
/// Longest acknowledgement timeout, seconds.
pub const MAX_ACK_TIMEOUT_S: u32 = 24 * 3600;
/// Highest maximum of deliveries.
pub const MAX_DELIVERIES: u32 = 1000;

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
        options: QueueOptions,
    },
    Purge {
        broker: BrokerId,
        name: Name,
    },
    Delete {
        broker: BrokerId,
        name: Name,
    },
    Update {
        broker: BrokerId,
        name: Name,
        patch: QueuePatch,
    },
}

/// New values for the fields of a [`NamedQueue`] and of its [`QueueOptions`]. `None` leaves a field unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuePatch {
    /// Neither the old value nor the new one may be 0, because a partition gets its log when it is created.
    pub keep_s: Option<u32>,
    /// Within [`PARTITION_BYTES`].
    pub partition_bytes: Option<u64>,
    /// At most [`MAX_ACK_TIMEOUT_S`].
    pub ack_timeout_s: Option<u32>,
    /// At most [`MAX_DELIVERIES`].
    pub max_deliveries: Option<u32>,
    /// See [`QueueOptions::retries_on_error`].
    pub retries_on_error: Option<bool>,
    /// `Some(None)` returns to the broker's policy.
    pub when_full: Option<Option<WhenFull>>,
    /// See [`QueueOptions::is_replay_only`].
    pub is_replay_only: Option<bool>,
}

impl QueuePatch {
    fn applied_to(&self, old: &NamedQueue) -> Result<NamedQueue, Refused> {
        let keep_s = self.keep_s.unwrap_or(old.keep_s);
        if (keep_s == 0) != (old.keep_s == 0) {
            return Err(Refused::invalid(
                "keep_s: retention for replays cannot be switched on or off; create a new queue",
            ));
        }
        let options = QueueOptions {
            ack_timeout_s: self.ack_timeout_s.unwrap_or(old.options.ack_timeout_s),
            max_deliveries: self.max_deliveries.unwrap_or(old.options.max_deliveries),
            retries_on_error: self.retries_on_error.unwrap_or(old.options.retries_on_error),
            when_full: self.when_full.unwrap_or(old.options.when_full),
            is_replay_only: self.is_replay_only.unwrap_or(old.options.is_replay_only),
        };
        let partition_bytes = self.partition_bytes.unwrap_or(old.partition_bytes);
        Ok(NamedQueue { keep_s, partition_bytes, options, updates: old.updates + 1, ..old.clone() })
    }
}

impl QueueChange {
    /// See [`CommandBody::level`](crate::CommandBody::level).
    pub(super) fn level(&self) -> Level {
        match self {
            Self::Create { options, .. } if *options != QueueOptions::default() => Level::WORK_QUEUES,
            Self::Update { .. } => Level::WORK_QUEUES,
            Self::Create { .. } | Self::Purge { .. } | Self::Delete { .. } => Level::NAMED_QUEUES,
        }
    }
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
        QueueChange::Create { id, broker, name, filter, keep_s, partitions, partition_bytes, options } => {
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
                options,
                updates: 0,
            };
            check_settings(&queue, check_room(state, &queue)?)?;
            check_retention(state, &queue)?;
            check_share(state, broker)?;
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
        QueueChange::Update { broker, name, patch } => {
            let queue = patch.applied_to(state.find_queue(broker, &name)?)?;
            check_changeable(&queue)?;
            check_retention(state, &queue)?;
            edit(state, cx, broker, |all| {
                if let Some(old) = all.iter_mut().find(|it| it.id == queue.id) {
                    *old = queue;
                }
            });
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

/// As [`restore`], in a cluster that has other tenants.
pub(super) fn restore_checked(state: &mut State, cx: Cx, queue: &NamedQueue) -> Result<(), Refused> {
    check_room(state, queue)?;
    check_share(state, queue.broker)?;
    check_changeable(queue)?;
    restore(state, cx, queue);
    lower_retention(state, cx, queue.broker);
    Ok(())
}

fn check_share(state: &State, broker: BrokerId) -> Result<(), Refused> {
    let held = state.queues.iter().map(|(broker, all)| (state.namespace_holder(*broker), all.len()));
    SHARED.check_share(state, (state.namespace_holder(broker), 1), state.queue_count(), held)
}

/// The ceiling on `queue_age_s` also bounds the retention for replays, seconds.
fn longest_retention(state: &State, broker: BrokerId) -> u32 {
    state.broker_ceiling(broker, "queue_age_s").and_then(|most| most.try_into().ok()).unwrap_or(u32::MAX)
}

fn check_retention(state: &State, queue: &NamedQueue) -> Result<(), Refused> {
    let most = longest_retention(state, queue.broker);
    if queue.keep_s > most {
        return Err(Refused::limit(format!(
            "keep_s={} is longer than the ceiling queue_age_s={most}; only the cluster's operator can raise that",
            queue.keep_s
        )));
    }
    Ok(())
}

/// Lowers the retention of the broker's queues to its ceiling.
pub(super) fn lower_retention(state: &mut State, cx: Cx, broker: BrokerId) {
    let most = longest_retention(state, broker);
    if state.queues_of(broker).is_some_and(|all| all.iter().any(|queue| queue.keep_s > most)) {
        edit(state, cx, broker, |all| {
            for queue in all.iter_mut().filter(|queue| queue.keep_s > most) {
                queue.keep_s = most;
                queue.updates += 1;
            }
        });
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
    } else {
        return check_changeable(queue);
    };
    Err(Refused::invalid(why))
}

/// Checks the settings that an update can change.
fn check_changeable(queue: &NamedQueue) -> Result<(), Refused> {
    let options = &queue.options;
    let why = if !PARTITION_BYTES.contains(&queue.partition_bytes) {
        "partition_bytes: it must be from 1 KiB to 1 TiB".to_owned()
    } else if options.ack_timeout_s > MAX_ACK_TIMEOUT_S {
        "ack_timeout_s: it must be at most 24 hours, or 0 for no timeout".to_owned()
    } else if options.max_deliveries > MAX_DELIVERIES {
        format!("max_deliveries: it must be at most {MAX_DELIVERIES}, or 0 for no limit")
    } else if options.is_replay_only && queue.keep_s == 0 {
        "replay_only: such a queue needs a retention period (keep_s, or --keep)".to_owned()
    } else if options.is_replay_only && options.handles_failures() {
        "replay_only: such a queue has no consumers, so ack_timeout_s, max_deliveries and retry_on_error must be off"
            .to_owned()
    } else {
        return Ok(());
    };
    Err(Refused::invalid(why))
}
