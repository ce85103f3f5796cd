//! Ingests on a node: runs their logs, and shows how they go.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use rookery_base::blocking::spawn_blocking;
use rookery_base::consensus::BoxFuture;
use rookery_base::disk::SystemDisk;
use rookery_base::ids::{BrokerId, Incarnation, IngestId, NodeId};
use rookery_base::names::named;
use rookery_base::threads::Threads;
use rookery_broker::core::{IngestBatch, Logged};
use rookery_broker::{Mail, Mailbox};
use rookery_ingest::frame::Frames;
use rookery_ingest::log::{Log, Logs, Memory, Parts, rebuild};
use rookery_ingest::status::FIGURES;
use rookery_metadata::Ingest;
use rookery_proto::ingest::{Progress, RebuildOrder};
use rookery_telemetry::Page;
use tokio::task::JoinSet;

use super::backlog::follow_drain;
use super::peers;
use super::surroundings::Surroundings;
use crate::context::Context;
use crate::ingest::IngestPort;

/// How long a stopping node goes on delivering.
const LAST_DELIVERY: Duration = Duration::from_secs(5);

/// The ingests on this node.
pub struct IngestFeature {
    pub(super) context: Arc<Context>,
    /// Set during an incarnation in the cluster.
    running: RwLock<Option<(Incarnation, Arc<Logs>)>>,
    /// Set between two incarnations: the batches of a home's workers, which go on meanwhile. Their windows bound it.
    waiting: Mutex<Option<Vec<Append>>>,
}

/// A worker's batch for a log.
struct Append {
    answer: Arc<Mailbox>,
    ingest: IngestId,
    token: u64,
    frames: Frames,
}

impl IngestFeature {
    pub fn new(context: Arc<Context>) -> Self {
        Self { context, running: RwLock::default(), waiting: Mutex::new(Some(Vec::new())) }
    }

    /// Starts the logs. Their threads end with `tasks`.
    ///
    /// # Errors
    /// Why they cannot start.
    pub async fn start(&self, tasks: &mut JoinSet<()>, incarnation: Incarnation) -> Result<(), String> {
        let Context { config, clock, rng, metadata, headroom, .. } = &*self.context;
        let (threads, mut views) = (Threads::on_demand("ingests", 1), metadata.watch());
        let limits = config.limits.transfer_parts();
        let parts = Parts {
            node: Arc::new(Surroundings::new(&self.context)),
            incarnation,
            region: config.ingest.region.clone(),
            folder: config.node.data_dir.join("ingest"),
            backlog_bytes: config.ingest.backlog_bytes,
            memory: Memory { bodies: limits.ingest_bodies, conversions: limits.conversions, objects: limits.uploads },
            headroom: headroom.clone(),
            disk: Arc::new(SystemDisk),
            clock: clock.clone(),
            rng: rng.clone(),
            runtime: threads.lazy_handle(),
        };
        let logs = spawn_blocking(|| Logs::start(parts)).await;
        let logs = Arc::new(logs.map_err(|error| format!("cannot open the logs of ingests: {error}"))?);
        let context = self.context.clone();
        follow_drain(&context, &logs, true);
        *self.running.write() = Some((incarnation, logs.clone()));
        self.waiting.lock().take().into_iter().flatten().for_each(|append| self.write(append));
        tasks.spawn(async move {
            let _threads = threads;
            while views.changed().await.is_ok() {
                follow_drain(&context, &logs, false);
                logs.refresh();
            }
        });
        Ok(())
    }

    pub(super) fn logs(&self) -> Option<Arc<Logs>> {
        self.running.read().as_ref().map(|(_, logs)| logs.clone())
    }

    /// See [`rookery_broker::Services::ingest`].
    pub fn append(&self, answer: Arc<Mailbox>, ingest: IngestId, token: u64, batch: &IngestBatch) {
        let mut append = Append { answer, ingest, token, frames: Frames::default() };
        batch.messages().for_each(|(user, topic, message)| append.frames.push_mqtt_of(user, topic, message));
        match &mut *self.waiting.lock() {
            Some(waiting) => waiting.push(append),
            None => self.write(append),
        }
    }

    fn write(&self, Append { answer, ingest, token, frames }: Append) {
        let Some(log) = self.logs().and_then(|logs| logs.of(ingest)) else {
            return answer.post(Mail::Ingested { ingest, token, logged: Logged::Closed });
        };
        let written = log.clone();
        let done = move |is_synced| {
            let logged = match is_synced {
                true if written.is_full() => Logged::Full,
                true => Logged::Synced,
                false => Logged::Closed,
            };
            answer.post(Mail::Ingested { ingest, token, logged });
            if logged == Logged::Full {
                written.when_room(Box::new(move || answer.post(Mail::IngestReady(ingest))));
            }
        };
        log.append(frames, Box::new(done));
    }

    /// Seals all segments, and delivers them if that is quick.
    pub async fn stop(&self) {
        self.waiting.lock().get_or_insert_default();
        if let Some(logs) = self.logs() {
            let _ = tokio::time::timeout(LAST_DELIVERY, logs.stop()).await;
        }
        self.running.write().take();
    }

    pub async fn own_progress(&self, id: IngestId) -> Option<Progress> {
        let Some(log) = self.logs()?.of(id) else { return Some(Progress::default()) };
        Some(log.tried_progress().await)
    }

    /// Rebuilds a view from what this node sees of the destination, and then has the next node do the same. Nodes take
    /// turns because they may share a folder.
    pub(super) fn start_rebuild(&self, mut order: RebuildOrder) -> Result<(), String> {
        let log = self.log(IngestId(order.ingest)).ok_or("it does not know the ingest")?;
        let (wanted, peers) = (order.rebuild.clone().unwrap_or_default(), self.context.peers.clone());
        let pass_on = async move {
            if order.next_nodes.is_empty() {
                return Ok(());
            }
            let next = NodeId(order.next_nodes.remove(0));
            let started = peers::rebuild(&peers, next, order).await;
            started.map_err(|why| format!("node {} does not take its turn: {why}", named(next)))
        };
        rebuild::start(&log, wanted, Box::pin(pass_on))
    }

    /// The progress of each ingest that has a log on this node, with its broker. Deleted ingests are left out.
    pub fn progress_by_broker(&self) -> Vec<(BrokerId, Progress)> {
        let state = self.context.metadata.view();
        let all = self.logs().into_iter().flat_map(|logs| logs.progress());
        all.filter_map(|(id, progress)| Some((state.ingest(id)?.broker, progress))).collect()
    }

    /// The broker of [`Logs::take_short_of_memory`].
    pub fn take_short_of_memory(&self) -> Option<BrokerId> {
        let id = self.logs()?.take_short_of_memory()?;
        Some(self.context.metadata.view().ingest(id)?.broker)
    }

    /// The metrics of the ingests that have a log on this node.
    pub fn metrics(&self, page: &mut Page) {
        let state = self.context.metadata.view();
        let mut seal_ages = Vec::new();
        let labelled = |(id, progress)| {
            seal_ages.push(state.ingest(id).map_or(0.0, |it| it.settings.seal_age_ms as f64 / 1000.0));
            let names = || {
                let (ingest, broker) = state.ingest(id).and_then(|it| Some((it, state.broker(it.broker)?)))?;
                Some([&state.namespace(broker.namespace)?.name, &broker.name, &ingest.name].map(ToString::to_string))
            };
            // A deleted ingest still delivers what it has accepted.
            let [namespace, broker, ingest] = names().unwrap_or_else(|| [String::new(), String::new(), id.to_string()]);
            ([("namespace", namespace), ("broker", broker), ("ingest", ingest)], progress)
        };
        let all: Vec<(_, Progress)> = self.logs().into_iter().flat_map(|logs| logs.progress()).map(labelled).collect();
        for figure in FIGURES.iter().filter(|figure| figure.metric.ends_with("_total")) {
            page.counters(figure.metric, figure.help, all.iter().map(|(labels, it)| (labels.clone(), (figure.of)(it))));
        }
        let users = all.iter().flat_map(|(labels, progress)| {
            progress.users.iter().map(move |it| {
                let [namespace, broker, ingest] = labels.clone();
                ([namespace, broker, ingest, ("user", it.user.clone())], it)
            })
        });
        let frames = users.clone().map(|(labels, it)| (labels, it.frames));
        page.counters("rookery_ingest_user_frames_total", "Frames that were written to the log, by user name.", frames);
        let bytes = users.map(|(labels, it)| (labels, it.bytes));
        page.counters("rookery_ingest_user_bytes_total", "Bytes that were written to the log, by user name.", bytes);
        let seal_ages = all.iter().map(|(labels, _)| labels).zip(seal_ages);
        page.gauges("rookery_ingest_seal_age_seconds", "How long a segment may stay open.", seal_ages);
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

impl IngestPort for IngestFeature {
    fn folder(&self) -> Option<PathBuf> {
        std::path::absolute(self.context.config.ingest.folder.as_ref()?).ok()
    }

    fn serves(&self) -> bool {
        let Context { clock, lease, .. } = &*self.context;
        self.running.read().as_ref().is_some_and(|(incarnation, _)| lease.is_held_as(Some(*incarnation), clock.now()))
    }

    fn rebuild(&self, node: NodeId, order: RebuildOrder) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            if node == self.context.node {
                self.start_rebuild(order)
            } else {
                peers::rebuild(&self.context.peers, node, order).await
            }
        })
    }

    fn log(&self, id: IngestId) -> Option<Arc<Log>> {
        self.logs()?.of(id)
    }

    fn try_destination(&self, record: Arc<Ingest>) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { self.logs().ok_or("this node is not ready yet")?.try_destination(record).await })
    }
}
