//! A worker's version of the fingerprints of a tenant's filters, with the routes to their holders.

use std::sync::Arc;

use rookery_base::topics::Fingerprints;
use rookery_shard::worker_api::{Holder, Need};

use crate::core::keys::RouteIndex;

#[derive(Debug)]
pub(super) struct Elsewhere {
    filters: Fingerprints<(Holder, Need)>,
    /// For each of their keys.
    routes: Vec<Option<(RouteIndex, Need)>>,
}

impl Elsewhere {
    /// The version after `before`. `None` if no holder of a filter has a route.
    pub(super) fn next(
        before: Option<Self>,
        filters: &Fingerprints<(Holder, Need)>,
        mut route_to: impl FnMut(Holder) -> Option<RouteIndex>,
    ) -> Option<Self> {
        let routes = match before {
            Some(before) if Arc::ptr_eq(before.filters.keys(), filters.keys()) => before.routes,
            _ => filters
                .keys()
                .iter()
                .map(|key| key.and_then(|(holder, need)| Some((route_to(holder)?, need))))
                .collect(),
        };
        routes.iter().any(Option::is_some).then(|| Self { filters: filters.clone(), routes })
    }

    /// Adds the routes for `topic` to those of their need. Returns the steps of the look-up.
    pub(super) fn find(&self, topic: &str, by_need: &mut [Vec<RouteIndex>]) -> usize {
        self.filters.for_each_match(topic, |key| {
            if let Some((route, need)) = self.routes[key] {
                by_need[need as usize].push(route);
            }
        })
    }
}
