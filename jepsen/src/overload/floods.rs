//! Loads of lasting connections with many requests in flight, and the search for their acknowledged messages.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use anyhow::Result;
use futures_util::future::join_all;
use rookery_check::history::overload::Measurement;
use tokio::time::timeout;

use super::connection::{Connection, Profile, Target};
use super::demand::{Demand, Operation};
use super::{Experiment, PATIENT, back_off, noise, prepare, with_clients};
use crate::mqtt::wire::Packet;

const PUBLISHERS: usize = 60;
/// The most unanswered requests of a client.
const PUBLISH_WINDOW: usize = 100;
const SUBSCRIBE_WINDOW: usize = 4;
/// The requests in flight, of all clients together, while the capacity is measured.
const MODERATE: usize = 240;
/// How many retained topics each client overwrites in turn.
const TOPICS: u64 = 100;
/// A queue holds at least this much by default, in any release. A full queue drops messages that are acknowledged.
const QUEUE_MESSAGES: usize = 10_000;
const QUEUE_BYTES: usize = 16 << 20;
/// More than a queue counts for a message besides its payload.
const OVERHEAD_BYTES: usize = 256;
/// A message that has not come after this time is lost.
const AUDIT_TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Request {
    /// A persistent session subscribes to a new filter, and its next request removes that. Half of the sessions begin
    /// with a filter, so that both kinds of requests are mixed however the broker takes turns.
    Subscribe,
    /// A message for an offline session.
    Queued,
    Retained,
    /// A message for subscribers with QoS 0. Each client has one topic.
    Broadcast,
}

/// One client of a flood. It numbers its requests from 1.
struct Flooder<'a> {
    target: &'a Target,
    place: usize,
    request: Request,
    padding: &'a [u8],
    sent: u64,
    /// The acknowledged messages that the broker must still have.
    owed: BTreeSet<u64>,
}

impl Flooder<'_> {
    async fn connect(&self) -> io::Result<Connection> {
        let profile = if self.request == Request::Subscribe { Profile::Session } else { Profile::Clean };
        timeout(PATIENT, self.target.connect(self.place, &format!("flooder-{}", self.place), profile)).await?
    }

    /// Connects, and makes the subscription that counts as sent already.
    async fn begin(&self) -> io::Result<Connection> {
        let mut connection = self.connect().await?;
        if self.sent > 0 {
            connection.send(Packet::Subscribe(1, self.topic(self.sent), 1));
            connection.confirmed().await?;
        }
        Ok(connection)
    }

    fn topic(&self, last_level: u64) -> String {
        format!("flood/{}/{last_level}", self.place)
    }

    async fn run(&mut self, first: Connection, demand: &Demand) {
        let _closed = self.flood(first, demand).await;
        loop {
            back_off().await;
            if let Ok(connection) = self.connect().await {
                let _closed = self.flood(connection, demand).await;
            }
        }
    }

    async fn flood(&mut self, mut connection: Connection, demand: &Demand) -> io::Result<()> {
        let window = if self.request == Request::Subscribe { SUBSCRIBE_WINDOW } else { PUBLISH_WINDOW };
        let mut in_flight: BTreeMap<u16, (u64, Operation<'_>)> = BTreeMap::new();
        loop {
            tokio::select! {
                biased;
                packet = connection.receive() => {
                    if let Some((id, code)) = answer(&packet?)
                        && let Some((number, operation)) = in_flight.remove(&id)
                        && code < 0x80
                    {
                        operation.succeed();
                        self.acknowledged(number);
                    }
                }
                first = demand.next(), if in_flight.len() < window => {
                    let operations = std::iter::once(first).chain(std::iter::from_fn(|| demand.try_next()));
                    for operation in operations.take(window - in_flight.len()) {
                        let id = self.send(&mut connection);
                        in_flight.insert(id, (self.sent, operation));
                    }
                }
            }
        }
    }

    /// Queues the next request, and returns its packet identifier.
    fn send(&mut self, connection: &mut Connection) -> u16 {
        self.sent += 1;
        let id = (self.sent % 60_000 + 1) as u16;
        if self.request == Request::Subscribe && self.sent % 2 == 1 {
            connection.send(Packet::Subscribe(id, self.topic(self.sent), 1));
        } else if self.request == Request::Subscribe {
            connection.send(Packet::Unsubscribe(id, self.topic(self.sent - 1)));
        } else {
            let payload = [&self.sent.to_be_bytes(), self.padding].concat();
            let topic = self.topic(if self.request == Request::Broadcast { 0 } else { self.sent % TOPICS });
            connection.publish(id, topic, payload.into(), self.request == Request::Retained);
        }
        id
    }

    fn acknowledged(&mut self, number: u64) {
        let is_owed = match self.request {
            Request::Subscribe | Request::Broadcast => false,
            Request::Queued => {
                number as usize <= QUEUE_MESSAGES.min(QUEUE_BYTES / (self.padding.len() + OVERHEAD_BYTES))
            }
            Request::Retained => true,
        };
        if is_owed {
            self.owed.insert(number);
        }
    }

    fn found(&mut self, number: u64) {
        self.owed.remove(&number);
        if self.request == Request::Retained {
            for replaced in (number % TOPICS..number).step_by(TOPICS as usize) {
                self.owed.remove(&replaced);
            }
        }
    }

    /// Reads messages until none is owed.
    async fn audit(&mut self) {
        while !self.owed.is_empty() && self.read_back().await.is_err() {
            back_off().await;
        }
    }

    async fn read_back(&mut self) -> io::Result<()> {
        let mut connection = subscriber(self.target, self.place).await?;
        while !self.owed.is_empty() {
            if let Packet::Publish(message) = timeout(PATIENT, connection.receive()).await?? {
                connection.send(Packet::Puback(message.id, 0));
                self.found(message.payload.first_chunk().copied().map_or(0, u64::from_be_bytes));
            }
        }
        Ok(())
    }
}

/// The packet identifier and the reason code of the answer to a request.
fn answer(packet: &Packet) -> Option<(u16, u8)> {
    match *packet {
        Packet::Puback(id, code) | Packet::Suback(id, code) => Some((id, code)),
        Packet::Unsuback(id, _) => Some((id, 0)),
        _ => None,
    }
}

/// Connects the session that gets the messages of one flooder, and queues its SUBSCRIBE.
async fn subscriber(target: &Target, place: usize) -> io::Result<Connection> {
    let mut connection = target.connect(place, &format!("subscriber-{place}"), Profile::Session).await?;
    connection.send(Packet::Subscribe(1, format!("flood/{place}/+"), 1));
    Ok(connection)
}

impl Experiment<'_> {
    pub(super) async fn flood(&self, request: Request, payload_bytes: usize) -> Result<()> {
        let target = self.target;
        if request == Request::Queued {
            let subscribe = async |place| subscriber(target, place).await?.confirmed().await;
            prepare("a flood's subscribers get their sessions", PUBLISHERS, subscribe).await?;
        }
        let padding = &noise(payload_bytes.saturating_sub(size_of::<u64>()));
        // A connection's SUBSCRIBEs are served one at a time, so only many connections can overload a node with them.
        let clients = if request == Request::Subscribe { self.scale.devices().div_ceil(2) } else { PUBLISHERS };
        let sent = |place: usize| u64::from(request == Request::Subscribe && place % 2 == 1);
        let mut flooders: Vec<_> = (0..clients)
            .map(|place| Flooder { target, place, request, padding, sent: sent(place), owed: BTreeSet::new() })
            .collect();
        let connections =
            prepare("a flood's clients connect", clients, async |place| flooders[place].begin().await).await?;
        let demand = Demand::none();
        let ramp = async {
            let usual = self.throttle().await?;
            self.ramp(&demand, MODERATE).await;
            anyhow::Ok(usual)
        };
        let running = flooders.iter_mut().zip(connections).map(|(flooder, first)| flooder.run(first, &demand));
        let usual = with_clients(running, ramp).await?;
        if matches!(request, Request::Subscribe | Request::Broadcast) {
            return self.recover(usual).await;
        }
        self.measure_recovery(usual).await;
        self.audit(&mut flooders).await
    }

    /// All backlogs are read at once, which is a load too. So the throttle stays for as long as under the highest load.
    async fn audit(&self, flooders: &mut [Flooder<'_>]) -> Result<()> {
        let owed = |flooders: &[Flooder<'_>]| flooders.iter().map(|flooder| flooder.owed.len()).sum();
        let acknowledged = owed(flooders);
        let mut reading = join_all(flooders.iter_mut().map(Flooder::audit));
        let is_done = timeout(self.hold, &mut reading).await.is_ok();
        self.release()?;
        if !is_done {
            let _ = timeout(AUDIT_TIMEOUT, &mut reading).await;
        }
        drop(reading);
        (self.record)(Measurement::Audit { acknowledged, missing: owed(flooders) });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn missing(request: Request, acknowledged: &[u64], found: &[u64]) -> Vec<u64> {
        let target = &Target { nodes: Vec::new(), password: None, tls: None, http: None };
        let mut flooder = Flooder { target, place: 0, request, padding: &[], sent: 0, owed: BTreeSet::new() };
        acknowledged.iter().for_each(|number| flooder.acknowledged(*number));
        found.iter().for_each(|number| flooder.found(*number));
        flooder.owed.into_iter().collect()
    }

    #[test]
    fn a_queue_owes_each_message_that_fits() {
        assert_eq!(missing(Request::Queued, &[1, 101, 10_000, 10_001], &[101]), [1, 10_000]);
    }

    #[test]
    fn a_retained_message_stands_only_for_earlier_ones_of_its_topic() {
        assert_eq!(missing(Request::Retained, &[1, 2, 101, 301], &[201]), [2, 301]);
    }
}
