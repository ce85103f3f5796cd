//! Which client publishes or subscribes to what, and on which server.

use super::flow::Flow;
use super::options::{BenchOptions, Scenario};
use super::wild;
use super::wire::Stamp;

/// The clients of a run: subscribers first, then publishers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) subscribers: Vec<Reader>,
    pub(super) publishers: Vec<Writer>,
    shape: Shape,
    /// How many of 100 messages the subscribers answer with an error code.
    failing: u64,
}

/// A subscriber's server (its index in the list of servers) and filters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Reader {
    pub(super) server: usize,
    pub(super) filters: Vec<String>,
}

/// A publisher's server and topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Writer {
    pub(super) server: usize,
    pub(super) topic: String,
}

/// Which subscribers get which messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    /// Every subscriber gets all messages of the only publisher.
    Fanout,
    /// The only subscriber gets all messages.
    Fanin,
    /// Every subscriber gets all messages of its own publisher.
    Pairs,
    /// Every subscriber gets one message of each round of each publisher.
    Wild,
    /// Each message goes to one of the subscribers.
    Shared,
}

impl Plan {
    pub(super) fn new(options: &BenchOptions, servers: usize, run: u32) -> Self {
        let topic = |n: usize| format!("bench/{run}/{n}");
        let beside = usize::from(!options.local);
        let reader = |n: usize, filters| Reader { server: n % servers, filters };
        let writer = |n: usize, topic| Writer { server: n % servers, topic };
        let (subs, pubs) = (options.subscribers(), options.publishers());
        let (shape, subscribers, publishers) = match options.scenario {
            Scenario::Fanout => (
                Shape::Fanout,
                (0..subs).map(|n| reader(n * beside, vec![topic(0)])).collect(),
                vec![writer(0, topic(0))],
            ),
            Scenario::Fanin => (
                Shape::Fanin,
                vec![reader(0, vec![topic(0)])],
                (0..pubs).map(|n| writer(n * beside, topic(0))).collect(),
            ),
            Scenario::Wild => (
                Shape::Wild,
                (0..subs).map(|n| reader(n * beside, wild::filters(&format!("bench/{run}"), n))).collect(),
                (0..pubs).map(|n| writer(n * beside, format!("bench/{run}/0/0/0/0"))).collect(),
            ),
            Scenario::Shared => match &options.queue {
                None => (
                    Shape::Shared,
                    (0..subs).map(|n| reader(n * beside, vec![format!("$share/g/{}", topic(0))])).collect(),
                    (0..pubs).map(|n| writer(n * beside, topic(0))).collect(),
                ),
                // The topic chooses the partition.
                Some(queue) => (
                    Shape::Shared,
                    (0..subs).map(|n| reader(n * beside, vec![format!("$queue/{queue}")])).collect(),
                    (0..pubs).map(|n| writer(n * beside, topic(n))).collect(),
                ),
            },
            _ => (
                Shape::Pairs,
                (0..pubs).map(|n| reader(n + beside, vec![topic(n)])).collect(),
                (0..pubs).map(|n| writer(n, topic(n))).collect(),
            ),
        };
        Self { subscribers, publishers, shape, failing: options.failing }
    }

    /// Whether the subscribers answer this message with an error code.
    #[inline]
    pub(super) fn fails(&self, stamp: Stamp) -> bool {
        self.failing > 0 && stamp.number % 100 < self.failing
    }

    /// The number of flows. A flow is all messages from one publisher to one subscriber, or to the whole group
    /// (shared).
    pub(super) fn flows(&self) -> usize {
        match self.shape {
            Shape::Wild => self.subscribers.len() * self.publishers.len(),
            Shape::Fanout => self.subscribers.len(),
            Shape::Fanin | Shape::Pairs | Shape::Shared => self.publishers.len(),
        }
    }

    /// The flow of a message and its number there. `None` if this subscriber must not get the message.
    #[inline]
    pub(super) fn flow(&self, subscriber: usize, stamp: Stamp) -> Option<(usize, u64)> {
        let publisher = stamp.publisher as usize;
        if publisher >= self.publishers.len() || subscriber >= self.subscribers.len() {
            return None;
        }
        match self.shape {
            Shape::Fanout => Some((subscriber, stamp.number)),
            Shape::Fanin | Shape::Shared => Some((publisher, stamp.number)),
            Shape::Pairs => (publisher == subscriber).then_some((publisher, stamp.number)),
            Shape::Wild => {
                let (round, at) = (stamp.number / wild::ROUND, stamp.number % wild::ROUND);
                let its = wild::position(subscriber, stamp.publisher, round) == at;
                its.then_some((publisher * self.subscribers.len() + subscriber, round))
            }
        }
    }

    /// The flows of a publisher.
    pub(super) fn flows_of(&self, publisher: usize) -> std::ops::Range<usize> {
        match self.shape {
            Shape::Fanout => 0..self.subscribers.len(),
            Shape::Fanin | Shape::Pairs | Shape::Shared => publisher..publisher + 1,
            Shape::Wild => publisher * self.subscribers.len()..(publisher + 1) * self.subscribers.len(),
        }
    }

    /// How many of a publisher's first `sent` messages belong to this flow.
    fn due(&self, publisher: usize, flow: usize, sent: u64) -> u64 {
        if self.shape != Shape::Wild {
            return sent;
        }
        let (round, more) = (sent / wild::ROUND, sent % wild::ROUND);
        let position = wild::position(flow % self.subscribers.len(), publisher as u32, round);
        round + u64::from(position < more)
    }

    /// How many deliveries of a publisher's first `sent` messages are missing.
    pub(super) fn lost(&self, publisher: usize, sent: u64, flows: &[Flow]) -> u64 {
        self.flows_of(publisher).map(|flow| flows[flow].lost(self.due(publisher, flow, sent))).sum()
    }

    /// How many subscribers get each message, in scenarios that count deliveries (wild, shared). In these, one
    /// subscriber's messages do not tell how many the others should get.
    pub(super) fn copies(&self) -> Option<u64> {
        match self.shape {
            Shape::Wild => Some((self.subscribers.len() / wild::SUBSCRIBERS * wild::COPIES) as u64),
            Shape::Shared => Some(1),
            Shape::Fanout | Shape::Fanin | Shape::Pairs => None,
        }
    }

    /// The last levels of a message's topic, if they differ from message to message.
    #[inline]
    pub(super) fn levels(&self, publisher: u32, number: u64) -> Option<[u8; 4]> {
        (self.shape == Shape::Wild).then(|| wild::levels(publisher, number))
    }

    /// Whether the messages of a publisher have an order. Those of a shared subscription have none.
    pub(super) fn is_ordered(&self) -> bool {
        self.shape != Shape::Shared
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        options: BenchOptions,
    }

    fn plan(line: &str) -> Plan {
        let options = Line::parse_from(format!("bench {line}").split_whitespace()).options;
        options.check().unwrap();
        Plan::new(&options, 2, 7)
    }

    fn stamp(publisher: u32, number: u64) -> Stamp {
        Stamp { publisher, number, sent: 0 }
    }

    /// Delivers the first `sent` messages as planned. Returns the number of deliveries, and how many would be missing
    /// if one more message had been sent.
    fn deliver(plan: &Plan, sent: u64) -> (u64, u64) {
        let mut flows: Vec<Flow> = (0..plan.flows()).map(|_| Flow::default()).collect();
        let mut deliveries = 0;
        for number in 0..sent {
            for subscriber in 0..plan.subscribers.len() {
                if let Some((flow, number)) = plan.flow(subscriber, stamp(1, number)) {
                    assert!(plan.flows_of(1).contains(&flow));
                    assert!(flows[flow].on_message(number));
                    deliveries += 1;
                }
            }
        }
        assert_eq!(flows.iter().map(Flow::out_of_order).sum::<u64>(), 0);
        assert_eq!(plan.lost(1, sent, &flows), 0);
        (deliveries, plan.lost(1, sent + 1, &flows))
    }

    #[test]
    fn wild_delivers_five_of_each_in_order() {
        let plan = plan("wild");
        assert_eq!((plan.subscribers.len(), plan.publishers.len(), plan.copies()), (500, 10, Some(5)));
        assert_eq!(deliver(&plan, 1_234), (1_234 * 5, 5));
    }

    #[test]
    fn shared_has_one_flow_for_a_publisher_whoever_gets_it() {
        let plan = plan("shared --subs 3");
        assert_eq!(plan.subscribers[2].filters, ["$share/g/bench/7/0"]);
        assert_eq!(plan.flow(0, stamp(4, 9)), plan.flow(2, stamp(4, 9)));
        assert_eq!((plan.copies(), plan.is_ordered()), (Some(1), false));
    }

    #[test]
    fn the_consumers_of_a_queue_fail_the_same_share_of_each_publisher() {
        let plan = plan("shared --queue jobs --failing 2 --qos 1 --mqtt 5");
        assert_eq!(plan.subscribers[2].filters, ["$queue/jobs"]);
        assert_eq!(plan.publishers[3].topic, "bench/7/3");
        assert_eq!(Vec::from_iter((0..200).filter(|number| plan.fails(stamp(3, *number)))), [0, 1, 100, 101]);
    }

    #[test]
    fn pairs_have_their_own() {
        let plan = plan("pairs --pubs 3 --qos 2");
        assert_eq!((plan.subscribers[1].server, plan.publishers[1].server), (0, 1));
        assert_eq!(deliver(&plan, 9), (9, 1));
        assert_eq!(plan.flow(2, stamp(1, 0)), None);
        assert_eq!(plan.flow(2, stamp(3, 0)), None);
    }
}
