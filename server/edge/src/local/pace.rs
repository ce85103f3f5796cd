//! How fast a client publishes over HTTP: the same limits as over MQTT, counted at each node apart from its connection.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, ClientId};
use rookery_broker::core::{Admitted, Ceilings, Settings};
use rookery_broker::mqtt::codec::ReasonCode;
use rookery_broker::mqtt::session::Rates;

use super::{Local, Refused};

/// Most clients whose pace is remembered. If there are more, the one that was quiet for the longest time is forgotten.
const MAX_CLIENTS: usize = 4096;

/// The pace of each client whose broker limits it. The entry without a client is for all clients of the broker.
type Paces = BTreeMap<(BrokerId, Option<ClientId>), (Moment, Rates)>;

#[derive(Default)]
pub(super) struct Pace(Mutex<Paces>);

impl Pace {
    /// Counts a message of `bytes` bytes.
    ///
    /// # Errors
    /// The client has published more than its broker allows.
    pub(super) fn take(&self, by: &Admitted, now: Moment, bytes: usize) -> Result<(), Refused> {
        let Settings { packets_per_second, bytes_per_second, publishes_per_second, ceilings, exempt, .. } =
            *by.settings;
        // The node's own clients publish only dead letters in this way, whose messages were counted before.
        if exempt {
            return Ok(());
        }
        let messages = [packets_per_second, publishes_per_second].into_iter().filter(|rate| *rate > 0).min();
        self.take_within((by.broker, &by.client), (messages.unwrap_or(0), bytes_per_second), ceilings, now, bytes)
    }

    /// `limits` are the client's messages and bytes per second.
    fn take_within(
        &self,
        (broker, client): (BrokerId, &ClientId),
        limits: (u32, u32),
        ceilings: Ceilings,
        now: Moment,
        bytes: usize,
    ) -> Result<(), Refused> {
        if limits == (0, 0) {
            return Ok(());
        }
        // A request takes no connection. So all requests together get the rates of the connections that are allowed.
        let of_all = |rate: u32| rate.saturating_mul(ceilings.connections);
        let total = (of_all(ceilings.messages_per_second), of_all(ceilings.bytes_per_second));
        let too_fast = |what: &'static str| Err(Refused::with(ReasonCode::MESSAGE_RATE_TOO_HIGH, what));
        let mut known = self.0.lock();
        if total != (0, 0) && rates_of(&mut known, (broker, None), now).is_in_debt(now, total) {
            return too_fast("the broker's HTTP clients together send more per second than its ceilings allow");
        }
        let rates = rates_of(&mut known, (broker, Some(client.clone())), now);
        if rates.must_wait(now, limits.1) {
            return too_fast("more bytes per second than the broker allows");
        }
        if rates.count(now, limits, bytes).is_err() {
            return too_fast("more messages per second than the broker allows");
        }
        if total != (0, 0) {
            rates_of(&mut known, (broker, None), now).owe(now, total, bytes);
        }
        Ok(())
    }
}

fn rates_of(known: &mut Paces, owner: (BrokerId, Option<ClientId>), now: Moment) -> &mut Rates {
    if known.len() >= MAX_CLIENTS
        && !known.contains_key(&owner)
        && let Some(quiet) = known.iter().min_by_key(|(_, (last, _))| *last).map(|(owner, _)| owner.clone())
    {
        known.remove(&quiet);
    }
    let (last, rates) = known.entry(owner).or_default();
    *last = now;
    rates
}

impl Local {
    /// Counts a message that is not published, so that only the operator's ceilings limit it.
    ///
    /// # Errors
    /// The client has sent more than these allow.
    pub fn count_against_ceilings(
        &self,
        broker: BrokerId,
        client: &str,
        ceilings: Ceilings,
        bytes: usize,
    ) -> Result<(), Refused> {
        match (ceilings.messages_per_second, ceilings.bytes_per_second) {
            (0, 0) => Ok(()),
            limits => self.0.pace.take_within((broker, &client.into()), limits, ceilings, self.0.clock.now(), bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn further_client_ids_get_no_more_than_the_allowed_connections_would() {
        let taken = [0, 2].map(|connections| {
            let pace = Pace::default();
            let ceilings = Ceilings { connections, messages_per_second: 10, ..Ceilings::default() };
            let take =
                |client: ClientId| pace.take_within((BrokerId(1), &client), (10, 0), ceilings, Moment::default(), 1);
            (0..100).filter(|number| take(number.to_string().into()).is_ok()).count()
        });
        assert_eq!(taken, [100, 21]);
    }
}
