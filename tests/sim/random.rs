//! One random run: a cluster forms, serves under faults, is healed, and must then work again. The seed chooses the
//! cluster's shape, a few workloads and a few kinds of faults. With all of them at once, none would get far.

use rookery_check::RECOVERY;

use crate::judge::Summary;
use crate::machine::host::Sizes;
use crate::moves::Target;
use crate::nemesis::{FAULTS, Nemesis, keep_moving};
use crate::operator::{BROKER, NAMESPACE};
use crate::rng::Rng;
use crate::time::ms;
use crate::workloads::{Stage, WORKLOADS, Workload};
use crate::world::{Home, Shape, World};

/// What a seed has chosen.
#[derive(Debug)]
pub struct Plan {
    pub shape: Shape,
    pub workloads: Vec<&'static str>,
    pub faults: Vec<&'static str>,
    pub faults_at_once: u64,
    pub changes_members: bool,
    /// Part of the plan, so that the first seeds add a node however the product behaves.
    pub grows_first: bool,
    pub millis: u64,
    /// Where the broker moves during the faults. Empty if it stays.
    pub moves: Vec<Target>,
}

impl Plan {
    pub fn of(seed: u64) -> Self {
        let mut dice = Rng::new(seed ^ 0x5eed << 32);
        let sizes = Sizes {
            snapshot_bytes: dice.pick(&[1 << 10, 4 << 10, 1 << 20]),
            kept_bytes: dice.pick(&[0, 300, 2000]),
            segment_bytes: dice.pick(&[4 << 10, 16 << 10]),
        };
        let shape = Shape {
            nodes: dice.pick(&[1, 2, 3, 3, 3, 3, 3, 3, 4, 5]),
            workers: dice.pick(&[1, 2]),
            shards: dice.pick(&[1, 2, 2, 3]),
            sizes,
            sync_time: ms(dice.pick(&[1, 4, 20])),
            distance: ms(dice.pick(&[0, 0, 0, 5, 40])),
            home: None,
        };
        let mut workloads: Vec<_> =
            (0..2).map(|_| WORKLOADS[dice.below(WORKLOADS.len() as u64) as usize].name).collect();
        workloads.extend((seed % 4 == 3).then_some("queue"));
        workloads.dedup();
        let faults: Vec<_> = (0..dice.range(1, 4)).map(|_| dice.pick(&FAULTS)).collect();
        let (faults_at_once, changes_members) = (dice.range(1, 2), dice.percent(30));
        let plan = Self {
            shape,
            workloads,
            faults,
            faults_at_once,
            changes_members,
            millis: dice.range(8000, 16_000),
            grows_first: dice.percent(70),
            moves: Vec::new(),
        };
        match seed % 8 {
            1 | 5 => plan.with_home(&mut dice),
            6 => plan.with_moves(&mut dice),
            _ => plan,
        }
    }

    /// Lets the broker move: to a home of all nodes, between the cluster's shards, or also between two homes.
    fn with_moves(mut self, dice: &mut Rng) -> Self {
        self.shape.nodes = self.shape.nodes.max(3);
        self.shape.shards = self.shape.shards.max(2);
        self.workloads.extend(["queue", dice.pick(&["shared", "named"]), dice.pick(&["will", "retained"])]);
        self.moves = vec![None];
        if self.shape.distance.is_zero() {
            self.moves.push(Some((dice.pick(&[Home::StopsCutOff, Home::ServesCutOff]), 1)));
            return self;
        }
        self.moves.extend([1, 2].map(|node| Some((Home::SurvivesRegion, node))));
        if !self.changes_members && dice.percent(40) {
            self.shape.nodes = 8;
            self.moves.extend([Some((Home::ServesCutOff, 1)), Some((Home::StopsCutOff, 2))]);
            self.faults.push("partition-region");
        }
        self
    }

    /// Gives the broker a home: the whole cluster, or one region of three.
    fn with_home(mut self, dice: &mut Rng) -> Self {
        let home = dice.pick(&[Home::StopsCutOff, Home::ServesCutOff, Home::ServesCutOff, Home::SurvivesRegion]);
        (self.shape.home, self.shape.nodes) = (Some(home), self.shape.nodes.max(3));
        if home == Home::SurvivesRegion || !self.shape.distance.is_zero() || dice.percent(50) {
            self.shape.distance = ms(dice.pick(&[5, 40]));
            self.shape.nodes = if home == Home::SurvivesRegion { self.shape.nodes } else { 7 };
            self.faults.push("partition-region");
        }
        self
    }

    /// Plays the plan in a world of its shape.
    pub fn play(&self, world: &World) -> Summary {
        if let Err(what) = self.steps(world)
            && !world.has_failed()
        {
            world.fail(what);
        }
        world.judge()
    }

    fn steps(&self, world: &World) -> Result<(), String> {
        let workloads = Workload::named(&self.workloads);
        let clients = workloads.iter().flat_map(|workload| workload.clients()).collect();
        let limits = [("client_events", if self.workloads.contains(&"events") { "on" } else { "off" })];
        world.run_task(async move |world| world.form(&limits, clients).await).ok_or("the cluster does not form")??;

        let stage = Stage::new(world);
        workloads.iter().for_each(|workload| workload.start(&stage));
        world.run(ms(1500));
        let Self { faults_at_once, changes_members, millis, .. } = *self;
        let nemesis = |world: World| {
            let moves = keep_moving(world.clone(), self.moves.clone(), ms(millis));
            let faults = Nemesis::run(
                world,
                self.faults.clone(),
                faults_at_once,
                (changes_members, self.grows_first),
                ms(millis),
            );
            futures_util::future::join(faults, moves)
        };
        world.run_task(nemesis).ok_or("the faults do not end")?;

        let unready = |world: &World| world.members().into_iter().find(|node| !world.is_ready(*node));
        world.run_until(std::time::Duration::from_micros(RECOVERY), |world| unready(world).is_none());
        if let Some(node) = unready(world) {
            return Err(format!("node {node} is not ready after the faults: {:?}", world.readiness(node)));
        }
        stage.finish()?;
        if self.moves.is_empty() {
            return Ok(());
        }
        let broker = world.newest_view().and_then(|view| Some(view.find_broker(NAMESPACE, BROKER)?.id));
        world.await_cleanup(broker.ok_or("the broker is gone")?)
    }
}
