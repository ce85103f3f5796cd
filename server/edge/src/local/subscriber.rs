//! A local client that subscribes once, and then only receives messages of QoS 0 and 1.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::time::Duration;

use rookery_base::shrink::Shrink;
use rookery_broker::mqtt::codec::{Ack, Packet, PacketId, Publish, ReasonCode, Subscribe, SubscribeFilter};
use tokio::time::{Interval, MissedTickBehavior};

use super::client::PATIENCE;
use super::{Client, Refused};

/// Its owner acknowledges each message.
pub(super) struct Subscriber {
    pub client: Client,
    /// Messages that came before the SUBACK. The broker's limits bound them.
    pub early: VecDeque<Publish>,
    pings: Option<Interval>,
}

impl Subscriber {
    /// It pings only while its owner waits for a message. So the worker disconnects an owner that takes no messages for
    /// longer than `keep_alive` (seconds; 0: never) allows.
    pub fn new(client: Client, keep_alive: u16) -> Self {
        let pings = (keep_alive > 0).then(|| {
            let mut pings = tokio::time::interval(Duration::from_secs(keep_alive.into()) * 3 / 4);
            pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
            pings.reset();
            pings
        });
        Self { client, early: VecDeque::new(), pings }
    }

    /// Subscribes, and waits for the SUBACK. Fails if the broker refuses any filter.
    pub async fn subscribe(&mut self, filters: Vec<SubscribeFilter>) -> Result<(), Refused> {
        let packet =
            Subscribe { packet_id: PacketId::MIN, filters, subscription_id: None, user_properties: Vec::new() };
        let sent = self.client.send(&Packet::Subscribe(packet));
        sent.map_err(|why| Refused::with(ReasonCode::TOPIC_FILTER_INVALID, why.to_string()))?;
        loop {
            match self.receive().await? {
                Packet::Publish(message) => self.early.push_back(*message),
                Packet::Suback(answer) => {
                    let refused = answer.reasons.into_iter().find(|reason| reason.is_error());
                    return refused.map_or(Ok(()), |reason| Err(Refused::by_worker(reason, None)));
                }
                _ => {}
            }
        }
    }

    /// Waits for the next message. Can be cancelled without losing one.
    pub async fn next(&mut self) -> Result<Publish, Refused> {
        if let Some(message) = self.early.pop_front() {
            self.early.shrink();
            return Ok(message);
        }
        loop {
            if let Packet::Publish(message) = self.receive().await? {
                return Ok(*message);
            }
        }
    }

    /// Queues a PUBACK for the next call that waits.
    pub fn acknowledge(&mut self, id: PacketId) {
        // An acknowledgement can always be encoded.
        let _ = self.client.send(&Packet::Puback(Ack::new(id, ReasonCode::SUCCESS)));
    }

    /// Writes what is queued. The time is limited, because the worker may be waiting for this client to read.
    pub async fn flush(&mut self) -> Result<(), Refused> {
        let written = tokio::time::timeout(PATIENCE, poll_fn(|cx| self.client.poll_write(cx))).await;
        if written.is_err() || self.client.is_closed() { Err(Refused::closed()) } else { Ok(()) }
    }

    async fn receive(&mut self) -> Result<Packet, Refused> {
        let packet = poll_fn(|cx| {
            while self.pings.as_mut().is_some_and(|pings| pings.poll_tick(cx).is_ready()) {
                let _ = self.client.send(&Packet::Pingreq);
            }
            self.client.poll_packet(cx)
        });
        match packet.await.ok_or_else(Refused::closed)? {
            Packet::Disconnect(end) => Err(Refused::by_worker(end.reason, end.properties.reason_string)),
            packet => Ok(packet),
        }
    }
}
