//! Saves sessions on this node's disk when the node stops, and loads them at the next start.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rookery_base::blocking::spawn_blocking;
use rookery_base::disk::SharedDisk;
use rookery_base::ids::{Incarnation, WorkerId};
use rookery_broker::Save;
use rookery_broker::core::Whereabouts;
use rookery_cluster::claims::Rehomed;
use rookery_cluster::saved::{Saved, SavedBy, Saving};
use rookery_metadata::Level;
use rookery_shard::worker_api::{Home, KeptSession, SavedSession};
use tokio::task::{JoinError, JoinSet};

use super::super::services::NodeServices;
use super::{AT_ONCE, Coming, take_in};

/// Roughly how many bytes of saved sessions are loaded at one time.
const READ_BYTES: usize = 4 << 20;

/// Writes the sessions of a stopping node to its disk, if they are to be saved.
pub(in super::super) struct SessionSaver(Option<Arc<Saving>>);

impl SessionSaver {
    /// Saves nothing.
    pub fn nowhere() -> Self {
        Self(None)
    }

    /// Starts a file in the data folder `data`.
    pub fn begin(services: &NodeServices, disk: &SharedDisk, data: &Path) -> Self {
        let known = services.metadata.view().level() >= Level::SESSION_HANDOVER;
        let Some(incarnation) = services.incarnation().filter(|_| known) else { return Self(None) };
        let by = SavedBy { incarnation, at: services.clock.wall() };
        match Saving::begin(disk.clone(), data, by) {
            Ok(saving) => Self(Some(Arc::new(saving))),
            Err(error) => {
                not_saved(&error);
                Self(None)
            }
        }
    }

    /// The function with which workers save their sessions.
    pub fn save(&self) -> Option<Save> {
        let saving = self.0.clone()?;
        Some(Arc::new(move |sessions: Vec<SavedSession>| saving.put(&sessions)))
    }

    /// Completes the file. To be called when all workers have ended.
    pub async fn finish(self) {
        let Some(saving) = self.0 else { return };
        match spawn_blocking(move || saving.finish()).await {
            Ok(Ok(0)) | Err(_) => {}
            Ok(Ok(sessions)) => {
                tracing::info!(
                    sessions,
                    "sessions of clients that are away were saved to disk; this node loads them when it starts"
                )
            }
            Ok(Err(error)) => not_saved(&error),
        }
    }
}

fn not_saved(error: &io::Error) {
    tracing::error!(%error, "sessions could not be saved to disk: messages queued for clients that are away are lost");
}

/// Loads the sessions that this node saved when it last stopped. To be called before clients are admitted.
pub(in super::super) async fn take_up(services: &Arc<NodeServices>, disk: &SharedDisk, data: &Path) {
    let Some(saved) = open_saved(disk, data) else { return };
    let SavedBy { incarnation, at } = saved.by();
    let away = Duration::from_millis(services.clock.wall().0.saturating_sub(at.0));
    let (mut found, mut coming) = (Found::default(), JoinSet::new());
    let mut rest = Some(saved);
    while let Some(saved) = rest.take() {
        let Ok((part, more)) = spawn_blocking(move || read_saved(saved)).await else { break };
        rest = more;
        for session in part {
            while coming.len() >= AT_ONCE {
                found.count(coming.join_next().await);
            }
            coming.spawn(take_up_one(services.clone(), session, incarnation, away));
        }
    }
    while let Some(done) = coming.join_next().await {
        found.count(Some(done));
    }
    let Found { kept, outdated, unanswered } = found;
    tracing::info!(kept, outdated, "saved sessions were loaded from disk");
    if unanswered > 0 {
        tracing::error!(
            unanswered,
            "some saved sessions stay on disk until the next start: the cluster did not say in time which node keeps them"
        );
        return;
    }
    remove_saved(disk, data);
}

/// The file of saved sessions, if there is one that can be read.
pub(in super::super) fn open_saved(disk: &SharedDisk, data: &Path) -> Option<Saved> {
    Saved::open(disk, data).unwrap_or_else(|error| {
        tracing::error!(%error, "saved sessions cannot be read: messages that were queued in them are lost");
        None
    })
}

pub(in super::super) fn remove_saved(disk: &SharedDisk, data: &Path) {
    if let Err(error) = Saved::remove(disk, data) {
        tracing::warn!(%error, "the file of saved sessions could not be deleted; this node will ignore it");
    }
}

/// How many sessions of a file were kept.
#[derive(Default)]
struct Found {
    kept: u64,
    /// The session has ended, or another node keeps it.
    outdated: u64,
    unanswered: u64,
}

impl Found {
    fn count(&mut self, done: Option<Result<Rehomed, JoinError>>) {
        match done {
            Some(Ok(Rehomed::Here(_))) => self.kept += 1,
            Some(Ok(Rehomed::Elsewhere(_) | Rehomed::NotKept)) => self.outdated += 1,
            _ => self.unanswered += 1,
        }
    }
}

/// The next sessions of the file. Also returns the file if it has more.
pub(in super::super) fn read_saved(mut saved: Saved) -> (Vec<SavedSession>, Option<Saved>) {
    let (mut part, mut bytes) = (Vec::new(), 0);
    while bytes < READ_BYTES {
        match saved.next_session() {
            Ok(Some(session)) => {
                bytes += size_of::<SavedSession>() + session.state.len();
                part.push(session);
            }
            Ok(None) => return (part, None),
            Err(error) => {
                tracing::error!(%error, "the file of saved sessions is damaged: messages queued in the rest of it are lost");
                return (part, None);
            }
        }
    }
    (part, Some(saved))
}

async fn take_up_one(
    services: Arc<NodeServices>,
    saved: SavedSession,
    incarnation: Incarnation,
    away: Duration,
) -> Rehomed {
    let SavedSession { broker, client, session, worker, subscriptions, state } = saved;
    let at = WorkerId(worker.0 % services.mailboxes().len() as u16);
    let session = KeptSession { broker, client, session };
    let (state, from) = (Whereabouts::Here(state, away), Some(Home { incarnation, worker }));
    take_in(&services, at, Coming { session, subscriptions, state, from }).await
}
