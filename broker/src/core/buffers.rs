//! Keeps the tenants' accounts of buffered bytes up to date (R19).

use std::collections::BTreeSet;
use std::sync::Arc;

use rookery_base::clock::Moment;
use rookery_base::ids::BrokerId;

use super::clients::{Buffered, Holding};
use super::overdrafts::Overdrafts;
use super::room::{BodyPool, Room};
use super::tenants::{MemoryBudget, MemoryLimit, Usage};
use super::{ConnKey, Core};
use crate::mqtt::codec::ReasonCode;
use crate::mqtt::session::{Ending, LARGE_BYTES};

const BLOCKS_OTHERS: Ending = Ending::with(
    ReasonCode::SERVER_BUSY,
    "the client takes none of its messages, and its broker has no memory for others",
);

impl Core {
    /// Takes the memory for subscriptions, sessions, wills and traces from the node's budget.
    pub fn share_budget(&mut self, budget: Arc<dyn MemoryBudget>) {
        self.tenants.share_budget(budget);
    }

    /// Each tick trims the caches of matches to at most so many bytes.
    pub fn limit_caches(&mut self, bytes: usize) {
        self.tenants.limit_remembered(bytes);
    }

    /// Holds large bodies together with the node's other workers.
    pub fn share_bodies(&mut self, pool: Arc<dyn BodyPool>) {
        self.overdrafts = Overdrafts::new(&*pool);
        self.room = Room::new(Some(pool));
    }

    /// What is held of a connection's input; `None` if it is closing. The driver counts it in the node's budgets.
    pub fn holding(&self, key: ConnKey) -> Option<Holding> {
        self.clients.holding(key)
    }

    /// Takes the accounts that must be reported to the node's accountant: those that changed by `ACCOUNT_STEP_BYTES` or
    /// more, and at each tick all that changed. The answer to each goes to [`Core::set_memory_limit`].
    pub fn take_usage(&mut self, into: &mut Vec<Usage>) {
        self.tenants.take_usage(into);
    }

    /// Whether [`Core::take_usage`] has something.
    pub fn has_usage(&self) -> bool {
        self.tenants.has_usage()
    }

    /// The accountant's answer: the limit that a broker has reached, if any.
    pub fn set_memory_limit(&mut self, broker: BrokerId, reached: Option<MemoryLimit>) {
        self.tenants.set_memory_limit(broker, reached);
    }

    /// Takes the connections that have new output, or are to be closed.
    pub fn take_dirty(&mut self, into: &mut Vec<ConnKey>) {
        self.clients.take_dirty(into);
        into.iter().for_each(|key| self.account_for(*key));
    }

    /// The socket took some of the connection's output: writes queued messages, which waited for that.
    pub fn drained(&mut self, now: Moment, key: ConnKey) {
        if let Some((client, output)) = self.clients.connected(key) {
            if let Err(ending) = client.session_mut().pump(now, output) {
                tracing::error!(what = ending.what, "a queued message is lost");
            }
            self.drop_unsent(key);
            self.continue_reads(key);
            self.note_feed(key);
        }
        self.account_for(key);
    }

    /// Brings its tenant's account up to date after a connection's buffers have changed.
    fn account_for(&mut self, key: ConnKey) {
        let Some(Buffered { tenant, before, now, untaken, sent }) = self.clients.note_buffered(key) else { return };
        self.tenants[tenant].count_bytes_sent(sent);
        self.tenants.buffered(tenant, before, now);
        self.overdrafts.note_untaken(self.clock, key, untaken);
    }

    /// Adds up all buffers again, and frees idle ones. Returns the connections that must end to free memory.
    pub(super) fn recount(&mut self, now: Moment) -> Vec<(ConnKey, Ending)> {
        let mut holders = Vec::new();
        self.tenants.begin_recount();
        self.clients.kept_by_idle().for_each(|(tenant, bytes)| self.tenants.count_session(tenant, bytes));
        self.clients.recount(|key, client, output, unread| {
            let session = client.session();
            let untaken = output + session.queue_memory();
            self.overdrafts.note_untaken(now, key, untaken);
            let blocking = untaken + session.large_shared_bytes();
            holders.extend((blocking > LARGE_BYTES).then_some((client.broker(), key, blocking)));
            self.tenants.recount_client(client.tenant(), output + session.held_bytes(), unread, client.settings());
            self.tenants.count_session(client.tenant(), client.kept_bytes());
        });
        for (broker, bytes) in self.routes.waiting() {
            self.tenants.recount_route(broker, bytes);
        }
        for (broker, bytes) in self.held.waiting() {
            self.tenants.recount_route(broker, bytes);
        }
        self.tenants.end_recount();
        let blockers = self.room.blockers(now, holders).into_iter().chain(self.overdrafts.blockers(now));
        BTreeSet::from_iter(blockers).into_iter().map(|key| (key, BLOCKS_OTHERS)).collect()
    }
}
