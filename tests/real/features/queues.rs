//! Named queues: commands, rights, workers, replays and metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use rookery_base::clock::{Clock, SystemClock};
use rookery_broker::mqtt::codec::{QoS, ReasonCode};
use rookery_edge::client::{Client, ClientError, Event};
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::dev::until;
use crate::harness::{Running, connect, credentials, ended, get, next_message, start};

pub(super) async fn try_cli(cluster: &Running, words: &str) -> Result<Value, String> {
    let info = cluster.info();
    let broker = if words.starts_with("broker") { "" } else { "--broker " };
    let words = format!("{words} {broker}{} --namespace {} --output json", info.broker, info.namespace);
    let said = cluster.cli(1, &words.split(' ').collect::<Vec<_>>()).await.map_err(|error| error.to_string())?;
    Ok(serde_json::from_str(&said).expect("JSON"))
}

pub(super) async fn cli(cluster: &Running, words: &str) -> Value {
    try_cli(cluster, words).await.expect("succeeds")
}

/// A metric of the queue `jobs`, summed over its partitions.
async fn metric(cluster: &Running, name: &str) -> f64 {
    let page = get(&cluster.info().node(1).http, "/metrics").await.expect("has metrics");
    let name = format!("rookery_queue_{name}{{");
    let lines = page.lines().filter(|line| line.starts_with(&name) && line.contains("\"jobs\""));
    lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).reduce(|a, b| a + b).expect("such a metric")
}

async fn subscribe(client: &mut Client, filter: &str) -> ReasonCode {
    match client.subscribe(&[(filter, QoS::AtLeastOnce)]).await {
        Ok(reasons) => reasons[0],
        Err(ClientError::Failed { reason, .. }) => reason,
        Err(error) => panic!("{error}"),
    }
}

/// The payloads of so many replayed messages, by partition and position.
async fn replay(client: &mut Client, from: &str, count: usize) -> BTreeMap<(u64, u64), String> {
    let (filter, mut got) = (format!("$replay/jobs/{from}"), BTreeMap::new());
    assert!(!subscribe(client, &filter).await.is_error());
    while got.len() < count {
        let Event::Message(message) = client.next().await.expect("the connection holds") else { continue };
        let number = |name| message.properties.user_properties.iter().find(|it| it.0 == name)?.1.parse().ok();
        let place = number("rookery-partition").zip(number("rookery-position")).expect("it names its place");
        assert_eq!(got.insert(place, String::from_utf8_lossy(&message.payload).into_owned()), None);
    }
    client.unsubscribe(&[&filter]).await.expect("is answered");
    got
}

#[tokio::test]
async fn a_queue_is_created_worked_off_replayed_purged_and_deleted() {
    let cluster = start(1).await;
    for (wrong, why) in [("$SYS/#", "not queued"), ("$queue/a", "another queue"), ("a --partitions 17", "1 to 16")] {
        let refused = try_cli(&cluster, &format!("queue create jobs --filter {wrong}")).await.expect_err("is refused");
        assert!(refused.contains(why), "{refused}");
    }
    let made = cli(&cluster, "queue create jobs --filter jobs/# --keep 7d --partitions 3").await;
    assert_eq!(
        (&made["state"], &made["keep_s"], &made["next_positions"]),
        (&json!("ready"), &json!(604_800), &json!([0, 0, 0]))
    );
    assert!(try_cli(&cluster, "queue create jobs --filter a").await.expect_err("is taken").contains("already"));

    let [first, second] = credentials(&cluster).try_into().expect("dev issues two credentials");
    let (mut publisher, mut reader) = (connect(&cluster, 1, &first).await, connect(&cluster, 1, &second).await);
    let mut publish = async |numbers: std::ops::Range<u32>| {
        for n in numbers {
            let reason =
                publisher.publish(&format!("jobs/{}", n % 7), format!("{n:02}"), QoS::AtLeastOnce, false).await;
            assert_eq!(reason.expect("is answered"), ReasonCode::SUCCESS);
        }
    };
    publish(0..20).await;
    let described = cli(&cluster, "queue describe jobs").await;
    let positions = described["next_positions"].to_string();
    let time = OffsetDateTime::UNIX_EPOCH + Duration::from_millis(SystemClock.wall().0);
    assert_eq!(cli(&cluster, "queue list").await[0]["messages"], 20);
    publish(20..30).await;

    let all = replay(&mut reader, "first", 30).await;
    let later = BTreeMap::from_iter(all.into_iter().filter(|(_, payload)| payload.as_str() >= "20"));
    assert_eq!(replay(&mut reader, positions.trim_matches(['[', ']']), 10).await, later);
    assert_eq!(replay(&mut reader, &time.format(&Rfc3339).expect("is written"), 10).await, later);
    for wrong in ["$queue/other", "$replay/jobs", "$replay/jobs/1,2", "$replay/jobs/yesterday"] {
        assert_eq!(subscribe(&mut reader, wrong).await, ReasonCode::TOPIC_FILTER_INVALID, "{wrong}");
    }
    assert_eq!([metric(&cluster, "messages").await, metric(&cluster, "lag_messages").await], [30.0; 2]);
    until("the oldest has an age", async || metric(&cluster, "oldest_age_seconds").await > 0.0).await.expect("it has");

    let client = async |id: &str, filter: &str| {
        let issued = cli(&cluster, &format!("broker issue --client-id {id} --subscribe {filter}")).await;
        connect(&cluster, 1, &(id.to_owned(), issued[id].as_str().expect("a token").to_owned())).await
    };
    let (mut narrow, mut worker) = (client("narrow", "jobs/1").await, client("worker", "jobs/#").await);
    for filter in ["$queue/jobs", "$replay/jobs/first"] {
        assert_eq!(subscribe(&mut narrow, filter).await, ReasonCode::NOT_AUTHORIZED);
    }
    assert!(!subscribe(&mut worker, "$queue/jobs").await.is_error());
    let mut by_topic: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for _ in 0..30 {
        let (topic, payload) = next_message(&mut worker).await;
        by_topic.entry(topic).or_default().push(payload);
    }
    assert!(by_topic.values().all(|payloads| payloads.is_sorted_by(|one, next| one < next)), "{by_topic:?}");
    worker.flush().await.expect("acknowledges");
    until("all are finished", async || cli(&cluster, "queue describe jobs").await["messages"] == 0)
        .await
        .expect("they are");
    assert_eq!(metric(&cluster, "lag_messages").await, 0.0);
    until("none is the oldest", async || metric(&cluster, "oldest_age_seconds").await == 0.0).await.expect("none is");

    assert_eq!(cli(&cluster, "queue describe jobs").await["kept_messages"], 30);
    let purged = cli(&cluster, "queue purge jobs").await;
    assert_eq!((&purged["kept_messages"], &purged["first_positions"]), (&json!(0), &purged["next_positions"]));
    cli(&cluster, "queue delete jobs").await;
    assert_eq!(ended(&mut worker).await, ReasonCode::ADMINISTRATIVE_ACTION);
    assert_eq!(subscribe(&mut reader, "$queue/jobs").await, ReasonCode::TOPIC_FILTER_INVALID);
    let unwanted = publisher.publish("jobs/1", "late", QoS::AtLeastOnce, false).await;
    assert_eq!(unwanted.expect("is answered"), ReasonCode::NO_MATCHING_SUBSCRIBERS);
}
