//! Workloads for the beginning and the end of connections: P3, P10, P13 and P14.

use std::time::Duration;

use anyhow::Result;

use super::clients::{Presence, clean, connect, persistent};
use super::{Env, Phase, Stage};
use crate::mqtt::{Client, Options};

/// Publishes to a topic without subscribers while `goes_on`, until the connection ends. Each PUBACK shows that the node
/// served the connection.
pub async fn be_served(client: &mut Client, pace: Duration, goes_on: impl Fn() -> bool) {
    while goes_on() && client.node().is_some() {
        let _ = client.publish_acknowledged("nobody", false).await;
        client.serve_for(pace).await;
    }
}

pub async fn takeover(stage: &mut Stage) -> Result<()> {
    let broker = stage.broker("takeover").await?;
    for client in broker.clients("device", 4, |_| clean()).await? {
        for rival in 0..3 {
            let mut rival = client.twin(Options { v311: rival == 2, ..clean() });
            stage.act(async move |env| {
                while env.is_loading() {
                    connect(env, &mut rival, None).await;
                    be_served(&mut rival, env.pace(4), || env.is_loading()).await;
                    env.pause(300..4000).await;
                }
            });
        }
    }
    Ok(())
}

pub async fn minority(stage: &mut Stage) -> Result<()> {
    let (broker, nodes) = (stage.broker("minority").await?, stage.env.hosts.nodes().len());
    for (place, mut client) in broker.clients("publisher", nodes, |_| clean()).await?.into_iter().enumerate() {
        stage.act(async move |env| {
            while env.is_loading() {
                if client.connect(&env.hosts.at(place)).await.is_ok() {
                    be_served(&mut client, env.pace(nodes as u64 * 2), || env.is_loading()).await;
                }
                env.pause(100..300).await;
            }
        });
    }
    Ok(())
}

/// Connects, says hello, stays for a while, and leaves with or without a DISCONNECT; again and again.
async fn come_and_go(env: &Env, mut client: Client, topic: &str) {
    while env.is_loading() {
        connect(env, &mut client, None).await;
        let _ = client.publish_acknowledged(topic, false).await;
        client.serve_for(env.dice.millis(if env.dice.one_in(4) { 2000..6000 } else { 100..1500 })).await;
        if env.dice.one_in(3) {
            client.disconnect().await
        } else {
            client.hang_up()
        }
        if env.dice.one_in(2) {
            env.pause(0..1000).await;
        }
    }
}

pub async fn will(stage: &mut Stage) -> Result<()> {
    let (broker, nodes) = (stage.broker("will").await?, stage.env.hosts.nodes().len());
    let watchers = broker.clients("watcher", nodes, |_| clean().subscribed("will/#", 1)).await?;
    stage.subscribers(watchers, |_| Presence::Always);
    let options = |number: usize| Options { v311: number % 3 == 2, wills: Some("will"), ..clean() };
    for device in broker.clients("device", 8, options).await? {
        stage.act(async |env| come_and_go(env, device, "will/hello").await);
    }
    for mut reader in broker.clients("reader", 1, |_| clean().subscribed("will/#", 1)).await? {
        // It gets the retained wills that all watchers have missed.
        stage.listen(async move |env| {
            env.reach(Phase::Drain).await;
            loop {
                connect(env, &mut reader, None).await;
                reader.serve().await;
            }
        });
    }
    Ok(())
}

pub async fn events(stage: &mut Stage) -> Result<()> {
    let nodes = stage.env.hosts.nodes().len();
    let broker = stage.broker_with("events", |it| _ = it.limits.insert("client_events".into(), "on".into())).await?;
    let options = |number: usize| if number < nodes { persistent() } else { clean() }.subscribed("$events/#", 1);
    let watchers = broker.clients("watcher", nodes + 2, options).await?;
    stage.subscribers(watchers, |_| Presence::Always);
    for device in broker.clients("device", 8, |number| if number % 2 == 0 { clean() } else { persistent() }).await? {
        stage.act(async |env| come_and_go(env, device, "nobody").await);
    }
    Ok(())
}
