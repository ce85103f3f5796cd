//! Writes batches of messages to PostgreSQL and Kafka, for push subscriptions.
//!
//! 1. A write succeeds only when the server has confirmed or rejected each message.
//! 2. Only a message's own content makes it [`Rejected`]. Every other failure is an [`Outage`].
//! 3. Every socket comes from the caller's [`Network`], also for addresses that a server names.
//! 4. The server belongs to a tenant. Each wait has a time limit, and each response a size limit.
//! 5. Nothing runs between calls. Cancelling a call closes the connections that it was using.

mod connector;
pub mod kafka;
pub mod postgres;
#[cfg(test)]
mod testing;

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use rookery_base::clock::UnixMillis;
use rookery_base::plain::plain;
use rookery_base::text::prefix;

pub use self::connector::{Address, Connector, Network, Socket};

/// Time limit for opening a connection, including TLS and authentication.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);
/// Time limit for [`Sink::check`].
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum length of an error, which may quote the server or a payload.
const MAX_ERROR_BYTES: usize = 512;

#[derive(Clone, Debug)]
pub struct Message {
    /// The same for each delivery of this message, and never used for another one.
    pub id: u128,
    pub time: UnixMillis,
    pub topic: String,
    /// The publisher's client ID.
    pub client: String,
    pub payload: Bytes,
    /// Only Kafka gets these. Names may repeat.
    pub headers: Vec<(String, Bytes)>,
}

/// A message that the destination does not accept. Nothing of it was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejected {
    /// Its position in the batch.
    pub index: usize,
    pub error: String,
}

/// Why the destination cannot be used now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Outage(pub String);

impl Outage {
    fn new(error: impl Display) -> Self {
        Self(printable(error))
    }
}

/// A destination. It connects and reconnects when it is used.
pub trait Sink: Send {
    /// Tests the destination without writing a message. Creates a missing table or topic, if the server allows it.
    fn check(&mut self) -> BoxFuture<'_, Result<(), Outage>>;

    /// Writes the messages, and returns the rejected ones in order. After an outage, pass the same messages again.
    fn write<'a>(&'a mut self, messages: &'a [Message]) -> BoxFuture<'a, Result<Vec<Rejected>, Outage>>;
}

fn printable(error: impl Display) -> String {
    let error = error.to_string();
    prefix(&plain(prefix(&error, MAX_ERROR_BYTES)), MAX_ERROR_BYTES).to_owned()
}

async fn within<T>(limit: Duration, server: impl Display, work: impl Future<Output = T>) -> Result<T, Outage> {
    let outcome = tokio::time::timeout(limit, work).await;
    outcome.map_err(|_| Outage::new(format!("{server} did not respond within {} s", limit.as_secs())))
}
