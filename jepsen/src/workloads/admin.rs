//! Workloads for changes by administrators: P1 and P2.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use rookery_check::history::{Event, Message, Reply, Request};
use rookery_proto::admin::{ChangesRequest, DescribeBrokerRequest, RevokeRequest, UpdateBrokerRequest};

use super::clients::{clean, connect};
use super::connections::be_served;
use super::{Env, Stage};
use crate::admin::failure;
use crate::cluster::until;
use crate::hosts::Host;
use crate::mqtt::Client;

/// The registers of `metadata`. Each is the description of a broker.
const REGISTERS: u64 = 6;
/// How many credentials `revoke` revokes at a time. Each takes at least a second.
const REVOKERS: usize = 3;

impl Env {
    /// The request that sets a broker's description to a number.
    pub fn description(&self, broker: &str, value: u64) -> UpdateBrokerRequest {
        UpdateBrokerRequest {
            namespace: self.namespace.clone(),
            broker: broker.to_owned(),
            description: Some(value.to_string()),
            ..Default::default()
        }
    }
}

/// Gives a broker a new description.
pub async fn write(env: &Env, broker: &str) {
    let (host, value) = (env.any_host(), env.history.number());
    let request = env.description(broker, value);
    let update = async { host.admin.brokers().update(request).await.map_or_else(|it| failure(&it), |_| Reply::Done) };
    env.call(&host, Request::Write { key: broker.to_owned(), value }, update).await;
}

/// A broker's description, as a number.
pub async fn description(env: &Env, host: &Host, broker: &str) -> Result<Message, tonic::Status> {
    let request = DescribeBrokerRequest { namespace: env.namespace.clone(), broker: broker.to_owned() };
    match host.admin.brokers().describe(request).await {
        Ok(broker) => Ok(broker.into_inner().description.parse().unwrap_or(0)),
        // The broker was created with the value 0. If it is gone, it has a value that nobody wrote.
        Err(status) if status.code() == tonic::Code::NotFound => Ok(Message::MAX),
        Err(status) => Err(status),
    }
}

async fn read(env: &Env, host: &Host, broker: &str) -> Result<(), String> {
    let describe = async { description(env, host, broker).await.map_or_else(|it| failure(&it), Reply::Value) };
    match env.call(host, Request::Read { key: broker.to_owned() }, describe).await.1 {
        Reply::Refused(error) | Reply::Unknown(error) => Err(error),
        _ => Ok(()),
    }
}

/// Follows all changes, every few seconds at another node.
async fn watch(env: &Env) {
    let mut after = 0;
    loop {
        let host = env.any_host();
        let record =
            |after, revision, change| env.history.record(Event::Change { node: host.node, after, revision, change });
        let follow = async {
            let mut replies = host.admin.changes().watch(ChangesRequest { after }).await?.into_inner();
            while let Some(reply) = replies.message().await? {
                for it in reply.changes {
                    let change = format!("{} {} {} at {}", it.kind, it.id, it.event, it.at);
                    record(std::mem::replace(&mut after, it.revision), it.revision, change);
                }
                // Take only the first reply's revision. A later one could hide a missing change.
                after = if after == 0 { reply.revision } else { after };
            }
            Ok::<_, tonic::Status>(())
        };
        if let Ok(Err(status)) = tokio::time::timeout(env.dice.millis(500..4000), follow).await
            && status.code() == tonic::Code::FailedPrecondition
            && after > 0
        {
            record(std::mem::take(&mut after), 0, status.message().to_owned());
        }
        tokio::time::sleep(env.dice.millis(50..300)).await;
    }
}

pub async fn metadata(stage: &mut Stage) -> Result<()> {
    let register = |number: u64| format!("metadata-{number}");
    for number in 0..REGISTERS {
        stage.own_broker(&register(number)).await?;
    }
    (0..2).for_each(|_| stage.listen(watch));
    // Readers outnumber writers, so that a lost value is likely to be read before it is replaced.
    for actor in 0..6 {
        stage.act(async move |env| {
            while env.is_loading() {
                let register = register(env.dice.number(0..REGISTERS));
                if actor < 2 {
                    write(env, &register).await
                } else {
                    _ = read(env, &env.any_host(), &register).await
                }
                tokio::time::sleep(env.pace(12)).await;
            }
        });
    }
    stage.close_with(async move |env| {
        for (host, number) in env.hosts.all().iter().flat_map(|host| (0..REGISTERS).map(move |number| (host, number))) {
            until("read the metadata", async || read(env, host, &register(number)).await).await?;
        }
        Ok(())
    });
    Ok(())
}

pub async fn revoke(stage: &mut Stage) -> Result<()> {
    let broker = stage.broker("revoke").await?;
    let count = REVOKERS * (stage.env.time.as_secs() as usize + 120);
    let fresh = Rc::new(RefCell::new(broker.clients("device", count, |_| clean()).await?));
    let revoked = Rc::new(RefCell::new(Vec::new()));
    for _ in 0..REVOKERS {
        let (fresh, revoked) = (fresh.clone(), revoked.clone());
        let broker = broker.api_name.clone();
        stage.act(async move |env| {
            while let Some(mut client) = env.is_loading().then(|| fresh.borrow_mut().pop()).flatten() {
                revoke_one(env, &broker, &mut client).await;
                revoked.borrow_mut().push(client);
            }
        });
    }
    stage.close_with(async move |env| {
        for mut client in revoked.take() {
            let _ = client.connect(&env.any_host()).await;
        }
        Ok(())
    });
    Ok(())
}

/// Revokes the credential of a client that is publishing. The client then goes on for a moment, and tries every node.
pub async fn revoke_one(env: &Env, broker: &str, client: &mut Client) {
    connect(env, client, None).await;
    let (id, is_over) = (client.id.clone(), Cell::new(false));
    // A revocation names one credential, or all of a client.
    let named = if env.dice.one_in(3) { id.clone() } else { client.token.clone() };
    let revoke = async {
        env.pause(700..1500).await;
        let request = RevokeRequest {
            namespace: env.namespace.clone(),
            broker: broker.to_owned(),
            jtis: vec![named],
            ..Default::default()
        };
        while env.is_loading() {
            let host = env.any_host();
            let call = async {
                host.admin.brokers().revoke(request.clone()).await.map_or_else(|it| failure(&it), |_| Reply::Done)
            };
            if env.call(&host, Request::Revoke { client: id.clone() }, call).await.1 == Reply::Done {
                break;
            }
            env.pause(100..300).await;
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
        is_over.set(true);
    };
    tokio::join!(revoke, be_served(client, env.pace(REVOKERS as u64), || !is_over.get()));
    client.hang_up();
    let attempts = env.hosts.all().into_iter().map(|host| (host, client.twin(clean())));
    futures_util::future::join_all(attempts.map(async |(host, mut twin)| twin.connect(&host).await)).await;
}
