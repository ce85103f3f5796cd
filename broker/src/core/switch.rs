//! A worker's part of the switch from queues at homes to queues in shards
//! ([how](../../../docs/internals/queue-import.md)).

use std::collections::{BTreeMap, BTreeSet};

use rookery_base::ids::BrokerId;
use rookery_shard::worker_api::{ClaimRequest, ClientKey, SavedSession, Sharding};

use super::keys::FOR_SHARDS;
use super::routes::Waiter;
use super::{Core, Effect};
use crate::mqtt::codec::ReasonCode;
use crate::mqtt::session::Ending;

/// Ends the connections of clients with sessions.
pub(super) const SWITCHING: Ending =
    Ending::with(ReasonCode::SERVER_BUSY, "the cluster is finishing an upgrade: connect again");

/// The state of a switch.
#[derive(Debug, Default)]
pub(super) struct Switch {
    is_on: bool,
    /// The claims of clients with sessions, one for each waiting connection.
    claims: Vec<ClaimRequest>,
    /// For each ticket of [`Input::Hold`](super::Input::Hold), the acceptances that it waits for.
    drains: BTreeMap<u64, usize>,
}

impl Switch {
    /// Whether publishes of QoS 1 and 2 wait, and clients with sessions do.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.is_on
    }

    /// Returns the claim, unless it must wait for the end of the switch.
    pub fn pass(&mut self, claim: ClaimRequest) -> Option<ClaimRequest> {
        if self.is_on && (claim.session_expiry > 0 || !claim.clean_start) {
            self.claims.push(claim);
            return None;
        }
        Some(claim)
    }

    /// A worker or node has accepted what a drain waits for. Returns its ticket if that was the last one.
    pub fn accepted(&mut self, ticket: u64) -> Option<u64> {
        let waiting = self.drains.get_mut(&ticket)?;
        *waiting -= 1;
        (*waiting == 0).then(|| self.drains.remove(&ticket).map(|_| ticket))?
    }
}

impl Core {
    pub(super) fn on_hold(&mut self, ticket: u64, out: &mut Vec<Effect>) {
        self.switch.is_on = true;
        let has_session = |key: &_| self.clients.client(*key).is_some_and(|client| client.durable().is_some());
        let connections = self.clients.admitted().map(|(key, _)| key).filter(|key| !self.moves.is_entrusted(*key));
        self.end_all(connections.filter(has_session).map(|key| (key, SWITCHING)).collect(), out);

        // The batches under way count for any broker.
        let brokers = BTreeSet::from_iter(self.routes.waiting().map(|(broker, _)| broker).chain([BrokerId(0)]));
        match brokers.into_iter().map(|it| self.routes.await_all_everywhere(it, Waiter::Switch(ticket))).sum() {
            0 => self.drained.push(ticket),
            waiting => _ = self.switch.drains.insert(ticket, waiting),
        }
    }

    /// Forgets the waiting claims whose connections are gone.
    pub(super) fn tick_switch(&mut self) {
        self.switch
            .claims
            .retain(|it| self.clients.by_claim(it.nonce).is_some_and(|key| self.clients.claiming(key).is_some()));
    }

    /// As [`Core::save`], for the import. `None` while the state of a session is on its way here.
    pub fn export(&mut self, after: Option<&ClientKey>, bytes: usize) -> Option<Vec<SavedSession>> {
        if after.is_none() {
            for (broker, client) in self.kept_owners() {
                // Their clients repeat the QoS 2 publishes that wait for a hook.
                self.has_unaccepted_after_withdrawing(broker, &client);
            }
        }
        self.moves.are_settled().then(|| self.save(after, bytes))
    }

    fn kept_owners(&self) -> Vec<ClientKey> {
        self.clients.kept_after(None).map(|(owner, ..)| owner.clone()).collect()
    }

    pub(super) fn on_shard_queues(&mut self, sharding: Box<dyn Sharding + Send>, out: &mut Vec<Effect>) {
        // The shards have their messages now, so none is dropped or given to another member.
        for (broker, client) in self.kept_owners() {
            if let Some((key, client)) = self.unpark(broker, &client, None) {
                self.clients.forget_successors(key);
                self.forget_subscriptions(key, &client, out);
                self.tenants.drop_idle(client.tenant());
            }
        }
        self.use_shard_queues(sharding);
        self.tick_switch();
        out.extend(std::mem::take(&mut self.switch.claims).into_iter().map(Effect::Claim));
        self.switch.is_on = false;
        self.clients.unblock(FOR_SHARDS);
    }
}
