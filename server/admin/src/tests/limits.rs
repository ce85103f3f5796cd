//! A value of a limit is in force, or it is refused.

use rookery_metadata::{BrokerLimits, BrokerPatch};

use super::*;

const U16: u64 = u16::MAX as u64;
const I64: u64 = i64::MAX as u64;
const U32: u64 = u32::MAX as u64;

/// Each limit that is a number, whether it can be 0, and its maximum.
const LIMITS: [(&str, bool, u64); 27] = [
    ("packet_bytes", false, 16 << 20),
    ("client_id_bytes", false, 1024),
    ("username_bytes", true, U16),
    ("topic_bytes", false, U16),
    ("topic_slashes", true, U16),
    ("receive_maximum", false, U16),
    ("inflight_maximum", false, U16),
    ("topic_alias_maximum", true, U16),
    ("keep_alive_max_s", true, U16),
    ("keep_alive_min_s", true, U16),
    ("session_expiry_max_s", true, U32),
    ("packets_per_s", true, U32),
    ("bytes_per_s", true, U32),
    ("queue_messages", true, U32),
    ("queue_bytes", true, I64),
    ("subscriptions_per_client", true, U32),
    ("subscribers_per_filter", true, U32),
    ("connections_per_node", true, U32),
    ("retained_messages", true, 10_000_000),
    ("retained_bytes", true, 16 << 30),
    ("publishes_per_s", true, U32),
    ("max_qos", true, 2),
    ("sessions", true, U32),
    ("session_filter_bytes", true, I64),
    ("queue_age_s", true, U32),
    ("queued_messages", true, I64),
    ("queued_bytes", true, I64),
];

impl World {
    async fn set_limits(&self, limits: impl IntoIterator<Item = (String, String)>) -> Result<admin::Broker, Status> {
        let (namespace, broker, limits) = ("demo".into(), "hello".into(), limits.into_iter().collect());
        let update = admin::UpdateBrokerRequest { namespace, broker, limits, ..<_>::default() };
        self.brokers().update(self.ask(update)).await.map(tonic::Response::into_inner)
    }
}

#[tokio::test]
async fn each_limit_at_zero_at_its_maximum_and_above() {
    let numbers = BrokerLimits::default().entries().into_iter().filter(|limit| limit.words.is_empty());
    assert_eq!(numbers.count(), LIMITS.len(), "a limit is missing in the table");
    let world = World::with_broker().await;
    for (key, may_be_zero, most) in LIMITS {
        for (value, accepted) in [(0, may_be_zero), (most, true), (most + 1, false)] {
            match world.set_limits([(key.to_owned(), value.to_string())]).await {
                Ok(broker) => assert!(accepted && broker.limits[key] == value.to_string(), "{key}={value}"),
                Err(refused) => {
                    let says_range =
                        refused.message().starts_with(key) && refused.message().contains(&format!("to {most}"));
                    assert!(!accepted && says_range, "{key}={value}: {refused}");
                }
            }
        }
    }
}

/// Release 0.1.0 stored such values.
#[tokio::test]
async fn a_stored_limit_above_its_maximum_shows_what_is_in_force_and_hinders_no_update() {
    let world = World::with_broker().await;
    let id = world.metadata.view().find_broker("demo", "hello").unwrap().id;
    let limits = Some(BrokerLimits { retained_messages: u32::MAX, sessions: u32::MAX, ..<_>::default() });
    let store = CommandBody::UpdateBroker { id, patch: BrokerPatch { limits, ..<_>::default() } };
    world.metadata.propose(store).await.unwrap().1.into_result().unwrap();
    let broker = world.set_limits([("retain".to_owned(), "off".to_owned())]).await.unwrap();
    assert_eq!((&*broker.limits["retained_messages"], &*broker.limits["sessions"]), ("10000000", "4294967295"));
    assert_eq!(world.set_limits(broker.limits.clone()).await.unwrap().limits, broker.limits);
}

#[tokio::test]
async fn only_the_operator_allows_a_large_fleet() {
    let world = World::with_broker().await;
    let tenant = World::token_of(&world.metadata, Scope::Account(AccountId(1))).await;
    for (key, usual) in [("sessions", 1_000_000), ("session_filter_bytes", 1 << 30)] {
        for (value, refusal) in [(usual, None), (usual + 1, Some(Code::PermissionDenied))] {
            let (namespace, broker, limits) =
                ("demo".into(), "hello".into(), [(key.into(), format!("{value}"))].into());
            let update = admin::UpdateBrokerRequest { namespace, broker, limits, ..<_>::default() };
            assert_eq!(
                world.brokers().update(ask_as(&tenant, update)).await.err().map(|it| it.code()),
                refusal,
                "{key}"
            );
        }
    }
}
