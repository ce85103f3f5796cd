//! The workload for backups: they are made under faults, and restored at the end.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result};
use rookery_check::history::{Event, Message, Reply, Request};
use tokio::time::timeout;

use super::admin::{description, write};
use super::clients::{Presence, Publishing, clean, persistent, unrecorded};
use super::{Env, Stage};
use crate::cluster::{Cluster, until};
use crate::hosts::Host;
use crate::mqtt::{Client, Incoming, Options};

const BROKER: &str = "backup";
const SESSIONS: u64 = 8;
/// A restored node has sent all that it has when it is quiet for so long.
const QUIET: Duration = Duration::from_secs(3);

pub async fn backup(stage: &mut Stage) -> Result<()> {
    let cluster = stage.env.cluster.clone().context("a backup can be restored only in the suite's own cluster")?;
    let broker = stage.own_broker(BROKER).await?;
    let options = |number| persistent().subscribed(format!("backup/queued/{number}"), 1);
    let devices = broker.clients("device", SESSIONS as usize, options).await?;
    let mut readers = broker.clients("reader", 1, |_| unrecorded()).await?;
    readers.extend(devices.iter().map(|device| device.twin(Options { persistent: true, ..unrecorded() })));
    stage.subscribers(devices, |_| Presence::Never);
    let (publishers, pace) = (broker.clients("publisher", 2, |_| clean()).await?, stage.env.pace(4));
    stage.publishers(publishers, |number| match number {
        0 => Publishing { retain: true, ..Publishing::new(pace, |_, id| format!("backup/retained/{id}")) },
        _ => Publishing::new(pace, |env, _| format!("backup/queued/{}", env.dice.number(0..SESSIONS))),
    });

    let backups = Rc::new(RefCell::new(Vec::new()));
    let (maker, made) = (cluster.clone(), backups.clone());
    stage.act(async move |env| {
        // One attempt through a node that has failed may outlast the load.
        while env.is_loading() || made.borrow().is_empty() {
            env.pause(2000..6000).await;
            write(env, BROKER).await;
            let backup = back_up(env, &maker).await;
            made.borrow_mut().extend(backup);
        }
    });
    stage.close_with(async move |env| {
        // The last backup is likely of the healed cluster, and one from the middle of a troubled one.
        let backups = backups.take();
        for place in BTreeSet::from([backups.len() / 2, backups.len().saturating_sub(1)]) {
            let Some((call, file)) = backups.get(place) else { continue };
            let host = cluster.restore(file).await?;
            let read = async || description(env, &host, BROKER).await.map_err(|status| status.message().to_owned());
            let values = vec![(BROKER.to_owned(), until("read the restored metadata", read).await?)];
            let fetches = readers.iter().map(|reader| fetch(reader.twin(reader.options.clone()), &host));
            let messages = futures_util::future::try_join_all(fetches).await?.concat();
            env.history.record(Event::Restored { call: *call, messages, values });
        }
        Ok(())
    });
    Ok(())
}

/// The call and the file of a new backup, if it succeeds.
async fn back_up(env: &Env, cluster: &Cluster) -> Option<(u64, PathBuf)> {
    let (host, file) = (env.any_host(), cluster.equipment.scratch.join(format!("{}.backup", env.history.number())));
    let back_up = async {
        cluster.back_up(host.node, &file).await.map_or_else(|it| Reply::Unknown(it.to_string()), |()| Reply::Done)
    };
    let (call, reply) = env.call(&host, Request::Backup, back_up).await;
    (reply == Reply::Done).then_some((call, file))
}

/// What the restored cluster has for a client: its queue, or without a session all retained messages.
async fn fetch(mut client: Client, host: &Host) -> Result<Vec<Message>> {
    until("connect to the restored cluster", async || client.connect(host).await).await?;
    if !client.options.persistent {
        client.start_subscription("backup/retained/#", 1);
    }
    let mut messages = Vec::new();
    loop {
        let next = client
            .expect("message", |it| if let Incoming::Message { message, .. } = it { Some(message) } else { None });
        match timeout(QUIET, next).await {
            Ok(Ok(message)) => messages.push(message),
            _ => return Ok(messages),
        }
    }
}
