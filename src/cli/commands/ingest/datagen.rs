//! `rookery datagen`: sends made-up readings to an ingest, to try it or to measure it.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use futures_util::future::try_join_all;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};
use reqwest::StatusCode;
use rookery_base::clock::{Clock as _, SystemClock};
use rookery_base::rng::{Rng as _, SystemRng};
use rookery_base::units::duration;
use rookery_broker::mqtt::codec::QoS;
use rookery_edge::client::{Client, ClientError, Event, Options, ServerUrl, Trust, message};
use serde_json::json;

use crate::cli::Failure;
use crate::cli::connect::errors::first_cause;
use crate::cli::connect::{read_file, variable};
use crate::cli::explain::explain;
use crate::cli::output::{self, Output};

/// How often a request is sent while the answer is 503.
const TRIES: u32 = 60;
/// Time limit for one request, and for one acknowledgement.
const ANSWER: Duration = Duration::from_secs(60);
/// Devices whose readings are made up.
const DEVICES: u32 = 100;

#[derive(Debug, Args)]
pub struct DatagenCommand {
    /// Default: the one whose URL is given.
    #[arg(long, value_enum)]
    transport: Option<Transport>,
    /// For MQTT: wss://HOST/mqtt, mqtts://, ws:// or mqtt://. Each record is a message with QoS 1.
    #[arg(long, value_name = "URL")]
    mqtt_url: Option<String>,
    /// For HTTP: http(s)://HOST/ingest. Each batch is a request with a line for each record.
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    /// A key of the ingest. [env: ROOKERY_API_KEY]
    #[arg(long, value_name = "KEY")]
    api_key: Option<String>,
    /// The kind of records. iot_sensors have device_id, temp and unit.
    #[arg(long, value_name = "NAME", default_value = "iot_sensors", value_parser = ["iot_sensors"])]
    view_schema: String,
    /// The topic. {schema} and {version} stand for those of the records, {device_id} for the device.
    #[arg(long, value_name = "TOPIC", default_value = "sensors/{schema}/{version}")]
    mqtt_topic: String,
    /// Seconds between two batches.
    #[arg(long, value_name = "SECONDS", default_value = "1", value_parser = duration)]
    interval: Duration,
    /// Records in a batch.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    lines: u32,
    /// Stop after this many batches of each client. Default: never.
    #[arg(long)]
    count: Option<u64>,
    /// The same seed gives the same records.
    #[arg(long)]
    seed: Option<u64>,
    /// Clients that send at the same time.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    clients: u64,
    /// Fill each record up to this size with random digits.
    #[arg(long, value_name = "BYTES", default_value_t = 0, value_parser = rookery_base::units::small_size::<u16>)]
    record_bytes: u16,
    /// PEM file of the CA to trust, instead of the system's.
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// The format of the summary.
    #[arg(long, value_enum, default_value = "table", ignore_case = true)]
    output: Output,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Transport {
    Mqtt,
    Http,
}

/// Where one client sends to.
enum Sender {
    /// With the number of publishes that may wait for their acknowledgements.
    Mqtt(Box<(Client, Options)>, usize),
    Http(Box<reqwest::RequestBuilder>),
}

pub fn run(command: &DatagenCommand) -> Result<(), Failure> {
    let key = command.api_key.clone().or_else(|| variable("ROOKERY_API_KEY"));
    let key = key.ok_or_else(|| Failure::usage("no key is given").hint("set --api-key"))?;
    let seed = command.seed.unwrap_or_else(|| SystemRng.u64());
    crate::cli::connect::block_on(async {
        let senders = command.senders(key.trim()).await?;
        let start = SystemClock.now();
        let sent = senders.into_iter().zip(0..).map(|(sender, n)| command.send(sender, seed.wrapping_add(n)));
        let records: u64 = try_join_all(sent).await?.into_iter().sum();
        let seconds = SystemClock.now().since(start).as_secs_f64();
        let summary = json!({"records": records, "seconds": seconds, "per_second": (records as f64 / seconds) as u64});
        output::object(command.output, &["records", "seconds", "per_second"], &summary);
        Ok(())
    })
}

impl DatagenCommand {
    async fn senders(&self, key: &str) -> Result<Vec<Sender>, Failure> {
        match (self.transport, &self.mqtt_url, &self.url) {
            (Some(Transport::Mqtt), Some(url), _) | (None, Some(url), None) => {
                try_join_all((0..self.clients).map(|_| self.connect(url, key))).await
            }
            (Some(Transport::Http), _, Some(url)) | (None, None, Some(url)) => {
                rookery_net::pki::install_crypto();
                let mut client = reqwest::Client::builder().timeout(ANSWER);
                if self.ca.is_some() || !url.starts_with("https:") {
                    let pem = self.ca.as_deref().map(read_file).transpose()?.unwrap_or_default();
                    let trusted = reqwest::Certificate::from_pem_bundle(pem.as_bytes()).map_err(Failure::usage)?;
                    client = client.tls_certs_only(trusted);
                }
                let client = client.build().map_err(Failure::refused)?;
                let request =
                    || client.post(url).header("x-api-key", key).header("content-type", "application/x-ndjson");
                Ok((0..self.clients).map(|_| Sender::Http(Box::new(request()))).collect())
            }
            _ => Err(Failure::usage("set --transport mqtt with --mqtt-url, or --transport http with --url")),
        }
    }

    async fn connect(&self, url: &str, key: &str) -> Result<Sender, Failure> {
        let mut options = Options::new(url.parse::<ServerUrl>().map_err(Failure::usage)?);
        options.trust = self.ca.clone().map_or(Trust::System, Trust::CaFile);
        (options.user_name, options.password) = (Some("datagen".to_owned()), Some(key.to_owned()));
        // Nothing reads from the connection between two batches.
        options.keep_alive = Duration::ZERO;
        let (client, connack) = Client::connect(&options).await.map_err(|error| explain(error, &options))?;
        let window = connack.properties.receive_maximum.map_or(usize::from(u16::MAX), |most| most.get().into());
        Ok(Sender::Mqtt(Box::new((client, options)), window))
    }

    /// Sends the batches of one client. Returns how many records were acknowledged.
    async fn send(&self, mut sender: Sender, seed: u64) -> Result<u64, Failure> {
        let (mut rng, mut records) = (Xoshiro256PlusPlus::seed_from_u64(seed), 0);
        let topic = self.mqtt_topic.replace("{schema}", &self.view_schema).replace("{version}", "1");
        for batch in 0..self.count.unwrap_or(u64::MAX) {
            if batch > 0 && !self.interval.is_zero() {
                tokio::time::sleep(self.interval).await;
            }
            let readings: Vec<_> = (0..self.lines).map(|_| reading(&mut rng, self.record_bytes.into())).collect();
            match &mut sender {
                Sender::Http(request) => post(request, &readings).await?,
                Sender::Mqtt(connection, window) => {
                    for some in readings.chunks(*window) {
                        publish(connection, &topic, some).await?;
                    }
                }
            }
            records += u64::from(self.lines);
        }
        if let Sender::Mqtt(connection, _) = sender {
            // Everything is acknowledged.
            let _ = connection.0.disconnect().await;
        }
        Ok(records)
    }
}

/// A device's ID, and one of its readings as JSON.
type Reading = (String, String);

fn reading(rng: &mut Xoshiro256PlusPlus, bytes: usize) -> Reading {
    let (device, tenths) = (format!("sensor-{}", rng.random_range(1..=DEVICES)), rng.random_range(150..=300_u32));
    let mut json = format!(r#"{{"device_id":"{device}","temp":{}.{},"unit":"celsius""#, tenths / 10, tenths % 10);
    if json.len() + r#","fill":""}"#.len() <= bytes {
        json.push_str(r#","fill":""#);
        while json.len() < bytes {
            json.push_str(&rng.random::<u64>().to_string());
        }
        json.truncate(bytes - 2);
        json.push('"');
    }
    json.push('}');
    (device, json)
}

async fn publish((client, options): &mut (Client, Options), topic: &str, readings: &[Reading]) -> Result<(), Failure> {
    let failed = |error: ClientError| explain(error, options);
    for (device, json) in readings {
        let message = message(&topic.replace("{device_id}", device), json.clone(), QoS::AtLeastOnce);
        client.start_publish(message).map_err(failed)?;
    }
    for _ in readings {
        let late = |_| Failure::unknown("the ingest acknowledges nothing").hint("see `rookery ingest status`");
        if let Event::Acked(_, reason) =
            tokio::time::timeout(ANSWER, client.next()).await.map_err(late)?.map_err(failed)?
            && reason.is_error()
        {
            return Err(Failure::refused(format!("the broker refused a message: {reason}")));
        }
    }
    Ok(())
}

async fn post(request: &reqwest::RequestBuilder, readings: &[Reading]) -> Result<(), Failure> {
    let body = bytes::Bytes::from(readings.iter().flat_map(|(_, json)| [json, "\n"]).collect::<String>());
    let mut tries = 0;
    loop {
        let request = request.try_clone().ok_or_else(|| Failure::usage("the URL or the key is malformed"))?;
        let answer = request
            .body(body.clone())
            .send()
            .await
            .map_err(|error| Failure::unknown(format!("{error}: {}", first_cause(&error))))?;
        let pause = answer.headers().get("retry-after").and_then(|it| it.to_str().ok()?.parse().ok()).unwrap_or(1);
        tries += 1;
        match answer.status() {
            StatusCode::ACCEPTED => return Ok(()),
            StatusCode::SERVICE_UNAVAILABLE if tries < TRIES => tokio::time::sleep(Duration::from_secs(pause)).await,
            status => return Err(Failure::refused(format!("{status}: {}", answer.text().await.unwrap_or_default()))),
        }
    }
}
