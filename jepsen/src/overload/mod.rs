//! Offers a throttled broker more work than it can do, and measures what it still gets done.
//!
//! Each load prepares its sessions at full speed, throttles the nodes, measures their capacity, and then exceeds it.
//! Except for `http`, it uses only MQTT and cgroups, so the broker need not be Rookery.

mod broadcasts;
mod churn;
mod connection;
mod demand;
mod devices;
mod floods;
mod http;
mod probe;
mod ramp;
mod scale;
mod tls;

use std::io;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use clap::ValueEnum;
use futures_util::stream::{self, FuturesUnordered};
use futures_util::{StreamExt, TryStreamExt};
use rookery_check::history::Time;
use rookery_check::history::overload::Measurement;
use tokio::sync::Notify;
use tokio::task::unconstrained;
use tokio::time::{sleep, timeout};

pub use self::connection::Target;
use self::demand::{Demand, Pace};
use self::floods::Request;
pub use self::http::Http;
pub use self::probe::probe_during;
use self::ramp::Ramp;
pub use self::scale::Scale;
pub use self::tls::Tls;
use crate::cluster::until;
use crate::machine::cgroup::{Cgroup, Throttle};
use crate::recorder::now;

/// How long the highest load lasts, unless `--hold` says otherwise.
pub const HOLD: Duration = Duration::from_secs(20);
/// How long each level before it lasts.
const CALIBRATION: Duration = Duration::from_secs(8);
/// The same on slow disks, and the warm-up there. A broker defers some writes, so a short level would measure a burst.
const DISK_CALIBRATION: Duration = Duration::from_secs(20);
/// How long a patient client waits for an answer.
const PATIENT: Duration = Duration::from_secs(30);
/// How many clients prepare a load at the same time.
const PREPARING: usize = 256;
/// The time for the nodes to finish the work of the preparation, such as its wills.
const SETTLING: Duration = Duration::from_secs(1);
/// The usual latency is the slowest of so many samples. It is back after as many good ones in a row.
const SAMPLES: usize = 4;
/// A latency counts as usual up to twice the measured one, plus this. A CPU quota stalls each hop for up to 100 ms.
const LATENCY_SLACK: Duration = Duration::from_millis(300);
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Load {
    /// impatient devices with sessions and wills come online at a rising rate
    Connects,
    /// a fleet of such devices returns at once
    Storm,
    /// persistent sessions change their subscriptions
    Subscribes,
    /// messages of 1 kB for offline sessions
    Queued,
    /// retained messages of 1 kB
    Retained,
    /// messages of 16 kB for offline sessions, on slow disks
    Bulk,
    /// small messages, each for thousands of subscribers
    Broadcasts,
    /// messages of 1 kB over HTTP, from thousands of connections
    Http,
    /// batches of small messages over HTTP, each for many subscribers
    Batches,
    /// slow subscribers of a retained message of 1 MB
    Readers,
    /// clients come and go for the time of --hold, and the nodes must not grow
    Churn,
    /// only the CPU quota
    Cpu,
    /// only slow disks
    Disk,
}

impl Load {
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// Whether it rises until it exceeds the capacity, however large that is.
    pub fn is_ramp(self) -> bool {
        matches!(
            self,
            Self::Connects | Self::Subscribes | Self::Queued | Self::Retained | Self::Bulk | Self::Broadcasts
        ) || self.uses_http()
    }

    pub fn uses_http(self) -> bool {
        matches!(self, Self::Http | Self::Batches)
    }
}

/// One load on one broker.
pub struct Experiment<'a> {
    pub load: Load,
    pub scale: Scale,
    /// How long the highest load lasts.
    pub hold: Duration,
    pub target: &'a Target,
    pub cgroups: &'a [Rc<Cgroup>],
    pub record: &'a dyn Fn(Measurement),
    /// Notified when the highest load begins.
    pub peak: &'a Notify,
}

impl Experiment<'_> {
    /// The nodes run at full speed again afterwards.
    pub async fn run(&self) -> Result<()> {
        let run = async {
            match self.load {
                Load::Connects => self.connects().await,
                Load::Storm => self.storm().await,
                Load::Subscribes => self.flood(Request::Subscribe, 0).await,
                Load::Queued => self.flood(Request::Queued, 1000).await,
                Load::Retained => self.flood(Request::Retained, 1000).await,
                Load::Bulk => self.flood(Request::Queued, 16_000).await,
                Load::Broadcasts => self.broadcasts().await,
                Load::Http => self.http().await,
                Load::Batches => self.batches().await,
                Load::Readers => self.readers().await,
                Load::Churn => self.churn().await,
                Load::Cpu | Load::Disk => {
                    self.throttle().await?;
                    self.peak.notify_one();
                    sleep(self.hold).await;
                    self.release()
                }
            }
        };
        // All clients share this task. With Tokio's budget, most of them would be polled in vain at each turn.
        unconstrained(Box::pin(run)).await
    }

    /// Throttles the nodes, and returns the bound of their usual latency.
    async fn throttle(&self) -> Result<Duration> {
        sleep(SETTLING).await;
        self.cgroups.iter().try_for_each(|cgroup| cgroup.throttle(self.scale.throttle(self.load)))?;
        let mut slowest = Duration::ZERO;
        for sample in 0..SAMPLES {
            slowest = slowest.max(self.latency(sample, RECOVERY_TIMEOUT).await.unwrap_or_default());
        }
        Ok(2 * slowest + LATENCY_SLACK)
    }

    fn release(&self) -> Result<()> {
        self.cgroups.iter().try_for_each(|cgroup| cgroup.throttle(Throttle::default()))
    }

    /// How long one more device takes to come online. `None` if it fails, or takes longer than `limit`.
    async fn latency(&self, sample: usize, limit: Duration) -> Option<Duration> {
        sleep(Duration::from_millis(100)).await;
        let began = now();
        timeout(limit, self.target.come_online(&format!("sample-{sample}"), limit)).await.ok()?.ok()?;
        Some(began.elapsed())
    }

    /// Measures the capacity with so many operations in flight, and then offers the loads that [`Ramp`] chooses.
    async fn ramp(&self, demand: &Demand, in_flight: usize) {
        let measure = async |pace, time| {
            let level = demand.measure(pace, time).await;
            (self.record)(Measurement::Level(level));
            level.useful
        };
        let mut time = CALIBRATION;
        if self.scale.throttle(self.load).disk_mb.is_some() {
            time = DISK_CALIBRATION;
            demand.measure(Pace::InFlight(in_flight), time).await;
        }
        let mut ramp = Ramp::new(measure(Pace::InFlight(in_flight), time).await);
        while let Some(offered) = ramp.next_doubling() {
            ramp.measured(measure(Pace::PerSecond(offered), time).await);
        }
        if let Some(offered) = ramp.best_load() {
            let level = demand.measure(Pace::PerSecond(offered), time.max(self.hold)).await;
            (self.record)(Measurement::Repeated(level));
            ramp.repeated(level.useful);
        }
        self.peak.notify_one();
        while let Some(offered) = ramp.next_highest() {
            ramp.measured(measure(Pace::PerSecond(offered), self.hold).await);
        }
    }

    /// Measures how soon the latency is as usual, and then lifts the throttle.
    async fn recover(&self, usual: Duration) -> Result<()> {
        self.measure_recovery(usual).await;
        self.release()
    }

    async fn measure_recovery(&self, usual: Duration) {
        let began = now();
        let mut took = Duration::ZERO;
        let mut good = 0;
        let mut sample = SAMPLES;
        while good < SAMPLES && took < RECOVERY_TIMEOUT {
            sample += 1;
            if self.latency(sample, usual).await.is_some() {
                good += 1;
            } else {
                good = 0;
                took = began.elapsed();
            }
        }
        (self.record)(Measurement::Recovery { took: took.as_micros() as Time, gave_up: good < SAMPLES });
    }
}

/// Runs the clients until `work` is done.
pub async fn with_clients<T>(clients: impl Iterator<Item: Future<Output = ()>>, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    tokio::select! {
        done = &mut work => done,
        _ = clients.collect::<FuturesUnordered<_>>().count() => work.await,
    }
}

/// Repeats `attempt` for each of so many clients until it succeeds, and returns the results in order.
async fn prepare<T>(step: &str, clients: usize, attempt: impl AsyncFn(usize) -> io::Result<T>) -> Result<Vec<T>> {
    let attempt = async |client| timeout(PATIENT, attempt(client)).await?;
    let insist = async |client| until(step, async || attempt(client).await.map_err(|error| error.to_string())).await;
    stream::iter(0..clients).map(&insist).buffered(PREPARING).try_collect().await
}

/// A client's pause after a failure. It does not grow, as in many devices.
async fn back_off() {
    sleep(Duration::from_millis(rand::random_range(500..1500))).await;
}

/// Bytes that cannot be compressed.
fn noise(bytes: usize) -> Vec<u8> {
    let mut noise = vec![0; bytes];
    rand::fill(&mut noise[..]);
    noise
}
