//! The connections of a worker, by slot.
//!
//! Most connections of a fleet do nothing between two ticks, and reading each would cost several cache misses. So a tick
//! marks such a connection as *idle*, and later ticks read only the mark. Every mutable access removes it.

use rookery_base::clock::{Moment, UnixMillis};
use slab::Slab;

use super::connection::{Conn, Phase};
use super::deadlines::longest_wait;
use crate::core::keys::TenantIndex;

#[derive(Debug, Default)]
pub(super) struct Table {
    slots: Slab<Conn>,
    /// For each slot that was ever used.
    marks: Vec<Mark>,
}

#[derive(Clone, Copy, Debug)]
enum Mark {
    Vacant,
    Busy,
    Idle(Idle),
}

/// What ticks need to know of an idle connection. Its times are rounded down to seconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Idle {
    /// The end of its keep-alive, or of its wait for a turn to connect.
    deadline: u32,
    credential_ends: u32,
    tenant: u32,
    kept_bytes: u32,
}

impl Idle {
    /// `None` if the connection has anything buffered, or waits for anything but its client or its turn to connect.
    pub fn of(conn: &Conn) -> Option<Self> {
        let seconds = |end: Option<u64>| end.and_then(|end| u32::try_from(end).ok()).unwrap_or(u32::MAX);
        if let Phase::Queued(queued) = &conn.phase {
            let deadline = seconds(Some((queued.since + longest_wait(conn)).0.as_secs()));
            // A tick has to note its epoch first.
            return queued.epoch.map(|_| Self { deadline, credential_ends: u32::MAX, tenant: 0, kept_bytes: 0 });
        }
        let client = conn.idle_client()?;
        Some(Self {
            deadline: seconds(client.session().keep_alive_ends().map(|end| end.0.as_secs())),
            credential_ends: seconds(client.admitted().expires.map(|end| end.0 / 1000)),
            tenant: client.tenant().try_into().ok()?,
            kept_bytes: client.kept_bytes().try_into().ok()?,
        })
    }
}

impl Table {
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// The slot that [`Table::insert`] takes next.
    pub fn vacant_key(&self) -> usize {
        self.slots.vacant_key()
    }

    pub fn insert(&mut self, conn: Conn) {
        match self.marks.get_mut(self.slots.insert(conn)) {
            Some(mark) => *mark = Mark::Busy,
            None => self.marks.push(Mark::Busy),
        }
    }

    pub fn remove(&mut self, slot: usize) -> Conn {
        self.marks[slot] = Mark::Vacant;
        self.slots.remove(slot)
    }

    #[inline]
    pub fn get(&self, slot: usize) -> Option<&Conn> {
        self.slots.get(slot)
    }

    #[inline]
    pub fn get_mut(&mut self, slot: usize) -> Option<&mut Conn> {
        let conn = self.slots.get_mut(slot)?;
        *self.marks.get_mut(slot)? = Mark::Busy;
        Some(conn)
    }

    pub fn iter(&self) -> impl Iterator<Item = (usize, &Conn)> {
        self.slots.iter()
    }

    /// Calls `each` for the connections that are not marked as idle.
    pub fn for_each_busy(&mut self, mut each: impl FnMut(&mut Conn)) {
        self.mark_idle(|conn| {
            each(conn);
            None
        });
    }

    /// As [`Table::for_each_busy`], and sets the marks that `each` returns.
    pub fn mark_idle(&mut self, mut each: impl FnMut(&mut Conn) -> Option<Idle>) {
        for (slot, mark) in self.marks.iter_mut().enumerate().filter(|(_, mark)| matches!(mark, Mark::Busy)) {
            *mark = each(&mut self.slots[slot]).map_or(Mark::Busy, Mark::Idle);
        }
    }

    /// Removes the marks of connections whose deadline may have passed, or whose credential may have expired.
    pub fn unmark_due(&mut self, now: Moment, wall: UnixMillis) {
        let (now, wall) = (now.0.as_secs(), wall.0 / 1000);
        self.unmark(|idle| now >= idle.deadline.into() || wall >= idle.credential_ends.into());
    }

    pub fn unmark_all(&mut self) {
        self.unmark(|_| true);
    }

    fn unmark(&mut self, which: impl Fn(&Idle) -> bool) {
        for mark in self.marks.iter_mut().filter(|mark| matches!(mark, Mark::Idle(idle) if which(idle))) {
            *mark = Mark::Busy;
        }
    }

    /// The tenants of the marked connections that have a session or a large will, and the bytes of those.
    pub fn kept_by_idle(&self) -> impl Iterator<Item = (TenantIndex, usize)> {
        self.marks.iter().filter_map(|mark| match mark {
            Mark::Idle(idle) if idle.kept_bytes > 0 => Some((idle.tenant as usize, idle.kept_bytes as usize)),
            _ => None,
        })
    }
}
