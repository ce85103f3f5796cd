//! The settings of named queues.

use super::*;
use crate::resources::queues::actions::{create, update};

pub(super) fn jobs() -> admin::CreateQueueRequest {
    let (namespace, broker, name, filter) = ("demo".into(), "hello".into(), "jobs".into(), "jobs/#".into());
    admin::CreateQueueRequest { namespace, broker, name, filter, ..<_>::default() }
}

fn change() -> admin::UpdateQueueRequest {
    let admin::CreateQueueRequest { namespace, broker, name, .. } = jobs();
    admin::UpdateQueueRequest { namespace, broker, name, ..<_>::default() }
}

fn options(queue: &admin::Queue) -> (u32, u32, bool, &str, bool) {
    (queue.ack_timeout_s, queue.max_deliveries, queue.retry_on_error, &queue.when_full, queue.replay_only)
}

#[tokio::test]
async fn an_update_changes_what_it_names_and_can_switch_each_option_off() {
    let world = World::with_broker().await;
    let request = admin::CreateQueueRequest {
        keep_s: 60,
        ack_timeout_s: 30,
        max_deliveries: 5,
        retry_on_error: true,
        when_full: "refuse".into(),
        ..jobs()
    };
    let created = world.call(&world.token).run(create, request).await.unwrap();
    assert_eq!(options(&created), (30, 5, true, "refuse", false));

    let run = async |request| world.call(&world.token).run(update, request).await;
    let waited = world.others.waited.load(Ordering::Relaxed);
    let larger = run(admin::UpdateQueueRequest { keep_s: Some(90), partition_bytes: Some(4096), ..change() }).await;
    let larger = larger.unwrap();
    assert_eq!((larger.keep_s, larger.partition_bytes, options(&larger)), (90, 4096, options(&created)));
    assert_eq!(world.others.waited.load(Ordering::Relaxed), waited + 1);

    let off = admin::UpdateQueueRequest {
        ack_timeout_s: Some(0),
        max_deliveries: Some(0),
        retry_on_error: Some(false),
        when_full: "broker".into(),
        replay_only: Some(true),
        ..change()
    };
    assert_eq!(options(&run(off).await.unwrap()), (0, 0, false, "broker", true));

    for (wrong, field) in [
        (admin::UpdateQueueRequest { max_deliveries: Some(3), ..change() }, "replay_only"),
        (admin::UpdateQueueRequest { keep_s: Some(0), ..change() }, "keep_s"),
        (admin::UpdateQueueRequest { ack_timeout_s: Some(u32::MAX), ..change() }, "ack_timeout_s"),
        (admin::UpdateQueueRequest { max_deliveries: Some(u32::MAX), ..change() }, "max_deliveries"),
        (admin::UpdateQueueRequest { partition_bytes: Some(1), ..change() }, "partition_bytes"),
        (admin::UpdateQueueRequest { when_full: "explode".into(), ..change() }, "when_full"),
        (change(), "nothing"),
    ] {
        let refused = run(wrong).await.unwrap_err();
        assert!(refused.kind == ApiErrorKind::Invalid && refused.message.starts_with(field), "{refused:?}");
    }
    assert_eq!(world.metadata.view().queues_by_broker().next().unwrap()[0].updates, 2);
}

#[tokio::test]
async fn replays_need_a_retention_period_from_the_start() {
    let world = World::with_broker().await;
    let replay_only = admin::CreateQueueRequest { replay_only: true, ..jobs() };
    assert!(world.call(&world.token).run(create, replay_only).await.unwrap_err().message.starts_with("replay_only"));
    world.call(&world.token).run(create, jobs()).await.unwrap();
    let keep = admin::UpdateQueueRequest { keep_s: Some(60), ..change() };
    assert!(world.call(&world.token).run(update, keep).await.unwrap_err().message.starts_with("keep_s"));
}

#[tokio::test]
async fn options_wait_for_the_upgrade_and_plain_queues_do_not() {
    let world = World::at_level(Level::QUEUES_IN_USE, BOUNDS, None).await;
    world.create_namespace("demo", "").await.unwrap();
    world.create_broker("demo", "hello").await.unwrap();
    let with_option = admin::CreateQueueRequest { max_deliveries: 3, ..jobs() };
    assert!(world.call(&world.token).run(create, with_option).await.is_err());
    world.call(&world.token).run(create, jobs()).await.unwrap();
    let larger = admin::UpdateQueueRequest { partition_bytes: Some(4096), ..change() };
    assert!(world.call(&world.token).run(update, larger).await.is_err());
}
