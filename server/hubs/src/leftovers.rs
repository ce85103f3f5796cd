//! Finishes the connections that have ended, for the shards that this node leads: sends their `disconnected` events, and
//! removes their notes. A task that has missed the end of its session is told.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use rookery_base::ids::{BrokerId, GroupId, Incarnation, NodeId};
use rookery_shard::{Leftover, NoteAction, NoteId, NoteOutcome, ShardState, Stage};
use tokio::time::sleep;

use super::handlers::Failure;
use super::notes::{PAUSES, about_notes};
use super::orders::Order;
use super::stored::Change;
use super::{Hubs, fields};

/// Notes of one hub and shard that a node works on at a time.
const AT_ONCE: usize = 16;
/// The same if no handler wants their events.
const REMOVED_AT_ONCE: usize = 1024;
/// Least time between two looks at the shards.
const PACE: Duration = Duration::from_millis(10);
/// Most time while a replica has leftovers. No command shows that a keeper's node has died, or that this node leads now.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The notes that are being worked on.
type Busy = BTreeMap<(GroupId, BrokerId), BTreeSet<NoteId>>;

enum Job {
    /// Take the note from this keeper, send its event, and remove it.
    Announce(Option<Incarnation>),
    Remove,
    Tell(NodeId, Order),
}

impl Hubs {
    /// Runs for ever. It uses the threads of hubs only when there is work.
    pub(super) async fn finish_leftovers(self: Arc<Self>) {
        let (mut busy, mut running) = (Busy::new(), FuturesUnordered::new());
        loop {
            let (mut has_any, serves) = (false, self.serves());
            for shard in Vec::from_iter(self.state().shard_groups()) {
                let Some(replica) =
                    self.parts.replicas.replica(shard).filter(|it| it.read(|it| !it.leftovers().is_empty()))
                else {
                    continue;
                };
                has_any = true;
                if serves && self.parts.consensus.status(shard).leads {
                    for (broker, ids, job) in replica.read(|state| self.find_jobs(shard, state, &mut busy)) {
                        let work = self.parts.threads.spawn(self.clone().work((shard, broker), ids.clone(), job));
                        running.push(work.map(move |_| ((shard, broker), ids)));
                    }
                }
            }
            sleep(PACE).await;
            let first = tokio::select! {
                () = self.parts.replicas.leftovers_changed() => None,
                () = sleep(LOOK_EVERY), if has_any => None,
                Some(ended) = running.next() => Some(ended),
            };
            for (of, ids) in first.into_iter().chain(std::iter::from_fn(|| running.next().now_or_never()?)) {
                busy.entry(of).and_modify(|busy| ids.iter().for_each(|id| _ = busy.remove(id)));
            }
            busy.retain(|_, ids| !ids.is_empty());
        }
    }

    fn find_jobs(&self, shard: GroupId, state: &ShardState, busy: &mut Busy) -> Vec<(BrokerId, Vec<NoteId>, Job)> {
        let mut jobs = Vec::new();
        for (&Leftover { broker, keeper, is_unaware }, all) in state.leftovers() {
            let alive = keeper.filter(|keeper| !self.has_ended(*keeper));
            if alive.is_some() && !is_unaware {
                continue;
            }
            let (busy, is_wanted) =
                (busy.entry((shard, broker)).or_default(), self.has_handler(broker, "disconnected"));
            let room = if alive.is_none() && !is_wanted { REMOVED_AT_ONCE } else { AT_ONCE }.saturating_sub(busy.len());
            let ids = Vec::from_iter(all.iter().copied().filter(|id| busy.insert(*id)).take(room));
            match alive {
                None if is_wanted => jobs.extend(ids.into_iter().map(|id| (broker, vec![id], Job::Announce(keeper)))),
                None => jobs.extend((!ids.is_empty()).then_some((broker, ids, Job::Remove))),
                Some(keeper) => {
                    jobs.extend(
                        ids.into_iter()
                            .filter_map(|id| Some((broker, vec![id], Job::Tell(keeper.node, closing(state, id)?)))),
                    );
                }
            }
        }
        jobs
    }

    async fn work(self: Arc<Self>, (shard, broker): (GroupId, BrokerId), ids: Vec<NoteId>, job: Job) {
        // A node that stops waits a moment, so that no other node has to repeat the event.
        let _stops = self.stops.subscribe();
        match job {
            Job::Tell(node, order) => {
                if self.at(node, broker, &order).await.failure.is_none() {
                    self.propose(shard, broker, NoteAction::Told(ids[0])).await;
                }
            }
            Job::Announce(from) if self.announce_end((shard, broker), ids[0], from).await.is_none() => {}
            Job::Announce(_) | Job::Remove => _ = self.propose(shard, broker, NoteAction::Remove(ids)).await,
        }
    }

    /// Sends `disconnected`. The commit before it keeps a later leader from sending it too. `None`: another node does.
    async fn announce_end(
        &self,
        (shard, broker): (GroupId, BrokerId),
        id: NoteId,
        from: Option<Incarnation>,
    ) -> Option<()> {
        let take = NoteAction::Take { id, from, by: self.parts.incarnation, edits: fields::only_for_events() };
        let NoteOutcome::Taken(note) = about_notes(self.propose(shard, broker, take).await?)? else { return None };
        let mut failures = 0;
        let source = fields::source_in(&note, self.state().hub(broker).map_or("", |hub| &hub.name));
        loop {
            let (profile, event) =
                (Mutex::new(fields::profile_in(&note)), self.reserve(broker, fields::last_event_in(&note)));
            if !matches!(self.tell(broker, &source, &profile, event, None).await, Err(Failure::Full)) {
                return Some(());
            }
            sleep(PAUSES.fail(&mut failures)).await;
        }
    }

    /// The stored sessions without a connection, in the shards that this node leads.
    pub(super) fn waiting_sessions(&self) -> usize {
        let state = self.state();
        let led = state.shard_groups().filter(|shard| self.parts.consensus.status(*shard).leads);
        led.filter_map(|shard| self.parts.replicas.read(shard, ShardState::noted_away)).sum()
    }
}

/// The order that ends the task of a session which its shard has ended.
fn closing(state: &ShardState, id: NoteId) -> Option<Order> {
    let (NoteId::Session(session), note) = (id, state.note(id)?) else { return None };
    let change = if note.stage == Stage::Overflowed {
        Change::Overflow
    } else {
        Change::Close(fields::reason_in(note).unwrap_or_default())
    };
    Some(Order::Changed(vec![(note.key.client.clone(), session)], change))
}
