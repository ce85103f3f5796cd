//! The limit on a filter's subscribers in the whole cluster.
//!
//! A new subscriber is first counted on this node, and then the other nodes are asked for their counts. So if two
//! clients subscribe at the same moment, at least one of the two nodes counts both. Perhaps both are refused, but the
//! limit is never exceeded.

use std::sync::Arc;

use super::{ConnKey, Core, Effect};
use crate::core::clients::{Client, Counting};
use crate::core::tenants::Tenants;
use crate::mqtt::codec::{ReasonCode, Subscribe};

impl Core {
    /// Counts the client for its new subscriptions. Performs the SUBSCRIBE once the other nodes' counts are known, if
    /// these are needed.
    pub(super) fn count_and_subscribe(&mut self, key: ConnKey, subscribe: Subscribe, out: &mut Vec<Effect>) {
        let Some(client) = self.clients.active(key) else { return };
        let (broker, most) = (client.broker(), client.settings().subscribers_per_filter);
        let mut counted = Vec::new();
        for wanted in subscribe.filters.iter().filter(|_| most != 0) {
            if client.is_uncounted(&wanted.filter) && client.may_have(wanted) == Ok(false) {
                let filter: Arc<str> = wanted.filter.as_str().into();
                if let Some(here) = self.tenants.take_subscriber(broker, filter.clone(), most) {
                    client.count_for(filter.clone());
                    counted.push((filter, here));
                }
            }
        }
        if counted.is_empty() {
            return self.subscribe(key, &subscribe, ReasonCode::QUOTA_EXCEEDED, out);
        }
        let filters = counted.iter().map(|(filter, _)| filter.clone()).collect();
        client.begin_counting(Counting { subscribe, counted });
        out.push(Effect::CountSubscribers { conn: key, broker, filters });
    }

    /// The numbers of subscribers at all other nodes; `None` if a live node did not answer.
    pub(in crate::core) fn on_counted(&mut self, key: ConnKey, elsewhere: Option<&[u32]>, out: &mut Vec<Effect>) {
        // The client may be gone by now.
        let Some(client) = self.clients.active(key) else { return };
        let Some(counting) = client.take_counting() else { return };
        let (broker, most) = (client.broker(), client.settings().subscribers_per_filter);
        for (at, (filter, here)) in counting.counted.iter().enumerate() {
            let others = elsewhere.map_or(u32::MAX, |counts| counts.get(at).copied().unwrap_or(0));
            if most != 0 && here.saturating_add(others) > most {
                uncount(&mut self.tenants, client, filter);
            }
        }
        let why = match elsewhere {
            Some(_) => ReasonCode::QUOTA_EXCEEDED,
            None => {
                self.stats.barrier_timeouts += 1;
                tracing::warn!(%broker, "not every live node said in time how many subscribers a filter has");
                ReasonCode::IMPLEMENTATION_SPECIFIC
            }
        };
        self.subscribe(key, &counting.subscribe, why, out);
        if let Some(client) = self.clients.active(key) {
            uncount_unsubscribed(&mut self.tenants, client, &counting);
        }
        self.clients.resume(key);
    }

    /// A connection has ended: takes its client out of all counts.
    pub(super) fn uncount_all(&mut self, client: &Client) {
        for filter in client.counted_for() {
            self.tenants.give_subscriber(client.broker(), filter.clone());
        }
    }

    /// Counts a subscription of a session that is resumed. The limit does not apply, because the subscription was
    /// granted before.
    pub(in crate::core) fn count_resumed(&mut self, key: ConnKey, filter: &Arc<str>) {
        let Some(resuming) = self.clients.resuming(key) else { return };
        let client = resuming.client_mut();
        if client.is_uncounted(filter) {
            client.count_for(filter.clone());
            self.tenants.take_subscriber(client.broker(), filter.clone(), 0);
        }
    }
}

fn uncount(tenants: &mut Tenants, client: &mut Client, filter: &str) {
    if let Some(filter) = client.uncount_for(filter) {
        tenants.give_subscriber(client.broker(), filter);
    }
}

/// Takes the client out of the counts of filters for which the subscription was refused.
fn uncount_unsubscribed(tenants: &mut Tenants, client: &mut Client, counting: &Counting) {
    for (filter, _) in &counting.counted {
        if !client.has_filter(filter) {
            uncount(tenants, client, filter);
        }
    }
}
