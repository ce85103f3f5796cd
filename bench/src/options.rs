//! The flags of `rookery bench`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use rookery_base::units::{fractional_seconds, small_size};
use rookery_broker::mqtt::codec::{QoS, Version};
use rookery_edge::client::ServerUrl;

use super::{BenchError, wild};

/// Smallest payload, bytes: it contains the publisher, a sequence number and the time.
pub(super) const STAMP_BYTES: usize = 20;

/// Flags of `rookery bench`.
#[derive(Clone, Debug, Args)]
pub struct BenchOptions {
    /// What to measure.
    #[arg(value_enum)]
    pub scenario: Scenario,
    /// The server's host, if --hosts is not given.
    #[arg(long, default_value = "127.0.0.1")]
    pub host: String,
    /// The server's port for plain MQTT, if --hosts is not given.
    #[arg(long, default_value_t = 1883)]
    pub port: u16,
    /// The server as mqtts://HOST[:PORT], wss://, ws:// or mqtt://. With --hosts, it gives only the transport and the
    /// host name.
    #[arg(long, conflicts_with_all = ["host", "port"])]
    pub url: Option<ServerUrl>,
    /// PEM file of the CA to trust, instead of the system's.
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Disable TLS session resumption.
    #[arg(long)]
    pub full_handshakes: bool,
    /// Several servers. Clients are spread over them, and the two clients of a pair use neighbouring ones.
    #[arg(long, value_name = "HOST:PORT,..", value_delimiter = ',')]
    pub hosts: Vec<String>,
    /// With several servers: both clients of a pair use the same one.
    #[arg(long)]
    pub local: bool,
    /// Publishers (fanin, pairs, latency: 50; wild, shared: 10; fleet: 500).
    #[arg(long)]
    pub pubs: Option<usize>,
    /// Subscribers (fanout: 100; wild: 500, or a multiple of it; shared: 10).
    #[arg(long)]
    pub subs: Option<usize>,
    /// Clients (connect: 50, takeover: 1, idle: 5000, admin: 64, filters: 100), or clients at one time (sessions, storm: 30).
    #[arg(long)]
    pub clients: Option<usize>,
    /// How many filters (filters: 100000), sessions (sessions, storm: 10000), or messages (--away: 10000).
    #[arg(long)]
    pub count: Option<usize>,
    /// Clients that connect and subscribe at the same time (idle).
    #[arg(long, default_value_t = 100)]
    pub together: usize,
    /// Each filter ends with a wildcard level (filters).
    #[arg(long)]
    pub wildcard: bool,
    /// The subscribers have persistent sessions.
    #[arg(long)]
    pub kept: bool,
    /// The subscribers are offline while --count messages are published, and then resume their sessions.
    #[arg(long)]
    pub away: bool,
    /// The subscribers consume this named queue. It must be empty, and have the filter `bench/#` (shared).
    #[arg(long, value_name = "NAME")]
    pub queue: Option<String>,
    /// The subscribers answer so many of 100 messages with an error code, each time. Only the others count as delivered.
    #[arg(long, value_name = "PERCENT", default_value_t = 0, value_parser = clap::value_parser!(u64).range(0..100))]
    pub failing: u64,
    /// Quality of service for publishing and subscribing.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=2))]
    pub qos: u8,
    /// Maximum number of messages in flight from one publisher to its subscribers.
    #[arg(long, default_value_t = 1000)]
    pub window: u64,
    /// With QoS 1 and 2: maximum number of unacknowledged messages per publisher.
    #[arg(long, default_value_t = 20)]
    pub inflight: u64,
    /// Size of a message in bytes, at least 20.
    #[arg(long, default_value_t = 64, value_parser = small_size::<usize>)]
    pub payload: usize,
    /// Seconds to measure. For idle, filters and sessions: the pause before the memory is measured.
    #[arg(long, default_value_t = 3.0, value_parser = fractional_seconds)]
    pub seconds: f64,
    /// Seconds of load before the measurement.
    #[arg(long, default_value_t = 1.0, value_parser = fractional_seconds)]
    pub warmup: f64,
    /// Messages per second of all publishers together (latency, fleet: 1000), or takeovers per second of each client
    /// (takeover: 8).
    #[arg(long)]
    pub rate: Option<f64>,
    /// Process IDs of the server, to measure its CPU time and memory.
    #[arg(long, value_name = "PID,..", value_delimiter = ',')]
    pub pid: Vec<u32>,
    /// Protocol version.
    #[arg(long, default_value = "3", value_parser = ["3", "5"])]
    pub mqtt: String,
    /// A JSON map from client ID to token. Clients use it in the order of the file. Default: anonymous clients.
    #[arg(long, value_name = "FILE")]
    pub credentials: Option<PathBuf>,
    /// Use a new client and credential for each connection (connect, storm).
    #[arg(long)]
    pub fresh: bool,
    /// The address of the administration API, http://HOST:PORT. Several addresses share the callers (admin).
    #[arg(long, value_name = "URL,..", value_delimiter = ',', default_value = "http://127.0.0.1:7947")]
    pub endpoint: Vec<String>,
    /// A file with the API token (admin).
    #[arg(long, env = "ROOKERY_API_TOKEN_FILE", value_name = "FILE")]
    pub api_token_file: Option<PathBuf>,
    /// The namespace of the broker that is changed (admin).
    #[arg(long, default_value = "demo")]
    pub namespace: String,
    /// The broker whose description is changed (admin).
    #[arg(long, default_value = "hello")]
    pub broker: String,
    /// Print the result as a JSON object.
    #[arg(long)]
    pub json: bool,
}

/// What to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// One publisher, and many subscribers to its topic.
    Fanout,
    /// Many publishers, and one subscriber to all of them.
    Fanin,
    /// Many publishers, each with its own topic and subscriber.
    Pairs,
    /// 10,000 topics, and subscribers with ten wildcard filters each. One subscriber in a hundred gets each message.
    Wild,
    /// Many publishers, and a group of subscribers with a shared subscription.
    Shared,
    /// Clients that connect and disconnect.
    Connect,
    /// Clients that connect again while they are connected, each time to the next server.
    Takeover,
    /// Clients that connect, subscribe and stay silent; measures the server's memory.
    Idle,
    /// Like pairs, at a fixed rate.
    Latency,
    /// Callers that write through the administration API.
    Admin,
    /// Many filters that differ in a device's name; measures the memory of each server.
    Filters,
    /// Clients that connect, subscribe, and leave a persistent session behind.
    Sessions,
    /// Clients with persistent sessions that all reconnect at once.
    Storm,
    /// Like latency, with many pairs that each send little.
    Fleet,
}

impl Scenario {
    /// Whether it measures messages from publishers to subscribers.
    fn has_subscribers(self) -> bool {
        matches!(
            self,
            Self::Fanout | Self::Fanin | Self::Pairs | Self::Wild | Self::Shared | Self::Latency | Self::Fleet
        )
    }
}

impl BenchOptions {
    /// Refuses options that cannot be measured.
    pub(super) fn check(&self) -> Result<(), BenchError> {
        let bad = |what: &str| Err(BenchError::Options(what.to_owned()));
        if self.payload < STAMP_BYTES {
            return bad("--payload must be at least 20: each message contains its publisher, its number and the time");
        }
        if self.payload > 1 << 20 {
            return bad("--payload must be at most 1048576");
        }
        if !(self.seconds > 0.0 && self.warmup >= 0.0 && self.seconds + self.warmup < 86_400.0) {
            return bad("--seconds must be above 0, --warmup 0 or more, and both together less than a day");
        }
        if self.rate.is_some_and(|rate| !(rate > 0.0 && rate <= 1e7)) {
            return bad("--rate must be above 0 and at most 10000000");
        }
        let counts = [self.pubs, self.subs, self.clients, self.count, Some(self.together)];
        if counts.contains(&Some(0)) || self.window == 0 || self.inflight == 0 {
            return bad("--pubs, --subs, --clients, --count, --together, --window and --inflight must be at least 1");
        }
        if self.inflight > 65_535 {
            return bad("--inflight must be at most 65535, the number of packet identifiers");
        }
        if self.scenario == Scenario::Wild && !self.subscribers().is_multiple_of(wild::SUBSCRIBERS) {
            return bad(
                "wild: --subs must be a multiple of 500, because each group of 500 gets five copies of every message",
            );
        }
        if (self.kept || self.away) && !self.scenario.has_subscribers() {
            return bad("--kept and --away are for fanout, fanin, pairs, wild, shared, latency and fleet");
        }
        if self.queue.is_some() && (self.scenario != Scenario::Shared || self.away) {
            return bad("--queue is for shared, without --away");
        }
        if self.failing > 0 && (self.queue.is_none() || self.qos != 1 || self.version() != Version::V5) {
            return bad("--failing needs --queue, --qos 1 and --mqtt 5");
        }
        if (self.ca.is_some() || self.full_handshakes) && !self.has_tls() {
            return bad("--ca and --full-handshakes need a --url with mqtts:// or wss://");
        }
        if self.url.is_some() && self.scenario == Scenario::Admin {
            return bad("admin takes --endpoint, not --url");
        }
        if self.away && self.qos == 0 {
            return bad("--away needs --qos 1 or 2, because messages of QoS 0 do not wait for a subscriber");
        }
        if matches!(self.scenario, Scenario::Idle | Scenario::Filters) && self.pid.is_empty() {
            return bad("--pid is required, because this scenario measures the server's memory");
        }
        Ok(())
    }

    /// The number of publishers.
    pub(super) fn publishers(&self) -> usize {
        self.pubs.unwrap_or(match self.scenario {
            Scenario::Wild | Scenario::Shared => 10,
            Scenario::Fleet => 500,
            _ => 50,
        })
    }

    /// The number of subscribers, if it does not follow from the number of publishers.
    pub(super) fn subscribers(&self) -> usize {
        self.subs.unwrap_or(match self.scenario {
            Scenario::Wild => wild::SUBSCRIBERS,
            Scenario::Shared => 10,
            _ => 100,
        })
    }

    /// The servers as `host:port`.
    pub(super) fn addresses(&self) -> Vec<String> {
        let only = self.url.as_ref().map_or_else(|| format!("{}:{}", self.host, self.port), ServerUrl::authority);
        if self.hosts.is_empty() { vec![only] } else { self.hosts.clone() }
    }

    pub(super) fn has_tls(&self) -> bool {
        self.url.as_ref().is_some_and(|url| url.scheme.is_tls())
    }

    pub(super) fn quality(&self) -> QoS {
        QoS::from_u8(self.qos).unwrap_or(QoS::AtMostOnce)
    }

    pub(super) fn version(&self) -> Version {
        if self.mqtt == "5" { Version::V5 } else { Version::V311 }
    }
}
