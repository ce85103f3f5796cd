//! Client events. A claim may ask the shard to watch its connection. The shard then makes an event when the connection
//! begins and when it ends. Events stay in the shard until the leader has published them.
//!
//! A client ID has one holder at a time, so the events of a client alternate, whichever nodes it connects to.

use std::collections::BTreeMap;

use bytes::Bytes;
use imbl::OrdMap;
use rookery_base::ids::{BrokerId, Epoch};
use serde::{Deserialize, Serialize};

use crate::worker_api::{ClientEvent, Happened, Report};
use crate::{ClaimKey, Claimant, EVENT_BACKLOG, Outcome, Refusal, ShardState};

/// The unpublished events of each broker that has any, by their numbers.
pub type Unpublished = OrdMap<BrokerId, OrdMap<u64, ClientEvent>>;

/// The watched connections of a shard, and their events.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Events {
    /// The number of the last event. The shard has one counter for all brokers.
    pub(crate) last: u64,
    /// Claimants that hold a claim or wait for one, until the end of their connection is known.
    watched: BTreeMap<Claimant, Watched>,
    pub(crate) unpublished: Unpublished,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Watched {
    key: ClaimKey,
    /// See [`ClientEvent::connection`].
    connection: Bytes,
    /// Whether the event for its beginning was made.
    connected: bool,
}

impl Events {
    /// Whether the shard has never made an event, and watches no connection.
    pub(crate) fn are_unused(&self) -> bool {
        self.last == 0 && self.watched.is_empty() && self.unpublished.is_empty()
    }

    /// `by` never served, so it has no events.
    pub(crate) fn unwatch(&mut self, by: Claimant) {
        self.watched.remove(&by);
    }

    /// `by` has released its claim. Without an earlier report that the client connected, the client was never served
    /// and gets no event.
    pub(crate) fn released(&mut self, by: Claimant, epoch: Epoch) {
        if self.watched.get(&by).is_some_and(|watched| watched.connected) {
            self.end(by, epoch, Happened::Released);
        }
        self.unwatch(by);
    }

    /// Removes the broker's events up to the number `through`.
    pub(crate) fn published(&mut self, broker: BrokerId, through: u64) -> Outcome {
        let Some(events) = self.unpublished.get_mut(&broker) else { return Outcome::Done };
        while let Some(first) = events.get_min().map(|(number, _)| *number).filter(|first| *first <= through) {
            events.remove(&first);
        }
        if events.is_empty() {
            self.unpublished.remove(&broker);
        }
        Outcome::Done
    }

    fn begin(&mut self, by: Claimant, epoch: Epoch, details: Bytes) {
        let Some(watched) = self.watched.get_mut(&by).filter(|watched| !watched.connected) else { return };
        watched.connected = true;
        let watched = watched.clone();
        self.add(by, epoch, watched, Happened::Reported(Report::Connected(details)));
    }

    fn end(&mut self, by: Claimant, epoch: Epoch, happened: Happened) {
        self.begin(by, epoch, Bytes::new());
        if let Some(watched) = self.watched.remove(&by) {
            self.add(by, epoch, watched, happened);
        }
    }

    fn add(&mut self, by: Claimant, epoch: Epoch, Watched { key, connection, .. }: Watched, happened: Happened) {
        self.last += 1;
        let event = ClientEvent { client: key.client, epoch, node: by.incarnation.node, connection, happened };
        self.unpublished.entry(key.broker).or_default().insert(self.last, event);
    }
}

impl ShardState {
    /// Carries out `claim`, the claim of `by`, and watches its connection if it is granted or waits.
    pub(crate) fn watching(
        &mut self,
        key: ClaimKey,
        by: Claimant,
        connection: Bytes,
        claim: impl FnOnce(&mut Self) -> Outcome,
    ) -> Outcome {
        if self.standing(&key, by).is_some() {
            return claim(self);
        }
        if self.events.unpublished.get(&key.broker).is_some_and(|events| events.len() >= EVENT_BACKLOG) {
            return Outcome::Refused(Refusal::EventsBehind);
        }
        let outcome = claim(self);
        if matches!(outcome, Outcome::Granted { .. } | Outcome::GrantedSession { .. } | Outcome::Waiting { .. }) {
            self.events.watched.insert(by, Watched { key, connection, connected: false });
        }
        outcome
    }

    /// Takes a report about the connection `by`. It counts only while `by` holds the claim.
    pub(crate) fn report(&mut self, key: &ClaimKey, by: Claimant, report: Report) -> Outcome {
        match (self.epoch_of(key, by), report) {
            (Some(epoch), Report::Connected(details)) => self.events.begin(by, epoch, details),
            (Some(epoch), report @ Report::Disconnected(_)) => self.events.end(by, epoch, Happened::Reported(report)),
            (None, _) => {}
        }
        Outcome::Done
    }

    /// Ends the watched connections of ended incarnations. A holder that has not reported yet may have served, so it
    /// gets both events.
    pub(crate) fn end_watched(&mut self) {
        let ended = self.events.watched.iter().filter(|(by, _)| self.has_ended(by.incarnation));
        let served = |by, key| self.epoch_of(key, by).filter(|epoch| !self.waits_for_wills(key, *epoch));
        let ended: Vec<_> = ended.map(|(by, watched)| (*by, served(*by, &watched.key))).collect();
        for (by, epoch) in ended {
            match epoch {
                Some(epoch) => self.events.end(by, epoch, Happened::NodeLost),
                None => self.events.unwatch(by),
            }
        }
    }

    /// The epoch of the claim on `key`, if `by` holds it.
    fn epoch_of(&self, key: &ClaimKey, by: Claimant) -> Option<Epoch> {
        self.records.get(key).map(|record| record.held).filter(|held| held.claim.by == by).map(|held| held.epoch)
    }
}
