//! Clients that publish over HTTP, each with one request in flight.

use std::time::Duration;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use reqwest::{Client, ClientBuilder, Url};
use rustls::RootCertStore;

use super::demand::Demand;
use super::{Experiment, PATIENT, back_off, noise, probe_during, with_clients};
use crate::hosts::tls_config;

const PAYLOAD_BYTES: usize = 1000;
/// The requests in flight while the capacity is measured.
const MODERATE: usize = 60;
/// The messages in a batch.
const BATCH: usize = 100;
/// The batches in flight while the capacity is measured.
const MODERATE_BATCHES: usize = 6;
/// The subscribers of each message in a batch.
const SUBSCRIBERS: usize = 150;

enum Body {
    Message(Bytes),
    Batch(Bytes),
}

/// How the clients of one broker reach the REST ports.
pub struct Http {
    ports: Vec<Url>,
    /// It admits every client ID.
    password: String,
}

impl Http {
    pub fn new(ports: Vec<Url>, password: String) -> Self {
        Self { ports, password }
    }

    /// Publishes through the node at this place in the list, which repeats. Returns whether that has succeeded.
    async fn publish(&self, connections: &Client, place: usize, body: &Body) -> bool {
        let (path, payload) = match body {
            Body::Message(payload) => (format!("/publish/flood/{place}?qos=1"), payload.clone()),
            Body::Batch(lines) => ("/publish?qos=1".to_owned(), lines.clone()),
        };
        let Ok(url) = self.ports[place % self.ports.len()].join(&path) else { return false };
        let request = connections.post(url).basic_auth(format!("poster-{place}"), Some(&self.password));
        let Ok(answer) = request.body(payload).send().await else { return false };
        // The connection is used again only if the body was read.
        answer.status().is_success() & answer.bytes().await.is_ok()
    }

    /// Publishes now and then while `work` runs. Also returns the longest waits for a success: over connections that stay
    /// open, and over new ones. They include retries, each at the next node.
    pub async fn probe_during<T>(&self, work: impl Future<Output = T>) -> Result<(T, [Duration; 2])> {
        let (lasting, new) = (builder()?.build()?, builder()?.pool_max_idle_per_host(0).build()?);
        let empty = Body::Message(Bytes::new());
        let work = probe_during(async |_, place| self.publish(&lasting, place, &empty).await, work);
        let ((done, open), new) = probe_during(async |_, place| self.publish(&new, place, &empty).await, work).await;
        Ok((done, [open, new]))
    }
}

fn builder() -> Result<ClientBuilder> {
    Ok(Client::builder().no_proxy().timeout(PATIENT).tls_backend_preconfigured(tls_config(RootCertStore::empty())?))
}

impl Experiment<'_> {
    /// Nobody subscribes to the messages, so the REST port is the bottleneck.
    pub(super) async fn http(&self) -> Result<()> {
        self.post(Body::Message(noise(PAYLOAD_BYTES).into()), MODERATE).await
    }

    /// Each message has many subscribers, so the workers are the bottleneck.
    pub(super) async fn batches(&self) -> Result<()> {
        let lines = "{\"topic\": \"flood\"}\n".repeat(BATCH);
        self.with_subscribers(SUBSCRIBERS, Box::pin(self.post(Body::Batch(lines.into()), MODERATE_BATCHES))).await
    }

    async fn post(&self, body: Body, moderate: usize) -> Result<()> {
        let http = self.target.http.as_ref().context("this load needs the REST port of Rookery")?;
        let (connections, demand) = (builder()?.build()?, Demand::none());
        let client = async |place| loop {
            let operation = demand.next().await;
            if http.publish(&connections, place, &body).await {
                operation.succeed();
            } else {
                drop(operation);
                back_off().await;
            }
        };
        let usual = self.throttle().await?;
        with_clients((0..self.scale.devices().div_ceil(2)).map(&client), self.ramp(&demand, moderate)).await;
        self.recover(usual).await
    }
}
