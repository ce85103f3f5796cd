//! PURE. What a node knows of how full the queues and disks of all shards are, and which publishes it refuses for that.

use std::collections::{BTreeMap, BTreeSet};

use rookery_base::ids::{BrokerId, GroupId, LogIndex};
use rookery_base::limits::{ANONYMOUS_BYTES, SMALL_BROKER_BYTES};
use rookery_base::quota::counted_part;
use rookery_shard::worker_api::{ANONYMOUS, Refusals};
use rookery_shard::{BrokerFill, QueueLimits, QueueSize, ShardCeiling, ShortOwner, Total, WhenFull};

use super::disks::{AnonymousLimits, DiskFill, Disks, OwnDisk};
use super::usage::BrokerUsage;

/// Stands among the shards for the disks that only retained messages need. No queue is in this group.
const RETAINING: GroupId = GroupId::METADATA;

/// What a broker's queues may hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BrokerQueueLimits {
    /// Each of them.
    pub each: QueueLimits,
    /// All of them together, in all shards.
    pub total: QueueSize,
    /// The operator's ceiling on them. Several identities may exceed `total` together, but not this.
    pub ceiling: Option<QueueSize>,
    /// How long a session may be offline, seconds. `None` if the broker is unknown.
    pub session_expiry: Option<u32>,
    /// The step of the broker's latest pause, or 0. A shard's usage counts only if its gate has opened since then. Any other
    /// report may include queues that have moved to another shard.
    pub last_pause: LogIndex,
}

/// How the queues of a broker compare with their total limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Fullness {
    pub fill: BrokerFill,
    /// See [`rookery_shard::BrokerTerms::filled_by`].
    pub filled_by: Option<ShortOwner>,
    /// See [`Total::anonymous`].
    pub anonymous: BrokerFill,
}

/// What a command that queues messages tells its shard about a broker.
#[derive(Clone, Copy, Debug)]
pub(super) struct BrokerRoom {
    /// The limits of each queue.
    pub each: QueueLimits,
    pub fill: BrokerFill,
    pub total: Total,
}

#[derive(Debug, Default)]
pub(super) struct Pressure {
    own_disk: OwnDisk,
    /// Each shard's last report.
    disks: BTreeMap<GroupId, Disks>,
    /// The strictest limits in those reports.
    limits_of_peers: AnonymousLimits,
    /// Only brokers and shards with messages.
    usage: BTreeMap<BrokerId, BTreeMap<GroupId, BrokerUsage>>,
    /// Only brokers for which it is not the default. It leaves out the limit for anonymous queues.
    fills: BTreeMap<BrokerId, Fullness>,
    /// The bytes in each broker's anonymous queues, if they reach [`ANONYMOUS_BYTES`].
    anonymous: BTreeMap<BrokerId, u64>,
    /// The brokers whose anonymous queues have used up their part of this node's disk.
    anonymous_fills: BTreeMap<BrokerId, BrokerFill>,
    /// The bytes of each broker's retained messages, sessions and ingests. Kept up to date only while a disk is short.
    unqueued: BTreeMap<BrokerId, u64>,
    refusals: Refusals,
    has_changed: bool,
}

impl Pressure {
    fn fullness(&self, broker: BrokerId) -> Fullness {
        let anonymous = self.anonymous_fills.get(&broker).max(self.limits_of_peers.queued.get(&broker));
        Fullness {
            anonymous: anonymous.copied().unwrap_or_default(),
            ..self.fills.get(&broker).copied().unwrap_or_default()
        }
    }

    /// The broker's room for a command to `shard`. `shards` is the number of all shards.
    pub(super) fn room(
        &self,
        broker: BrokerId,
        limits: BrokerQueueLimits,
        shard: GroupId,
        shards: usize,
    ) -> BrokerRoom {
        let Fullness { fill, filled_by, anonymous } = self.fullness(broker);
        let filled_by = if fill == BrokerFill::Room { None } else { filled_by };
        let of_shard = |ceiling| ShardCeiling::new(ceiling, self.held_outside(broker, shard), shards);
        let overshoot = |owner| self.identities(broker).get(&owner).copied().unwrap_or_default() - limits.total;
        let raised = limits.ceiling.zip(filled_by).map(|(ceiling, owner)| ceiling + overshoot(owner));
        let (ceiling, ceiling_of_others) = (limits.ceiling.map(of_shard), raised.map(of_shard));
        BrokerRoom { each: limits.each, fill, total: Total { ceiling, filled_by, ceiling_of_others, anonymous } }
    }

    /// Lists the brokers that are at or near a queue limit. Either the broker is full, or its anonymous clients have reached
    /// their disk limit, or one identity has used half of the broker's limit.
    pub(super) fn fills(&self) -> BTreeMap<BrokerId, Fullness> {
        let brokers = self.fills.keys().chain(self.anonymous_fills.keys()).chain(self.limits_of_peers.queued.keys());
        brokers.map(|broker| (*broker, self.fullness(*broker))).collect()
    }

    /// The brokers whose anonymous queues have used up their part of this node's disk.
    pub(super) fn own_anonymous_fills(&self) -> &BTreeMap<BrokerId, BrokerFill> {
        &self.anonymous_fills
    }

    pub(super) fn limits_of_peers(&self) -> &AnonymousLimits {
        &self.limits_of_peers
    }

    /// Takes a shard's report of usage.
    pub(super) fn on_usage(
        &mut self,
        shard: GroupId,
        (changes, is_whole): (Vec<(BrokerId, BrokerUsage)>, bool),
        limits: impl Fn(BrokerId) -> BrokerQueueLimits,
    ) {
        let earlier = self.usage.iter().filter(|(_, shards)| is_whole && shards.contains_key(&shard));
        let mut all: BTreeMap<_, _> = earlier.map(|(broker, _)| (*broker, BrokerUsage::default())).collect();
        all.extend(changes);
        for (broker, report) in all {
            self.usage.entry(broker).or_default().insert(shard, report);
            self.compare(broker, limits(broker));
        }
        self.find_large_brokers();
    }

    /// The limits of any broker may have changed.
    pub(super) fn on_limits(&mut self, limits: impl Fn(BrokerId) -> BrokerQueueLimits) {
        Vec::from_iter(self.usage.keys().copied()).into_iter().for_each(|broker| self.compare(broker, limits(broker)));
        self.find_large_brokers();
    }

    /// Drops the empty and outdated reports, and compares the rest with the limit.
    fn compare(&mut self, broker: BrokerId, limits: BrokerQueueLimits) {
        let shards = self.usage.entry(broker).or_default();
        shards.retain(|_, usage| usage.size.messages > 0 && usage.step >= limits.last_pause);
        let anonymous = shards.values().filter_map(|usage| usage.largest.get(&ANONYMOUS.into()));
        match anonymous.map(|size| size.bytes).sum() {
            bytes @ ANONYMOUS_BYTES.. => self.anonymous.insert(broker, bytes),
            _ => self.anonymous.remove(&broker),
        };
        if shards.is_empty() {
            self.usage.remove(&broker);
        }
        let fullness = self.held(broker).map_or_else(Fullness::default, |held| Fullness {
            fill: BrokerFill::of(held, limits.total),
            filled_by: self.filled_by(broker, held, limits),
            ..Fullness::default()
        });
        self.fills.remove(&broker);
        self.fills.extend((fullness != Fullness::default()).then_some((broker, fullness)));
        let is_full_for_all = fullness.fill != BrokerFill::Room && fullness.filled_by.is_none();
        let refuses = is_full_for_all && limits.each.when_full == WhenFull::Refuse;
        self.has_changed |= set(&mut self.refusals.brokers, broker, refuses);
    }

    /// The identity that holds at least half of the limit, if the other identities still have room. Its overshoot beyond
    /// the limit does not count towards the ceiling. Otherwise one burst could lock the others out.
    fn filled_by(&self, broker: BrokerId, held: QueueSize, limits: BrokerQueueLimits) -> Option<ShortOwner> {
        let half = QueueSize { messages: counted_part(limits.total.messages), bytes: counted_part(limits.total.bytes) };
        if !held.reaches(half) {
            return None;
        }
        let leaves_room = |own: QueueSize| {
            let is_at_ceiling = limits.ceiling.is_some_and(|ceiling| (held - (own - limits.total)).reaches(ceiling));
            !is_at_ceiling && !(held - (own - half)).reaches(limits.total)
        };
        self.identities(broker).into_iter().find(|(_, own)| own.reaches(half) && leaves_room(*own)).map(|it| it.0)
    }

    /// What the identities hold that the shards have reported.
    fn identities(&self, broker: BrokerId) -> BTreeMap<ShortOwner, QueueSize> {
        let mut identities = BTreeMap::<ShortOwner, QueueSize>::new();
        for (owner, size) in self.usage.get(&broker).into_iter().flatten().flat_map(|(_, usage)| &usage.largest) {
            let sum = identities.entry(*owner).or_default();
            *sum = *sum + *size;
        }
        identities
    }

    pub(super) fn held(&self, broker: BrokerId) -> Option<QueueSize> {
        self.usage.get(&broker).map(|shards| shards.values().fold(QueueSize::default(), |all, one| all + one.size))
    }

    /// What a broker's queues hold in the other shards.
    fn held_outside(&self, broker: BrokerId, shard: GroupId) -> QueueSize {
        let others = self.usage.get(&broker).into_iter().flatten().filter(|(other, _)| **other != shard);
        others.fold(QueueSize::default(), |all, (_, one)| all + one.size)
    }

    /// The queued bytes of each broker, added to its `unqueued` ones.
    pub(super) fn stored_bytes(&self, mut unqueued: BTreeMap<BrokerId, u64>) -> BTreeMap<BrokerId, u64> {
        for broker in self.usage.keys() {
            *unqueued.entry(*broker).or_default() += self.held(*broker).unwrap_or_default().bytes;
        }
        unqueued
    }

    /// A low disk refuses the brokers that store at least the average. Their anonymous queues are full before that.
    fn find_large_brokers(&mut self) {
        let mut large = BTreeSet::new();
        self.anonymous_fills.clear();
        if self.is_any_disk_short() {
            let held = self.stored_bytes(self.unqueued.clone());
            let average = held.values().sum::<u64>() / held.len().max(1) as u64;
            for (broker, bytes) in held.into_iter().filter(|(_, bytes)| *bytes >= average) {
                if self.is_any_disk_low() && bytes >= SMALL_BROKER_BYTES {
                    large.insert(broker);
                }
                match self.anonymous_fill(broker) {
                    BrokerFill::Room => {}
                    fill => _ = self.anonymous_fills.insert(broker, fill),
                }
            }
        }
        self.has_changed |= large != self.refusals.large_brokers;
        self.refusals.large_brokers = large;
    }

    /// Anonymous queues must leave as much free above the disk's low watermark as they hold.
    fn anonymous_fill(&self, broker: BrokerId) -> BrokerFill {
        let held = QueueSize { messages: 0, bytes: self.anonymous.get(&broker).copied().unwrap_or(0) };
        BrokerFill::of(held, QueueSize { messages: u64::MAX, bytes: self.own_disk.spare.max(ANONYMOUS_BYTES) })
    }

    /// The shards that refuse the messages of any broker.
    pub(super) fn shards_without_room(&self) -> usize {
        let Refusals { full_shards, low_shards, large_brokers, .. } = &self.refusals;
        let count = |groups: &BTreeSet<GroupId>| groups.iter().filter(|group| **group != RETAINING).count();
        count(full_shards) + if large_brokers.is_empty() { 0 } else { count(low_shards) }
    }

    pub(super) fn is_disk_low(&self, shard: GroupId) -> bool {
        self.refusals.full_shards.contains(&shard) || self.refusals.low_shards.contains(&shard)
    }

    /// Takes a shard's report of disks.
    pub(super) fn on_disks(&mut self, shard: GroupId, disks: Disks) {
        self.on_disk(shard, disks.replicas);
        self.disks.insert(shard, disks);
        self.update_limits_of_peers();
        self.update_retaining();
    }

    /// The other shards report the same limits of anonymous clients. A shard without a leader could never lift them.
    pub(super) fn on_link_lost(&mut self, shard: GroupId) {
        self.disks.entry(shard).and_modify(|disks| disks.anonymous = AnonymousLimits::default());
        self.update_limits_of_peers();
    }

    fn update_limits_of_peers(&mut self) {
        self.limits_of_peers = AnonymousLimits::strictest(self.disks.values().map(|it| &it.anonymous));
    }

    fn on_disk(&mut self, shard: GroupId, fill: DiskFill) {
        self.has_changed |= set(&mut self.refusals.full_shards, shard, fill == DiskFill::Full);
        if set(&mut self.refusals.low_shards, shard, fill == DiskFill::Low) {
            self.has_changed = true;
            self.find_large_brokers();
        }
    }

    pub(super) fn own_disk(&self) -> DiskFill {
        self.own_disk.fill
    }

    /// Takes the state of this node's disk, which has retained messages even if it has no replica of a shard.
    pub(super) fn on_own_disk(&mut self, disk: OwnDisk) {
        self.own_disk = disk;
        self.update_retaining();
        self.find_large_brokers();
    }

    fn update_retaining(&mut self) {
        self.on_disk(RETAINING, self.disks.values().map(|it| it.others).fold(self.own_disk.fill, DiskFill::max));
    }

    pub(super) fn is_any_disk_full(&self) -> bool {
        self.refusals.is_any_disk_full()
    }

    fn is_any_disk_low(&self) -> bool {
        !self.refusals.low_shards.is_empty()
    }

    /// Whether it matters which brokers store the most, or may matter soon.
    pub(super) fn is_any_disk_short(&self) -> bool {
        self.is_any_disk_low() || self.anonymous.values().any(|bytes| *bytes >= self.own_disk.spare / 2)
    }

    /// Takes the bytes of each broker's retained messages, sessions and ingests.
    pub(super) fn on_unqueued(&mut self, unqueued: BTreeMap<BrokerId, u64>) {
        self.unqueued = unqueued;
        self.find_large_brokers();
    }

    /// What workers must refuse, if it has changed since the last call.
    pub(super) fn take_refusals(&mut self) -> Option<Refusals> {
        std::mem::take(&mut self.has_changed).then(|| self.refusals.clone())
    }
}

/// Adds or removes a member. Returns whether that has changed anything.
fn set<T: Ord>(members: &mut BTreeSet<T>, member: T, is_in: bool) -> bool {
    if is_in { members.insert(member) } else { members.remove(&member) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const SHARD: GroupId = GroupId(1);

    fn holds(pressure: &mut Pressure, broker: u128, bytes: u64) {
        let size = QueueSize { messages: bytes.min(1), bytes };
        let total = QueueSize { messages: u64::MAX, bytes: u64::MAX };
        pressure.on_usage(SHARD, (vec![(BrokerId(broker), size.into())], false), |_| BrokerQueueLimits {
            total,
            ..<_>::default()
        });
    }

    fn refused(pressure: &Pressure) -> Vec<u128> {
        (1..=4).filter(|broker| pressure.refusals.lacks_disk(BrokerId(*broker), SHARD)).collect()
    }

    #[test]
    fn a_disk_that_fills_up_refuses_the_largest_brokers_first() {
        let mut pressure = Pressure::default();
        [(1, 900 * MIB), (2, 50 * MIB), (3, 10)].into_iter().for_each(|(id, bytes)| holds(&mut pressure, id, bytes));
        assert_eq!((refused(&pressure), pressure.take_refusals()), (vec![], None));
        pressure.on_disk(SHARD, DiskFill::Low);
        assert_eq!(refused(&pressure), [1]);
        assert!(!pressure.refusals.lacks_disk(BrokerId(1), GroupId(2)), "other shards have other disks");
        holds(&mut pressure, 2, 500 * MIB);
        assert_eq!(refused(&pressure), [1, 2]);
        holds(&mut pressure, 2, 9000 * MIB);
        assert_eq!((refused(&pressure), pressure.shards_without_room()), (vec![2], 1), "it has outgrown the first");
        holds(&mut pressure, 1, 0);
        holds(&mut pressure, 2, 0);
        holds(&mut pressure, 3, SMALL_BROKER_BYTES - 1);
        assert_eq!((refused(&pressure), pressure.shards_without_room()), (vec![], 0));
        pressure.on_disk(SHARD, DiskFill::Full);
        assert_eq!(refused(&pressure), [1, 2, 3, 4]);
        pressure.on_disk(SHARD, DiskFill::Room);
        assert_eq!(pressure.take_refusals(), Some(Refusals::default()));
    }

    fn holds_anonymously(pressure: &mut Pressure, broker: u128, bytes: u64) {
        let size = QueueSize { messages: 1, bytes };
        let usage = BrokerUsage { largest: [(ANONYMOUS.into(), size)].into(), ..size.into() };
        let total = QueueSize { messages: u64::MAX, bytes: u64::MAX };
        let limits = BrokerQueueLimits { total, ..<_>::default() };
        pressure.on_usage(SHARD, (vec![(BrokerId(broker), usage)], false), |_| limits);
    }

    #[test]
    fn anonymous_queues_are_full_when_they_hold_more_than_the_disk_can_spare() {
        let fullness = |bytes, spare| {
            let mut pressure = Pressure::default();
            holds_anonymously(&mut pressure, 1, bytes);
            pressure.on_own_disk(OwnDisk { fill: DiskFill::Room, spare });
            assert_eq!(refused(&pressure), [0; 0]);
            pressure.fills().remove(&BrokerId(1))
        };
        let filled = |fill| Some(Fullness { anonymous: fill, ..Fullness::default() });
        assert_eq!(fullness(79 * MIB, 80 * MIB), None);
        assert_eq!(fullness(80 * MIB, 80 * MIB), filled(BrokerFill::Full));
        assert_eq!(fullness(90 * MIB, 80 * MIB), filled(BrokerFill::Overfull));
        assert_eq!(fullness(ANONYMOUS_BYTES - 1, 0), None);
    }

    #[test]
    fn a_broker_that_fills_the_disk_takes_no_room_from_the_anonymous_queues_of_a_smaller_one() {
        let mut pressure = Pressure::default();
        holds_anonymously(&mut pressure, 1, 10 * MIB);
        holds(&mut pressure, 2, 900 * MIB);
        pressure.on_own_disk(OwnDisk { fill: DiskFill::Room, spare: MIB });
        assert!(pressure.own_anonymous_fills().is_empty());
        holds(&mut pressure, 2, 0);
        assert!(pressure.own_anonymous_fills().keys().eq(&[BrokerId(1)]));
    }

    #[test]
    fn anonymous_queues_are_full_while_any_shard_reports_that_for_another_node() {
        let (mut pressure, broker) = (Pressure::default(), BrokerId(1));
        let mut report = |shard, fill: Option<BrokerFill>| {
            let queued = fill.map(|fill| (broker, fill)).into_iter().collect();
            let anonymous = AnonymousLimits { queued, ..<_>::default() };
            pressure.on_disks(GroupId(shard), Disks { anonymous, ..Disks::default() });
            assert!(pressure.own_anonymous_fills().is_empty(), "two nodes would confirm each other for ever");
            let total = pressure.room(broker, BrokerQueueLimits::default(), SHARD, 2).total;
            assert_eq!(pressure.fills().remove(&broker).unwrap_or_default().anonymous, total.anonymous);
            total.anonymous
        };
        assert_eq!(report(2, Some(BrokerFill::Overfull)), BrokerFill::Overfull);
        assert_eq!(report(1, Some(BrokerFill::Full)), BrokerFill::Overfull);
        assert_eq!(report(2, None), BrokerFill::Full);
        assert_eq!(report(1, None), BrokerFill::Room);
        report(2, Some(BrokerFill::Full));
        pressure.on_link_lost(GroupId(2));
        assert_eq!(pressure.fills(), BTreeMap::new());
    }

    #[test]
    fn retained_and_queued_bytes_count_together() {
        let mut pressure = Pressure::default();
        holds(&mut pressure, 1, 30 * MIB);
        holds(&mut pressure, 2, 20 * MIB);
        pressure.on_own_disk(OwnDisk { fill: DiskFill::Low, spare: 0 });
        pressure.on_unqueued([(BrokerId(2), 30 * MIB), (BrokerId(3), 60 * MIB)].into());
        let cannot_retain = (1..=4).filter(|broker| pressure.refusals.lacks_any_disk(BrokerId(*broker)));
        assert_eq!(Vec::from_iter(cannot_retain), [2, 3]);
        assert_eq!((refused(&pressure), pressure.shards_without_room()), (vec![], 0), "the shard is on other disks");
        pressure.on_disk(SHARD, DiskFill::Low);
        assert_eq!(refused(&pressure), [2, 3]);
    }

    #[test]
    fn a_full_disk_without_replicas_refuses_retained_messages_and_no_queued_ones() {
        let mut pressure = Pressure::default();
        let refuses_retained = |pressure: &Pressure| pressure.refusals.lacks_any_disk(BrokerId(1));
        pressure.on_disks(SHARD, Disks { others: DiskFill::Full, ..Disks::default() });
        pressure.on_disks(GroupId(2), Disks::default());
        pressure.on_own_disk(OwnDisk::default());
        assert!(refuses_retained(&pressure));
        assert_eq!((refused(&pressure), pressure.shards_without_room()), (vec![], 0));
        pressure.on_disks(SHARD, Disks::default());
        assert!(!refuses_retained(&pressure));
    }

    #[test]
    fn a_moved_queue_counts_once_although_the_reports_of_its_source_are_late() {
        let (broker, source, target) = (BrokerId(1), SHARD, GroupId(2));
        let size = |messages: u64| QueueSize { messages, bytes: messages };
        let report = |messages: u64, step: u64| {
            (vec![(broker, BrokerUsage { step: LogIndex(step), ..size(messages).into() })], false)
        };
        let before = BrokerQueueLimits { total: size(16), ..<_>::default() };
        let after = BrokerQueueLimits { last_pause: LogIndex(5), ..before };
        let mut pressure = Pressure::default();
        pressure.on_usage(source, report(11, 0), |_| before);
        assert_eq!(pressure.held_outside(broker, target), size(11));
        pressure.on_limits(|_| after);
        assert_eq!(pressure.held_outside(broker, target), size(0));
        pressure.on_usage(target, report(10, 6), |_| after);
        pressure.on_usage(source, report(12, 0), |_| after);
        assert_eq!((pressure.held(broker), pressure.fullness(broker).fill), (Some(size(10)), BrokerFill::Room));
        pressure.on_usage(source, report(2, 6), |_| after);
        assert_eq!(pressure.held(broker), Some(size(12)), "the queues that have stayed count again");
    }

    /// Whether an identity with `own` bytes in each of two shards has filled a refusing broker that may hold 100, and
    /// whether all publishes are refused.
    fn filled(own: u64, others: u64, ceiling: Option<u64>) -> (bool, bool) {
        let size = |bytes| QueueSize { messages: 1, bytes };
        let most = |bytes| QueueSize { messages: u64::MAX, bytes };
        let each = QueueLimits { when_full: WhenFull::Refuse, ..QueueLimits::default() };
        let limits = BrokerQueueLimits { each, total: most(100), ceiling: ceiling.map(most), ..<_>::default() };
        let (mut pressure, broker) = (Pressure::default(), BrokerId(1));
        for (shard, bytes) in [(1, own), (2, own + others)] {
            let usage = BrokerUsage { largest: [(ANONYMOUS.into(), size(own))].into(), ..size(bytes).into() };
            pressure.on_usage(GroupId(shard), (vec![(broker, usage)], false), |_| limits);
        }
        let is_filled = pressure.fills().get(&broker).is_some_and(|it| it.filled_by == Some(ANONYMOUS.into()));
        (is_filled, pressure.refusals.brokers.contains(&broker))
    }

    #[test]
    fn one_identity_leaves_half_of_the_limit_to_the_others_but_not_beyond_the_ceiling() {
        assert_eq!([24, 25, 50, 500].map(|own| filled(own, 49, None).0), [false, true, true, true]);
        assert_eq!([49, 50].map(|others| filled(50, others, None)), [(true, false), (false, true)]);
        assert_eq!([19, 20].map(|others| filled(50, others, Some(120))), [(true, false), (false, true)]);
        assert_eq!([19, 20].map(|others| filled(500, others, Some(120))), [(true, false), (false, true)]);
    }
}
