//! PURE. The consumers of a node in one shard, and the jobs that they have. The node reports them to each new leader, so
//! that the leader gives no job to a second consumer.

use std::collections::BTreeMap;

use rookery_base::ids::{QueueId, WorkerId};
use rookery_base::topics::ReplayFrom;
use rookery_shard::worker_api::{Consumer, ConsumerOrder, ConsumerTerms, Job, JobCredit, JobId, JobTerms};
use rookery_storage::messages::Positions;

use super::wire::Request;

/// Most jobs in one order of a new link.
const JOBS_PER_ORDER: usize = 2048;

#[derive(Debug, Default)]
pub(super) struct Consumers {
    all: BTreeMap<Consumer, Consuming>,
    /// Whether all nodes know the orders of level 14. Until then, those of the current link wait in `deferred`.
    has_new_orders: bool,
    deferred: Vec<(Consumer, ConsumerOrder)>,
}

#[derive(Debug)]
struct Consuming {
    worker: WorkerId,
    terms: ConsumerTerms,
    credit: JobCredit,
    state: State,
    /// The jobs that it has. Its credit bounds them.
    held: BTreeMap<JobId, JobTerms>,
    /// The jobs that it has finished, until the leader confirms them. Without [`JobTerms`]: until a link takes them.
    finished: BTreeMap<(QueueId, u64), u32>,
    /// Set if it has unsubscribed while there was no link: the last assignment that it took. The next leader must withdraw
    /// the later ones.
    left_after: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Open,
    Leaving,
    /// It stays only until the leader knows what it has done.
    Closed,
}

impl Consumers {
    /// Notes an order of a worker. Returns what the leader gets, if `is_linked`.
    pub fn on_order(
        &mut self,
        (worker, consumer): (WorkerId, Consumer),
        order: ConsumerOrder,
        is_linked: bool,
    ) -> Option<ConsumerOrder> {
        if let ConsumerOrder::Open { terms, credit } = &order {
            let new = Consuming {
                worker,
                terms: terms.clone(),
                credit: *credit,
                state: State::Open,
                held: BTreeMap::new(),
                finished: BTreeMap::new(),
                left_after: None,
            };
            self.all.insert(consumer, new);
        }
        let known = self.all.get_mut(&consumer)?;
        match &order {
            ConsumerOrder::Open { .. } | ConsumerOrder::Hold(_) => {}
            ConsumerOrder::Finish { finished, credit } => {
                known.credit.give(*credit);
                for job in finished.iter().filter(|_| known.terms.replay.is_none()) {
                    if known.held.remove(job).is_some() || !is_linked {
                        known.finished.insert((job.queue, job.position), job.bytes);
                    }
                }
            }
            ConsumerOrder::Return { jobs, credit } => {
                known.credit.give(*credit);
                jobs.iter().for_each(|(job, _)| _ = known.held.remove(job));
            }
            ConsumerOrder::Leave => known.state = State::Leaving,
            ConsumerOrder::Close { touched } => {
                let may_have_assignments = self.has_new_orders && known.terms.session.is_some();
                if may_have_assignments && known.state == State::Leaving && !is_linked {
                    known.left_after = Some(*touched);
                }
                known.state = State::Closed;
                known.held.clear();
                self.forget_if_over(consumer);
                self.deferred.retain(|(of, _)| *of != consumer);
            }
        }
        if !self.has_new_orders && matches!(order, ConsumerOrder::Return { .. } | ConsumerOrder::Leave) {
            self.deferred.push((consumer, order));
            return None;
        }
        Some(order)
    }

    /// The cluster has reached level 14. Returns the orders that have waited for that.
    pub fn enable_new_orders(&mut self) -> Vec<(Consumer, ConsumerOrder)> {
        self.has_new_orders = true;
        std::mem::take(&mut self.deferred)
    }

    fn forget_if_over(&mut self, consumer: Consumer) {
        if self.all.get(&consumer).is_some_and(Consuming::is_over) {
            self.all.remove(&consumer);
        }
    }

    /// Sorts jobs by the workers of their consumers. Those of closed consumers are left out.
    pub fn on_jobs(&mut self, jobs: impl Iterator<Item = (Consumer, Job)>) -> BTreeMap<WorkerId, Vec<(Consumer, Job)>> {
        let mut by_worker = BTreeMap::<_, Vec<_>>::new();
        for (consumer, job) in jobs {
            self.has_new_orders |= job.terms.is_some();
            let Some(known) = self.all.get_mut(&consumer).filter(|known| known.state != State::Closed) else {
                continue;
            };
            known.credit.take(JobCredit::of(&job.body));
            if let Some(from) = &mut known.terms.replay {
                *from = ReplayFrom::Position(job.id.position + 1);
            }
            if let Some(terms) = job.terms {
                known.held.insert(job.id, JobTerms { may_have_begun: job.assignment.is_some(), ..terms });
            }
            by_worker.entry(known.worker).or_default().push((consumer, job));
        }
        by_worker
    }

    pub fn on_confirmed(&mut self, all: Vec<(Consumer, QueueId, Positions)>) {
        for (consumer, queue, positions) in all {
            let Some(known) = self.all.get_mut(&consumer) else { continue };
            for position in positions.ranges().iter().cloned().flatten() {
                known.finished.remove(&(queue, position));
            }
            self.forget_if_over(consumer);
        }
    }

    /// The first requests of a new link.
    pub fn begin_link(&mut self) -> Vec<Request> {
        let mut requests = Vec::new();
        self.deferred.clear();
        for (consumer, known) in &mut self.all {
            requests.extend(known.introduce(self.has_new_orders).into_iter().map(|it| Request::Consume(*consumer, it)));
            known.left_after = None;
            if !self.has_new_orders {
                known.finished.clear();
            }
        }
        self.all.retain(|_, known| !known.is_over());
        requests
    }
}

impl Consuming {
    fn is_over(&self) -> bool {
        self.state == State::Closed && self.finished.is_empty() && self.left_after.is_none()
    }

    fn introduce(&self, has_new_orders: bool) -> Vec<ConsumerOrder> {
        let mut terms = self.terms.clone();
        if self.state == State::Closed && self.left_after.is_none() {
            // It must not replace a later consumer of its session.
            terms.session = None;
        }
        // It has no credit until the leader knows its jobs.
        let mut orders = vec![ConsumerOrder::Open { terms, credit: JobCredit::default() }];
        // The shard itself knows the assigned ones.
        let held = Vec::from_iter(
            self.held.iter().filter(|(_, terms)| !terms.may_have_begun).map(|(job, terms)| (*job, *terms)),
        );
        orders.extend(held.chunks(JOBS_PER_ORDER).map(|some| ConsumerOrder::Hold(some.to_vec())));
        let finished = self.finished.iter().map(|(&(queue, position), &bytes)| JobId { queue, position, bytes });
        for some in Vec::from_iter(finished).chunks(JOBS_PER_ORDER) {
            orders.push(ConsumerOrder::Finish { finished: some.to_vec(), credit: JobCredit::default() });
        }
        match self.state {
            State::Open => orders.push(ConsumerOrder::Finish { finished: Vec::new(), credit: self.credit }),
            State::Leaving => orders.extend(has_new_orders.then_some(ConsumerOrder::Leave)),
            State::Closed => {
                orders.extend(self.left_after.map(|_| ConsumerOrder::Leave));
                orders.push(ConsumerOrder::Close { touched: self.left_after.unwrap_or(u64::MAX) });
            }
        }
        orders
    }
}

#[cfg(test)]
mod tests {
    use rookery_base::ids::{BrokerId, Epoch, GroupId, Nonce, SessionId, SessionName};

    use super::*;

    #[test]
    fn the_next_leader_hears_that_a_session_has_unsubscribed_without_a_link() {
        let session = Some((SessionName { shard: GroupId(1), id: SessionId(4) }, Epoch(5)));
        let terms = ConsumerTerms { broker: BrokerId(1), share: "$share/g/t".into(), client: 0, session, replay: None };
        let orders = [
            ConsumerOrder::Open { terms, credit: JobCredit::default() },
            ConsumerOrder::Leave,
            ConsumerOrder::Close { touched: 7 },
        ];
        let consumer = Consumer { nonce: Nonce(1), number: 1 };
        let mut consumers = Consumers::default();
        consumers.enable_new_orders();
        for order in orders.clone() {
            consumers.on_order((WorkerId(0), consumer), order, false);
        }
        assert_eq!(consumers.begin_link(), orders.map(|order| Request::Consume(consumer, order)));
        assert_eq!(consumers.begin_link(), []);
    }
}
