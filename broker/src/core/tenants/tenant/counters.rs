//! A tenant's counters and its account of memory.

use std::collections::BTreeMap;

use rookery_base::ids::BrokerId;
use rookery_base::topics::ShareStrategy;

use super::Tenant;
use crate::core::stats::DropReason;
use crate::core::tenants::account::{MemoryLimit, Usage};
use crate::core::tenants::{Counts, Figures, MemoryBudget, Traffic};

impl Tenant {
    /// A client is served, or a session is prepared for keeping.
    pub fn connection_began(&mut self) {
        self.connections += 1;
        self.counts.connections += 1;
    }

    /// The client or session of [`Self::connection_began`] has ended. `buffered` bytes were buffered for it.
    pub fn connection_ended(&mut self, buffered: usize) {
        self.account.gone(buffered);
        self.connections -= 1;
    }

    /// Whether shared messages wait for another member.
    pub fn has_redeliveries(&self) -> bool {
        !self.redelivery.is_empty()
    }

    /// The memory limit that the tenant has reached. As long as there is one, nothing more is buffered.
    pub fn memory_limit(&self) -> Option<MemoryLimit> {
        self.account.limit
    }

    /// The strategy for choosing members of shared subscriptions, for messages without a publishing client.
    pub fn strategy(&self) -> ShareStrategy {
        self.strategy
    }

    /// See [`Tenant::strategy`].
    pub fn set_strategy(&mut self, strategy: ShareStrategy) {
        self.strategy = strategy;
    }

    /// Counts a PUBLISH that was accepted from a client.
    pub fn count_publish(&mut self, payload_bytes: usize) {
        self.counts.received += 1;
        self.counts.payload_received += payload_bytes as u64;
    }

    /// Counts a message of so many bytes that was accepted over HTTP or gRPC.
    pub fn count_from_program(&mut self, bytes: usize) {
        self.counts.from_programs += 1;
        self.counts.bytes_from_programs += bytes as u64;
    }

    /// Counts bytes that a client sent.
    pub fn count_bytes_received(&mut self, bytes: usize) {
        self.counts.bytes_received += bytes as u64;
    }

    /// Counts bytes that a client's socket has accepted.
    pub fn count_bytes_sent(&mut self, bytes: u64) {
        self.counts.bytes_sent += bytes;
    }

    /// Counts publishes that were written or queued for clients, and the bytes of all their payloads.
    pub fn count_delivered(&mut self, n: u64, payload_bytes: u64) {
        self.counts.sent += n;
        self.counts.payload_sent += payload_bytes;
    }

    /// Counts publishes that were not delivered.
    pub fn count_dropped(&mut self, reason: DropReason, n: u64) {
        if n > 0 {
            *self.counts.dropped.entry(reason).or_default() += n;
        }
    }

    /// The tenant's figures on this worker.
    pub(in crate::core::tenants) fn figures(&self) -> Figures {
        let connected = self.connections.into();
        Figures {
            counts: self.counts.clone(),
            connected,
            subscriptions: self.subscriptions,
            shared_subscriptions: self.shared_subscriptions,
        }
    }

    /// Adds its traffic since the last call to `all`.
    pub(in crate::core::tenants) fn meter(&mut self, all: &mut BTreeMap<BrokerId, Traffic>) {
        let now = self.counts.traffic();
        if now != self.metered {
            all.entry(self.broker).or_default().add_difference(self.metered, now);
            self.metered = now;
        }
    }

    pub(in crate::core::tenants) fn into_counts(self) -> Counts {
        self.counts
    }

    pub(in crate::core::tenants) fn book_kept(&mut self, budget: Option<&dyn MemoryBudget>) {
        self.kept_bytes.book(self.broker, budget);
    }

    /// The size of its cache of matches.
    pub fn remembered_bytes(&self) -> usize {
        self.remembered_bytes
    }

    pub(in crate::core::tenants) fn begin_recount(&mut self) {
        self.kept_bytes.sessions = self.delivered.bytes();
        self.account.begin_recount(self.redelivery.bytes());
    }

    pub(in crate::core::tenants) fn report(&mut self) -> Usage {
        self.account.report(self.broker)
    }

    pub(in crate::core::tenants) fn last_report(&self) -> Option<Usage> {
        self.account.last_report(self.broker)
    }
}
