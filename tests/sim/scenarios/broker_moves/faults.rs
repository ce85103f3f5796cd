//! Nodes and regions fail during a move.

use rookery_base::disk::Disk;
use rookery_check::history::{Effect, Event};
use rookery_metadata::BrokerShards;

use super::*;
use crate::moves::groups_of;

/// With [`two_homes`], the region of the first node.
const REGION: [Node; 3] = [1, 4, 7];
/// Eight nodes take too long with all workloads.
const LIGHT_LOAD: [&str; 3] = ["queue", "will", "retained"];

impl Scene {
    fn coordinator(&self) -> Node {
        let view = self.newest_view().expect("a node runs");
        view.coordinator_of(&self.latest_move().expect("a move")).expect("a live node").0 as Node
    }

    /// The leader of one of these shards, or a replica if they are too new to have one.
    fn leader_among(&self, shards: &BrokerShards) -> Node {
        let view = self.newest_view().expect("a node runs");
        let group = self.rng().pick(&groups_of(&view, shards));
        self.leader(group).unwrap_or(view.replicas(group)[0].0 as Node)
    }

    fn source_leader(&self) -> Node {
        self.leader_among(&self.latest_move().expect("a move").source)
    }

    fn target_leader(&self) -> Node {
        self.leader_among(&self.latest_move().expect("a move").target)
    }

    /// Tells the checkers of a fault that lasts while `meanwhile` runs, and then heals it.
    fn during(&self, kind: &str, nodes: &[Node], effect: Effect, meanwhile: impl FnOnce()) {
        let fault = self.number();
        let detail = format!("in {:?}", self.move_phase());
        self.record(Event::Fault { fault, kind: kind.to_owned(), nodes: nodes.to_vec(), effect, detail });
        meanwhile();
        self.heal_network();
        nodes.iter().for_each(|node| self.start(*node));
        self.record(Event::Healed { fault });
    }

    fn while_cut_off(&self, nodes: &[Node], meanwhile: impl FnOnce()) {
        self.during("partition", nodes, Effect::CutOff, || {
            self.cut(nodes, &self.others(nodes), true);
            self.cut(&self.others(nodes), nodes, true);
            meanwhile();
        });
    }

    /// The other nodes must finish the move.
    fn isolates(&self, node: Node) {
        self.while_cut_off(&[node], || _ = self.move_ends());
    }

    /// The other nodes must finish the move.
    fn crashes(&self, node: Node) {
        self.during("kill-one", &[node], Effect::Down, || {
            self.crash(node);
            let is_paused = || self.move_phase().is_some_and(MovePhase::is_paused);
            self.must("a crash prolongs a pause only briefly", 5000, || !is_paused());
            self.move_ends();
        });
    }

    /// The node resumes its old work after the others have finished the move.
    fn freezes(&self, node: Node) {
        self.during("pause-one", &[node], Effect::Down, || {
            self.machine(node).pause(true);
            self.move_ends();
            self.machine(node).pause(false);
        });
    }

    fn hangs_disk(&self, node: Node) {
        self.during("disk-hung", &[node], Effect::Unreliable, || {
            self.machine(node).hangs.set([true; 3]);
            self.move_ends();
            self.machine(node).hangs.take();
        });
    }

    fn loses_all_power(&self) {
        self.during("power-all", &self.members(), Effect::Down, || {
            self.members().into_iter().for_each(|node| self.cut_power(node));
            self.run(100);
        });
    }

    #[track_caller]
    fn serves_at(&self, node: Node) {
        let conn = self.up("ann", node);
        self.must_accept(&[self.publish(conn, "queue/any", AtLeastOnce)]);
        self.disconnect(conn);
    }
}

/// Makes one move for each phase, and injects the fault soon after that phase has begun. An odd seed moves between the
/// cluster and a home, and an even one within the cluster.
fn in_each_phase(fault: impl Fn(&Scene)) {
    let changes_cell = crate::process::own_seed().is_some_and(|seed| seed % 2 == 1);
    let away = if changes_cell { HOME } else { SURVIVING };
    under_load(if changes_cell { one_region } else { three_regions }, &LOAD, |s| {
        let mut target = away;
        for phase in [Copying, Pausing, Reverting, Switching, Discarding, Cleaning] {
            s.starts_move(target);
            let is_cancelled = matches!(phase, Reverting | Discarding);
            if is_cancelled {
                s.reaches(Pausing);
                s.starts_cancel();
            }
            s.reaches(phase);
            let delay = s.rng().below(5 * (s.shape.distance + s.shape.sync_time).as_micros() as u64);
            s.run_micros(delay);
            fault(s);
            s.must("all nodes serve", 60_000, || s.all_serve());
            assert_eq!(s.move_ends(), if is_cancelled { Cancelled } else { Done }, "after a fault in {phase:?}");
            if !is_cancelled {
                target = if target == away { NO_HOME } else { away };
            }
            s.run(1000);
        }
    });
}

#[test]
#[ignore = "long: a slow scenario"]
fn the_coordinator_crashes_in_each_phase() {
    in_each_phase(|s| s.crashes(s.coordinator()));
}

#[test]
#[ignore = "long: a slow scenario"]
fn the_coordinator_is_isolated_in_each_phase() {
    in_each_phase(|s| s.isolates(s.coordinator()));
}

#[test]
#[ignore = "long: a slow scenario"]
fn the_coordinator_is_frozen_in_each_phase() {
    in_each_phase(|s| s.freezes(s.coordinator()));
}

#[test]
#[ignore = "long: a slow scenario"]
fn the_disk_of_the_coordinator_hangs_in_each_phase() {
    in_each_phase(|s| s.hangs_disk(s.coordinator()));
}

#[test]
#[ignore = "long: a slow scenario"]
fn a_source_leader_crashes_in_each_phase() {
    in_each_phase(|s| s.crashes(s.source_leader()));
}

#[test]
#[ignore = "long: a slow scenario"]
fn a_source_leader_is_isolated_in_each_phase() {
    in_each_phase(|s| s.isolates(s.source_leader()));
}

#[test]
#[ignore = "long: a slow scenario"]
fn a_target_leader_crashes_in_each_phase() {
    in_each_phase(|s| s.crashes(s.target_leader()));
}

#[test]
#[ignore = "long: a slow scenario"]
fn a_target_leader_is_isolated_in_each_phase() {
    in_each_phase(|s| s.isolates(s.target_leader()));
}

#[test]
#[ignore = "long: a slow scenario"]
fn all_nodes_lose_power_in_each_phase() {
    in_each_phase(Scene::loses_all_power);
}

#[test]
#[ignore = "long: a slow scenario"]
fn the_source_serves_again_if_the_target_is_cut_off_during_the_pause() {
    under_load(two_homes, &LIGHT_LOAD, |s| {
        s.starts_move(HOME);
        s.reaches(Pausing);
        s.run(20);
        s.while_cut_off(&REGION, || {
            s.must("the pause is given up", 10_000, || s.move_phase() == Some(Copying));
            s.run(2000);
            s.serves_at(C);
            assert_eq!(s.latest_move().expect("a move").pauses, 1);
        });
        assert_eq!(s.move_ends(), Done);
    });
}

#[test]
#[ignore = "long: a slow scenario"]
fn a_pause_that_cannot_finish_is_given_up_and_repeated() {
    under_load(three_regions, &LIGHT_LOAD, |s| {
        s.starts_move(SURVIVING);
        s.reaches(Pausing);
        s.during("disk-hung", &[A, B], Effect::Unreliable, || {
            s.hang(Writer::Shards, &[A, B]);
            s.must("the pause is given up", 31_000, || s.move_phase() == Some(Reverting));
            assert!(s.readiness(C).is_err_and(|why| why.contains("paused for a move")), "{:?}", s.readiness(C));
            s.hang(Writer::Shards, &[]);
        });
        s.reaches(Copying);
        s.run(2000);
        s.serves_at(C);
        assert_eq!(s.move_ends(), Done);
    });
}

#[test]
#[ignore = "long: a further scenario"]
fn a_move_is_cancelled_before_its_pause_if_a_disk_of_the_target_is_nearly_full() {
    scene_of(three_regions, |s| {
        let (disk, root) = (s.machine(B).disk.clone(), std::path::Path::new("/"));
        disk.create(&root.join("filler")).unwrap().write_at(0, &vec![0; 4 << 20]).unwrap();
        disk.set_capacity(Some(u64::MAX));
        let (free, size) = disk.space(root).unwrap();
        disk.set_capacity(Some((size - free) / 2 * 3));
        // A node looks at its disk when queues change.
        s.away("kay", A, AtLeastOnce);
        s.many(s.up("ann", A), 1);
        s.run(2500);
        s.starts_move(SURVIVING);
        assert_eq!(s.move_ends(), Cancelled);
        let ended = s.latest_move().expect("a move");
        assert_eq!(ended.pauses, 0);
        assert!(ended.cancelled.as_ref().is_some_and(|why| why.contains("nearly full")), "{ended:?}");
        disk.set_capacity(None);
        s.end_moves();
    });
}

/// The home does not hear of the pause, so the broker must not switch without it.
#[test]
#[ignore = "long: a slow scenario"]
fn a_source_that_serves_while_it_is_cut_off_loses_nothing() {
    let shape = |shape: &mut Shape| {
        two_homes(shape);
        shape.home = Some(Home::ServesCutOff);
    };
    under_load(shape, &LIGHT_LOAD, |s| {
        s.lead(META, C);
        s.starts_move(Some((Home::StopsCutOff, C)));
        s.reaches(Pausing);
        s.while_cut_off(&REGION, || {
            s.run(10_000);
            assert!(s.move_phase().is_some_and(MovePhase::is_before_switch), "{:?}", s.latest_move());
            s.serves_at(A);
        });
        assert_eq!(s.move_ends(), Done);
    });
}
