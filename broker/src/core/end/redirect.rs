//! Sends the clients of a drained or crowded node to other nodes.

use std::collections::BTreeMap;

use rookery_base::clock::Moment;

use super::references;
use crate::core::{Admitted, ConnKey, Core, Effect, Principal, Transport, View};
use crate::mqtt::codec::ReasonCode;
use crate::mqtt::session::Ending;

pub(in crate::core) const DRAINED: Ending = Ending::with(ReasonCode::USE_ANOTHER_SERVER, "this node is drained");
pub(in crate::core) const REBALANCED: Ending =
    Ending::with(ReasonCode::USE_ANOTHER_SERVER, "other nodes have fewer clients");
/// A session with a shorter expiry, in seconds, might end before its client has reconnected.
const MIN_EXPIRY_S: u32 = 60;

/// Where the clients of a drained node are sent.
#[derive(Debug, Default)]
pub(in crate::core) struct Redirection {
    /// See [`View::elsewhere`].
    references: BTreeMap<Transport, String>,
    redirected: usize,
}

impl Redirection {
    /// The addresses for the next client. Most clients take the first one, so the nodes take turns at being first.
    fn next(&mut self) -> BTreeMap<Transport, String> {
        self.redirected = self.redirected.wrapping_add(1);
        let rotated = |reference: &str| {
            let mut addresses: Vec<&str> = reference.split(' ').collect();
            let first = self.redirected % addresses.len();
            addresses.rotate_left(first);
            addresses.join(" ")
        };
        self.references.iter().map(|(transport, reference)| (*transport, rotated(reference))).collect()
    }
}

/// A push subscription stays until another node takes its session over, so that its delivery has no gap.
fn has_to_go(admitted: &Admitted) -> bool {
    admitted.principal != Principal::Push
}

impl Core {
    /// Refuses new clients from now on, and disconnects up to `most` connected ones.
    pub(in crate::core) fn on_redirect(&mut self, most: usize, view: &dyn View, out: &mut Vec<Effect>) {
        self.redirection.get_or_insert_default().references = references(view);
        let going = self.clients.admitted().filter(|(_, admitted)| has_to_go(admitted));
        for key in going.take(most).map(|(key, _)| key).collect::<Vec<_>>() {
            self.redirect(key, out);
        }
    }

    /// The MQTT clients from before `before` that can reconnect without losing a subscription.
    pub fn movable(&self, before: Moment) -> impl Iterator<Item = ConnKey> {
        self.clients.admitted().filter_map(move |(key, admitted)| {
            let client = self.clients.served(key)?;
            let line = self.clients.line(key)?;
            let is_mqtt =
                line.transport != Transport::Http && !matches!(admitted.principal, Principal::Link | Principal::Hub(_));
            let is_persistent = client.durable().is_some_and(|session| session.expiry >= MIN_EXPIRY_S);
            (is_mqtt && line.since < before && (is_persistent || client.subscriptions() == 0)).then_some(key)
        })
    }

    pub(in crate::core) fn on_rebalance(&mut self, most: usize, before: Moment, out: &mut Vec<Effect>) {
        let going = self.movable(before).take(most).map(|key| (key, REBALANCED)).collect();
        self.end_all(going, out);
    }

    /// Whether a new connection of this client must go to another node.
    pub(in crate::core) fn redirects(&self, admitted: &Admitted) -> bool {
        self.redirection.is_some() && has_to_go(admitted)
    }

    pub(in crate::core) fn redirect(&mut self, key: ConnKey, out: &mut Vec<Effect>) {
        self.elsewhere = self.redirection.as_mut().map(Redirection::next).unwrap_or_default();
        if self.clients.served(key).is_none() {
            self.note_last_refusal(key, DRAINED);
        }
        self.end_all(vec![(key, DRAINED)], out);
        self.elsewhere.clear();
    }

    /// How many clients wait for a claim, are served, or have gone and wait for their last publishes.
    pub fn claimants(&self) -> usize {
        self.clients.claimants() + self.held_claims.len()
    }
}
