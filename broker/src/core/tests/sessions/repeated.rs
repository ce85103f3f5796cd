//! Tests when a repeated SUBSCRIBE needs a commit, and when the worker can answer it at once.

use rookery_base::ids::SessionId;
use rookery_shard::BY_USER;
use rookery_shard::worker_api::{QueueState, SessionGrant};
use rookery_storage::retained::Page;

use super::super::retained::{three, world};
use super::*;
use crate::core::tenants::Options;

/// The options of a subscription with QoS 1.
const QOS_1: u64 = 1;

/// Resumes a session with one subscription.
fn resumed(w: &mut World, admitted: Admitted, (filter, options): (&str, u64), is_announced: bool) -> ConnKey {
    let (conn, ClaimRequest { nonce, .. }) = w.until_claim(admitted, durable(false));
    let session = Some(SessionGrant { id: SessionId(1), present: true, home: None });
    w.step(Input::Claim(ClaimEvent::Granted { broker: B, client: "s".into(), nonce, epoch: Epoch(2), session }));
    let (subscriptions, queue) = (vec![(filter.into(), options)], QueueState::default().into());
    let effects = w.step(Input::Claim(ClaimEvent::Resumed { nonce, subscriptions, queue, is_announced }));
    let [Effect::Subscribe { token, .. }] = effects[..] else { panic!("{effects:?}") };
    w.step(Input::Barrier { token, seen: true });
    assert_eq!(got(w, conn), ["session present"]);
    conn
}

fn needs_commit(w: &mut World, conn: ConnKey, filter: &str, qos: QoS) -> bool {
    w.subscribe(conn, filter, qos).iter().any(|effect| matches!(effect, Effect::Persist(_)))
}

/// Whether the session needs a commit to repeat its subscription with QoS 1.
fn repetition_needs_commit(admitted: Admitted, subscription: (&str, u64), is_announced: bool) -> bool {
    let mut w = world(three());
    let conn = resumed(&mut w, admitted, subscription, is_announced);
    needs_commit(&mut w, conn, subscription.0, AtLeastOnce)
}

#[test]
fn an_unchanged_subscription_costs_the_shard_nothing() {
    let mut w = world(three());
    let conn = resumed(&mut w, World::admitted("s"), ("t", QOS_1), true);
    assert_eq!(w.subscribe(conn, "t", AtLeastOnce), []);
    assert_eq!(got(&mut w, conn), ["suback"]);
    // The store may get a retained message that this client has just published.
    assert!(w.flush().iter().any(|effect| matches!(effect, Effect::ReadRetained { .. })));
    assert_eq!(w.step(Input::Retained { conn, filter: "t", page: Page::default() }), []);
    assert_eq!(w.flush(), []);
}

#[test]
fn p8_a_repetition_waits_for_the_shard_if_a_node_may_lack_the_filter() {
    assert!(repetition_needs_commit(World::admitted("s"), ("t", QOS_1), false));
}

#[test]
fn a_repetition_is_committed_if_retained_messages_may_be_owed() {
    assert!(repetition_needs_commit(World::admitted("s"), ("retained", QOS_1), true));
    assert!(repetition_needs_commit(World::admitted("s"), ("t", QOS_1 | Options::UNREAD), true));
    let mut w = world(three());
    w.core.retention.set_complete(false);
    let conn = resumed(&mut w, World::admitted("s"), ("t", QOS_1), true);
    assert!(needs_commit(&mut w, conn, "t", AtLeastOnce));
}

#[test]
fn a_repetition_is_committed_if_it_changes_what_the_shards_have() {
    let user = || Admitted { principal: Principal::User(1), ..World::admitted("s") };
    assert!(!repetition_needs_commit(user(), ("t", QOS_1 | BY_USER), true));
    assert!(repetition_needs_commit(user(), ("t", QOS_1), true));
    assert!(repetition_needs_commit(World::admitted("s"), ("t", 2), true));
    assert!(repetition_needs_commit(World::admitted("s"), ("$share/g/t", QOS_1), true));
    let settings = Arc::new(Settings { is_hub: true, ..Settings::default() });
    assert!(repetition_needs_commit(Admitted { settings, ..World::admitted("s") }, ("t", QOS_1), true));
}

#[test]
fn a_repetition_is_committed_after_any_change_on_this_connection() {
    let mut w = world(three());
    let (conn, _) = first(&mut w);
    subscribe(&mut w, conn, "t", AtMostOnce);
    let (conn, _) = resume(&mut w);
    assert!(!needs_commit(&mut w, conn, "t", AtMostOnce));
    assert_eq!(got(&mut w, conn), ["suback"]);
    subscribe(&mut w, conn, "u", AtMostOnce);
    assert!(needs_commit(&mut w, conn, "u", AtMostOnce));
}
