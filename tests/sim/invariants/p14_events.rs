//! P14: each connection that was served has one `connected` and one `disconnected`, and the events of a client
//! alternate. A subscriber gets each event once and in order, for as long as its connection lasts.
//!
//! The random runs of the other promises have no events. These runs are the same, with events and a subscriber at each
//! node.

use std::collections::BTreeMap;
use std::time::Duration;

use rookery_broker::mqtt::codec::{Publish, QoS};
use rookery_cluster::handle::{ClientEvent, EventBatch, Happened, Report};
use rookery_cluster::ids::{GroupId, NodeId};
use serde_json::Value;

use crate::client::{Phase, SockId};
use crate::converge;
use crate::faults::Mood;
use crate::rng::Rng;
use crate::world::{Sabotage, World};

/// The client IDs of the subscribers begin with this. They do nothing else.
pub const WATCHER: &str = "watcher";
const FILTER: &str = "$events/#";

/// Identifies an event for subscribers: the client, the epoch, and whether it is the beginning.
type Name = (String, u64, bool);

#[derive(Default)]
pub struct Events {
    /// The events of each shard by their numbers, each with the time of its first publishing.
    made: BTreeMap<GroupId, BTreeMap<u64, (Duration, ClientEvent)>>,
    /// The latest subscriber at each node.
    latest: BTreeMap<NodeId, SockId>,
    subscribers: BTreeMap<SockId, Subscriber>,
}

#[derive(Default)]
struct Subscriber {
    /// Some time after its SUBACK.
    since: Option<Duration>,
    got: Vec<Name>,
}

fn name(event: &ClientEvent) -> Name {
    (event.client.to_string(), event.epoch.0, matches!(event.happened, Happened::Reported(Report::Connected(_))))
}

impl World {
    /// A shard's leader has a batch published.
    pub fn p14_made(&mut self, batch: &EventBatch) {
        let now = self.now;
        let Some(events) = &mut self.events else { return self.broken("P14: nobody wants events".to_owned()) };
        for (number, event) in &batch.events {
            let made = events.made.entry(batch.shard).or_default().entry(*number).or_insert((now, event.clone()));
            assert_eq!(made.1, *event, "P14: two events have one number");
        }
    }

    /// A subscriber has got a message. False if it is no event.
    pub fn p14_heard(&mut self, id: SockId, publish: &Publish) -> bool {
        let Some(subscriber) = self.events.as_mut().and_then(|it| it.subscribers.get_mut(&id)) else { return false };
        let event: Value = serde_json::from_slice(&publish.payload).expect("JSON");
        let (client, epoch) =
            (event["client_id"].as_str().expect("a text"), event["epoch"].as_u64().expect("a number"));
        subscriber.got.push((client.to_owned(), epoch, event["event"] == "connected"));
        true
    }

    /// Keeps a subscriber at each node, for ever.
    fn watch_events(&mut self) {
        for node in self.all_nodes() {
            let latest = self.events.get_or_insert_default().latest.get(&node).copied();
            match latest.map(|id| (id, self.socks.get(id).phase)) {
                Some((_, Phase::Connecting)) => {}
                Some((id, Phase::Up)) => self.subscribe_to_events(id),
                _ => {
                    let id = self.connect(&format!("{WATCHER}{node}"), node);
                    self.events.get_or_insert_default().latest.insert(node, id);
                }
            }
        }
        self.after(Duration::from_millis(100), World::watch_events);
    }

    fn subscribe_to_events(&mut self, id: SockId) {
        let granted = self.socks.get(id).subacks.get(FILTER).is_some_and(|code| !code.is_error());
        let (now, subscribers) = (self.now, &mut self.events.get_or_insert_default().subscribers);
        match subscribers.get_mut(&id) {
            Some(subscriber) => subscriber.since = subscriber.since.or(granted.then_some(now)),
            None => {
                subscribers.insert(id, Subscriber::default());
                self.subscribe(id, &[(FILTER, QoS::AtLeastOnce)]);
            }
        }
    }

    /// At the end, when all is quiet. Returns how many events subscribers have got.
    fn p14_check(&mut self) -> usize {
        let left = |w: &mut Self, node| w.node(node).shards.values().any(|shard| !shard.view().events.is_empty());
        let published = self.until(Duration::from_secs(20), |w| !w.all_nodes().into_iter().any(|node| left(w, node)));
        assert!(published, "P14: a shard still has events");
        self.run(Duration::from_secs(1));
        let events = self.events.take().expect("there are events");
        self.p14_every_connection(&events);
        for (id, subscriber) in &events.subscribers {
            let Some(since) = subscriber.since else { continue };
            for made in events.made.values() {
                let numbers: BTreeMap<Name, u64> =
                    made.iter().map(|(number, (_, event))| (name(event), *number)).collect();
                let got: Vec<u64> = subscriber.got.iter().filter_map(|name| numbers.get(name).copied()).collect();
                let owed: Vec<u64> =
                    made.iter().filter(|(_, (at, _))| *at > since).map(|(number, _)| *number).collect();
                assert!(got.is_sorted_by(|a, b| a < b), "P14: connection {id} got {got:?}");
                let got: Vec<u64> = got.into_iter().filter(|number| owed.contains(number)).collect();
                let is_whole = if self.socks.get(*id).up() { got == owed } else { owed.starts_with(&got) };
                assert!(is_whole, "P14: connection {id} got {got:?} of {owed:?}");
            }
        }
        events.subscribers.values().map(|subscriber| subscriber.got.len()).sum()
    }

    fn p14_every_connection(&self, events: &Events) {
        let mut by_client: BTreeMap<&str, Vec<&ClientEvent>> = BTreeMap::new();
        self.socks.iter().for_each(|(_, sock)| _ = by_client.insert(&sock.client, Vec::new()));
        for (_, event) in events.made.values().flat_map(BTreeMap::values) {
            by_client.entry(&event.client).or_default().push(event);
        }
        for (client, all) in by_client {
            let names: Vec<Name> = all.iter().map(|event| name(event)).collect();
            let pairs =
                names.chunks(2).all(|pair| pair[0].2 && pair.get(1).is_none_or(|end| !end.2 && end.1 == pair[0].1));
            assert!(pairs && names.iter().step_by(2).is_sorted_by(|a, b| a.1 < b.1), "P14: {names:?}");
            let socks = self.socks.of(client).into_iter().map(|id| self.socks.get(id));
            let served: Vec<_> = socks.filter(|sock| sock.served).collect();
            // A node may die between the grant of a claim and the CONNACK.
            let is_assumed = |event: &&&ClientEvent| matches!(&event.happened, Happened::Reported(Report::Connected(it)) if it.is_empty());
            let (began, assumed) = (names.len().div_ceil(2), all.iter().filter(is_assumed).count());
            assert!((began - assumed..=began).contains(&served.len()), "P14: {} served, {names:?}", served.len());
            assert!(all.iter().all(|event| event.happened != Happened::Released), "P14: an end has no reason: {all:?}");
            let is_open = served.iter().any(|sock| sock.gone.is_none());
            assert_eq!(is_open, names.len() % 2 == 1, "P14: {names:?}");
        }
    }
}

#[test]
fn p14_events_come_once_and_in_order_whatever_goes_wrong() {
    let first = crate::number("SIM_SEED").unwrap_or(0);
    let seeds =
        if crate::number("SIM_SEED").is_some() { 1 } else { crate::number("SIM_SEEDS").unwrap_or(crate::SEEDS) / 8 };
    for seed in first..first + seeds {
        eprintln!("again: SIM_SEED={seed} cargo test --test sim p14");
        let mood = Rng::new(seed).pick(&Mood::ALL);
        let mut world = converge::run_after(seed, mood, Sabotage::None, seed % 3, World::watch_events);
        assert!(!world.oracle.failed(), "{:?}", world.oracle.broken);
        assert!(world.p14_check() > 0);
    }
}
