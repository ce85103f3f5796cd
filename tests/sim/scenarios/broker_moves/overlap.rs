//! During a switch within one cell, the old and the new shard both have a queue.

use rookery_shard::{Gate, ShardState};

use super::*;

/// The shard that the queues leave. They move to [`SHARD`], which the cluster assigns to the first home region.
const OLD_SHARD: GroupId = GroupId(2);

impl Scene {
    /// Moves the broker to the region of `node`, and stops after the installation. The coordinator deletes the old copy
    /// only after all nodes have confirmed the switch, and these calls are lost until the network is healed.
    fn holds_switch_to(&self, node: Node) {
        self.starts_move(Some((Home::SurvivesRegion, node)));
        let is_frozen = || {
            let snapshot = self.replicas.snapshot(node, OLD_SHARD).expect("a replica");
            ShardState::restore(&snapshot).expect("a valid snapshot").gate(self.broker(node)) == Gate::Frozen
        };
        self.reaches(Pausing);
        self.step_until("the old shard is frozen", is_frozen);
        self.members().into_iter().for_each(|to| self.lost_calls.lose(Call::WaitApplied, to, 0..u32::MAX));
        self.run(3000);
        assert_eq!(self.move_phase(), Some(Switching));
    }
}

/// The node hears of the queue from the new shard first, and then from the old one, which later withdraws it.
#[test]
#[ignore = "long: a further scenario"]
fn a_node_that_starts_during_the_switch_keeps_its_route_to_a_shared_queue() {
    scene_of(three_regions, |s| {
        let (_, [near, far, third]) = s.in_two_shards();
        let mut groups = (0..64).map(|number| format!("$share/crew{number}/t"));
        let group = groups.find(|it| s.shard_of(it) == OLD_SHARD).expect("a group");
        s.disconnect(s.subscribes(s.kept("gil", near), &group, AtLeastOnce));
        s.holds_switch_to(near);

        s.ended(third);
        s.net.lock().link(far, third).distance = ms(100);
        s.start(third);
        s.run(8000);
        assert_eq!([SHARD, OLD_SHARD].map(|shard| s.leader(shard)), [Some(near), Some(far)]);
        assert_eq!(s.move_phase(), Some(Switching));
        s.net.lock().link(far, third).distance = s.shape.distance;
        s.heal_network();
        assert_eq!(s.move_ends(), Done);
        s.run(500);

        let sent = s.many(s.up("ann", third), 3);
        s.must_accept(&sent);
        s.resumes_to("gil", near, &sent);
        s.end_moves();
    });
}

/// Both copies together exceed the limit, at which an offline session would lose messages.
#[test]
#[ignore = "long: a further scenario"]
fn the_old_copy_does_not_count_against_the_limit_after_the_switch() {
    scene_with(&[("queued_messages", "16"), ("queue_messages", "100")], three_regions, |s| {
        let ([_, moved], [near, ..]) = s.in_two_shards();
        let publisher = if moved == "ann" { "bob" } else { "ann" };
        s.away(moved, near, AtLeastOnce);
        let mut sent = s.many(s.up(publisher, near), 12);
        s.must_accept(&sent);
        s.holds_switch_to(near);
        s.heal_network();
        sent.extend(s.many(s.up(publisher, near), 2));
        s.must_accept(&sent);
        assert_eq!(s.move_ends(), Done);
        s.resumes_to(moved, near, &sent);
        s.end_moves();
    });
}
