//! `broker move`, under the workloads of the random runs.

mod faults;
mod overlap;
mod retained;
mod state;

use rookery_metadata::MovePhase::{
    self, Cancelled, Cleaning, Copying, Discarding, Done, Pausing, Reverting, Switching,
};

use super::scene::scene_with;
use super::*;
use crate::moves::Target;
use crate::workloads::{Stage, Workload};
use crate::world::{Home, Shape};

const NO_HOME: Target = None;
const HOME: Target = Some((Home::StopsCutOff, 1));
const SURVIVING: Target = Some((Home::SurvivesRegion, 1));
const LOAD: [&str; 8] = ["stream", "queue", "shared", "named", "takeover", "will", "events", "retained"];

/// The three nodes can be a home.
fn one_region(shape: &mut Shape) {
    shape.workers = 1;
    shape.shards = 2;
}

/// In this cluster, `--survive region` gives a broker a single shard. So its moves merge and split shards.
fn three_regions(shape: &mut Shape) {
    one_region(shape);
    shape.distance = ms(5);
}

/// The regions of the nodes 1 and 2 can be homes.
fn two_homes(shape: &mut Shape) {
    three_regions(shape);
    shape.nodes = 8;
}

/// Plays a scenario while clients work. Afterwards all checkers must be satisfied, and no copy may be left.
fn under_load(shape: impl FnOnce(&mut Shape), workloads: &[&str], play: impl FnOnce(&Scene)) {
    scene_with(&[("client_events", "on")], shape, |s| {
        let workloads = Workload::named(workloads);
        let clients = workloads.iter().flat_map(|workload| workload.clients()).collect();
        s.done(async |world| world.issue(A, clients).await);
        let stage = Stage::new(&s);
        workloads.iter().for_each(|workload| workload.start(&stage));
        s.run(1500);
        play(&s);
        assert_eq!(stage.finish(), Ok(()), "{:?}", s.broken.borrow());
        s.end_moves();
    });
}

impl Scene {
    /// Begins a move, and returns as soon as it is committed. The call may not be answered yet.
    #[track_caller]
    fn starts_move(&self, target: Target) {
        let earlier = self.latest_move().map(|it| it.id);
        let world = crate::world::World::clone(self);
        self.tasks.spawn(async move {
            if let Err(status) = world.begin_move(target).await {
                world.fail(format!("the move does not begin: {status}"));
            }
        });
        self.step_until("the move begins", || self.latest_move().map(|it| it.id) > earlier);
    }

    /// Asks to cancel the move, which may be too late.
    fn starts_cancel(&self) {
        let world = crate::world::World::clone(self);
        self.tasks.spawn(async move { drop(world.cancel_move().await) });
    }

    #[track_caller]
    fn reaches(&self, phase: MovePhase) {
        self.step_until(&format!("{phase:?}"), || self.move_phase() == Some(phase));
    }

    /// As [`Scene::must`], in steps that are shorter than any phase.
    #[track_caller]
    fn step_until(&self, what: &str, done: impl Fn() -> bool) {
        let end = self.now() + ms(20_000);
        while !done() {
            assert!(self.now() < end, "at {:?}, never: {what}; {:?}", self.now(), self.latest_move());
            self.run_micros(500);
        }
    }

    /// Waits for the end of the move, and returns its last phase.
    #[track_caller]
    fn move_ends(&self) -> MovePhase {
        self.run_task(async |world| world.finish_move().await);
        assert!(!self.has_failed(), "{:?}", self.broken.borrow());
        self.move_phase().expect("a move")
    }

    /// A whole move without faults, which has one pause of at most five seconds.
    #[track_caller]
    fn moves_to(&self, target: Target) {
        self.starts_move(target);
        self.reaches(Pausing);
        self.must("the pause ends", 5000, || matches!(self.move_phase(), Some(Cleaning | Done)));
        assert_eq!(self.move_ends(), Done);
        assert_eq!(self.latest_move().expect("a move").pauses, 1);
    }

    #[track_caller]
    fn end_moves(self) {
        assert_eq!(self.await_cleanup(self.broker(A)), Ok(()), "{:?}", self.broken.borrow());
        self.end();
    }

    /// Makes these moves. Meanwhile a client at each of three nodes returns at once whenever it is disconnected, and
    /// must be served after one attempt.
    fn tours(&self, targets: &[Target]) {
        let clients = [("ann", A), ("bob", B), ("cid", C)];
        for (client, node) in clients {
            let world = crate::world::World::clone(self);
            self.tasks.spawn(async move {
                loop {
                    let conn = world.connect(client, node, Terms::KEEP);
                    world.wait_on(conn, ms(3_600_000), |_| false).await;
                    world.pause(1, 20).await;
                }
            });
        }
        self.run(300);
        for (earlier, target) in targets.iter().enumerate() {
            self.moves_to(*target);
            self.run(1500);
            for (client, _) in clients {
                let phases = Vec::from_iter(self.connections_of(client).into_iter().map(|conn| self.phase(conn)));
                assert_eq!(phases[earlier..], [Phase::Closed, Phase::Up], "{client}, after the move to {target:?}");
            }
        }
    }
}

#[test]
#[ignore = "long: a slow scenario"]
fn a_broker_gets_a_home_and_gives_it_up() {
    under_load(one_region, &LOAD, |s| s.tours(&[HOME, NO_HOME, Some((Home::ServesCutOff, 1)), NO_HOME]));
}

#[test]
#[ignore = "long: a slow scenario"]
fn a_broker_moves_between_shards_of_the_cluster() {
    under_load(three_regions, &LOAD, |s| s.tours(&[SURVIVING, Some((Home::SurvivesRegion, 2)), NO_HOME, SURVIVING]));
}

#[test]
#[ignore = "long: a slow scenario"]
fn a_broker_moves_between_homes() {
    under_load(two_homes, &LOAD, |s| s.tours(&[HOME, Some((Home::ServesCutOff, 2)), SURVIVING, HOME, NO_HOME]));
}

/// Cancels a move while it copies, and then later and later in its pause, until that is too late.
fn cancels_at_each_moment(s: &Scene, target: Target) {
    s.starts_move(target);
    s.starts_cancel();
    assert_eq!(s.move_ends(), Cancelled);
    let mut delay = 0;
    loop {
        s.run(700);
        s.starts_move(target);
        s.reaches(Pausing);
        s.run(delay);
        let answer = s.run_task(async |world| world.cancel_move().await).expect("no check fails");
        assert_eq!(s.move_ends(), if answer.is_ok() { Cancelled } else { Done }, "{answer:?}");
        if answer.is_err() {
            return assert!(delay > 0, "no pause was cancelled");
        }
        delay += delay / 3 + 10;
    }
}

#[test]
#[ignore = "long: a slow scenario"]
fn a_move_to_a_home_can_be_cancelled_until_it_switches() {
    under_load(one_region, &LOAD, |s| cancels_at_each_moment(s, HOME));
}

#[test]
#[ignore = "long: a slow scenario"]
fn a_move_within_the_cluster_can_be_cancelled_until_it_switches() {
    under_load(three_regions, &LOAD, |s| cancels_at_each_moment(s, SURVIVING));
}
