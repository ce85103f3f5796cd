//! Owns the worker's tenants, which users call brokers: their subscriptions, counters and use of memory. PURE.

mod account;
mod counts;
mod delivered;
mod elsewhere;
mod fanouts;
mod groups;
mod kept_bytes;
mod matches;
mod options;
mod quota;
mod redelivery;
mod tenant;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::{Index, IndexMut};
use std::sync::Arc;

use rookery_base::ids::BrokerId;
use rookery_base::quota::reserve;
use rookery_base::topics::ShareStrategy;
use rookery_shard::footprint;
use rookery_shard::worker_api::Owner;
use slab::Slab;

pub use self::account::{MemoryLimit, Usage};
pub use self::counts::{Counts, Figures, Traffic};
pub use self::fanouts::Announcement;
pub use self::groups::{GroupId, Member};
pub use self::kept_bytes::{Lacking, MemoryBudget, Opener, of_acl, of_consumers, of_session, of_subscription, of_will};
pub use self::matches::{Matches, Receiver};
pub use self::options::Options;
pub use self::quota::{Quota, Tally};
pub use self::tenant::{DROPPED, Interest, SYS, Tenant, is_shared};
use super::Admitted;
use super::keys::{RouteIndex, TenantIndex};
use crate::mqtt::session::{Settings, Undelivered};

/// Most tenants without clients whose counters are remembered.
const PAST: usize = 4096;

/// Most bytes in the caches of matches of all tenants of a worker, as of the last tick.
const REMEMBERED_BYTES: usize = 32 << 20;

/// A client that wants another subscription.
#[derive(Clone, Copy, Debug)]
pub struct Subscriber {
    pub tenant: TenantIndex,
    pub owner: Option<Owner>,
    /// Whether it has a persistent session.
    pub is_stored: bool,
    /// The memory that its subscriptions take.
    pub subscription_bytes: usize,
}

/// All tenants of a worker.
#[derive(Debug)]
pub struct Tenants {
    table: Slab<Tenant>,
    by_broker: BTreeMap<BrokerId, TenantIndex>,
    /// Makes topic hashing unpredictable for clients.
    seed: u64,
    /// Counters of tenants that have left this worker.
    past: BTreeMap<BrokerId, Counts>,
    /// The last traffic of such tenants, until [`Tenants::take_traffic`].
    traffic: BTreeMap<BrokerId, Traffic>,
    /// Tenants whose use of memory must be reported to the node's accountant. Without duplicates.
    unreported: Vec<TenantIndex>,
    /// The last reports of tenants that have left this worker.
    last_reports: Vec<Usage>,
    /// Tenants with shared messages that wait for another member.
    redelivering: BTreeSet<TenantIndex>,
    quota: Box<dyn Quota>,
    budget: Option<Arc<dyn MemoryBudget>>,
    /// At most [`REMEMBERED_BYTES`].
    most_remembered_bytes: usize,
    /// Whether the disk of any node with this worker's shards is at its reserve. The budget is common to all homes.
    is_any_disk_full: bool,
}

impl Index<TenantIndex> for Tenants {
    type Output = Tenant;

    fn index(&self, tenant: TenantIndex) -> &Tenant {
        &self.table[tenant]
    }
}

impl IndexMut<TenantIndex> for Tenants {
    fn index_mut(&mut self, tenant: TenantIndex) -> &mut Tenant {
        &mut self.table[tenant]
    }
}

impl Tenants {
    /// Without tenants. `seed`: a secret.
    pub fn new(seed: u64) -> Self {
        Self {
            table: Slab::new(),
            by_broker: BTreeMap::new(),
            seed,
            past: BTreeMap::new(),
            traffic: BTreeMap::new(),
            unreported: Vec::new(),
            last_reports: Vec::new(),
            redelivering: BTreeSet::new(),
            quota: Box::new(Tally::default()),
            budget: None,
            most_remembered_bytes: REMEMBERED_BYTES,
            is_any_disk_full: false,
        }
    }

    /// The number of tenants.
    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.table.len()
    }

    /// The tenant `broker`, if this worker has it.
    pub fn find(&self, broker: BrokerId) -> Option<TenantIndex> {
        self.by_broker.get(&broker).copied()
    }

    /// The tenant `broker`, created if this worker does not have it.
    pub fn of(&mut self, broker: BrokerId) -> TenantIndex {
        if let Some(known) = self.find(broker) {
            return known;
        }
        let counts = self.past.remove(&broker).unwrap_or_default();
        let index = self.table.insert(Tenant::new(broker, self.seed, counts));
        self.by_broker.insert(broker, index);
        index
    }

    /// Removes the tenant if it has no clients, subscriptions or messages here any more.
    pub fn drop_idle(&mut self, tenant: TenantIndex) {
        if !self.table.get(tenant).is_some_and(Tenant::is_idle) {
            return;
        }
        let mut gone = self.table.remove(tenant);
        gone.kept_bytes.sessions = 0;
        gone.book_kept(self.budget.as_deref());
        self.by_broker.remove(&gone.broker());
        self.last_reports.extend(gone.last_report());
        gone.meter(&mut self.traffic);
        let (broker, counts) = (gone.broker(), gone.into_counts());
        if counts == Counts::default() {
            return;
        }
        if self.past.len() >= PAST {
            self.past.pop_first();
        }
        self.past.insert(broker, counts);
    }

    /// All tenants.
    pub fn iter(&self) -> impl Iterator<Item = (TenantIndex, &Tenant)> {
        self.table.iter()
    }

    /// Removes all interest of the worker or node at the end of `route`.
    pub fn clear_route(&mut self, route: RouteIndex) {
        let all: Vec<TenantIndex> = self.table.iter().map(|(index, _)| index).collect();
        for tenant in all {
            self.table[tenant].clear_route(route);
            self.drop_idle(tenant);
        }
    }

    /// The tenant's figures on this worker.
    pub fn figures(&self, broker: BrokerId) -> Figures {
        match self.find(broker) {
            Some(tenant) => self.table[tenant].figures(),
            None => Figures { counts: self.past.get(&broker).cloned().unwrap_or_default(), ..Figures::default() },
        }
    }

    /// The traffic since the last call, of the brokers that had any.
    pub fn take_traffic(&mut self) -> BTreeMap<BrokerId, Traffic> {
        for (_, tenant) in &mut self.table {
            tenant.meter(&mut self.traffic);
        }
        std::mem::take(&mut self.traffic)
    }

    /// The brokers that have figures.
    pub fn counted(&self) -> impl Iterator<Item = BrokerId> {
        self.by_broker.keys().chain(self.past.keys()).copied()
    }

    /// The bytes that are buffered for one of the tenant's clients have changed from `before` to `now`.
    pub fn buffered(&mut self, tenant: TenantIndex, before: usize, now: usize) {
        if self.table[tenant].account.buffered(before, now) {
            self.unreported.push(tenant);
        }
    }

    /// Counts bytes that were copied for the tenant's clients in this step. Beyond `most`, the tenant reaches its limit at
    /// once: a batch for many subscribers could fill the node before the accountant hears of it.
    #[inline]
    pub fn copied(&mut self, tenant: TenantIndex, bytes: usize, most: usize) {
        self.table[tenant].account.copied(bytes, most);
    }

    /// A tick has passed, so each tenant may match more topics.
    pub fn repay(&mut self) {
        self.table.iter_mut().for_each(|(_, tenant)| tenant.repay());
    }

    /// Begins to add up all buffered bytes again. [`Tenants::end_recount`] ends it.
    pub fn begin_recount(&mut self) {
        for (_, tenant) in &mut self.table {
            tenant.begin_recount();
        }
    }

    /// Adds a client's bytes: `buffered` for the client, and `unread` ones that were received but not parsed. Also
    /// notes the client's settings.
    pub fn recount_client(&mut self, tenant: TenantIndex, buffered: usize, unread: usize, settings: &Settings) {
        let tenant = &mut self.table[tenant];
        tenant.account.recount_client(buffered, unread, settings.broker_bytes);
        tenant.set_strategy(settings.shared_strategy);
    }

    /// Adds the bytes of a client's session and will.
    pub fn count_session(&mut self, tenant: TenantIndex, bytes: usize) {
        self.table[tenant].kept_bytes.sessions += bytes;
    }

    /// Takes back [`Tenants::count_session`] for a connection that has ended.
    pub fn uncount_session(&mut self, tenant: TenantIndex, bytes: usize) {
        let sessions = &mut self.table[tenant].kept_bytes.sessions;
        debug_assert!(*sessions >= bytes, "a session that was not counted");
        *sessions = sessions.saturating_sub(bytes);
    }

    /// Adds the queued bytes of a route.
    pub fn recount_route(&mut self, broker: BrokerId, bytes: usize) {
        if let Some(tenant) = self.find(broker) {
            self.table[tenant].account.recount_route(bytes);
        }
    }

    /// All bytes were added: schedules reports of the changes.
    pub fn end_recount(&mut self) {
        for (index, tenant) in &mut self.table {
            tenant.book_kept(self.budget.as_deref());
            if tenant.account.end_recount() {
                self.unreported.push(index);
            }
        }
        self.trim_remembered();
    }

    /// Lowers the limit for all caches of matches together.
    pub fn limit_remembered(&mut self, bytes: usize) {
        self.most_remembered_bytes = bytes.min(REMEMBERED_BYTES);
    }

    /// Empties the largest caches of matches until all of them fit into their limit.
    fn trim_remembered(&mut self) {
        while self.table.iter().map(|(_, tenant)| tenant.remembered_bytes()).sum::<usize>() > self.most_remembered_bytes
            && let Some((_, largest)) = self.table.iter_mut().max_by_key(|(_, tenant)| tenant.remembered_bytes())
        {
            largest.forget_matches();
        }
    }

    /// Takes the reports for the node's accountant. The answer to each goes to [`Tenants::set_memory_limit`].
    pub fn take_usage(&mut self, into: &mut Vec<Usage>) {
        for tenant in self.unreported.drain(..) {
            if let Some(tenant) = self.table.get_mut(tenant) {
                into.push(tenant.report());
            }
        }
        into.append(&mut self.last_reports);
    }

    /// Whether there are reports for the accountant.
    pub fn has_usage(&self) -> bool {
        !self.unreported.is_empty() || !self.last_reports.is_empty()
    }

    /// Sets the limit that the tenant has reached, if any. As long as it is set, nothing more is buffered for the
    /// tenant.
    pub fn set_memory_limit(&mut self, broker: BrokerId, reached: Option<MemoryLimit>) {
        if let Some(tenant) = self.find(broker) {
            self.table[tenant].account.limit = reached;
        }
    }

    /// Keeps a shared message until another member can take it; `false` if too many are kept.
    #[must_use]
    pub fn keep_for_redelivery(&mut self, tenant: TenantIndex, strategy: ShareStrategy, message: Undelivered) -> bool {
        let kept = self.table[tenant].redelivery.push(strategy, message);
        if kept {
            self.redelivering.insert(tenant);
        }
        kept
    }

    /// Puts back a message that no member could take, as the next to be tried.
    pub fn put_back_for_redelivery(&mut self, tenant: TenantIndex, strategy: ShareStrategy, message: Undelivered) {
        self.table[tenant].redelivery.push_front(strategy, message);
        self.redelivering.insert(tenant);
    }

    /// Takes the tenant's next kept message.
    pub fn next_for_redelivery(&mut self, tenant: TenantIndex) -> Option<(ShareStrategy, Undelivered)> {
        self.table.get_mut(tenant)?.redelivery.pop()
    }

    /// Takes the list of tenants with kept messages.
    pub fn take_redelivering(&mut self) -> BTreeSet<TenantIndex> {
        mem::take(&mut self.redelivering)
    }

    /// Counts connections and subscribers together with the node's other workers.
    pub fn share_quota(&mut self, quota: Box<dyn Quota>) {
        self.quota = quota;
    }

    /// Takes the memory for what tenants keep from the node's budget.
    pub fn share_budget(&mut self, budget: Arc<dyn MemoryBudget>) {
        self.budget = Some(budget);
    }

    /// Records whether the disk of any node is at its reserve.
    pub fn set_any_disk_full(&mut self, is_full: bool) {
        self.is_any_disk_full = is_full;
    }

    /// Checks that the tenant has room for a new subscription of `filter`, with so many `consumers`.
    ///
    /// # Errors
    /// The label of the counter for the limit that it has reached, and the same for people.
    pub fn check_room(
        &mut self,
        client: Subscriber,
        filter: &str,
        consumers: usize,
    ) -> Result<(), (&'static str, &'static str)> {
        let Subscriber { tenant, owner, is_stored, subscription_bytes } = client;
        let broker = self.table[tenant].broker();
        if is_stored && let Err(lacking) = self.check_storing(broker, owner, footprint::of_filter(filter)) {
            return Err((lacking.label(), lacking.text()));
        }
        // A client without an owner is an identity of its own, which the budget does not count.
        let left_free = if owner.is_none() { reserve(subscription_bytes) } else { 0 };
        if !self.may_keep(broker, owner, of_subscription(filter) + of_consumers(consumers) + left_free) {
            return Err(("memory", "the broker has used up its memory on this node"));
        }
        if self.table[tenant].takes_shape(filter) {
            Ok(())
        } else {
            Err(("shapes", "the broker has too many shapes of filters with +"))
        }
    }

    /// Whether the broker's share of the node's memory has room for `more` bytes that last, for a client of `owner`.
    pub fn may_keep(&mut self, broker: BrokerId, owner: Option<Owner>, more: usize) -> bool {
        let Some(budget) = self.budget.as_deref().filter(|_| more > 0) else { return true };
        if let Some(tenant) = self.find(broker) {
            self.table[tenant].book_kept(Some(budget));
        }
        budget.has_room(broker, owner, more)
    }

    /// Something that the broker keeps for this client has changed from `before` to `now` bytes.
    pub fn attribute(&self, client: &Admitted, before: usize, now: usize) {
        if let Some((budget, owner)) = self.budget.as_deref().zip(client.ownership.owner).filter(|_| before != now) {
            budget.attribute(client.broker, owner, before, now);
        }
    }

    /// See [`MemoryBudget::check_storing`]. It also considers the disks of other nodes, and never refuses 0 bytes.
    pub fn check_storing(&self, broker: BrokerId, owner: Option<Owner>, more: usize) -> Result<(), Lacking> {
        let Some(budget) = self.budget.as_deref().filter(|_| more > 0) else { return Ok(()) };
        budget.check_memory_and_disks(broker, owner, more, self.is_any_disk_full)
    }

    /// See [`MemoryBudget::has_room_for_handshake`].
    pub fn has_room_for_handshake(&self, broker: BrokerId, owner: Option<Owner>, opener: Opener) -> bool {
        self.budget.as_deref().is_none_or(|budget| budget.has_room_for_handshake(broker, owner, opener))
    }

    /// Something else that the broker keeps on this worker has changed from `before` to `now` bytes.
    pub fn book(&self, broker: BrokerId, before: usize, now: usize) {
        if let Some(budget) = self.budget.as_deref().filter(|_| before != now) {
            budget.book(broker, before, now);
        }
    }

    /// See [`Quota::take_connection`].
    #[must_use]
    pub fn take_connection(&mut self, client: &Admitted) -> bool {
        self.quota.take_connection(client)
    }

    /// Takes a connection out of the count.
    pub fn give_connection(&mut self, client: &Admitted) {
        self.quota.give_connection(client);
    }

    /// Counts a new subscriber of the filter on the node. Returns the new number; `None` if there are `most` already
    /// (0: no limit).
    pub fn take_subscriber(&mut self, broker: BrokerId, filter: Arc<str>, most: u32) -> Option<u32> {
        self.quota.take_subscriber(broker, filter, most)
    }

    /// Takes a subscriber out of the count.
    pub fn give_subscriber(&mut self, broker: BrokerId, filter: Arc<str>) {
        self.quota.give_subscriber(broker, filter);
    }
}
