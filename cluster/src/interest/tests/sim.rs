//! Clusters of exchanges with links that break, workers that lag, and nodes that restart, on random schedules.

use rookery_shard::worker_api::InterestTable;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use proptest::prelude::*;

use super::*;

const NODES: u64 = 3;
const WORKERS: u16 = 2;
/// The last one has no fingerprint.
const FILTERS: [&str; 3] = ["a", "b", "$c"];

/// One step of a schedule; the numbers choose among what is possible.
#[derive(Clone, Debug)]
enum Step {
    Toggle { node: u64, worker: u16, filter: usize, need: usize },
    WorkerReads { node: u64, worker: u16 },
    Connect { from: u64, to: u64 },
    Break { from: u64, to: u64 },
    Deliver { from: u64, to: u64, again: bool },
    Reply { from: u64, to: u64 },
    Restart { node: u64 },
    LearnLive { node: u64 },
}

#[derive(Default)]
struct Worker {
    mailbox: VecDeque<(u64, Arc<[InterestChange]>)>,
    view: BTreeMap<(Holder, Interest), Need>,
    own: BTreeSet<(Interest, Need)>,
    /// Tokens of the barriers that wait, and what for, unless it is no longer wanted.
    waiting: BTreeMap<u64, Option<(Interest, Need)>>,
}

struct Node {
    incarnation: Incarnation,
    exchange: Exchange,
    table: InterestTable,
    workers: Vec<Worker>,
    serving: Vec<WorkerId>,
    complete: bool,
    /// How much of the membership log this node knows.
    known: usize,
}

impl Node {
    fn with_subscribers(&self) -> impl Iterator<Item = WorkerId> {
        (0..WORKERS).filter(|worker| !self.workers[usize::from(*worker)].own.is_empty()).map(WorkerId)
    }
}

/// A link's two directions; messages in flight are lost when it breaks.
struct Wire {
    link: Link,
    from: Incarnation,
    to: Incarnation,
    messages: VecDeque<Message>,
    replies: VecDeque<u64>,
}

struct World {
    nodes: BTreeMap<u64, Node>,
    wires: BTreeMap<(u64, u64), Wire>,
    /// Lives in the order in which they registered; a later one of a node ends the earlier.
    members: Vec<Incarnation>,
    last: u64,
}

impl World {
    fn new() -> Self {
        let mut world = Self { nodes: BTreeMap::new(), wires: BTreeMap::new(), members: Vec::new(), last: 0 };
        (1..=NODES).for_each(|node| world.start(node, 1));
        world
    }

    fn start(&mut self, node: u64, incarnation: u64) {
        let incarnation = Incarnation { node: NodeId(node), number: IncarnationNumber(incarnation) };
        self.members.push(incarnation);
        let workers = (0..WORKERS).map(|_| Worker::default()).collect();
        let started = Node {
            incarnation,
            exchange: Exchange::new(WORKERS),
            table: InterestTable::new(node),
            workers,
            serving: Vec::new(),
            complete: false,
            known: 0,
        };
        self.nodes.insert(node, started);
        self.learn_live(node);
    }

    fn learn_live(&mut self, node: u64) {
        let known = self.members.len();
        let mut live: BTreeMap<NodeId, IncarnationNumber> = self.members.iter().map(|l| (l.node, l.number)).collect();
        live.remove(&NodeId(node));
        self.nodes.get_mut(&node).unwrap().known = known;
        self.input(node, Input::Live(live));
    }

    fn input(&mut self, node: u64, input: Input) {
        let mut out = Vec::new();
        self.nodes.get_mut(&node).unwrap().exchange.step(Moment::default(), input, &mut out);
        for output in out {
            self.perform(node, output);
        }
        let me = &self.nodes[&node];
        assert!(me.with_subscribers().all(|worker| me.serving.contains(&worker)));
    }

    fn perform(&mut self, node: u64, output: Output) {
        let me = self.nodes.get_mut(&node).unwrap();
        match output {
            Output::Interest { workers, token, list } => {
                let changes = me.table.apply(list.into_changes());
                for worker in workers {
                    me.workers[usize::from(worker.0)].mailbox.push_back((token, changes.clone()));
                }
            }
            Output::Barrier { worker, token, seen } => {
                assert!(seen);
                let wanted = me.workers[usize::from(worker.0)].waiting.remove(&token).expect("ends once");
                if let Some(wanted) = wanted {
                    self.check_barrier(node, worker, &wanted);
                }
            }
            Output::Complete => me.complete = true,
            Output::Expired { peer, .. } => {
                self.wires.retain(|(from, to), wire| {
                    !((*from == node && wire.to == peer) || (*to == node && wire.from == peer))
                });
            }
            Output::Send { peer, link, message } => {
                if let Some(wire) = self.wires.get_mut(&(node, peer.node.0))
                    && wire.link == link
                {
                    wire.messages.push_back(message);
                }
            }
            Output::Acknowledge { peer, link, through } => {
                if let Some(wire) = self.wires.get_mut(&(peer.node.0, node))
                    && wire.link == link
                {
                    wire.replies.push_back(through);
                }
            }
            Output::Close { peer, link } => {
                if self.wires.get(&(peer.node.0, node)).is_some_and(|wire| wire.link == link) {
                    self.break_wire(peer.node.0, node);
                }
            }
            Output::Serving { workers, .. } => me.serving = workers,
        }
    }

    /// P8: whoever accepts publishes anywhere knows the filter.
    fn check_barrier(&self, node: u64, worker: WorkerId, (wanted, need): &(Interest, Need)) {
        for (other, there) in &self.nodes {
            for (index, view) in there.workers.iter().map(|w| &w.view).enumerate() {
                if *other == node {
                    let own = WorkerId(index as u16) == worker;
                    assert!(own || view.contains_key(&(Holder::Worker(worker), wanted.clone())));
                } else if there.complete {
                    assert!(view[&(Holder::Peer(NodeId(node)), wanted.clone())] <= *need);
                }
            }
        }
    }

    fn break_wire(&mut self, from: u64, to: u64) {
        if let Some(wire) = self.wires.remove(&(from, to)) {
            self.input(from, Input::Disconnected { peer: wire.to, link: wire.link });
        }
    }

    fn connect(&mut self, from: u64, to: u64) {
        self.break_wire(from, to);
        let (a, b) = (&self.nodes[&from], &self.nodes[&to]);
        let (from_incarnation, to_incarnation) = (a.incarnation, b.incarnation);
        let knows = |node: &Node, incarnation: Incarnation| {
            self.members[..node.known].iter().rev().find(|l| l.node == incarnation.node) == Some(&incarnation)
        };
        if !knows(a, to_incarnation) || !knows(b, from_incarnation) {
            return;
        }
        self.last += 1;
        let link = self.last;
        let wire = Wire {
            link,
            from: from_incarnation,
            to: to_incarnation,
            messages: VecDeque::new(),
            replies: VecDeque::new(),
        };
        self.wires.insert((from, to), wire);
        self.input(to, Input::Opened { peer: from_incarnation, link });
        // Now and then, the peer asks for all filters again.
        let resumes = self.nodes[&to].exchange.has_filters_of(from_incarnation) && !link.is_multiple_of(4);
        self.input(from, Input::Connected { peer: to_incarnation, link, resumes });
    }

    fn deliver(&mut self, from: u64, to: u64, again: bool) -> bool {
        let Some(wire) = self.wires.get_mut(&(from, to)) else { return false };
        let Some(message) = wire.messages.pop_front() else { return false };
        let (peer, link) = (wire.from, wire.link);
        // A snapshot opens a link; a double of it cannot come.
        if again && matches!(message.content, Content::Changes(_)) {
            self.input(to, Input::Received { peer, link, message: message.clone() });
        }
        self.input(to, Input::Received { peer, link, message });
        true
    }

    fn reply(&mut self, from: u64, to: u64) -> bool {
        let Some(wire) = self.wires.get_mut(&(from, to)) else { return false };
        let Some(through) = wire.replies.pop_front() else { return false };
        let (peer, link) = (wire.to, wire.link);
        self.input(from, Input::Acknowledged { peer, link, through });
        true
    }

    fn worker_reads(&mut self, node: u64, index: u16) -> bool {
        let worker = &mut self.nodes.get_mut(&node).unwrap().workers[usize::from(index)];
        let Some((token, changes)) = worker.mailbox.pop_front() else { return false };
        for change in changes.iter().cloned() {
            match change {
                InterestChange::Add { holder, broker, filter, need } => {
                    worker.view.insert((holder, Interest { broker, filter }), need);
                }
                InterestChange::Remove { holder, broker, filter } => {
                    worker.view.remove(&(holder, Interest { broker, filter }));
                }
                InterestChange::Hashed { filters, .. } => {
                    worker.view.retain(|(_, interest), _| interest.filter.starts_with('$'));
                    for topic in FILTERS {
                        filters.for_each_match(topic, |key| {
                            let (holder, need) = filters.keys()[key].unwrap();
                            assert_eq!(worker.view.insert((holder, interest(topic)), need), None);
                        });
                    }
                }
                InterestChange::Clear { holder } | InterestChange::Replace { holder } => {
                    worker.view.retain(|(of, interest), _| *of != holder || !interest.filter.starts_with('$'))
                }
            }
        }
        self.input(node, Input::Seen { worker: WorkerId(index), token });
        true
    }

    fn toggle(&mut self, node: u64, index: u16, filter: &str, need: Need) {
        self.last += 1;
        let token = self.last;
        let worker = &mut self.nodes.get_mut(&node).unwrap().workers[usize::from(index)];
        let (interest, own) = (interest(filter), (interest(filter), need));
        let input = if worker.own.insert(own.clone()) {
            worker.waiting.insert(token, Some(own));
            Input::Subscribe { worker: WorkerId(index), interest, need, token }
        } else {
            worker.own.remove(&own);
            worker.waiting.values_mut().for_each(|waits| drop(waits.take_if(|i| *i == own)));
            match need == Need::Unqueued && token.is_multiple_of(2) {
                true => Input::UnsubscribeSoon { worker: WorkerId(index), interest },
                false => Input::Unsubscribe { worker: WorkerId(index), interest, need },
            }
        };
        self.input(node, input);
    }

    fn restart(&mut self, node: u64) {
        let incarnation = self.nodes[&node].incarnation.number.0 + 1;
        for other in (1..=NODES).filter(|other| *other != node) {
            self.wires.remove(&(node, other));
            self.break_wire(other, node);
        }
        self.start(node, incarnation);
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Toggle { node, worker, filter, need } => self.toggle(node, worker, FILTERS[filter], Need::ALL[need]),
            Step::WorkerReads { node, worker } => {
                self.worker_reads(node, worker);
            }
            Step::Connect { from, to } if from != to => self.connect(from, to),
            Step::Break { from, to } => self.break_wire(from, to),
            Step::Deliver { from, to, again } => {
                self.deliver(from, to, again);
            }
            Step::Reply { from, to } => {
                self.reply(from, to);
            }
            Step::Restart { node } => self.restart(node),
            Step::LearnLive { node } => self.learn_live(node),
            Step::Connect { .. } => {}
        }
    }

    /// Heals everything, then lets all that is under way arrive.
    fn quiesce(&mut self) {
        (1..=NODES).for_each(|node| self.learn_live(node));
        (1..=NODES).for_each(|node| self.input(node, Input::Tick));
        let pairs = || (1..=NODES).flat_map(|a| (1..=NODES).map(move |b| (a, b))).filter(|(a, b)| a != b);
        pairs()
            .filter(|pair| !self.wires.contains_key(pair))
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|(a, b)| self.connect(a, b));
        let mut busy = true;
        while busy {
            busy = false;
            for (from, to) in pairs() {
                busy |= self.deliver(from, to, false) | self.reply(from, to);
            }
            for node in 1..=NODES {
                for worker in 0..WORKERS {
                    busy |= self.worker_reads(node, worker);
                }
            }
        }
    }

    fn check_agreement(&self) {
        for (node, me) in &self.nodes {
            assert!(me.complete);
            assert_eq!(me.serving, Vec::from_iter(me.with_subscribers()));
            let own: Interests = me.workers.iter().flat_map(|w| w.own.iter().cloned()).collect();
            assert_eq!(me.exchange.own(), &own);
            assert!(me.workers.iter().all(|w| w.waiting.is_empty()), "every barrier ended");
            for (_, peer) in self.nodes.iter().filter(|(other, _)| *other != node) {
                for worker in &peer.workers {
                    assert_eq!(held(worker, Holder::Peer(me.incarnation.node)), own);
                }
            }
            for (a, holder) in me.workers.iter().enumerate() {
                for (_, other) in me.workers.iter().enumerate().filter(|(b, _)| *b != a) {
                    let its = holder.own.iter().map(|(interest, _)| (interest.clone(), Need::Acceptance));
                    assert_eq!(held(other, Holder::Worker(WorkerId(a as u16))), its.collect());
                }
            }
        }
    }
}

fn held(worker: &Worker, holder: Holder) -> Interests {
    worker.view.iter().filter(|((of, _), _)| *of == holder).map(|((_, it), need)| (it.clone(), *need)).collect()
}

fn step() -> impl Strategy<Value = Step> {
    let node = || 1..=NODES;
    prop_oneof![
        6 => (node(), 0..WORKERS, 0..FILTERS.len(), 0..Need::ALL.len())
            .prop_map(|(node, worker, filter, need)| Step::Toggle { node, worker, filter, need }),
        12 => (node(), 0..WORKERS).prop_map(|(node, worker)| Step::WorkerReads { node, worker }),
        6 => (node(), node()).prop_map(|(from, to)| Step::Connect { from, to }),
        2 => (node(), node()).prop_map(|(from, to)| Step::Break { from, to }),
        16 => (node(), node(), any::<bool>()).prop_map(|(from, to, again)| Step::Deliver { from, to, again }),
        16 => (node(), node()).prop_map(|(from, to)| Step::Reply { from, to }),
        1 => node().prop_map(|node| Step::Restart { node }),
        4 => node().prop_map(|node| Step::LearnLive { node }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(150))]

    /// Once quiet, every peer and worker knows exactly what is wanted, and every barrier has ended; and
    /// whenever a barrier ended, P8 held.
    #[test]
    fn views_agree_once_quiet(steps in proptest::collection::vec(step(), 0..300)) {
        let mut world = World::new();
        world.quiesce();
        for step in steps {
            world.take(step);
        }
        world.quiesce();
        world.check_agreement();
    }
}
