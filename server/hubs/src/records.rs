//! What this node remembers for people: counters, and the last refused connections of each hub.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use parking_lot::Mutex;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, NodeId};
use rookery_base::text::prefix;
use serde::{Deserialize, Serialize};

use super::Hubs;

/// Refused connections that a node remembers for one hub.
pub(super) const REFUSALS: usize = 100;
/// Longest text in one of them, bytes.
const TEXT_BYTES: usize = 256;

/// Begins the reason of a refusal by the connect handler. The status, a colon and the body of its answer follow.
pub(super) const HANDLER_ANSWERED: &str = "the connect handler has answered with status";

/// What is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Counter {
    /// Refused connections, by who refused them.
    Refused,
    /// Connections that have ended, by cause.
    Ended,
    /// Requests of the REST API, by outcome.
    Requests,
    /// Events for handlers, by outcome.
    Events,
}

/// A connection that was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// When.
    pub at: UnixMillis,
    /// By which node.
    pub node: NodeId,
    /// The client's address.
    pub from: SocketAddr,
    /// Its connection ID or client ID; empty: none yet.
    pub connection: String,
    /// Its user; empty: none is known.
    pub user: String,
    /// Why, for people.
    pub reason: String,
}

impl Refusal {
    /// Leaves out the body of a handler's answer. A web server's error page often repeats the path of the URL.
    pub fn hide_answer(&mut self) {
        if let Some(colon) = self.reason.find(':').filter(|_| self.reason.starts_with(HANDLER_ANSWERED)) {
            self.reason.truncate(colon);
        }
    }
}

/// A client, as far as it is known when it is refused.
#[derive(Clone, Copy)]
pub(super) struct Who<'a> {
    pub broker: Option<BrokerId>,
    pub from: SocketAddr,
    pub connection: &'a str,
    pub user: Option<&'a str>,
}

#[derive(Default)]
pub(super) struct Records {
    counts: Mutex<BTreeMap<(Counter, &'static str), u64>>,
    refusals: Mutex<BTreeMap<BrokerId, VecDeque<Refusal>>>,
}

impl Records {
    pub fn count(&self, counter: Counter, label: &'static str) {
        *self.counts.lock().entry((counter, label)).or_default() += 1;
    }

    pub fn counted(&self, wanted: Counter) -> Vec<(&'static str, u64)> {
        let counts = self.counts.lock();
        counts.iter().filter(|((counter, _), _)| *counter == wanted).map(|((_, label), n)| (*label, *n)).collect()
    }

    pub fn refusals(&self, broker: BrokerId) -> Vec<Refusal> {
        self.refusals.lock().get(&broker).into_iter().flatten().cloned().collect()
    }
}

impl Hubs {
    /// Counts a refused connection under `label`, and remembers it if its hub is known.
    pub(super) fn note_refusal(&self, who: Who<'_>, label: &'static str, reason: &str) {
        self.records.count(Counter::Refused, label);
        let Some(broker) = who.broker else { return };
        let texts = [who.connection, who.user.unwrap_or_default(), reason];
        let [connection, user, reason] = texts.map(|text| prefix(text, TEXT_BYTES).to_owned());
        let (at, node, state) = (self.parts.clock.wall(), self.parts.node, self.state());
        let mut all = self.records.refusals.lock();
        if !all.contains_key(&broker) {
            all.retain(|broker, _| state.hub(*broker).is_some());
        }
        let refusals = all.entry(broker).or_default();
        refusals.truncate(REFUSALS - 1);
        refusals.push_front(Refusal { at, node, from: who.from, connection, user, reason });
    }
}
