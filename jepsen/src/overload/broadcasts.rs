//! Loads whose messages have many subscribers, so that the workers are the bottleneck.

use anyhow::Result;

use super::connection::{Connection, Profile};
use super::floods::Request;
use super::{Experiment, back_off, prepare, with_clients};
use crate::mqtt::wire::Packet;

impl Experiment<'_> {
    pub(super) async fn broadcasts(&self) -> Result<()> {
        self.with_subscribers(self.scale.devices().div_ceil(2), Box::pin(self.flood(Request::Broadcast, 0))).await
    }

    /// Runs `load` while this many clients get all its messages with QoS 0.
    pub(super) async fn with_subscribers(&self, count: usize, load: impl Future<Output = Result<()>>) -> Result<()> {
        let subscribe = async |place| {
            let mut connection = self.target.connect(place, &format!("subscriber-{place}"), Profile::Clean).await?;
            connection.send(Packet::Subscribe(1, "flood/#".to_owned(), 0));
            connection.confirmed().await.map(|()| connection)
        };
        let subscribers = prepare("subscribers connect", count, &subscribe).await?;
        // They return, because a broker that has lost its subscribers would seem fast.
        let read = async |(place, mut connection): (usize, Connection)| loop {
            connection.discard_input().await;
            back_off().await;
            if let Ok(next) = subscribe(place).await {
                connection = next;
            }
        };
        with_clients(subscribers.into_iter().enumerate().map(&read), load).await
    }
}
