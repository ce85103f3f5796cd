//! Detects a data folder that is an older copy, for example one that was restored from a snapshot.
//!
//! An older copy has lost votes and log entries that other nodes rely on. If it could vote, a leader without
//! acknowledged writes could be elected. Only the other nodes can tell whether the folder is current. So a starting
//! node asks the others for its newest known incarnation, and votes only after their answers. If the folder does not
//! know that incarnation, it is an older copy. Then the node votes in a group only after the group's leader has sent it
//! all missing entries.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use rookery_base::clock::SharedClock;
use rookery_base::consensus::Consensus;
use rookery_base::ids::{GroupId, IncarnationNumber};
use rookery_cluster::join::{self, NodeFiles, Standing};
use rookery_metadata::Metadata;
use rookery_net::SharedNet;
use rookery_net::pki::NodeTls;
use rookery_raft::Groups;
use rookery_storage::retained::store::Store;
use tokio::time::sleep;

use super::incarnations::Incarnations;

/// Pause before a node that did not answer is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(50);
/// A running node answers within this time, also from another continent. After it, the answers of a majority are
/// enough.
const ANSWERS: Duration = Duration::from_secs(1);
/// Without answers from a majority, a node votes after this time. Perhaps its link works in one direction only: the
/// others can reach this node, but not the reverse.
const PATIENCE: Duration = Duration::from_secs(10);
/// Pause between tries to catch up.
const CATCH_UP_AGAIN: Duration = Duration::from_secs(1);
/// After this many tries, and again after as many, the log says what to do.
const SAY_EVERY: u32 = 20;

/// This node's data folder, and what is needed to find out whether it is current.
pub struct Folder {
    files: Arc<NodeFiles>,
    data: PathBuf,
    net: SharedNet,
    tls: Arc<NodeTls>,
    clock: SharedClock,
    groups: Groups,
    metadata: Metadata,
    retained: Store,
    incarnations: Incarnations,
    /// The folder is an older copy, and the log has said so.
    older: AtomicBool,
}

impl Folder {
    /// Opens the folder `data`, to which `files` belong. It asks the other nodes over `net`, and knows them by `ca`.
    ///
    /// # Errors
    /// `lives.json` cannot be read.
    pub fn open(
        data: &Path,
        files: &Arc<NodeFiles>,
        (net, tls): (SharedNet, Arc<NodeTls>),
        clock: &SharedClock,
        groups: &Groups,
        metadata: &Metadata,
        retained: &Store,
    ) -> io::Result<Self> {
        let applied = metadata.view().node(files.node).map_or(IncarnationNumber(0), |record| record.incarnation);
        Ok(Self {
            files: files.clone(),
            data: data.to_path_buf(),
            net,
            tls,
            clock: clock.clone(),
            groups: groups.clone(),
            metadata: metadata.clone(),
            retained: retained.clone(),
            incarnations: Incarnations::load(data, applied)?,
            older: AtomicBool::new(false),
        })
    }

    /// If the folder is an older copy: why this node does not serve yet, and what to do.
    pub fn advice(&self) -> Option<&'static str> {
        let older = self.older.load(Ordering::Acquire);
        older.then_some(
            "this node's data directory is an older copy: it serves once a majority of nodes that are up to date runs \
             and has brought it what it lacks. If too few of those are left, stop one of the nodes that say this, \
             remove lives.json from its data directory and start it again, then the next one, until they serve: the \
             cluster continues with the newest data that is left",
        )
    }

    /// Called when this node is about to ask for the incarnation `next`. `known` is the newest one in the metadata.
    pub fn begin(&self, known: IncarnationNumber, next: IncarnationNumber) -> io::Result<()> {
        self.hear(known);
        self.incarnations.begin(next)
    }

    /// Compares the folder with an incarnation that the cluster knows. Returns whether the folder is an older copy.
    fn hear(&self, known: IncarnationNumber) -> bool {
        let here = self.incarnations.newest().filter(|here| *here < known);
        if let Some(here) = here
            && !self.older.swap(true, Ordering::AcqRel)
        {
            tracing::error!(
                folder = %self.data.display(),
                last_start = here.0,
                last_start_known = known.0,
                "this data directory is an older copy; the other nodes send this node the missing data"
            );
            // Some of its retained messages may have been deleted since. The other nodes may have forgotten the
            // deletions, so it copies all messages anew.
            self.retained.copy_afresh();
        }
        self.older.load(Ordering::Acquire)
    }

    /// Lets this node vote as soon as its data is known to be current.
    pub async fn check(self: Arc<Self>) {
        if self.incarnations.newest().is_some() && self.others_know_better().await {
            self.catch_up().await;
        }
        self.groups.vote(None);
    }

    async fn others_know_better(&self) -> bool {
        let others = self.files.peers.iter().filter(|(node, _)| **node != self.files.node);
        let mut answers: FuturesUnordered<_> = others.map(|(_, at)| self.ask(at)).collect();
        let majority = answers.len().div_ceil(2);
        let (soon, late) = (sleep(ANSWERS), sleep(PATIENCE));
        tokio::pin!(soon, late);
        let mut heard = 0;
        loop {
            let answer = tokio::select! {
                answer = answers.next() => answer,
                () = &mut soon, if heard >= majority => None,
                () = &mut late => None,
            };
            match answer {
                Some(known) if self.hear(known) => return true,
                Some(_) => heard += 1,
                None => return self.older.load(Ordering::Acquire),
            }
        }
    }

    /// The newest incarnation of this node that the node at this address knows.
    async fn ask(&self, at: &str) -> IncarnationNumber {
        loop {
            let pins = self.tls.trusted_hashes();
            match join::standing(&*self.net, self.clock.clone(), at, &pins, self.files.node_name()).await {
                Ok(Standing::Member { incarnation, .. }) => return incarnation,
                Ok(Standing::Removed | Standing::Unknown) => return IncarnationNumber(0),
                Err(_) => sleep(ASK_AGAIN).await,
            }
        }
    }

    /// Waits until this node has all committed entries of each of its groups, and then lets it vote there.
    async fn catch_up(&self) {
        let mut tries = 0;
        loop {
            let view = self.metadata.view();
            let own = std::iter::once(GroupId::METADATA).chain(view.groups_of(self.files.node));
            let lacking: Vec<GroupId> = own.filter(|group| !self.groups.votes(*group)).collect();
            if lacking.is_empty() {
                return;
            }
            let caught_up = join_all(lacking.into_iter().map(|group| async move {
                if self.groups.linearize(group).await.is_ok() {
                    self.groups.vote(Some(group));
                }
            }));
            caught_up.await;
            tries += 1;
            if tries % SAY_EVERY == 0 && !self.groups.votes(GroupId::METADATA) {
                tracing::error!("{}", self.advice().unwrap_or_default());
            }
            sleep(CATCH_UP_AGAIN).await;
        }
    }
}
