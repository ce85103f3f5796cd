//! Applies the interest of other workers, nodes and shards.

use rookery_base::ids::GroupId;
use rookery_shard::worker_api::{Holder, InterestChange};

use super::{Core, Effect};
use crate::core::View;
use crate::core::keys::FOR_SHARDS;

/// A cache of matches up to this size is emptied within microseconds, bytes.
const SMALL_CACHE_BYTES: usize = 64 << 10;

impl Core {
    /// Applies changes of filters outside a step, if that is quick and they could be confirmed at once. Returns whether it did.
    pub fn apply_without_effects(&mut self, changes: &[InterestChange]) -> bool {
        let is_quick = |change: &InterestChange| {
            let InterestChange::Hashed { broker, .. } = change else { return false };
            self.tenants.find(*broker).is_none_or(|it| self.tenants[it].remembered_bytes() <= SMALL_CACHE_BYTES)
        };
        let applies = self.confirms_at_once() && self.feeds.unknown_shards().is_empty() && changes.iter().all(is_quick);
        if applies {
            self.apply_interest(changes);
        }
        applies
    }

    pub(in crate::core) fn on_interest(
        &mut self,
        token: u64,
        changes: &[InterestChange],
        view: &dyn View,
        out: &mut Vec<Effect>,
    ) {
        for change in changes {
            // Each incarnation of a peer begins with this change, and stays in its region.
            if let InterestChange::Clear { holder: holder @ Holder::Peer(node) } = *change {
                self.routes.set_distant(holder, view.is_in_other_region(node));
            }
        }
        self.apply_interest(changes);
        self.confirm_interest(token, changes, out);
    }

    pub(in crate::core) fn on_shard_filters(&mut self, shard: GroupId, changes: &[InterestChange]) {
        self.apply_interest(changes);
        let route = self.routes.to(Holder::Shard(shard));
        if self.feeds.unknown_shards().contains(&route) {
            self.feeds.know(route);
            self.clients.unblock(FOR_SHARDS);
        }
    }

    fn apply_interest(&mut self, changes: &[InterestChange]) {
        let own = Holder::Worker(self.worker);
        for change in changes {
            match change {
                InterestChange::Add { holder, .. } | InterestChange::Remove { holder, .. } if *holder == own => {}
                InterestChange::Hashed { broker, filters, .. } => {
                    let tenant = self.tenants.of(*broker);
                    self.tenants[tenant]
                        .set_fingerprints(filters, |holder| (holder != own).then(|| self.routes.to(holder)));
                    self.tenants.drop_idle(tenant);
                }
                InterestChange::Add { holder, broker, filter, need } => {
                    let route = self.routes.to(*holder);
                    let tenant = self.tenants.of(*broker);
                    self.tenants[tenant].add_route(route, filter, *need);
                }
                InterestChange::Remove { holder, broker, filter } => {
                    let route = self.routes.to(*holder);
                    if let Some(tenant) = self.tenants.find(*broker) {
                        self.tenants[tenant].remove_route(route, filter);
                        self.tenants.drop_idle(tenant);
                    }
                }
                InterestChange::Clear { holder } | InterestChange::Replace { holder } => self.clear_interest(*holder),
            }
        }
    }

    /// Removes the filters of `holder` that are kept as text.
    pub(in crate::core) fn clear_interest(&mut self, holder: Holder) {
        let route = self.routes.to(holder);
        self.tenants.clear_route(route);
    }

    /// This worker knows the interest of all live nodes, so clients may publish.
    pub(in crate::core) fn on_interest_complete(&mut self) {
        self.interest_complete = true;
        self.clients.resume_all();
    }
}
