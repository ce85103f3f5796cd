//! Workloads for the delivery of messages: P4 to P8, P12, shared subscriptions, named queues and links.

use std::time::Duration;

use anyhow::Result;
use rookery_proto::admin::{CreateLinkRequest, CreateQueueRequest};

use super::clients::{Presence, Publishing, clean, connect, persistent, unrecorded};
use super::stage::Broker;
use super::{Env, Stage};
use crate::hosts::Host;
use crate::mqtt::{Client, Options};

/// How often a client of a large fleet asks an idle connection for a sign of life.
const FLEET_PING: Duration = Duration::from_secs(20);
/// The roaming clients of a fleet make about so many connections a second, together.
const ROAMING_PER_SECOND: u64 = 20;
/// The messages a second of the quiet tenant.
const QUIET_RATE: u32 = 6;
const LINKS: u64 = 4;
const FLOOD_BYTES: usize = 64 << 10;

fn members(stage: &Stage) -> usize {
    stage.env.hosts.nodes().len()
}

/// A subscriber at each node, and three publishers. Every third client speaks MQTT 3.1.1.
pub async fn watched_publishers(stage: &mut Stage, broker: &Broker, v311: bool) -> Result<()> {
    let version = |number: usize| Options { v311: v311 && number % 3 == 2, ..clean() };
    let filter = format!("{}/live/#", broker.name);
    let subscribers =
        broker.clients("subscriber", members(stage).max(3), |it| version(it).subscribed(&filter, 1)).await?;
    stage.subscribers(subscribers, |_| Presence::Always);
    let (publishers, pace) = (broker.clients("publisher", 3, version).await?, stage.env.pace(3));
    stage.publishers(publishers, |number| {
        let topic = format!("{}/live/{number}", broker.name);
        Publishing::new(pace, move |_, _| topic.clone())
    });
    Ok(())
}

pub async fn live(stage: &mut Stage) -> Result<()> {
    let broker = stage.broker("live").await?;
    let watchers = broker.clients("watcher", 2, |_| clean().subscribed("live/live/#", 0)).await?;
    stage.subscribers(watchers, |_| Presence::Roams { stays: 2000..20_000, away: 0..500 });
    watched_publishers(stage, &broker, true).await
}

/// A fifth of the fleet is always connected, two fifths roam, and the others are away until the end.
pub async fn queue(stage: &mut Stage) -> Result<()> {
    let (broker, sessions) = (stage.broker("queue").await?, stage.env.sessions);
    let options = |number: usize| {
        Options {
            v311: number % 7 == 6,
            ping_after: FLEET_PING,
            unsubscribes: number.is_multiple_of(2),
            ..persistent()
        }
        .subscribed(format!("queue/{number}"), 1)
    };
    let fleet = broker.clients("device", sessions, options).await?;
    let away = (sessions as u64 * 2 / 5 * 1000 / ROAMING_PER_SECOND).max(1000);
    // The kinds of presence must not follow the nodes, over which the clients are spread in turn.
    let nodes = members(stage);
    stage.subscribers(fleet, |number| match (number / nodes + number % nodes) % 5 {
        0 => Presence::Always,
        1 | 2 => Presence::Roams { stays: 200..4000, away: 0..2 * away },
        _ => Presence::Never,
    });
    let (publishers, pace) = (broker.clients("publisher", 4, |_| persistent()).await?, stage.env.pace(4));
    let topic = move |env: &Env, _| format!("queue/{}", env.dice.number(0..sessions as u64));
    stage.publishers(publishers, |_| Publishing::new(pace, topic).expiring());
    Ok(())
}

/// The tenant that must not notice an overload: at each node, a publisher and a subscriber with a session.
pub async fn quiet(stage: &mut Stage) -> Result<()> {
    let broker = stage.default_broker("quiet").await?;
    let nodes = members(stage);
    let subscribers =
        broker.clients("subscriber", nodes, |number| persistent().subscribed(format!("quiet/{number}"), 1)).await?;
    stage.subscribers(subscribers, |_| Presence::Always);
    let publishers = broker.clients("publisher", nodes, |_| persistent()).await?;
    // The extra milliseconds keep it out of step with the period of a CPU quota.
    let pace = Duration::from_secs(nodes as u64) / QUIET_RATE + Duration::from_millis(7);
    stage.publishers(publishers, |number| Publishing::new(pace, move |_, _| format!("quiet/{}", (number + 1) % nodes)));
    Ok(())
}

/// Sessions that only take up room, for runs without the workload `queue`. A fifth of them is connected.
pub async fn start_bystanders(stage: &mut Stage) -> Result<()> {
    let broker = stage.broker("bystander").await?;
    let options = |number| {
        Options { persistent: true, ping_after: FLEET_PING, ..unrecorded() }
            .subscribed(format!("bystander/{number}"), 1)
    };
    let (fleet, nodes) = (broker.clients("device", stage.env.sessions, options).await?, members(stage));
    stage.subscribers(
        fleet,
        |number| if (number / nodes).is_multiple_of(5) { Presence::Always } else { Presence::Never },
    );
    Ok(())
}

/// At each node a publisher that stays and one that moves. Bursts keep handshakes open when a fault comes.
pub async fn qos2(stage: &mut Stage) -> Result<()> {
    let (broker, nodes) = (stage.broker("qos2").await?, members(stage));
    let options = |number: usize| Options { v311: number % 3 == 2, ..persistent() };
    let subscribers = broker.clients("subscriber", 4, |number| options(number).subscribed("qos2/#", 2)).await?;
    let roams = || Presence::Roams { stays: 500..5000, away: 0..500 };
    stage.subscribers(subscribers, |number| if number < 2 { Presence::Always } else { roams() });
    let without_session = broker.clients("clean", 2, |_| clean().subscribed("qos2/#", 2)).await?;
    stage.subscribers(without_session, |_| Presence::Always);
    let (publishers, pace) = (broker.clients("publisher", 2 * nodes, options).await?, stage.env.pace(2 * nodes as u64));
    stage.publishers(publishers, |number| {
        let plan = Publishing { qos: 2, ..Publishing::new(pace, move |_, _| format!("qos2/{number}")) };
        if number < nodes { Publishing { is_loyal: true, ..plan } } else { Publishing { stays: 500..5000, ..plan } }
    });
    Ok(())
}

pub async fn order(stage: &mut Stage) -> Result<()> {
    let broker = stage.broker("order").await?;
    let options = |number: usize| {
        if number < 3 { clean().subscribed("order/#", 2) } else { persistent().subscribed("order/#", 1) }
    };
    let subscribers = broker.clients("subscriber", 4, options).await?;
    let roams = || Presence::Roams { stays: 300..3000, away: 0..300 };
    stage.subscribers(subscribers, |number| if number < 3 { Presence::Always } else { roams() });
    let (publishers, pace) = (broker.clients("publisher", 6, |_| clean()).await?, stage.env.pace(6 * 8));
    stage.publishers(publishers, |number| {
        let plan = Publishing {
            qos: number as u8 % 3,
            burst: 8,
            ..Publishing::new(pace, move |_, _| format!("order/{number}"))
        };
        if number < 3 { plan } else { Publishing { stays: 500..5000, ..plan } }
    });
    for mut client in broker.clients("script", (stage.env.rate as usize / 5).clamp(1, 8), |_| clean()).await? {
        // Like a script that calls a command-line tool in a loop.
        stage.act(async move |env| {
            while env.is_loading() {
                connect(env, &mut client, None).await;
                client.publish(|_| "order/script".to_owned(), 0, false);
                client.disconnect_at_once().await;
                if env.dice.one_in(3) {
                    env.pause(300..600).await;
                }
            }
        });
    }
    Ok(())
}

pub async fn subscribe(stage: &mut Stage) -> Result<()> {
    let broker = stage.broker("subscribe").await?;
    let subscribers = broker.clients("subscriber", 3, |_| clean()).await?;
    for (mut subscriber, mut publisher) in
        subscribers.into_iter().zip(broker.clients("publisher", 3, |_| clean()).await?)
    {
        stage.act(async move |env| {
            while env.is_loading() {
                connect(env, &mut publisher, None).await;
                publisher.serve_during(connect(env, &mut subscriber, None)).await;
                for _ in 0..10 {
                    if !env.is_loading() || subscribe_and_publish(env, &mut subscriber, &mut publisher).await.is_err() {
                        break;
                    }
                }
                tokio::join!(subscriber.disconnect(), publisher.disconnect());
            }
        });
    }
    Ok(())
}

/// Subscribes to a new topic, and publishes there at once. Further messages follow until one arrives, which shows that
/// the first one was due.
async fn subscribe_and_publish(env: &Env, subscriber: &mut Client, publisher: &mut Client) -> Result<(), String> {
    let topic = format!("subscribe/{}", env.history.number());
    publisher.serve_during(subscriber.subscribe(&topic, 1)).await?;
    let first = subscriber.serve_during(publisher.publish_acknowledged(&topic, false)).await?;
    for _ in 0..20 {
        subscriber.serve_during(publisher.serve_for(env.pace(6))).await;
        if subscriber.newest >= first {
            return Ok(());
        }
        subscriber.serve_during(publisher.publish_acknowledged(&topic, false)).await?;
    }
    Err("no message arrives".to_owned())
}

/// Publishers flood clients that do not read. The broker's other clients must not notice.
pub async fn flood(stage: &mut Stage) -> Result<()> {
    let small_queues = |it: &mut rookery_proto::admin::CreateBrokerRequest| {
        it.limits.insert("queue_bytes".to_owned(), (2 << 20).to_string());
    };
    let broker = stage.broker_with("flood", small_queues).await?;
    let readers =
        broker.clients("reader", 4, |number| unrecorded().subscribed("flood/large", number as u8 % 2)).await?;
    for (number, mut reader) in readers.into_iter().enumerate() {
        stage.listen(async move |env| {
            loop {
                connect(env, &mut reader, Some(number / 2)).await;
                reader.stall().await;
            }
        });
    }
    let publishers = broker.clients("flooder", 1, |_| Options { payload_bytes: FLOOD_BYTES, ..unrecorded() }).await?;
    let pace = stage.env.pace(2);
    stage.publishers(publishers, |_| Publishing::new(pace, |_, _| "flood/large".to_owned()));
    watched_publishers(stage, &broker, false).await
}

pub async fn shared(stage: &mut Stage) -> Result<()> {
    let broker = stage.broker("shared").await?;
    // 0.2.0 loses the unacknowledged messages of a member that unsubscribes and leaves.
    let member = Options { unsubscribes: !stage.env.has_old_nodes, ..persistent() };
    let group = broker.clients("member", 6, |_| member.clone().subscribed("$share/workers/shared/#", 1)).await?;
    let roams = || Presence::Roams { stays: 500..6000, away: 0..2000 };
    stage.subscribers(group, |number| if number < 2 { Presence::Always } else { roams() });
    let sleepers = broker.clients("sleeper", 2, |_| persistent().subscribed("$share/sleepers/shared/#", 1)).await?;
    stage.subscribers(sleepers, |_| Presence::Never);
    let (publishers, pace) = (broker.clients("publisher", 3, |_| clean()).await?, stage.env.pace(3));
    stage.publishers(publishers, |number| Publishing::new(pace, move |_, _| format!("shared/{number}")).expiring());
    stage.audit(&broker).await
}

/// No worker has a session, and at times none is connected. One replay follows the queue, and one reads it at the end.
pub async fn named(stage: &mut Stage) -> Result<()> {
    let broker = stage.broker("named").await?;
    let create = async |host: &Host, request_id| {
        let (namespace, broker) = (stage.env.namespace.clone(), broker.api_name.clone());
        let (name, filter, keep_s, partitions) = ("named".into(), "named/#".into(), 86_400, Some(3));
        let request =
            CreateQueueRequest { namespace, broker, name, filter, keep_s, partitions, request_id, ..<_>::default() };
        host.admin.queues().create(request).await
    };
    stage.env.administer("create a queue", create).await?;
    let worker = Options { unsubscribes: true, ..clean() }.subscribed("$queue/named", 1);
    let workers = broker.clients("worker", 3, |_| worker.clone()).await?;
    stage.subscribers(workers, |_| Presence::Roams { stays: 500..4000, away: 0..4000 });
    let replay = |number| clean().subscribed(["$replay/named/0,0,0", "$replay/named/first"][number], 1);
    let replays = broker.clients("replay", 2, replay).await?;
    stage.subscribers(replays, |number| if number == 0 { Presence::Always } else { Presence::Never });
    let (publishers, pace) = (broker.clients("publisher", 3, |_| clean()).await?, stage.env.pace(3));
    stage.publishers(publishers, |_| Publishing::new(pace, |_, id| format!("named/{}", id % 16)).expiring());
    stage.audit(&broker).await
}

/// The checkers know no brokers. So they hold the two to the promises of one: P5, P6 and P7.
pub async fn link(stage: &mut Stage) -> Result<()> {
    let brokers = [stage.broker("link-near").await?, stage.own_broker("link-far").await?];
    // With several links, most faults hit a node that runs one.
    for number in 0..LINKS {
        let create = async |host: &Host, request_id| {
            let (namespace, [broker, to_broker]) =
                (stage.env.namespace.clone(), brokers.each_ref().map(|it| it.api_name.clone()));
            let (name, filter, direction) = (format!("link-{number}"), format!("link/{number}"), "both".into());
            let request = CreateLinkRequest {
                namespace,
                broker,
                name,
                filter,
                direction,
                to_broker,
                request_id,
                ..<_>::default()
            };
            host.admin.links().create(request).await
        };
        stage.env.administer("create a link", create).await?;
    }
    for broker in &brokers {
        let subscribers = broker.clients("subscriber", 2, |_| persistent().subscribed("link/#", 2)).await?;
        stage.subscribers(subscribers, |number| if number == 0 { Presence::Always } else { Presence::Never });
        let (publishers, pace) = (broker.clients("publisher", 2, |_| persistent()).await?, stage.env.pace(4));
        let topic = |env: &Env, _| format!("link/{}", env.dice.number(0..LINKS));
        stage.publishers(publishers, |number| Publishing { qos: 2 - number as u8, ..Publishing::new(pace, topic) });
    }
    Ok(())
}
