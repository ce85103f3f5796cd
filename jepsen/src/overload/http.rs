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
    async fn publish(&self, connections: &Client, place: usize, payload: Bytes) -> bool {
        let Ok(url) = self.ports[place % self.ports.len()].join(&format!("/publish/flood/{place}?qos=1")) else {
            return false;
        };
        let request = connections.post(url).basic_auth(format!("poster-{place}"), Some(&self.password));
        let Ok(answer) = request.body(payload).send().await else { return false };
        // The connection is used again only if the body was read.
        answer.status().is_success() & answer.bytes().await.is_ok()
    }

    /// Publishes now and then while `work` runs. Also returns the longest waits for a success: over connections that stay
    /// open, and over new ones. They include retries, each at the next node.
    pub async fn probe_during<T>(&self, work: impl Future<Output = T>) -> Result<(T, [Duration; 2])> {
        let (lasting, new) = (builder()?.build()?, builder()?.pool_max_idle_per_host(0).build()?);
        let work = probe_during(async |_, place| self.publish(&lasting, place, Bytes::new()).await, work);
        let ((done, open), new) =
            probe_during(async |_, place| self.publish(&new, place, Bytes::new()).await, work).await;
        Ok((done, [open, new]))
    }
}

fn builder() -> Result<ClientBuilder> {
    Ok(Client::builder().no_proxy().timeout(PATIENT).tls_backend_preconfigured(tls_config(RootCertStore::empty())?))
}

impl Experiment<'_> {
    /// Nobody subscribes to the messages, so the REST port is the bottleneck.
    pub(super) async fn http(&self) -> Result<()> {
        let http = self.target.http.as_ref().context("the load `http` needs the REST port of Rookery")?;
        let (connections, payload, demand) = (builder()?.build()?, Bytes::from(noise(PAYLOAD_BYTES)), Demand::none());
        let client = async |place| loop {
            let operation = demand.next().await;
            if http.publish(&connections, place, payload.clone()).await {
                operation.succeed();
            } else {
                drop(operation);
                back_off().await;
            }
        };
        let usual = self.throttle().await?;
        with_clients((0..self.scale.devices().div_ceil(2)).map(&client), self.ramp(&demand, MODERATE)).await;
        self.recover(usual).await
    }
}
