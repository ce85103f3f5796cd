//! Stores subscriptions in the session's shard, if the session may outlive its connection.

use std::collections::BTreeSet;
use std::sync::Arc;

use rookery_base::ids::Nonce;
use rookery_base::topics::ReadRights;
use rookery_shard::BY_USER;
use rookery_shard::worker_api::{Membership, Subscription, SubscriptionChanges};

use super::{ConnKey, Core, Effect};
use crate::core::clients::{Client, Persisting};
use crate::core::tenants::{Options, is_shared};
use crate::core::{Attempt, Principal};
use crate::mqtt::codec::{PacketId, QoS};
use crate::mqtt::session::Ending;

/// The client's read rights, if one of these subscriptions would bring forbidden messages into its session's queue.
fn exceeded_rights<'a>(client: &Client, mut subscriptions: impl Iterator<Item = (&'a str, u64)>) -> Option<ReadRights> {
    let acl = &client.admitted().acl;
    let are_exceeded = subscriptions.any(|(filter, options)| {
        Options::from_bits(options).qos != QoS::AtMostOnce
            && !is_shared(filter)
            && acl.hides_part_of(filter)
            && client.settings().queue_for(filter).is_none()
    });
    are_exceeded.then(|| acl.read_rights())
}

fn is_user(client: &Client) -> bool {
    matches!(client.admitted().principal, Principal::User(_))
}

/// Whether this client could repeat its stored `subscriptions` without changing anything in the shard. This is never true
/// in a hub, because the hub's API can change subscriptions directly in the shard.
pub(in crate::core) fn are_settled(client: &Client, subscriptions: &[Subscription]) -> bool {
    let marks = if is_user(client) { BY_USER } else { 0 };
    !client.settings().is_hub
        && subscriptions.iter().all(|(_, options)| options & (BY_USER | Options::UNREAD) == marks)
        && exceeded_rights(client, subscriptions.iter().map(|(filter, options)| (&**filter, *options))).is_none()
}

impl Core {
    /// Whether a SUBSCRIBE has left the session as its shard has it. Most clients repeat their subscriptions after each
    /// CONNECT. `filters` and `reads` are as for [`Core::persist`].
    pub(super) fn is_stored_already(
        &self,
        key: ConnKey,
        filters: &[(Arc<str>, Option<u64>)],
        reads: &[(usize, Arc<str>)],
    ) -> bool {
        let Some(client) = self.clients.served(key).filter(|client| client.has_settled_subscriptions) else {
            return false;
        };
        let tenant = &self.tenants[client.tenant()];
        let is_unchanged = |(filter, before): &(Arc<str>, Option<u64>)| {
            // Other shards store the members of shared subscriptions and queues.
            !is_shared(filter)
                && client.settings().queue_for(filter).is_none()
                && tenant.options(key, filter).map(Options::to_bits) == *before
        };
        // The shard would have to remember that these messages are owed.
        let brings_retained = |(_, filter): &(usize, Arc<str>)| {
            tenant.options(key, filter).is_some_and(|options| options.qos != QoS::AtMostOnce)
                && self.may_have_retained(client.broker(), filter)
        };
        filters.iter().all(is_unchanged) && !reads.iter().any(brings_retained)
    }

    /// Sends the current subscriptions to `filters` to the session's shard, if the session may outlive its connection.
    /// Each comes with the options that it gets back if the shard refuses. Returns whether the answer to `packet_id` must
    /// wait for the shard. `reads`: the filters that bring retained messages.
    pub(super) fn persist(
        &mut self,
        key: ConnKey,
        packet_id: PacketId,
        filters: Vec<(Arc<str>, Option<u64>)>,
        reads: &[(usize, Arc<str>)],
        out: &mut Vec<Effect>,
    ) -> bool {
        let Some(client) = self.clients.active(key) else { return false };
        if client.durable().is_none() || filters.is_empty() {
            return false;
        }
        let token = self.barriers.next_token();
        let names = filters.iter().map(|(filter, _)| filter.clone()).collect();
        client.has_settled_subscriptions = false;
        client.begin_persisting(Persisting { token, packet_id, filters });
        out.extend(self.changes_for_shard(key, token, names, reads));
        true
    }

    fn changes_for_shard(
        &self,
        key: ConnKey,
        token: u64,
        filters: Vec<Arc<str>>,
        reads: &[(usize, Arc<str>)],
    ) -> Option<Effect> {
        let client = self.clients.served(key)?;
        let tenant = &self.tenants[client.tenant()];
        let reads = BTreeSet::from_iter(reads.iter().map(|(_, it)| it).chain(client.reads_after_suback()));
        let bits = |filter: &Arc<str>| {
            let options = tenant.options(key, filter)?;
            // If this connection ends before they are queued, the next one reads them.
            let is_queued = client.session().feed().is_some() && options.qos != QoS::AtMostOnce;
            let is_unread = is_queued && (reads.contains(filter) || client.is_reading(filter));
            let unread = if is_unread { Options::UNREAD } else { 0 };
            let by_user = if is_user(client) { BY_USER } else { 0 };
            Some(options.to_bits() | unread | by_user)
        };
        let changes: Vec<_> = filters.into_iter().map(|filter| (filter.clone(), bits(&filter))).collect();
        let membership = |(filter, options): &(Arc<str>, Option<u64>)| {
            let session = client.session_name().filter(|_| is_shared(filter))?;
            let group = tenant.find_group(filter).and_then(|group| tenant.group_at(group));
            let has_others = group
                .is_some_and(|it| it.routes().next().is_some() || it.members(false).any(|(other, _)| other != key));
            let joins = options.is_some_and(|options| Options::from_bits(options).qos != QoS::AtMostOnce);
            Some((filter.clone(), Membership { client: client.id().clone(), session, joins, has_others }))
        };
        let shares = changes.iter().filter_map(membership).collect();
        let rights = exceeded_rights(client, changes.iter().filter_map(|(filter, it)| Some((&**filter, (*it)?))));
        Some(Effect::Persist(SubscriptionChanges {
            broker: client.broker(),
            client: client.id().clone(),
            epoch: client.epoch(),
            nonce: client.nonce(),
            token,
            changes,
            shares,
            owner: client.admitted().ownership.owner,
            rights,
        }))
    }

    /// Sends the rights of a resuming client to the shard, if its `subscriptions` exceed them. Unless the client is a user, the
    /// subscriptions also lose [`BY_USER`]. Returns whether CONNACK must wait for the shard.
    pub(in crate::core) fn persist_rights(
        &mut self,
        key: ConnKey,
        subscriptions: &[Subscription],
        out: &mut Vec<Effect>,
    ) -> bool {
        let Some(resuming) = self.clients.resuming(key) else { return false };
        let client = resuming.client_mut();
        let rights = exceeded_rights(client, subscriptions.iter().map(|(filter, options)| (&**filter, *options)));
        let inherited = subscriptions.iter().filter(|(_, options)| options & BY_USER != 0 && !is_user(client));
        let changes = Vec::from_iter(inherited.map(|(filter, options)| (filter.clone(), Some(options & !BY_USER))));
        if rights.is_none() && changes.is_empty() {
            return false;
        }
        out.push(Effect::Persist(SubscriptionChanges {
            broker: client.broker(),
            client: client.id().clone(),
            epoch: client.epoch(),
            nonce: client.nonce(),
            token: self.barriers.next_token(),
            changes,
            shares: Vec::new(),
            owner: None,
            rights,
        }));
        true
    }

    /// The shard has answered [`Core::persist`]. If it has not stored the changes, `stored` is the reason code for
    /// SUBACK.
    pub(in crate::core) fn on_persisted(
        &mut self,
        nonce: Nonce,
        token: u64,
        stored: Result<(), Ending>,
        out: &mut Vec<Effect>,
    ) {
        // The client may be gone by now.
        let Some(key) = self.clients.by_claim(nonce) else { return };
        let Some(client) = self.clients.active(key) else { return };
        let Some(Persisting { packet_id, filters, .. }) = client.persisted(token) else { return };
        let mut refused = false;
        let due = client.advance_answer(packet_id, |answer| {
            refused = stored.is_err() && !answer.unsubscribe;
            if let Err(why) = stored {
                let granted = answer.reasons.iter_mut().filter(|reason| !reason.is_error());
                granted.for_each(|reason| *reason = why.reason);
            }
        });
        self.clients.resume(key);
        if let Some(why) = stored.err().filter(|_| refused) {
            filters.iter().for_each(|(filter, _)| self.note_refusal(key, Attempt::Subscribe, why, filter));
            self.undo_subscribe(key, filters, out);
        }
        if let Some(due) = due {
            self.answer_if_due(key, due);
        }
    }

    /// SUBACK refuses these filters.
    fn undo_subscribe(&mut self, key: ConnKey, filters: Vec<(Arc<str>, Option<u64>)>, out: &mut Vec<Effect>) {
        for (filter, before) in &filters {
            self.restore_subscription(key, filter, before.map(Options::from_bits), out);
        }
        // The shard may have stored some of them anyway.
        self.persist_unawaited(key, filters.into_iter().map(|(filter, _)| filter).collect(), out);
    }

    /// As [`Core::persist`], but nobody waits for the answer. If the shard does not store the changes, the session's
    /// next connection has the subscriptions as they were.
    pub(in crate::core) fn persist_unawaited(&mut self, key: ConnKey, filters: Vec<Arc<str>>, out: &mut Vec<Effect>) {
        if let Some(client) = self.clients.active(key).filter(|it| it.durable().is_some() && !filters.is_empty()) {
            client.has_settled_subscriptions = false;
            let token = self.barriers.next_token();
            out.extend(self.changes_for_shard(key, token, filters, &[]));
        }
    }
}
