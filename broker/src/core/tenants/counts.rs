//! Counters of a tenant.

use std::collections::BTreeMap;

use crate::core::stats::DropReason;

/// Counters of a broker on one worker since the node began to serve.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// PUBLISH packets accepted from clients.
    pub received: u64,
    /// PUBLISH packets written or queued for clients.
    pub sent: u64,
    /// Bytes of the payloads in `received`.
    pub payload_received: u64,
    /// Bytes of the payloads in `sent`.
    pub payload_sent: u64,
    /// Bytes received from clients after their CONNACK.
    pub bytes_received: u64,
    /// Bytes that the clients' sockets have accepted.
    pub bytes_sent: u64,
    /// Publishes not delivered, by reason.
    pub dropped: BTreeMap<DropReason, u64>,
    /// Messages accepted over HTTP or gRPC.
    pub from_programs: u64,
    /// Their bytes.
    pub bytes_from_programs: u64,
    /// Connections that were served.
    pub connections: u64,
}

/// The messages and bytes of a broker's clients and programs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    pub received_messages: u64,
    pub received_bytes: u64,
    pub sent_messages: u64,
    pub sent_bytes: u64,
}

impl Counts {
    pub(in crate::core) fn traffic(&self) -> Traffic {
        Traffic {
            received_messages: self.received + self.from_programs,
            received_bytes: self.bytes_received + self.bytes_from_programs,
            sent_messages: self.sent,
            sent_bytes: self.bytes_sent,
        }
    }
}

impl Traffic {
    /// Adds what was counted between `before` and `now`.
    pub(super) fn add_difference(&mut self, before: Self, now: Self) {
        self.received_messages += now.received_messages - before.received_messages;
        self.received_bytes += now.received_bytes - before.received_bytes;
        self.sent_messages += now.sent_messages - before.sent_messages;
        self.sent_bytes += now.sent_bytes - before.sent_bytes;
    }
}

/// Figures about a broker on one worker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// Its counters.
    pub counts: Counts,
    /// Connections.
    pub connected: u64,
    /// Subscriptions of connections.
    pub subscriptions: u64,
    /// The shared ones among them.
    pub shared_subscriptions: u64,
}

impl Figures {
    /// The sums of two workers' figures.
    pub fn and(mut self, other: &Self) -> Self {
        let (counts, more) = (&mut self.counts, &other.counts);
        counts.received += more.received;
        counts.sent += more.sent;
        counts.payload_received += more.payload_received;
        counts.payload_sent += more.payload_sent;
        counts.connections += more.connections;
        counts.from_programs += more.from_programs;
        counts.bytes_from_programs += more.bytes_from_programs;
        counts.bytes_received += more.bytes_received;
        counts.bytes_sent += more.bytes_sent;
        for (reason, n) in &more.dropped {
            *counts.dropped.entry(*reason).or_default() += n;
        }
        self.connected += other.connected;
        self.subscriptions += other.subscriptions;
        self.shared_subscriptions += other.shared_subscriptions;
        self
    }
}
