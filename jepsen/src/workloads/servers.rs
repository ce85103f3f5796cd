//! Workloads in which nodes call the servers of a tenant: a hook (P11), push subscriptions and an ingest.

use std::time::Duration;

use anyhow::{Context, Result};
use rookery_check::history::{Event, Reply, Request};
use rookery_proto::admin::CreatePushSubscriptionRequest;
use rookery_proto::ingest::{ChangeIngestRequest, Destination, IngestRequest};

use super::clients::{Publishing, clean, persistent};
use super::messages::watched_publishers;
use super::stage::Broker;
use super::{Env, Phase, Stage};
use crate::hosts::Host;
use crate::mqtt::parse_payload;
use crate::postgres::Postgres;
use crate::servers::{BUCKET, Servers, UNCOPIED};

const INGEST_TIMEOUT: Duration = Duration::from_secs(12);

fn server_url(stage: &Stage) -> Result<String> {
    Ok(stage.env.servers.as_ref().context("the nodes know no address of the suite")?.url())
}

pub async fn hook(stage: &mut Stage) -> Result<()> {
    let url = server_url(stage)? + "/hook";
    let broker = stage.broker_with("hook", |it| it.on_publish_url = url).await?;
    stage.env.history.record(Event::HookSet { filter: "hook/#".to_owned() });
    // MQTT 3.1.1 cannot tell a publisher that the hook dropped its message.
    watched_publishers(stage, &broker, false).await
}

/// Subscribes the destination in `request` to the workload's topics. Returns the filter.
async fn create_push(env: &Env, broker: &Broker, request: CreatePushSubscriptionRequest) -> Result<String> {
    let request = CreatePushSubscriptionRequest {
        namespace: env.namespace.clone(),
        broker: broker.api_name.clone(),
        name: broker.name.clone(),
        filter: format!("{}/#", broker.name),
        ..request
    };
    let create = async |host: &Host, request_id| {
        host.admin.push().create(CreatePushSubscriptionRequest { request_id, ..request.clone() }).await
    };
    env.administer("create a push subscription", create).await?;
    Ok(request.filter)
}

pub async fn push(stage: &mut Stage) -> Result<()> {
    let (url, broker) = (server_url(stage)? + "/push", stage.broker("push").await?);
    let env = &stage.env;
    let filter = create_push(env, &broker, CreatePushSubscriptionRequest { url, ..Default::default() }).await?;
    env.history.record(Event::PushSet { filter });
    let (publishers, pace) = (broker.clients("publisher", 3, |_| clean()).await?, env.pace(3));
    stage.publishers(publishers, |number| Publishing::new(pace, move |_, _| format!("push/{number}")));
    stage.audit(&broker).await
}

fn database(env: &Env) -> Result<&Postgres> {
    env.servers.as_ref().and_then(|servers| servers.postgres.as_ref()).context("the run has no PostgreSQL")
}

pub async fn postgres(stage: &mut Stage) -> Result<()> {
    let broker = stage.broker("postgres").await?;
    let env = &stage.env;
    let request =
        CreatePushSubscriptionRequest { url: database(env)?.url(), table: "messages".to_owned(), ..Default::default() };
    let filter = create_push(env, &broker, request).await?;
    env.history.record(Event::TableSet { filter });
    // Those with a session resend their messages, which makes no duplicates at QoS 2.
    let publishers = broker.clients("publisher", 8, |number| if number < 4 { clean() } else { persistent() }).await?;
    let pace = env.pace(8);
    stage.publishers(publishers, |number| Publishing {
        qos: if number < 4 { 1 } else { 2 },
        ..Publishing::new(pace, move |_, _| format!("postgres/{number}"))
    });
    stage.listen(async |env| {
        env.reach(Phase::Drain).await;
        // The last read reports an error.
        while read_table(env).await.is_ok() {
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
    });
    stage.close_with(async |env| read_table(env).await);
    stage.audit(&broker).await
}

async fn read_table(env: &Env) -> Result<()> {
    let rows = database(env)?.query("SELECT encode(payload, 'escape') FROM messages").await?;
    env.history
        .record(Event::TableRead { messages: rows.lines().map(|row| parse_payload(row.as_bytes()).0).collect() });
    Ok(())
}

pub async fn ingest(stage: &mut Stage) -> Result<()> {
    let (endpoint, broker) = (server_url(stage)?, stage.broker("ingest").await?);
    let env = &stage.env;
    let create = async |host: &Host, request_id, name: &str| {
        let (url, is_copied) = (format!("s3://{BUCKET}/{name}"), name != UNCOPIED);
        let (namespace, broker, name) = (env.namespace.clone(), broker.api_name.clone(), name.to_owned());
        let request = ChangeIngestRequest {
            ingest: Some(IngestRequest { namespace, broker, name, request_id, ..Default::default() }),
            destination: Some(Destination {
                url,
                endpoint: endpoint.clone(),
                access_key_id: "any".to_owned(),
                secret_access_key: "any".to_owned(),
                ..Default::default()
            }),
            seal_age_ms: Some(if is_copied { 1000 } else { 3_600_000 }),
            // Without a copy, an ingest loses its records with a node. With one, it needs a second node.
            replicated: Some(is_copied && env.hosts.nodes().len() > 1),
            outputs: vec!["segments".to_owned()],
            ..Default::default()
        };
        host.admin.ingests().create(request).await
    };
    let key_of = async |name| {
        let created = env.administer("create an ingest", async |host: &Host, id| create(host, id, name).await).await?;
        created.first_key.map(|key| key.api_key).context("the ingest has no key")
    };
    let (key, uncopied) = (key_of("records").await?, key_of(UNCOPIED).await?);
    // Copies would hide a removal that leaves a backlog behind.
    stage.act(async move |env| {
        while env.is_loading() {
            if let Some(host) = env.servers.as_ref().and_then(Servers::leaving).and_then(|node| env.hosts.get(node)) {
                send_record(env, &host, &uncopied).await;
            }
            tokio::time::sleep(env.pace(1)).await;
        }
    });
    for _ in 0..4 {
        let key = key.clone();
        stage.act(async move |env| {
            while env.is_loading() {
                send_record(env, &env.any_host(), &key).await;
                tokio::time::sleep(env.pace(4)).await;
            }
        });
    }
    Ok(())
}

async fn send_record(env: &Env, host: &Host, key: &str) {
    let Some(url) = host.rest.as_ref().and_then(|rest| rest.join("/ingest").ok()) else { return };
    let message = env.history.number();
    let post = host.http.post(url).header("x-api-key", key).body(message.to_string()).timeout(INGEST_TIMEOUT);
    let answer = async {
        match post.send().await {
            Ok(answer) if answer.status() == reqwest::StatusCode::ACCEPTED => Reply::Done,
            Ok(answer) => Reply::Unknown(answer.status().to_string()),
            Err(error) => Reply::Unknown(error.without_url().to_string()),
        }
    };
    env.call(host, Request::Ingest { message }, answer).await;
}
