//! Keys by which the parts of a worker refer to connections, routes and tenants.

/// A connection of this worker. An old key matches nothing, even if its slot is used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnKey {
    /// Slot in the worker's table.
    pub index: u32,
    /// Different for each connection that has used the slot.
    pub generation: u32,
}

/// A [parked](super::Core::park) client of this worker. An old key matches nothing, even if its slot is used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParkedKey {
    /// Slot among the parked clients.
    pub index: u32,
    /// Different for each client that has used the slot.
    pub generation: u32,
}

/// A route's index in the worker's table, with [`TO_SHARD`] if it leads to a shard.
pub type RouteIndex = u16;

/// Marks the routes to shards, so that the index of subscriptions need not store what a route leads to.
pub const TO_SHARD: RouteIndex = 1 << 15;

/// Marks the routes that stand for a shard's full queues. Nothing is sent on them.
pub const TO_FULL_QUEUES: RouteIndex = 1 << 14;

/// Marks the routes that stand for a shard's [fan-out](rookery_shard::worker_api::Holder::Fanout). Nothing is sent on them.
pub const TO_FANOUT: RouteIndex = TO_SHARD | TO_FULL_QUEUES;

/// In place of a route: what publishers wait for while they cannot know which shards need their messages.
pub const FOR_SHARDS: RouteIndex = RouteIndex::MAX;

/// In place of a route: what clients wait for at a gate.
pub const FOR_TURN: RouteIndex = RouteIndex::MAX - 1;

/// In place of a route: what publishers wait for while a route is stalled. They try again at the next tick.
pub const FOR_TICK: RouteIndex = RouteIndex::MAX - 2;

/// In place of a route: what a client whose socket is gone waits for, at the gate for disconnects.
pub const FOR_END: RouteIndex = RouteIndex::MAX - 3;

/// Routes in 8 bytes. With more than 64 routes, it may also contain some that were not added.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RouteSet(u64);

impl RouteSet {
    pub const NONE: Self = Self(0);

    pub fn with(self, routes: &[RouteIndex]) -> Self {
        Self(routes.iter().fold(self.0, |bits, route| bits | 1 << (route % 64)))
    }

    pub fn contains(self, route: RouteIndex) -> bool {
        self.with(&[route]) == self
    }
}

/// A tenant's index in the worker's table.
pub type TenantIndex = usize;
