//! A node's periodic work for queues. Every node watches its disk. A shard's leader also announces how full the queues
//! are, removes expired messages, and asks other shards which sessions have ended.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use rookery_base::blocking::spawn_blocking;
use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::consensus::BoxFuture;
use rookery_base::ids::{BrokerId, GroupId, LogIndex, QueueId, SessionId, SessionName};
use rookery_base::level::Level;
use rookery_shard::{
    BrokerFill, BrokerTerms, ClaimKey, Command, Lifetime, Reading, SessionTerms, ShardState, Trim, WhenFull,
};
use rookery_storage::messages::{Amount, Key, MessageStore};
use tokio::sync::watch::Receiver;
use tokio::sync::watch::error::RecvError;
use tokio::time::sleep;

use super::pressure::Fullness;
use super::replica::Replica;
use super::usage::ShardUsage;
use super::{DiskFill, Feeds, FeedsConfig, OwnDisk, named, owner_rights};

/// Time between two rounds while queues change, and otherwise.
const BUSY_EVERY: Duration = Duration::from_millis(250);
const IDLE_EVERY: Duration = Duration::from_secs(1);
/// Time between two searches for ended sessions and unused shared queues.
const SWEEP_EVERY: Duration = Duration::from_secs(10);
/// Sessions in one question to their shard.
const ASKED_AT_ONCE: usize = 10_000;
/// Queues, messages and bytes that are read for one [`Command::Trim`].
const TRIMMED_QUEUES: usize = 1024;
const TRIMMED: Amount = Amount { messages: 32_768, bytes: 16 << 20 };
/// How long a queue waits whose oldest message cannot be read. The store copies it from another replica meanwhile.
const UNREADABLE_MILLIS: u64 = 10_000;

/// What is kept of a shard between two rounds.
#[derive(Default)]
struct Memory {
    next_sweep: Moment,
    next_check_of_rights: Moment,
    /// The shared queues that had no members with sessions at the last sweep.
    unused: BTreeSet<ClaimKey>,
    agreed: named::Agreed,
    /// The index of the metadata and the brokers' fullness when the shard last had the right terms for all brokers.
    terms_as_of: Option<(LogIndex, BTreeMap<BrokerId, Fullness>)>,
    /// See [`FeedsHost::session_terms`](super::FeedsHost::session_terms). Read again together with the brokers' terms.
    session_terms: Vec<(ClaimKey, SessionTerms)>,
    /// The queues for which links wait.
    paced: BTreeMap<QueueId, Reading>,
}

enum Done {
    Shard(GroupId, Memory),
    Disk(OwnDisk),
}

/// Runs for ever.
pub(super) async fn run(feeds: Feeds) {
    let config = &feeds.0.config;
    let mut idle: BTreeMap<GroupId, Memory> = config.shards.iter().map(|shard| (*shard, Memory::default())).collect();
    let mut running: FuturesUnordered<BoxFuture<'static, Done>> = FuturesUnordered::new();
    let (mut commands, mut disk, mut looks_at_disk) = (None, DiskFill::Room, false);
    let (mut retained_written, mut new_segments) = (config.host.retained_written(), config.host.new_segments());
    let (mut last_written, mut limits_anonymous) = ((0, 0), false);
    let mut pause = Box::pin(sleep(Duration::ZERO));
    loop {
        tokio::select! {
            Some(done) = running.next() => match done {
                Done::Shard(shard, memory) => _ = idle.insert(shard, memory),
                Done::Disk(own) => {
                    if std::mem::replace(&mut disk, own.fill) != own.fill {
                        log_disk(own.fill);
                    }
                    looks_at_disk = false;
                    limits_anonymous = feeds.set_own_disk(own);
                }
            },
            // Retained messages or the log can fill a small disk between two rounds.
            Ok(()) = either_changed(&mut retained_written, &mut new_segments), if !looks_at_disk => {
                looks_at_disk = true;
                running.push(look_at_disk(config.clone()).boxed());
            }
            () = &mut pause => {
                let replicas = config.shards.iter().filter_map(|shard| Some((*shard, config.sources.replica(*shard)?)));
                let replicas: Vec<(GroupId, Replica)> = replicas.collect();
                replicas.iter().for_each(|(_, it)| it.pins.lock().drop_abandoned(config.clock.now()));
                let applied = replicas.iter().map(|(_, it)| it.read(|state| state.queue_commands())).reduce(u64::wrapping_add);
                let is_busy = std::mem::replace(&mut commands, applied) != applied;
                let written = (*retained_written.borrow(), config.host.log_bytes());
                let has_written = std::mem::replace(&mut last_written, written) != written;
                config.weigh_unqueued(&feeds.0.pressure, &[disk]);
                config.sources.set_lag(&config.shards, config.host.lag());
                let may_refuse = disk != DiskFill::Room
                    || limits_anonymous
                    || config.host.is_disk_short_for_retained()
                    || feeds.0.pressure.lock().is_any_disk_short();
                if (is_busy || has_written || may_refuse) && !std::mem::replace(&mut looks_at_disk, true) {
                    running.push(look_at_disk(config.clone()).boxed());
                }
                for (shard, replica) in replicas.into_iter().filter(|(shard, _)| config.consensus.status(*shard).leads) {
                    replica.source.set_usage(config.clock.now(), replica.read(ShardUsage::of));
                    replica.source.end_links_of(|node| config.meta.has_ended(node));
                    replica.source.dispatch(|dispatchers| dispatchers.tick());
                    // The pause of a move waits for these queues.
                    if replica.read(ShardState::has_closed_gate) {
                        watch_abandoned(&replica);
                    }
                    let fills = feeds.0.pressure.lock().fills();
                    let work = |memory| lead(config.clone(), shard, replica, fills, memory).boxed();
                    running.extend(idle.remove(&shard).map(work));
                }
                let now = config.clock.now();
                pause.set(sleep(now.next(if is_busy { BUSY_EVERY } else { IDLE_EVERY }).lazily().since(now)));
            }
        }
    }
}

async fn either_changed<A, B>(one: &mut Receiver<A>, other: &mut Receiver<B>) -> Result<(), RecvError> {
    tokio::select! {
        biased;
        changed = one.changed() => changed,
        changed = other.changed() => changed,
    }
}

async fn look_at_disk(config: Arc<FeedsConfig>) -> Done {
    Done::Disk(spawn_blocking(move || config.host.measure_disk()).await.unwrap_or_default())
}

fn log_disk(fill: DiskFill) {
    match fill {
        DiskFill::Full => tracing::error!(
            "the disk is nearly full; retained messages, and messages for queues in this node's shards, are refused until it has room again"
        ),
        DiskFill::Low => tracing::warn!(
            "the disk has little room; queued and retained messages are refused for the brokers that store the most"
        ),
        DiskFill::Room => tracing::info!("the disk has room again; queued and retained messages are accepted"),
    }
}

/// Whatever fails is tried again in a later round.
async fn lead(
    config: Arc<FeedsConfig>,
    shard: GroupId,
    replica: Replica,
    fills: BTreeMap<BrokerId, Fullness>,
    mut memory: Memory,
) -> Done {
    for (broker, reached) in replica.read(|state| Vec::from_iter(state.refusing_brokers())) {
        let limits = config.host.limits(broker).each;
        if limits != reached {
            config.propose(shard, &Command::QueueLimits(broker, limits)).await;
        }
    }
    if replica.read(|state| state.level()) >= Level::WORK_QUEUES {
        follow_terms(&config, shard, &replica, fills, &mut memory).await;
        follow_session_terms(&config, shard, &replica, &memory).await;
        find_stalled(&config, shard, &replica, &mut memory).await;
        if config.clock.now() >= memory.next_check_of_rights {
            memory.next_check_of_rights = owner_rights::follow(&config, shard, &replica).await;
        }
    }
    replica.read(|state| replica.source.find_removed(state));
    trim(&config, shard, &replica).await;
    named::find_oldest(&replica).await;
    if config.clock.now() >= memory.next_sweep {
        memory.next_sweep = config.clock.now() + SWEEP_EVERY;
        // The shard may have got queues of further brokers, or had another leader meanwhile.
        memory.terms_as_of = None;
        named::follow_metadata(&config, shard, &replica, &mut memory.agreed).await;
        end_sessions(&config, shard, &replica).await;
        watch_abandoned(&replica);
        memory.unused = sweep_shared(&config, shard, &replica, &memory.unused).await;
    }
    Done::Shard(shard, memory)
}

/// Tells the shard the limits that also apply to what already waits.
async fn follow_terms(
    config: &FeedsConfig,
    shard: GroupId,
    replica: &Replica,
    mut fills: BTreeMap<BrokerId, Fullness>,
    memory: &mut Memory,
) {
    // So a shard gets the terms of a full broker as soon as it has the broker's first queue.
    fills.retain(|broker, _| replica.read(|state| state.tally(*broker).has_queues()));
    let as_of = (config.meta.applied(), fills);
    if memory.terms_as_of.as_ref() == Some(&as_of) {
        return;
    }
    memory.session_terms = config.host.session_terms();
    let known = replica.read(|state| Vec::from_iter(state.brokers_with_queues().map(|it| (it, state.terms(it)))));
    let mut commands = Vec::new();
    for (broker, known) in known {
        let limits = config.host.limits(broker);
        let Fullness { fill, filled_by, anonymous } = as_of.1.get(&broker).copied().unwrap_or_default();
        let is_identity_overfull =
            filled_by.is_some() && fill == BrokerFill::Overfull || anonymous == BrokerFill::Overfull;
        let refuses_at_once = is_identity_overfull && limits.each.when_full == WhenFull::Refuse;
        let terms = BrokerTerms {
            age: NonZeroU32::new(limits.each.age),
            session_expiry: limits.session_expiry,
            is_full: fill != BrokerFill::Room,
            filled_by,
            is_full_for_anonymous: anonymous != BrokerFill::Room,
            refuses_at_once: refuses_at_once.then_some(limits.each),
        };
        commands.extend((terms != known).then_some(Command::Terms(broker, terms)));
    }
    for some in commands.chunks(64) {
        if join_all(some.iter().map(|command| config.propose(shard, command))).await.contains(&false) {
            return;
        }
    }
    memory.terms_as_of = Some(as_of);
}

/// Runs in each round, because a session begins after its push subscription is in the metadata, and again after a purge.
async fn follow_session_terms(config: &FeedsConfig, shard: GroupId, replica: &Replica, memory: &Memory) {
    let commands = replica.read(|state| {
        let all = memory.session_terms.iter();
        let changed = all.filter(|(key, terms)| state.session_terms(key).is_some_and(|known| known != *terms));
        Vec::from_iter(changed.map(|(key, terms)| Command::SessionTerms(key.clone(), *terms)))
    });
    for some in commands.chunks(64) {
        join_all(some.iter().map(|command| config.propose(shard, command))).await;
    }
}

/// Lets links go on whose messages wait for a client that has stopped reading.
async fn find_stalled(config: &FeedsConfig, shard: GroupId, replica: &Replica, memory: &mut Memory) {
    let (now, before) = (config.clock.now(), std::mem::take(&mut memory.paced));
    let mut stalled = Vec::new();
    for (queue, finished) in replica.read(|state| Vec::from_iter(state.paced_queues())) {
        let mut reading = before.get(&queue).copied().unwrap_or(Reading::new(now, finished));
        stalled.extend(reading.update(now, finished).then_some(Command::Stalled(queue, finished)));
        memory.paced.insert(queue, reading);
    }
    for some in stalled.chunks(64) {
        join_all(some.iter().map(|command| config.propose(shard, command))).await;
    }
}

async fn trim(config: &FeedsConfig, shard: GroupId, replica: &Replica) {
    let Some(now) = config.host.time() else { return };
    let mut last = Vec::new();
    loop {
        let due = replica.read(|state| {
            let due = state.due_queues(now).take(TRIMMED_QUEUES);
            Vec::from_iter(due.map(|(id, oldest)| (id, oldest, state.lifetime(id))))
        });
        if due.is_empty() || due == last {
            return;
        }
        last.clone_from(&due);
        let store = replica.source.store.clone();
        let Ok(trims) = spawn_blocking(move || find_expired(&store, due, now)).await else { return };
        if !config.propose(shard, &Command::Trim(trims)).await {
            return;
        }
    }
}

/// Blocks.
fn find_expired(store: &MessageStore, due: Vec<(QueueId, Range<u64>, Lifetime)>, now: UnixMillis) -> Vec<Trim> {
    let (mut trims, mut messages, mut bytes) = (Vec::new(), 0, 0);
    for (queue, oldest, lifetime) in due {
        let is_enough = |messages, bytes| messages >= TRIMMED.messages || bytes >= TRIMMED.bytes;
        if is_enough(messages, bytes) {
            break;
        }
        let mut trim = Trim::new(queue, oldest.start);
        while let Some(position) = trim.wants().filter(|next| *next < oldest.end && !is_enough(messages, bytes)) {
            // Mostly few have expired, so the reads grow with their number.
            let count = (position - oldest.start + 2).min(oldest.end - position).min(4096) as usize;
            match store.read(Key { queue, position }, Amount { messages: count, bytes: 1 << 20 }) {
                Ok(read) => {
                    (messages, bytes) =
                        (messages + read.len(), bytes + read.iter().map(|it| it.body.len()).sum::<usize>());
                    trim.look_at(&read, lifetime, now);
                }
                Err(_) => trim.put_off(UnixMillis(now.0 + UNREADABLE_MILLIS)),
            }
        }
        trims.push(trim);
    }
    trims
}

/// Tells the shard which publishers and members have ended.
async fn end_sessions(config: &FeedsConfig, shard: GroupId, replica: &Replica) {
    let mut by_shard: BTreeMap<GroupId, BTreeSet<SessionId>> = BTreeMap::new();
    for name in replica.read(|state| Vec::from_iter(state.awaited_sessions())) {
        by_shard.entry(name.shard).or_default().insert(name.id);
    }
    for (of, sessions) in by_shard {
        for some in Vec::from_iter(sessions).chunks(ASKED_AT_ONCE) {
            let Some(ended) = config.host.ended(of, some.to_vec()).await else { break };
            if !ended.is_empty() {
                let ended = ended.into_iter().map(|id| SessionName { shard: of, id }).collect();
                config.propose(shard, &Command::SessionsEnded(ended)).await;
            }
        }
    }
}

/// Finds the shared queues that still count as served, because their members left under an earlier leader.
fn watch_abandoned(replica: &Replica) {
    replica.read(|state| {
        for (share, shared) in state.shared_queues() {
            let is_served = state.queue(shared.id).is_some_and(|queue| queue.is_served());
            if is_served && !replica.source.dispatch(|dispatchers| dispatchers.has_members(share)) {
                replica.source.dispatch(|dispatchers| dispatchers.watch(share.clone()));
            }
        }
    });
}

/// Removes the shared queues that have been `unused` since the last sweep, unless connected members still empty them.
/// Returns those that are unused now.
async fn sweep_shared(
    config: &FeedsConfig,
    shard: GroupId,
    replica: &Replica,
    unused: &BTreeSet<ClaimKey>,
) -> BTreeSet<ClaimKey> {
    let (mut unused_now, mut ended) = (BTreeSet::new(), Vec::new());
    replica.read(|state| {
        for (share, shared) in state.shared_queues() {
            let Some(queue) = state.queue(shared.id) else { continue };
            let has_consumers = replica.source.dispatch(|dispatchers| dispatchers.has_members(share));
            if shared.members.is_empty() && !state.partitions().contains_key(share) {
                let is_over = unused.contains(share) && (!has_consumers || queue.size().messages == 0);
                ended.extend(is_over.then(|| Command::EndShared(share.clone())));
                unused_now.insert(share.clone());
            }
        }
    });
    for commands in ended.chunks(64) {
        join_all(commands.iter().map(|command| config.propose(shard, command))).await;
    }
    unused_now
}
