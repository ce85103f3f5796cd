use proptest::prelude::*;

use super::*;

const BUSY: u128 = 1;
const QUIET: u128 = 2;
/// Shards from this number on have another leader.
const ELSEWHERE: u32 = 100;

#[derive(Default)]
struct World {
    limits: CommitLimits,
    now: Moment,
    round_trip: Duration,
}

impl World {
    /// The first leader's commits have been late, so it has the lowest limit.
    fn overloaded() -> Self {
        let mut world = Self::default();
        world.commit(0, 1);
        (0..10).for_each(|_| world.commit(0, 400));
        world
    }

    /// The nodes are 150 ms apart, and the fastest commit of shard 0 has taken two round trips.
    fn distant() -> Self {
        let mut world = Self { round_trip: Duration::from_millis(150), ..Self::default() };
        world.commit(0, 300);
        world
    }

    fn pass(&mut self, millis: u64) {
        self.now = self.now + Duration::from_millis(millis);
    }

    fn begin(&mut self, shard: u32, broker: u128) -> bool {
        self.begin_at(NodeId((shard / ELSEWHERE).into()), shard, broker)
    }

    fn begin_at(&mut self, leader: NodeId, shard: u32, broker: u128) -> bool {
        let to = Destination { leader: Some(leader), round_trip: self.round_trip };
        self.limits.begin(self.now, GroupId(shard), [BrokerId(broker)].into_iter(), || to)
    }

    /// Returns the shards that need not wait.
    fn flood(&mut self, shards: impl IntoIterator<Item = u32>, broker: u128) -> Vec<u32> {
        shards.into_iter().filter(|shard| self.begin(*shard, broker)).collect()
    }

    fn commit(&mut self, shard: u32, millis: u64) {
        assert!(self.begin(shard, BUSY));
        let sent = self.now;
        self.pass(millis);
        self.limits.finish(self.now, GroupId(shard), sent);
    }

    /// Frees the shard's place without changing the limit. Returns the shards that follow.
    fn fail(&mut self, shard: u32) -> Vec<u32> {
        self.limits.cancel(GroupId(shard));
        self.turns()
    }

    fn turns(&mut self) -> Vec<u32> {
        std::iter::from_fn(|| self.limits.next(self.now)).map(|group| group.0).collect()
    }
}

#[test]
fn late_commits_limit_the_shards_of_their_leader_only() {
    assert_eq!(World::default().flood(1..=50, BUSY).len(), 50);
    let mut world = World::overloaded();
    assert_eq!(world.flood(1..=6, BUSY), [1]);
    assert_eq!(world.flood(ELSEWHERE..ELSEWHERE + 6, BUSY).len(), 6);
    assert_eq!([world.fail(1), world.fail(2)], [[2], [3]]);
}

#[test]
fn a_quiet_broker_does_not_wait_and_busy_ones_take_turns() {
    let mut world = World::overloaded();
    world.flood(1..=4, BUSY);
    assert!(world.begin(4, QUIET), "it takes the busy broker's proposals along");
    assert!(!world.begin(8, QUIET), "it has one extra commit");
    assert_eq!([1, 2, 8].map(|shard| world.fail(shard)), [[2], [8], [3]]);
    assert!(!world.limits.has_waiters());
}

#[test]
fn a_quiet_broker_does_not_wait_behind_its_own_slow_commit() {
    let mut world = World::overloaded();
    world.flood(1..=4, BUSY);
    assert!(world.begin(7, QUIET));
    world.pass(500);
    assert!(world.begin(8, QUIET));
    assert!(!world.begin(9, QUIET) && !world.begin(10, BUSY));
}

#[test]
fn a_broker_is_not_quiet_during_its_turn() {
    let mut world = World::overloaded();
    world.flood(1..=2, BUSY);
    assert_eq!(world.fail(1), [2]);
    assert!(!world.begin(1, BUSY));
}

#[test]
fn extra_commits_keep_no_shard_from_its_turn() {
    let mut world = World::overloaded();
    world.flood(1..=4, BUSY);
    assert!((10..20).all(|other| world.begin(other, other.into())));
    assert_eq!(world.fail(1), [2]);
}

#[test]
fn distant_shards_are_not_late_even_beside_near_ones_or_with_several_commits_in_flight() {
    let mut world = World::distant();
    for _ in 0..20 {
        world.commit(1, 1);
        world.commit(2, 300);
        let earlier = world.now;
        world.pass(299);
        assert!(world.begin(2, BUSY));
        let sent = world.now;
        world.pass(1);
        world.limits.finish(world.now, GroupId(2), earlier);
        assert!(world.limits.leaders[&NodeId(0)].commits.contains_key(&GroupId(2)));
        world.pass(299);
        world.limits.finish(world.now, GroupId(2), sent);
    }
    assert_eq!(world.flood(1..=50, BUSY).len(), 50);
}

#[test]
fn a_queue_limits_distant_shards_but_jitter_and_lost_packets_do_not() {
    let shards_after = |commits: &[u64]| {
        let mut world = World::distant();
        commits.iter().for_each(|millis| world.commit(0, *millis));
        world.flood(1..=50, BUSY).len()
    };
    assert_eq!(shards_after(&[500; 6]), 1);
    assert_eq!(shards_after(&[400; 6]), 50);
    assert_eq!(shards_after(&[[300, 300, 300, 300, 300, 300, 300, 300, 300, 600]; 10].concat()), 9);
}

#[test]
fn waiting_for_the_running_sync_of_a_slow_disk_is_not_late() {
    let mut world = World::default();
    world.commit(0, 300);
    (0..6).for_each(|_| world.commit(0, 600));
    assert_eq!(world.flood(1..=50, BUSY).len(), 50);
}

#[test]
fn timely_commits_that_overlap_raise_the_limit_once() {
    let mut world = World::overloaded();
    (0..3).for_each(|_| world.commit(0, 1));
    let sent = world.now;
    assert_eq!(world.flood(1..=4, BUSY).len(), 4);
    world.pass(1);
    (1..=4).for_each(|shard| world.limits.finish(world.now, GroupId(shard), sent));
    assert_eq!(world.flood(1..=50, BUSY).len(), 5);
}

#[test]
fn one_stall_halves_the_limit_once() {
    let mut world = World::default();
    (1..=8).for_each(|shard| world.commit(shard, 1));
    let sent = world.now;
    world.flood(1..=8, BUSY);
    world.pass(500);
    (1..=8).for_each(|shard| world.limits.finish(world.now, GroupId(shard), sent));
    assert_eq!(world.flood(1..=50, BUSY).len(), 16);
}

#[test]
fn a_longer_way_to_the_majority_stops_counting_as_late() {
    let mut world = World::default();
    world.commit(1, 2);
    (0..120).for_each(|_| world.commit(1, 150));
    assert_eq!(world.flood(1..=50, BUSY).len(), 50);
}

#[test]
fn shards_without_a_majority_hold_up_the_others_for_about_a_second() {
    let mut world = World::overloaded();
    world.flood(1..=6, BUSY);
    world.pass(1000);
    assert_eq!(world.turns(), [0; 0]);
    world.pass(50);
    assert_eq!(world.turns(), [2]);
}

#[test]
fn timely_commits_or_a_quiet_time_lift_the_limit() {
    let mut world = World::overloaded();
    (0..3).for_each(|_| world.commit(0, 1));
    assert_eq!(world.flood(1..=50, BUSY).len(), 4);

    let mut world = World::overloaded();
    world.pass(10_000);
    assert_eq!(world.flood(1..=50, BUSY).len(), 50);
}

#[test]
fn a_shard_leaves_the_limit_of_its_former_leader() {
    let mut world = World::overloaded();
    world.flood(1..=4, BUSY);
    world.pass(1000);
    assert!(world.begin_at(NodeId(7), 1, BUSY));
    assert_eq!(world.turns(), [2]);
}

proptest! {
    #[test]
    fn each_waiting_shard_gets_one_turn_even_if_nothing_is_answered(
        steps in prop::collection::vec((0..8_u32, 0..4_u128, any::<bool>()), 0..200),
    ) {
        let (mut world, mut waiting) = (World::overloaded(), BTreeSet::new());
        for (shard, broker, fails) in steps {
            if fails {
                prop_assert!(world.fail(shard).iter().all(|shard| waiting.remove(shard)));
            } else if world.begin(shard, broker) {
                waiting.remove(&shard);
            } else {
                waiting.insert(shard);
            }
            prop_assert_eq!(world.limits.has_waiters(), !waiting.is_empty());
        }
        for _ in 0..8 {
            world.pass(2000);
            prop_assert!(world.turns().iter().all(|shard| waiting.remove(shard)));
        }
        prop_assert!(waiting.is_empty());
    }
}
