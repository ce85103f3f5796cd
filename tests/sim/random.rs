//! One random run: a cluster forms, serves under faults, is healed, and must then work again. The seed chooses the
//! cluster's shape, a few workloads and a few kinds of faults. With all of them at once, none would get far.

use rookery_check::RECOVERY;

use crate::judge::Summary;
use crate::machine::host::Sizes;
use crate::nemesis::{FAULTS, Nemesis};
use crate::operator::SETTLES;
use crate::rng::Rng;
use crate::time::ms;
use crate::workloads::{PROBES, Stage, WORKLOADS, Workload};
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
        };
        if seed % 4 == 1 { plan.with_home(&mut dice) } else { plan }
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
        let chosen = WORKLOADS.iter().filter(|workload| self.workloads.contains(&workload.name));
        let workloads: Vec<&Workload> = chosen.chain([&PROBES]).collect();
        let clients = workloads.iter().flat_map(|workload| workload.clients()).collect();
        let limits = [("client_events", if self.workloads.contains(&"events") { "on" } else { "off" })];
        world.run_task(async move |world| world.form(&limits, clients).await).ok_or("the cluster does not form")??;

        let stage = Stage::new(world);
        workloads.iter().for_each(|workload| workload.start(&stage));
        world.run(ms(1500));
        let Self { faults_at_once, changes_members, millis, .. } = *self;
        let nemesis = |world| {
            Nemesis::run(world, self.faults.clone(), faults_at_once, (changes_members, self.grows_first), ms(millis))
        };
        world.run_task(nemesis).ok_or("the faults do not end")?;

        let unready = |world: &World| world.members().into_iter().find(|node| !world.is_ready(*node));
        world.run_until(std::time::Duration::from_micros(RECOVERY), |world| unready(world).is_none());
        if let Some(node) = unready(world) {
            return Err(format!("node {node} is not ready after the faults: {:?}", world.readiness(node)));
        }
        let successes = |world: &World| world.history.borrow().iter().filter(|entry| entry.event.is_success()).count();
        let before = successes(world);
        world.run_while(SETTLES, |world| successes(world) < before + 10);
        stage.is_loading.set(false);
        world.run_while(SETTLES, |_| stage.busy.get() > 0).then_some(()).ok_or("some clients are never served")?;
        world.settle()?;
        world.run(ms(500));
        for _ in (0..15).take_while(|_| world.outstanding() > 0) {
            world.run(ms(1000));
        }
        Ok(())
    }
}
