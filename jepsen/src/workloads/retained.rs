//! The workload for retained messages: P9.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use futures_util::future::join_all;
use rookery_check::history::{Event, Message, Reply, Request};

use super::clients::{Publishing, clean, connect, unrecorded};
use super::{Env, Stage};
use crate::cluster::{MAX_NODES, until};
use crate::hosts::Host;
use crate::mqtt::{Client, Incoming};
use crate::recorder::now;

/// The topics whose messages are replaced. Half of the messages go to a few of them, where publishers race.
const TOPICS: u64 = 32;
const BUSY_TOPICS: u64 = 4;
/// The promise gives nodes about half a minute to agree.
const AGREE_TIMEOUT: Duration = Duration::from_secs(35);

fn topic(number: u64) -> String {
    format!("retained/{number}")
}

fn topics() -> Vec<String> {
    (0..TOPICS).map(topic).collect()
}

pub async fn retained(stage: &mut Stage) -> Result<()> {
    let broker = stage.broker("retained").await?;
    let mut writers = broker.clients("writer", 3, |_| clean()).await?;
    // Each topic has a message from the start, since nothing tells a subscriber that there is none.
    let fill = async || {
        connect(&stage.env, &mut writers[0], None).await;
        (0..TOPICS).for_each(|number| _ = writers[0].publish(|_| topic(number), 1, true));
        for _ in 0..TOPICS {
            let puback = |incoming| if let Incoming::Acknowledged(_, code) = incoming { Some(code) } else { None };
            Some(writers[0].expect("PUBACK", puback).await?).filter(|code| *code < 0x80).ok_or("it is refused")?;
        }
        Ok(())
    };
    until("retain a message", fill).await?;
    writers[0].disconnect().await;
    let pace = stage.env.pace(6);
    let any_topic = |env: &Env, _| topic(env.dice.number(0..if env.dice.one_in(2) { BUSY_TOPICS } else { TOPICS }));
    stage.publishers(writers, |_| Publishing { retain: true, stays: 2000..10_000, ..Publishing::new(pace, any_topic) });

    // Later messages would hide the loss of one that was acknowledged just before a fault. These are never replaced.
    let lasting = Rc::new(RefCell::new(topics()));
    for mut writer in broker.clients("archivist", 1, |_| clean()).await? {
        let lasting = lasting.clone();
        stage.act(async move |env| {
            while env.is_loading() {
                if writer.node().is_none() {
                    connect(env, &mut writer, None).await;
                }
                let topic = format!("retained/once/{}", env.history.number());
                if writer.publish_acknowledged(&topic, true).await.is_ok() {
                    lasting.borrow_mut().push(topic);
                }
                writer.serve_for(env.pace(4)).await;
            }
        });
    }

    let hosts = stage.env.hosts.nodes().len();
    let mut readers = broker.clients("reader", hosts.max(MAX_NODES as usize) + 2, |_| unrecorded()).await?;
    for mut reader in readers.drain(..2) {
        stage.act(async move |env| {
            while env.is_loading() {
                read(env, &mut reader, &env.any_host(), ("retained/+", &topics()), false).await;
                env.pause(300..900).await;
            }
        });
    }
    stage.close_with(async move |env| {
        let topics = lasting.take();
        let mut read_everywhere = async |last| {
            let hosts = env.hosts.all();
            let found = join_all(
                readers
                    .iter_mut()
                    .zip(&hosts)
                    .map(|(reader, host)| read(env, reader, host, ("retained/#", &topics), last)),
            )
            .await;
            found.iter().all(|it| *it == found[0])
        };
        let began = now();
        while !read_everywhere(false).await && began.elapsed() < AGREE_TIMEOUT {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        read_everywhere(true).await;
        Ok(())
    });
    Ok(())
}

/// Subscribes to a filter, and records the first message of each of its topics. In the `last` read, a topic without one has none.
async fn read(
    env: &Env,
    reader: &mut Client,
    host: &Host,
    (filter, topics): (&str, &[String]),
    last: bool,
) -> BTreeMap<String, Message> {
    let mut found = BTreeMap::new();
    if reader.connect(host).await.is_err() {
        return found;
    }
    let call = |topic: &String| {
        let (call, topic) = (env.history.number(), topic.clone());
        let request = Request::ReadRetained { topic: topic.clone(), last };
        env.history.record(Event::Call { call, node: host.node, request });
        (topic, call)
    };
    let mut calls: BTreeMap<String, u64> = topics.iter().map(call).collect();
    reader.start_subscription(filter, 1);
    let all = |incoming| {
        if let Incoming::Message { message, topic } = incoming
            && let Some(call) = calls.remove(&topic)
        {
            env.history.record(Event::Answer { call, reply: Reply::Value(message) });
            found.insert(topic, message);
        }
        calls.is_empty().then_some(())
    };
    if let Err(error) = reader.expect("retained message", all).await {
        let reply = if last { Reply::Value(0) } else { Reply::Unknown(error) };
        calls.into_values().for_each(|call| env.history.record(Event::Answer { call, reply: reply.clone() }));
    }
    reader.disconnect().await;
    found
}
