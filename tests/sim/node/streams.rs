//! The streams of a node's proposals: carries out the steps of [`Stream`], as `claims::streams` does.

use std::collections::BTreeMap;

use rookery_cluster::claims::protocol::flush::Flushes;
use rookery_cluster::claims::protocol::stream::{Answer, Batch, Next, Stream, Urgency, Wake};
use rookery_cluster::consensus::ProposeError;
use rookery_cluster::ids::{BrokerId, Epoch, GroupId, Incarnation};
use rookery_cluster::metadata::State;
use rookery_cluster::sessions::{ClaimKey, Proposal, ShardLimits, Ticket};

use crate::world::{Proc, Sabotage, World};

/// Small, so that it is sometimes full.
const WINDOW: usize = 8;
const MAX_QUEUED: usize = 10_000;

type Waiter = Box<dyn FnOnce(&mut World, Answer)>;

#[derive(Default)]
pub struct Streams {
    by_group: BTreeMap<GroupId, Stream<Waiter>>,
    flushes: Flushes<GroupId>,
}

impl Streams {
    pub fn give_up(&mut self, group: GroupId, ticket: Ticket) -> bool {
        self.by_group.get_mut(&group).is_some_and(|stream| stream.give_up(ticket))
    }
}

impl World {
    /// Queues a proposal in the stream to `group`.
    pub fn queue_proposal(
        &mut self,
        at: Proc,
        incarnation: Incarnation,
        group: GroupId,
        proposal: Proposal,
        urgency: Urgency,
        then: impl FnOnce(&mut World, Answer) + 'static,
    ) -> Result<Ticket, ProposeError> {
        let now = self.local(at.node);
        let anybody = self.cfg.sabotage == Sabotage::TakeFromAnybody;
        let node = self.node(at.node);
        let applied = if anybody { Epoch(u64::MAX) } else { node.views.epoch(group) };
        let streams = &mut node.claims.streams.by_group;
        let stream = streams.entry(group).or_insert_with(|| Stream::new(incarnation, WINDOW, MAX_QUEUED));
        let earlier = stream.begin_incarnation(incarnation)?;
        assert!(earlier.is_empty(), "a process has one incarnation");
        let (ticket, wake) = stream.push(now, applied, proposal, urgency, Box::new(then))?;
        self.wake_stream(at, group, wake);
        Ok(ticket)
    }

    pub fn expedite(&mut self, at: Proc, key: &ClaimKey) {
        let group = self.node(at.node).meta.group_of_client(key.broker, &key.client);
        if let Some(stream) = self.node(at.node).claims.streams.by_group.get_mut(&group) {
            let wake = stream.expedite();
            self.wake_stream(at, group, wake);
        }
    }

    fn wake_stream(&mut self, at: Proc, group: GroupId, wake: Wake) {
        match wake {
            Wake::No => {}
            Wake::AtFlush => self.await_flush(at, group),
            Wake::Now => self.run_soon(at, group),
        }
    }

    fn await_flush(&mut self, at: Proc, group: GroupId) {
        let (now, late) = (self.local(at.node), self.rng.micros(1, 300));
        let flushes = &mut self.node(at.node).claims.streams.flushes;
        if flushes.add(group) {
            let pause = flushes.pause(now);
            self.later(at, pause + late, move |w| w.flush_streams(at));
        }
    }

    fn flush_streams(&mut self, at: Proc) {
        let now = self.local(at.node);
        let streams = &mut self.node(at.node).claims.streams;
        let due = streams.flushes.due(now);
        for group in &due {
            streams.by_group.get_mut(group).into_iter().for_each(Stream::flush);
        }
        due.into_iter().for_each(|group| self.run_soon(at, group));
    }

    /// Wakes the stream's task, which runs a little later.
    fn run_soon(&mut self, at: Proc, group: GroupId) {
        let soon = self.rng.micros(1, 300);
        self.later(at, soon, move |w| w.run_stream(at, group));
    }

    fn run_stream(&mut self, at: Proc, group: GroupId) {
        loop {
            let now = self.local(at.node);
            let node = self.node(at.node);
            let (meta, streams) = (&node.meta, &mut node.claims.streams.by_group);
            let Some(stream) = streams.get_mut(&group) else { return };
            match stream.next(now, |broker| shard_limits(meta, broker)) {
                Next::Propose(Batch { round, numbers, commands }) => {
                    self.propose_all(at, group, commands, move |w, committed| {
                        let now = w.local(at.node);
                        let Some(stream) = w.node(at.node).claims.streams.by_group.get_mut(&group) else { return };
                        let outcomes = committed.map(|(_, outcomes)| outcomes);
                        let answers = stream.batch_ended(now, round, numbers, outcomes);
                        answers.into_iter().for_each(|(then, answer)| then(w, answer));
                        w.run_soon(at, group);
                    });
                }
                Next::AwaitFlush => return self.await_flush(at, group),
                Next::Sleep(until) => return self.later(at, until.since(now), move |w| w.run_stream(at, group)),
                Next::Wait => return,
            }
        }
    }
}

fn shard_limits(meta: &State, broker: BrokerId) -> Option<ShardLimits> {
    let limits = &meta.broker(broker)?.settings.limits;
    Some(ShardLimits::share(limits.sessions, limits.session_filter_bytes, meta.shards()))
}
