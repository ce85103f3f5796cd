//! Counts the bytes that a tenant buffers on this worker (R19). The worker reports them to the node's accountant, which
//! adds up all workers and decides which tenants have reached a limit.

use rookery_base::ids::BrokerId;
use rookery_base::limits::ACCOUNT_STEP_BYTES;

use crate::core::stats::DropReason;

/// The limit because of which nothing more is buffered for a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemoryLimit {
    /// The broker has used up its own budget on this node.
    Broker,
    /// The node's memory is short, and the broker uses more of it than is left.
    Node,
}

impl MemoryLimit {
    /// The counter for publishes that are dropped because of the limit.
    pub fn drop_reason(self) -> DropReason {
        match self {
            Self::Broker => DropReason::BrokerMemory,
            Self::Node => DropReason::NodeMemory,
        }
    }
}

/// A report: how much a broker buffers on this worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The broker.
    pub broker: BrokerId,
    /// Buffered bytes.
    pub bytes: usize,
    /// Most bytes that the broker may buffer on the node.
    pub budget: usize,
}

/// One tenant's bytes on this worker.
#[derive(Debug)]
pub(super) struct Account {
    /// Bytes that are buffered for its clients.
    clients: usize,
    /// Bytes from its clients that are not parsed or wait on routes, as of the last recount.
    others: usize,
    /// Bytes that were written for its clients since `clients` last changed.
    copied: usize,
    budget: usize,
    reported: usize,
    /// Whether a report is due.
    listed: bool,
    /// The limit that the tenant has reached.
    pub limit: Option<MemoryLimit>,
}

impl Default for Account {
    fn default() -> Self {
        Self { clients: 0, others: 0, copied: 0, budget: usize::MAX, reported: 0, listed: false, limit: None }
    }
}

impl Account {
    fn bytes(&self) -> usize {
        self.clients + self.others
    }

    #[inline]
    pub fn copied(&mut self, bytes: usize, most: usize) {
        self.copied += bytes;
        if self.copied > most {
            self.limit.get_or_insert(MemoryLimit::Node);
        }
    }

    /// A client's buffered bytes have changed. Returns whether a report has become due.
    pub fn buffered(&mut self, before: usize, now: usize) -> bool {
        self.clients = (self.clients + now).saturating_sub(before);
        self.copied = 0;
        let due = !self.listed && self.bytes().abs_diff(self.reported) >= ACCOUNT_STEP_BYTES;
        self.listed |= due;
        due
    }

    /// Removes the bytes of a client that has left. The next change or recount reports it.
    pub fn gone(&mut self, bytes: usize) {
        self.clients = self.clients.saturating_sub(bytes);
    }

    pub fn begin_recount(&mut self, bytes: usize) {
        (self.clients, self.others) = (bytes, 0);
    }

    pub fn recount_client(&mut self, buffered: usize, unread: usize, budget: usize) {
        self.clients += buffered;
        self.others += unread;
        self.budget = budget;
    }

    pub fn recount_route(&mut self, bytes: usize) {
        self.others += bytes;
    }

    /// Whether a report has become due.
    pub fn end_recount(&mut self) -> bool {
        let due = !self.listed && (self.bytes() != self.reported || self.limit.is_some());
        self.listed |= due;
        due
    }

    pub fn report(&mut self, broker: BrokerId) -> Usage {
        self.listed = false;
        self.reported = self.bytes();
        Usage { broker, bytes: self.reported, budget: self.budget }
    }

    /// The last report of a tenant that leaves the worker, if an earlier one was not zero.
    pub fn last_report(&self, broker: BrokerId) -> Option<Usage> {
        (self.reported > 0).then_some(Usage { broker, bytes: 0, budget: self.budget })
    }
}
