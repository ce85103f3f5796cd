//! How fast a client publishes over HTTP: the same limits as over MQTT, counted at each node apart from its connection.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, ClientId};
use rookery_broker::core::{Admitted, Settings};
use rookery_broker::mqtt::codec::ReasonCode;
use rookery_broker::mqtt::session::Rates;

use super::Refused;

/// Most clients whose pace is remembered. If there are more, the one that was quiet for the longest time is forgotten.
const MAX_CLIENTS: usize = 4096;

/// The pace of each client whose broker limits it.
#[derive(Default)]
pub(super) struct Pace(Mutex<BTreeMap<(BrokerId, ClientId), (Moment, Rates)>>);

impl Pace {
    /// Counts a message of `bytes` bytes.
    ///
    /// # Errors
    /// The client has published more than its broker allows.
    pub(super) fn take(&self, by: &Admitted, now: Moment, bytes: usize) -> Result<(), Refused> {
        let Settings { packets_per_second, bytes_per_second, publishes_per_second, .. } = *by.settings;
        if packets_per_second | bytes_per_second | publishes_per_second == 0 {
            return Ok(());
        }
        let (owner, mut known) = ((by.broker, by.client.clone()), self.0.lock());
        if known.len() >= MAX_CLIENTS
            && !known.contains_key(&owner)
            && let Some(quiet) = known.iter().min_by_key(|(_, (last, _))| *last).map(|(owner, _)| owner.clone())
        {
            known.remove(&quiet);
        }
        let (last, rates) = known.entry(owner).or_default();
        *last = now;
        let too_fast = |what: &'static str| Err(Refused::with(ReasonCode::MESSAGE_RATE_TOO_HIGH, what));
        if rates.must_wait(now, bytes_per_second) {
            return too_fast("more bytes per second than the broker allows");
        }
        if packets_per_second != 0 && !rates.packets.take(now, packets_per_second)
            || publishes_per_second != 0 && !rates.publishes.take(now, publishes_per_second)
        {
            return too_fast("more messages per second than the broker allows");
        }
        if bytes_per_second != 0 {
            rates.bytes.owe(now, bytes_per_second, bytes as u64);
        }
        Ok(())
    }
}
