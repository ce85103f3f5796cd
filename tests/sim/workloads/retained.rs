//! The workload for retained messages: P9.

use rookery_broker::mqtt::codec::QoS::AtLeastOnce;
use rookery_check::history::{Conn, Event, Message, Node, Reply, Request};

use super::{PATIENCE, Stage};
use crate::client::Terms;
use crate::time::ms;

const TOPICS: u64 = 5;
/// P9 gives nodes about half a minute to agree.
const AGREE_WITHIN: std::time::Duration = ms(35_000);

fn retain(stage: &Stage, conn: Conn, topic: u64) -> Message {
    stage.publish_with(conn, &format!("retained/{topic}"), AtLeastOnce, |publish| publish.retain = true)
}

pub fn retained(stage: &Stage, mut clients: Vec<String>) {
    stage.act(async move |stage| {
        // Each topic has a message from the start, since nothing tells a subscriber that there is none.
        for topic in 0..TOPICS {
            loop {
                let conn = stage.connected(&clients[0], Terms::CLEAN).await;
                let message = retain(stage, conn, topic);
                stage.acknowledged(conn, message).await;
                stage.leave(conn).await;
                if stage.answer(message).is_some_and(|reason| !reason.is_error()) {
                    break;
                }
            }
        }
        for writer in clients.split_off(2) {
            // Publishers race on the first topics. On the last ones, a lost message stays lost for a while.
            let any_topic = |stage: &Stage| (0..3).map(|_| stage.rng().below(TOPICS)).min().unwrap_or(0);
            stage.publisher(writer, Terms::CLEAN, move |stage, conn| _ = retain(stage, conn, any_topic(stage)));
        }
        let reader = clients.remove(1);
        stage.act(async move |stage| keep_reading(stage, &reader).await);
        keep_reading(stage, &clients[0]).await;
        let end = stage.now() + AGREE_WITHIN;
        for topic in 0..TOPICS {
            while !read_everywhere(stage, &clients[0], topic, false).await && stage.now() < end {
                stage.tasks.sleep(ms(2000)).await;
            }
        }
        // Messages that were on their way when the load ended have arrived by then.
        stage.tasks.sleep(ms(2000)).await;
        for topic in 0..TOPICS {
            read_everywhere(stage, &clients[0], topic, true).await;
        }
    });
}

async fn keep_reading(stage: &Stage, client: &str) {
    while stage.loads() {
        let topic = stage.rng().below(TOPICS);
        read(stage, client, stage.some_member(), topic, false).await;
        stage.pause(100, 2000).await;
    }
}

/// Returns whether all nodes have the same message.
async fn read_everywhere(stage: &Stage, client: &str, topic: u64, last: bool) -> bool {
    let mut found = Vec::new();
    for node in stage.members() {
        found.push(read(stage, client, node, topic, last).await);
    }
    found.iter().all(|message| message.is_some() && *message == found[0])
}

/// In the `last` read, a subscriber that gets nothing has found no message.
async fn read(stage: &Stage, client: &str, node: Node, topic: u64, last: bool) -> Option<Message> {
    let (call, topic, conn) = (stage.number(), format!("retained/{topic}"), stage.connect(client, node, Terms::CLEAN));
    stage.expect(conn, PATIENCE, |it| it.is_up()).await?;
    stage.record(Event::Call { call, node, request: Request::ReadRetained { topic: topic.clone(), last } });
    stage.subscribe(conn, &topic, AtLeastOnce);
    stage.wait_on(conn, PATIENCE, |it| !it.got.is_empty()).await;
    let found = stage.conn(conn).got.first().copied();
    let reply = found.or(last.then_some(0)).map_or(Reply::Unknown("no message".to_owned()), Reply::Value);
    stage.record(Event::Answer { call, reply });
    stage.leave(conn).await;
    found
}
