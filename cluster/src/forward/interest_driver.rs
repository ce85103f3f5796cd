//! Performs the outputs of the interest exchange.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::OptionFuture;
use parking_lot::Mutex;
use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, Incarnation, NodeId, WorkerId};
use rookery_shard::worker_api::{ClusterEvent, Run};
use tokio::sync::Notify;

use super::driver::Inner;
use super::interest_in::FromPeer;
use super::interest_out::ToPeer;
use crate::interest::{Exchange, Input, Link, Output, Stats};

/// The exchange, and the links that its outputs refer to.
pub(super) struct InterestState {
    exchange: Exchange,
    outputs: Vec<Output>,
    /// The lists that workers have got in their sleep during this step.
    confirmed: Vec<(WorkerId, u64)>,
    /// When [`tick`] wakes the exchange next.
    timer: Option<Moment>,
    to: BTreeMap<NodeId, (Link, Arc<ToPeer>)>,
    from: BTreeMap<NodeId, (Link, Arc<FromPeer>)>,
}

/// The workers that have subscribers, by broker.
#[derive(Default)]
pub(super) struct Serving(BTreeMap<BrokerId, Vec<WorkerId>>);

impl Serving {
    /// The workers that have subscribers to any of the runs' brokers.
    pub(super) fn of(&self, runs: &[Run]) -> Vec<WorkerId> {
        if let [run] = runs {
            return self.0.get(&run.broker).cloned().unwrap_or_default();
        }
        let mut workers: Vec<WorkerId> =
            runs.iter().filter_map(|run| self.0.get(&run.broker)).flatten().copied().collect();
        workers.sort_unstable();
        workers.dedup();
        workers
    }
}

impl InterestState {
    pub(super) fn new(workers: u16) -> Self {
        let (outputs, confirmed, timer, to, from) = Default::default();
        Self { exchange: Exchange::new(workers), outputs, confirmed, timer, to, from }
    }

    pub(super) fn stats(&self) -> Stats {
        self.exchange.stats()
    }

    /// See [`Exchange::heard_by`].
    pub(super) fn heard_by(&self, peer: Incarnation) -> bool {
        self.exchange.heard_by(peer)
    }

    /// See [`Exchange::has_filters_of`].
    pub(super) fn has_filters_of(&self, peer: Incarnation) -> bool {
        self.exchange.has_filters_of(peer)
    }

    pub(super) fn close_all(&mut self) {
        self.to.clear();
        self.from.values().for_each(|(_, link)| link.close());
    }
}

impl Inner {
    /// Passes one input to the exchange, and performs the outputs.
    pub(super) fn input(&self, input: Input) {
        let mut state = self.interest.lock();
        self.step(&mut state, input);
    }

    pub(super) fn interest_connected(&self, peer: Incarnation, link: Link, resumes: bool, to: Arc<ToPeer>) {
        let mut state = self.interest.lock();
        state.to.insert(peer.node, (link, to));
        self.step(&mut state, Input::Connected { peer, link, resumes });
    }

    pub(super) fn interest_opened(&self, peer: Incarnation, link: Link, from: Arc<FromPeer>) {
        let mut state = self.interest.lock();
        if let Some((_, old)) = state.from.insert(peer.node, (link, from)) {
            old.close();
        }
        self.step(&mut state, Input::Opened { peer, link });
    }

    fn step(&self, state: &mut InterestState, input: Input) {
        let acknowledged = matches!(input, Input::Acknowledged { .. });
        let (now, mut outputs, mut next) = (self.clock.now(), std::mem::take(&mut state.outputs), Some(input));
        while let Some(input) = next {
            state.exchange.step(now, input, &mut outputs);
            outputs.drain(..).for_each(|output| self.perform(state, output));
            next = state.confirmed.pop().map(|(worker, token)| self.note_seen(worker, token));
        }
        state.outputs = outputs;
        if acknowledged {
            self.acknowledged.notify_waiters();
        }
        if let Some(wakeup) = state.exchange.next_wakeup().filter(|at| state.timer.is_none_or(|timer| *at < timer)) {
            state.timer = Some(wakeup);
            self.interest_timer_set.notify_one();
        }
    }

    fn perform(&self, state: &mut InterestState, output: Output) {
        match output {
            Output::Interest { workers, token, list } => {
                let ports = Vec::from_iter(workers.iter().map(|worker| self.ports[usize::from(worker.0)].clone()));
                let (count, event) = (list.count(), move |changes| ClusterEvent::Interest { token, changes });
                let asleep = self.filters.apply(list.into_changes(), count, ports, event);
                state.confirmed.extend(asleep.into_iter().map(|position| (workers[position], token)));
            }
            Output::Barrier { worker, token, seen } => {
                if !seen {
                    tracing::warn!(%worker, token, "not every live node has confirmed a new subscription in time");
                }
                self.post(worker, ClusterEvent::Barrier { token, seen });
            }
            Output::Complete => {
                self.complete.send_replace(true);
                self.ports.iter().for_each(|port| port.post(ClusterEvent::InterestComplete(true)));
            }
            Output::Expired { peer, token } => {
                state.to.remove(&peer.node);
                if let Some((_, link)) = state.from.remove(&peer.node) {
                    link.close();
                }
                self.expire(peer, token);
            }
            Output::Send { peer, link, message } => {
                if let Some((_, to)) = state.to.get(&peer.node).filter(|(current, _)| *current == link) {
                    to.push(message);
                }
            }
            Output::Acknowledge { peer, link, through } => {
                if let Some((_, from)) = state.from.get(&peer.node).filter(|(current, _)| *current == link) {
                    from.acknowledge(through);
                }
            }
            Output::Close { peer, link } => {
                if let Some((_, from)) = state.from.get(&peer.node).filter(|(current, _)| *current == link) {
                    from.close();
                }
            }
            Output::Serving { broker, workers } => {
                let mut serving = self.serving.write();
                if workers.is_empty() {
                    serving.0.remove(&broker);
                } else {
                    serving.0.insert(broker, workers);
                }
            }
        }
    }

    fn post(&self, worker: WorkerId, event: ClusterEvent) {
        if let Some(port) = self.ports.get(usize::from(worker.0)) {
            port.post(event);
        }
    }
}

/// Wakes the exchange at the times that it asks for.
pub(super) async fn tick(inner: Arc<Inner>) {
    loop {
        let timer = inner.interest.lock().timer;
        let due = OptionFuture::from(timer.map(|at| tokio::time::sleep(at.since(inner.clock.now()))));
        tokio::select! {
            biased;
            () = inner.interest_timer_set.notified() => {}
            Some(()) = due => {
                let mut state = inner.interest.lock();
                state.timer = None;
                inner.step(&mut state, Input::Tick);
            }
        }
    }
}

/// Holds only the latest value, or the information that the link is closed.
#[derive(Default)]
pub(super) struct Latest {
    state: Mutex<(u64, bool)>,
    wake: Notify,
}

impl Latest {
    pub(super) fn raise(&self, to: u64) {
        let mut state = self.state.lock();
        state.0 = state.0.max(to);
        self.wake.notify_one();
    }

    pub(super) fn close(&self) {
        self.state.lock().1 = true;
        self.wake.notify_one();
    }

    /// The value, if it is above `known`. `Err` if the link is closed.
    pub(super) fn above(&self, known: u64) -> Result<Option<u64>, ()> {
        let (value, closed) = *self.state.lock();
        if closed { Err(()) } else { Ok((value > known).then_some(value)) }
    }

    pub(super) async fn changed(&self) {
        self.wake.notified().await;
    }
}
