//! One identity keeps sessions under client IDs of its choice, and another tries to take them.

use anyhow::{Context, Result};
use rookery_check::history::Event;
use rookery_proto::admin::IssueRequest;

use super::clients::{connect, persistent, unrecorded};
use super::connections::be_served;
use super::{Env, Stage};
use crate::hosts::Host;
use crate::mqtt::Client;

const CLIENT_IDS: u64 = 8;

pub async fn owners(stage: &mut Stage) -> Result<()> {
    let broker = stage.broker("owners").await?.api_name;
    let (own, other) = (token(&stage.env, &broker).await?, token(&stage.env, &broker).await?);
    for id in (0..CLIENT_IDS).map(|number| format!("owners-device-{number}")) {
        let mut owner = Client::new(&stage.env.history, &id, &own, persistent());
        let mut intruder = Client::new(&stage.env.history, &id, &other, unrecorded());
        stage.act(async move |env| {
            while env.is_loading() {
                connect(env, &mut owner, None).await;
                intrude(env, &mut intruder).await;
                be_served(&mut owner, env.pace(CLIENT_IDS), || !env.dice.one_in(3)).await;
                owner.hang_up();
                env.pause(500..1500).await;
                intrude(env, &mut intruder).await;
            }
        });
    }
    Ok(())
}

/// The token of a new identity.
async fn token(env: &Env, broker: &str) -> Result<String> {
    let issue = async |host: &Host, request_id| {
        let (namespace, broker) = (env.namespace.clone(), broker.to_owned());
        host.admin
            .brokers()
            .issue(IssueRequest { namespace, broker, any_client_id: true, request_id, ..Default::default() })
            .await
    };
    Ok(env.administer("issue credentials", issue).await?.credentials.pop().context("no credential was issued")?.token)
}

async fn intrude(env: &Env, client: &mut Client) {
    let host = env.any_host();
    let is_admitted = client.connect(&host).await.is_ok();
    env.history.record(Event::Intrusion { client: client.id.clone(), node: host.node, is_admitted });
    client.hang_up();
}
