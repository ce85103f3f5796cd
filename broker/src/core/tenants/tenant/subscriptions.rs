//! The subscriptions of a tenant's clients on this worker, and which of them other workers and nodes know.
//!
//! They are told of each pair of a filter and a [`Need`], and each pair has its own barrier.

use std::iter::successors;
use std::sync::Arc;

use rookery_shard::worker_api::Need;

use super::{Delivered, SYS, Subscriber, Tenant, is_shared, kept_bytes};
use crate::core::keys::ConnKey;
use crate::core::tenants::{Announcement, Member, Options};

/// Comes after the key of every connection.
const LAST: ConnKey = ConnKey { index: u32::MAX, generation: u32::MAX };

/// Why some workers or nodes may not know a filter of this worker's clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Untold {
    /// This barrier is open.
    Barrier(u64),
    /// The last barrier timed out. The next subscription tells the other workers and nodes again.
    TimedOut,
}

/// Whether other workers and nodes must be told of a new subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interest {
    /// All of them know the filter.
    Known,
    /// They are being told. Wait for this barrier.
    Pending(u64),
    /// They must be told. Begin this new barrier.
    New(u64),
}

impl Tenant {
    /// Adds or replaces a connection's subscription. If other workers and nodes must be told, `new_barrier` identifies
    /// the barrier. Also returns the need of the replaced subscription, if it was the last one with that need.
    pub fn subscribe(
        &mut self,
        conn: ConnKey,
        filter: &Arc<str>,
        (options, need): (Options, Need),
        new_barrier: u64,
    ) -> (Interest, Option<Need>) {
        let (first, replaced) = (!self.is_held(filter, need), self.take_subscription(conn, filter));
        self.index.insert(filter.clone(), Subscriber::Connection(need, conn), options);
        self.changed();
        if replaced.is_none() {
            self.count_subscriber(filter);
        }
        let ended = replaced.and_then(|(_, need)| self.forget_if_unheld(filter, need));
        (self.subscribed(filter, need, first, replaced.is_some(), new_barrier), ended)
    }

    fn count_subscriber(&mut self, filter: &Arc<str>) {
        let next = |after: Option<&Subscriber>| self.index.key_after(filter, after).copied();
        let is_connection = |it: &Subscriber| matches!(it, Subscriber::Connection(..));
        self.fanouts
            .subscribed(filter, || successors(next(None), |it| next(Some(it))).take_while(is_connection).count());
    }

    /// Takes the pending announcements of filters with many subscribers.
    pub fn take_announcements(&mut self) -> Vec<Announcement> {
        self.fanouts.take_announcements()
    }

    /// As [`Tenant::subscribe`], for a shared subscription, which needs [`Need::Acceptance`]. `client`: a hash of the
    /// client ID.
    pub fn join(&mut self, conn: ConnKey, client: u64, filter: &Arc<str>, options: Options, barrier: u64) -> Interest {
        let (first, group) = (!self.is_held(filter, Need::Acceptance), self.group(filter));
        let replaced = self.groups.join(group, conn, Member { client, options });
        self.subscribed(filter, Need::Acceptance, first, replaced, barrier)
    }

    /// Whether a client of this worker is subscribed to exactly this filter, with this need.
    fn is_held(&self, filter: &str, need: Need) -> bool {
        if let Some(group) = self.groups.find(filter).and_then(|group| self.groups.get(group)) {
            return group.has_members();
        }
        let before = Need::ALL.into_iter().rfind(|it| *it < need).map(|it| Subscriber::Connection(it, LAST));
        matches!(self.index.key_after(filter, before.as_ref()), Some(Subscriber::Connection(its, _)) if *its == need)
    }

    fn subscribed(&mut self, filter: &Arc<str>, need: Need, first: bool, replaced: bool, new_barrier: u64) -> Interest {
        if !replaced {
            self.subscriptions += 1;
            self.kept_bytes.filters += kept_bytes::of_subscription(filter);
            self.to_figures += u64::from(filter.starts_with(SYS));
            self.shared_subscriptions += u64::from(is_shared(filter));
        }
        let untold = &mut self.untold[need as usize];
        match untold.get(filter) {
            None if !first => Interest::Known,
            Some(Untold::Barrier(open)) => Interest::Pending(*open),
            None | Some(Untold::TimedOut) => {
                untold.insert(filter.clone(), Untold::Barrier(new_barrier));
                Interest::New(new_barrier)
            }
        }
    }

    /// Removes a connection's subscription. If no other subscription on this worker has the same filter and [`Need`],
    /// returns that need. Other workers and nodes must then be told.
    pub fn unsubscribe(&mut self, conn: ConnKey, filter: &str) -> Option<Need> {
        let need = if let Some(group) = self.groups.find(filter) {
            self.groups.leave(group, conn).then(|| self.forget_group(group))?;
            Need::Acceptance
        } else {
            let (_, need) = self.take_subscription(conn, filter)?;
            self.changed();
            self.fanouts.unsubscribed(filter);
            need
        };
        self.subscriptions -= 1;
        if self.subscriptions == 0 {
            // Releases may not reach this worker any more.
            self.delivered = Delivered::default();
        }
        self.kept_bytes.filters -= kept_bytes::of_subscription(filter);
        self.to_figures -= u64::from(filter.starts_with(SYS));
        self.shared_subscriptions -= u64::from(is_shared(filter));
        self.forget_if_unheld(filter, need)
    }

    /// Forgets the barrier, and returns `need`, if no subscription of the filter has that need any more.
    fn forget_if_unheld(&mut self, filter: &str, need: Need) -> Option<Need> {
        if self.is_held(filter, need) {
            return None;
        }
        self.untold[need as usize].remove(filter);
        Some(need)
    }

    /// Removes an ordinary subscription from the index.
    fn take_subscription(&mut self, conn: ConnKey, filter: &str) -> Option<(Options, Need)> {
        Need::ALL.into_iter().find_map(|it| Some((self.index.remove(filter, &Subscriber::Connection(it, conn))?, it)))
    }

    /// The options of a connection's subscription.
    pub fn options(&self, conn: ConnKey, filter: &str) -> Option<Options> {
        match self.groups.find(filter) {
            Some(group) => Some(self.groups.get(group)?.member(conn)?.options),
            None => Need::ALL.iter().find_map(|it| self.index.get(filter, &Subscriber::Connection(*it, conn))).copied(),
        }
    }

    /// The barrier `token` of `filter` ended. `seen`: all workers and live nodes know the filter. Returns `false` if
    /// the barrier is outdated, because its subscriptions have ended.
    pub fn barrier_ended(&mut self, filter: &Arc<str>, token: u64, seen: bool) -> bool {
        let Some(untold) = self.untold.iter_mut().find(|it| it.get(filter) == Some(&Untold::Barrier(token))) else {
            return false;
        };
        match seen {
            true => untold.remove(filter),
            false => untold.insert(filter.clone(), Untold::TimedOut),
        };
        true
    }
}
