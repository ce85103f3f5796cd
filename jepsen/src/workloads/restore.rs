//! The workload that backs up one broker, deletes it, and restores it into the running cluster, again and again.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::future::join_all;
use rookery_check::history::{Event, Message, Reply, Request};
use rookery_proto::admin::DeleteBrokerRequest;
use tokio::time::{sleep, timeout};

use super::admin::revoke_one;
use super::clients::{clean, connect, persistent, unrecorded};
use super::{Env, Stage};
use crate::cluster::{Cluster, until};
use crate::hosts::Host;
use crate::mqtt::{Client, Incoming};
use crate::run::record_failure;

pub const BROKER: &str = "restore";
const SESSIONS: usize = 6;
/// How long a client waits for its messages. A fault and the recovery from it take less.
const PATIENCE: Duration = Duration::from_secs(60);

struct Tenant {
    publisher: Client,
    /// Each has a session, and is offline from before its messages until after the restore.
    devices: Vec<Client>,
    reader: Client,
    revoked: Client,
    /// The acknowledged retained messages, except those that a restore has undone.
    retained: Vec<Message>,
}

pub async fn restore(stage: &mut Stage) -> Result<()> {
    let cluster = stage.env.cluster.clone().context("a broker can be restored only in the suite's own cluster")?;
    let broker = stage.own_broker(BROKER).await?;
    let mut tenant = Tenant {
        publisher: broker.clients("publisher", 1, |_| clean()).await?.remove(0),
        devices: broker.clients("device", SESSIONS, |number| persistent().subscribed(queue_topic(number), 1)).await?,
        reader: broker.clients("reader", 1, |_| unrecorded()).await?.remove(0),
        revoked: broker.clients("revoked", 1, |_| clean()).await?.remove(0),
        retained: Vec::new(),
    };
    for device in &mut tenant.devices {
        connect(&stage.env, device, None).await;
        device.disconnect().await;
    }
    revoke_one(&stage.env, BROKER, &mut tenant.revoked).await;
    stage.act(async move |env| {
        while env.is_loading() {
            if let Err(error) = tenant.round(env, &cluster).await {
                return record_failure(&env.history, error);
            }
        }
    });
    Ok(())
}

fn queue_topic(device: usize) -> String {
    format!("restore/queued/{device}")
}

impl Tenant {
    async fn round(&mut self, env: &Env, cluster: &Cluster) -> Result<()> {
        let mut queued = vec![Vec::new(); SESSIONS];
        for device in (0..SESSIONS).chain(0..SESSIONS) {
            queued[device].push(self.publish(env, || queue_topic(device), false).await.0);
        }
        let (message, topic) = self.publish(env, || format!("restore/retained/{}", env.history.number()), true).await;
        self.retained.push(message);

        let file = cluster.equipment.scratch.join(format!("{}.backup", env.history.number()));
        let backup = until("back up a broker", async || back_up(env, cluster, &file).await);
        // A backup can outlast a lease, and the history must show when the node closed the connection.
        let call = self.publisher.serve_during(backup).await?;
        // The restore must undo this.
        self.publish(env, || topic.clone(), true).await;
        self.publisher.disconnect().await;
        delete(env).await?;
        restore_from(env, cluster, &file).await?;

        let _ = self.revoked.connect(&env.any_host()).await;
        self.revoked.hang_up();
        let readers = self.devices.iter_mut().zip(&queued).chain([(&mut self.reader, &self.retained)]);
        let messages = join_all(readers.map(|(client, expected)| fetch(env, client, expected))).await.concat();
        env.history.record(Event::BrokerRestored { call, messages });
        Ok(())
    }

    /// Publishes until a message is acknowledged. Returns it with its topic.
    async fn publish(&mut self, env: &Env, topic: impl Fn() -> String, retain: bool) -> (Message, String) {
        loop {
            if self.publisher.node().is_none() {
                connect(env, &mut self.publisher, None).await;
            }
            sleep(env.pace(1)).await;
            let topic = topic();
            if let Ok(message) = self.publisher.publish_acknowledged(&topic, retain).await {
                return (message, topic);
            }
        }
    }
}

/// Makes one attempt, and returns the number of its call.
async fn back_up(env: &Env, cluster: &Cluster, file: &Path) -> Result<u64, String> {
    let host = env.any_host();
    let file = file.to_string_lossy();
    let arguments = ["broker", "backup", BROKER, &file, "--namespace", &env.namespace];
    let back_up = async {
        let done = cluster.administer(host.node, "back up a broker", &arguments).await;
        done.map_or_else(|error| Reply::Unknown(error.to_string()), |()| Reply::Done)
    };
    match env.call(&host, Request::Backup, back_up).await {
        (_, Reply::Unknown(error)) => Err(error),
        (call, _) => Ok(call),
    }
}

async fn delete(env: &Env) -> Result<()> {
    let delete = async |host: &Host, request_id| {
        let namespace = env.namespace.clone();
        let request = DeleteBrokerRequest { namespace, broker: BROKER.to_owned(), request_id, ..Default::default() };
        host.admin.brokers().delete(request).await
    };
    env.administer("delete a broker", delete).await.map(drop)
}

/// Repeats the command after a failure, as the manual says.
async fn restore_from(env: &Env, cluster: &Cluster, file: &Path) -> Result<()> {
    let step = "restore a broker";
    let file = file.to_string_lossy();
    let mut may_be_done = false;
    let attempt = async || {
        let Err(error) = cluster.administer(env.any_host().node, step, &["broker", "restore", &file]).await else {
            return Ok(());
        };
        let error = error.to_string();
        if !error.contains("already exists") {
            may_be_done = true;
        } else if may_be_done {
            return Ok(());
        }
        Err(error)
    };
    until(step, attempt).await
}

/// Reads until the client has the expected messages, or its patience ends. Returns all that it got.
async fn fetch(env: &Env, client: &mut Client, expected: &[Message]) -> Vec<Message> {
    let mut got = BTreeSet::new();
    let read = async {
        while !expected.iter().all(|message| got.contains(message)) {
            if client.node().is_none() {
                connect(env, client, None).await;
                if !client.options.persistent {
                    client.start_subscription("restore/retained/#", 1);
                }
            }
            let message = |it| if let Incoming::Message { message, .. } = it { Some(message) } else { None };
            got.extend(client.expect("message", message).await.ok());
        }
    };
    let _ = timeout(PATIENCE, read).await;
    client.disconnect().await;
    got.into_iter().collect()
}
