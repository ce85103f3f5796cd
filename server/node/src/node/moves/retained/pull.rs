//! Compares one broker with a node of the move's source, and takes what differs.

use std::time::Duration;

use futures_util::future::try_join_all;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use rookery_base::blocking::run_blocking;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::NodeId;
use rookery_storage::retained::store::{ImportError, Store};
use rookery_storage::retained::{Difference, Lag, Range, Record, Search};

use super::queries::{CompareRanges, Step};
use super::{ask_while_live, name};
use crate::node::services::NodeServices;

/// A large broker is compared in so many independent searches. The last pass runs all at once.
const SEARCHES: usize = 16;
/// The searches that run at once while the broker is served.
const BACKGROUND_SEARCHES: usize = 4;
/// The ranges with which a search begins. With these, up to a million topics take three round trips.
const FIRST_RANGES: usize = 256;
/// While the broker is served, the pause after each answer with records.
const PACE: Duration = Duration::from_millis(20);

/// A search for the differences between this node's copy and that of a source node.
struct Pull<'a> {
    own: &'a NodeServices,
    step: Step,
    from: NodeId,
    search: Search,
    /// The next request. Empty at the end.
    ranges: Vec<(Range, u64)>,
}

/// The result of one request.
struct Pulled {
    /// Ranges that differ, each with all records that the source has in it.
    ranges: Vec<(Range, Vec<(String, Record)>)>,
    /// The cluster time of the source.
    now: UnixMillis,
}

impl<'a> Pull<'a> {
    fn new(own: &'a NodeServices, step: Step, from: NodeId, ranges: Vec<(Range, u64)>) -> Self {
        Self { own, step, from, search: Search::within(&ranges), ranges }
    }

    fn is_done(&self) -> bool {
        self.ranges.is_empty()
    }

    /// `None` if the source node is not live, or lacks messages.
    async fn next(&mut self) -> Result<Option<Pulled>, String> {
        let query = CompareRanges(self.step, self.ranges.clone());
        let reply = ask_while_live(self.own, self.step.source, self.from, query).await?;
        let Some(compared) = reply.transpose()?.flatten() else { return Ok(None) };
        let mut pulled = Pulled { ranges: Vec::new(), now: compared.now };
        let mut answers = Vec::new();
        for ((asked, _), difference) in self.ranges.drain(..).zip(compared.differences) {
            let covered = difference.as_ref().map(|it| it.covered(asked));
            let Difference { records, parts } = difference.unwrap_or_default();
            pulled.ranges.extend(covered.map(|range| (range, records)));
            answers.push(parts);
        }
        let next = run_blocking(|| self.search.next(&answers, |range| self.own.store.sum(self.step.broker, range)));
        self.ranges = next.ok_or_else(|| format!("node {} sent a malformed response", name(self.own, self.from)))?;
        Ok(Some(pulled))
    }
}

/// On a source node: takes the writes that only some of its peers have, such as those of QoS 0.
pub(super) async fn collect(source: &NodeServices, step: Step) -> Result<(), String> {
    let peers = Vec::from_iter(source.metadata.view().live_in(source.cell).filter(|node| *node != source.node));
    loop {
        let merges = Vec::from_iter(peers.iter().map(|peer| merge(source, step, *peer)));
        // Sums leave out tombstones, so a peer reports a deletion only after this node has gained the message.
        if !try_join_all(merges).await?.contains(&true) {
            return Ok(());
        }
    }
}

/// Returns whether this node has gained messages.
async fn merge(source: &NodeServices, step: Step, peer: NodeId) -> Result<bool, String> {
    let store = &source.store;
    let version = source.metadata.view().retained_version(step.broker);
    let mut pull = Pull::new(source, step, peer, store.split(step.broker, &Range::default(), 1));
    let mut has_gained = false;
    while !pull.is_done() {
        let Some(pulled) = pull.next().await? else { break };
        let records = Vec::from_iter(pulled.ranges.into_iter().flat_map(|(_, records)| records));
        // An expired message may leave no record, and would then be gained in every round.
        let has_messages = records.iter().any(|(_, record)| !record.gone(store.cluster_time()));
        let effect = run_blocking(|| store.copy_version(step.broker, version, records)).map_err(text)?;
        has_gained |= has_messages && effect.gained.is_some();
        if store.is_backlogged() {
            store.flush().await.map_err(text)?;
        }
    }
    Ok(has_gained)
}

/// On a target node: makes its copy equal to that of `from`, on disk.
pub(super) async fn mirror(target: &NodeServices, step: Step, from: NodeId) -> Result<(), String> {
    let store = &target.store;
    let count = store.totals_of(step.broker).records.div_ceil(FIRST_RANGES).clamp(1, SEARCHES);
    let ranges = store.split(step.broker, &Range::default(), count);
    let searches = Vec::from_iter(ranges.into_iter().map(|(range, _)| mirror_range(target, step, from, range)));
    let at_once = if step.is_last { SEARCHES } else { BACKGROUND_SEARCHES };
    stream::iter(searches).buffer_unordered(at_once).try_collect::<()>().await?;
    if step.is_last {
        store.seal(step.broker, step.index).map_err(text)?;
    }
    store.flush().await.map_err(text)
}

async fn mirror_range(target: &NodeServices, step: Step, from: NodeId, range: Range) -> Result<(), String> {
    let store = &target.store;
    let mut pull = Pull::new(target, step, from, run_blocking(|| store.split(step.broker, &range, FIRST_RANGES)));
    while !pull.is_done() {
        let pulled = pull.next().await?;
        let pulled = pulled.ok_or_else(|| format!("node {} has failed while it sent them", name(target, from)))?;
        // Each cell has its own time, and a message keeps its remaining lifetime.
        let behind = Lag::between(store.cluster_time(), pulled.now);
        while !run_blocking(|| erase(store, step, &pulled)).map_err(text)? {
            store.flush().await.map_err(text)?;
        }
        let mut records = Vec::from_iter(pulled.ranges.into_iter().flat_map(|(_, records)| records));
        for (_, record) in &mut records {
            record.expires = record.expires.map(|at| behind.cluster_time_of(at));
        }
        let stored = run_blocking(|| {
            store.room_to_import(step.broker, &records)?;
            store.put_staged(step.broker, step.index, &records)
        });
        stored.map_err(text)?;
        if store.is_backlogged() || !step.is_last && !records.is_empty() {
            store.flush().await.map_err(text)?;
            tokio::time::sleep(PACE).await;
        }
    }
    Ok(())
}

/// Erases what the source lacks. Returns false if it has stopped early, because the disk must catch up.
fn erase(store: &Store, step: Step, pulled: &Pulled) -> Result<bool, ImportError> {
    for (range, records) in &pulled.ranges {
        while store.erase_staged(step.broker, step.index, range, records)? {
            if store.is_backlogged() {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

fn text(error: impl std::error::Error) -> String {
    error.to_string()
}
