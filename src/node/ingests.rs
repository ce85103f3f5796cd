//! Connects ingests with this node: admits their clients, runs their logs, and shows how they go.

mod peers;
mod surroundings;

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rookery_broker::core::{Admitted, AuthRequest, IngestBatch, Logged, Settings, UserNameRule, View as _};
use rookery_broker::{Mail, Mailbox};
use rookery_cluster::clock::UnixMillis;
use rookery_cluster::consensus::BoxFuture;
use rookery_cluster::disk::SystemDisk;
use rookery_cluster::ids::{BrokerId, IngestId, NodeId, NodeLife};
use rookery_cluster::metadata::State;
use rookery_cluster::net::SharedPeers;
use rookery_cluster::rng::SystemRng;
use rookery_ingest::frame::Frames;
use rookery_ingest::log::{Log, Logs, Parts};
use rookery_ingest::status::FIGURES;
use rookery_proto::ingest::Progress;
use tokio::task::JoinSet;

pub(super) use self::peers::service;
use self::surroundings::Surroundings;
use super::NodeError;
use super::admission::admit;
use super::authority::Authority;
use super::services::NodeServices;
use super::threads::Threads;
use crate::api::IngestPort;
use crate::auth::{Denied, IngestKey, visitor_id};
use crate::config::Config;
use crate::telemetry::Page;

/// How long a stopping node goes on delivering.
const LAST_DELIVERY: Duration = Duration::from_secs(5);

/// The ingests on this node. Set before clients can connect.
#[derive(Default)]
pub(super) struct NodeIngests(OnceLock<Running>);

struct Running {
    node: NodeId,
    logs: Arc<Logs>,
    peers: SharedPeers,
    folder: Option<PathBuf>,
}

/// Starts the logs. Their threads end with `tasks`.
pub(super) async fn start(
    tasks: &mut JoinSet<()>,
    (services, authority, config): (&NodeServices, &Authority, &Config),
    life: NodeLife,
    peers: SharedPeers,
) -> Result<(), NodeError> {
    let threads = Threads::ingests().map_err(NodeError::Threads)?;
    let mut views = services.metadata.watch();
    let parts = Parts {
        node: Arc::new(Surroundings::new(authority, config, peers.clone())),
        life,
        region: config.ingest.region.clone(),
        folder: config.node.data_dir.join("ingest"),
        backlog_bytes: config.ingest.backlog_bytes,
        transfer_bytes: config.limits.transfers as u64,
        disk: Arc::new(SystemDisk),
        clock: authority.clock.clone(),
        rng: authority.rng.clone(),
        runtime: threads.handle(),
    };
    let logs = tokio::task::spawn_blocking(|| Logs::start(parts)).await;
    let logs = Arc::new(logs.map_err(|error| NodeError::Threads(error.into()))?);
    let folder = config.ingest.folder.as_ref().and_then(|folder| std::path::absolute(folder).ok());
    let _ = services.ingests.0.set(Running { node: life.node, logs: logs.clone(), peers, folder });
    tasks.spawn(async move {
        let _threads = threads;
        while views.changed().await.is_ok() {
            logs.refresh();
        }
    });
    Ok(())
}

/// Admits a client that shows the key of an ingest. `expected` is the broker of the host name.
pub(super) fn admit_key(
    state: &State,
    expected: Option<BrokerId>,
    (request, key): (&AuthRequest, &str),
    now: UnixMillis,
) -> Result<Admitted, Denied> {
    let key = IngestKey::check(state, key)?;
    if expected.is_some_and(|expected| expected != key.ingest.broker) {
        return Err(Denied::OtherBroker);
    }
    if state.proof(key.ingest.broker).has_certificate() {
        return Err(Denied::NoCertificate);
    }
    let assigned = request.client_id.is_empty().then(|| visitor_id(now, &SystemRng));
    let admitted = admit(state, key.client(state, assigned.as_deref().unwrap_or(&request.client_id))?, None)?;
    // The broker's limit is for the part of the ID that the client chooses. Its user name may be anything.
    let settings = Settings {
        max_client_id: key.client_prefix().len()
            + admitted.settings.max_client_id.max(assigned.map_or(0, |id| id.len())),
        user_name: UserNameRule { is_client_id: false, ..admitted.settings.user_name },
        ..Settings::clone(&admitted.settings)
    };
    Ok(Admitted { ingest: Some(key.ingest.id), settings: Arc::new(settings), ..admitted })
}

impl NodeIngests {
    fn logs(&self) -> Option<&Logs> {
        self.0.get().map(|running| &*running.logs)
    }

    /// See [`rookery_broker::Services::ingest`].
    pub fn append(&self, answer: Arc<Mailbox>, ingest: IngestId, token: u64, batch: &IngestBatch) {
        let Some(log) = self.logs().and_then(|logs| logs.of(ingest)) else {
            return answer.post(Mail::Ingested { ingest, token, logged: Logged::Closed });
        };
        let (mut frames, written) = (Frames::default(), log.clone());
        batch.messages().for_each(|(topic, message)| frames.push_mqtt(topic, message));
        let done = move |is_synced| {
            let logged = match is_synced {
                true if written.is_full() => Logged::Full,
                true => Logged::Synced,
                false => Logged::Closed,
            };
            answer.post(Mail::Ingested { ingest, token, logged });
            if logged == Logged::Full {
                written.when_room(Box::new(move || answer.post(Mail::IngestRoom(ingest))));
            }
        };
        log.append(frames, Box::new(done));
    }

    /// Seals all segments, and delivers them if that is quick.
    pub async fn stop(&self) {
        if let Some(logs) = self.logs() {
            let _ = tokio::time::timeout(LAST_DELIVERY, logs.stop()).await;
        }
    }

    fn progress(&self, id: IngestId) -> Option<Progress> {
        let own = self.logs()?.progress().into_iter().find(|(of, _)| *of == id);
        Some(own.map(|(_, progress)| progress).unwrap_or_default())
    }

    /// The metrics of the ingests that have a log on this node.
    pub fn metrics(&self, state: &State, page: &mut Page) {
        let labelled = |(id, progress)| {
            let names = || {
                let (ingest, broker) = state.ingest(id).and_then(|it| Some((it, state.broker(it.broker)?)))?;
                Some([&state.namespace(broker.namespace)?.name, &broker.name, &ingest.name].map(ToString::to_string))
            };
            // A deleted ingest still delivers what it has accepted.
            let [namespace, broker, ingest] = names().unwrap_or_else(|| [String::new(), String::new(), id.to_string()]);
            ([("namespace", namespace), ("broker", broker), ("ingest", ingest)], progress)
        };
        let all: Vec<(_, Progress)> = self.logs().into_iter().flat_map(Logs::progress).map(labelled).collect();
        for figure in FIGURES.iter().filter(|figure| figure.metric.ends_with("_total")) {
            page.counters(figure.metric, figure.help, all.iter().map(|(labels, it)| (labels.clone(), (figure.of)(it))));
        }
        let mut gauges = |name, help, value: &dyn Fn(&Progress) -> f64| {
            page.gauges(name, help, all.iter().map(|(labels, progress)| (labels, value(progress))));
        };
        for figure in FIGURES.iter().filter(|figure| !figure.metric.ends_with("_total")) {
            gauges(figure.metric, figure.help, &|it| (figure.of)(it) as f64);
        }
        gauges("rookery_ingest_lag_seconds", "Age of the oldest frame without a commit marker.", &|it| {
            it.lag_ms as f64 / 1000.0
        });
        gauges("rookery_ingest_full", "Whether the log refuses requests and pauses connections.", &|it| {
            f64::from(u8::from(it.full))
        });
    }
}

impl IngestPort for NodeServices {
    fn folder(&self) -> Option<PathBuf> {
        self.ingests.0.get()?.folder.clone()
    }

    fn serves(&self) -> bool {
        self.ingests.0.get().is_some() && self.clock.now() < self.serving_until()
    }

    fn log(&self, id: IngestId) -> Option<Arc<Log>> {
        self.ingests.logs()?.of(id)
    }

    fn progress(&self, node: NodeId, id: IngestId) -> BoxFuture<'_, Option<Progress>> {
        Box::pin(async move {
            let running = self.ingests.0.get()?;
            if node == running.node {
                self.ingests.progress(id)
            } else {
                peers::progress(&running.peers, node, id).await
            }
        })
    }
}
