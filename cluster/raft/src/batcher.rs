//! Collects the proposals of one group into entries, and brings each entry to the group's leader.
//!
//! A lone proposal leaves at once; while entries are in flight the others gather. Entries leave in the order
//! of the proposals. An entry that was certainly not written is tried again until its callers give up. Later entries
//! wait for it briefly, but may overtake it. A caller that depends on the order numbers its commands (R13).

mod order;

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use rookery_base::consensus::ProposeError;
use rookery_base::ids::{GroupId, LogIndex, NodeId};
use rookery_base::limits::{
    MAX_COMMAND_BYTES, MAX_ENTRY_BYTES, MAX_ENTRY_COMMANDS, MAX_SHARD_COMMAND_BYTES, PROPOSAL_QUEUE, PROPOSE_TIMEOUT,
};
use rookery_net::Purpose;
use rookery_proto::raft::CallKind;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{sleep, timeout};

use self::order::{Destination, Order};
use crate::codec::COMMAND_OVERHEAD;
use crate::net::link::{Answering, CallError};
use crate::net::wire::{self, Answer};
use crate::peers::Peers;
use crate::replica::{self, Replica, Standing};
use crate::route::Route;

/// Unanswered entries of one group that leave without a pause.
const IN_FLIGHT: usize = 4;
/// Further unanswered entries of a shard, each after [`PACE`]. Without them, proposals over a distance would wait up to
/// a round trip before they leave.
const PACED: usize = 44;
const PACE: Duration = Duration::from_millis(5);
/// Pause before an entry that was not written is tried again. It also lets a transfer reach the successor first.
const RETRY: Duration = Duration::from_millis(20);

const QUEUED: u8 = 0;
const SENT: u8 = 1;
const GIVEN_UP: u8 = 2;

/// How long a proposal of this size may take. On a slow link, a large one would otherwise be sent again for ever.
fn timeout_for(bytes: usize) -> Duration {
    PROPOSE_TIMEOUT * (bytes >> 20).max(1) as u32
}

/// The largest command that `group` takes, bytes.
pub(crate) fn largest_command(group: GroupId) -> usize {
    if group.keeps_leases() { MAX_COMMAND_BYTES } else { MAX_SHARD_COMMAND_BYTES }
}

struct Proposal {
    /// The commands of one call. They go into the same entry, where they fit.
    commands: Vec<Bytes>,
    /// Queued, sent (it may have been written) or given up by its caller.
    phase: Arc<AtomicU8>,
    reply: oneshot::Sender<Result<Written, ProposeError>>,
    /// Its place among the group's proposals.
    number: u64,
}

/// An entry's index in the log, and the outcomes of its commands.
pub(crate) type Written = (LogIndex, Vec<Bytes>);

impl Proposal {
    /// Bytes that it needs in an entry.
    fn size(&self) -> usize {
        self.commands.iter().map(|command| command.len() + COMMAND_OVERHEAD).sum()
    }

    /// From now on it may have been written. False if the caller gave up before.
    fn send(&self) -> bool {
        self.phase.compare_exchange(QUEUED, SENT, Ordering::AcqRel, Ordering::Acquire) != Err(GIVEN_UP)
    }
}

/// How far the proposals of one group have come. They commit in order, so while earlier proposals are committing, a
/// later one is only delayed. Proposing it again would only add to the load.
#[derive(Default)]
struct Progress {
    /// The number of the last proposal.
    proposed: AtomicU64,
    /// The highest number that was committed.
    committed: AtomicU64,
}

impl Progress {
    /// Waits for the answer to the proposal `number`. Gives up after `patience` in which no earlier one was committed.
    async fn wait<T>(&self, number: u64, patience: Duration, answer: impl Future<Output = T>) -> Option<T> {
        let mut answer = std::pin::pin!(answer);
        loop {
            let before = self.committed.load(Ordering::Relaxed);
            if let Ok(answer) = timeout(patience, &mut answer).await {
                return Some(answer);
            }
            if !(before + 1..number).contains(&self.committed.load(Ordering::Relaxed)) {
                return None;
            }
        }
    }
}

/// The queue for proposals of one group. Dropping it ends the task.
pub(crate) struct Batcher {
    queue: mpsc::Sender<Proposal>,
    progress: Arc<Progress>,
}

impl Batcher {
    pub(crate) fn start(group: GroupId, replica: Option<Replica>, route: Arc<Route>, peers: Peers) -> Self {
        let ((queue, waiting), threads) = (mpsc::channel(PROPOSAL_QUEUE), peers.threads(group).clone());
        let progress = Arc::<Progress>::default();
        let way = Way { group, replica, route, peers, progress: progress.clone(), order: Order::default() };
        threads.spawn(Arc::new(way).run(waiting));
        Self { queue, progress }
    }

    /// Proposes commands that fit into one entry, and waits for their outcomes.
    pub(crate) async fn propose(&self, commands: Vec<Bytes>) -> Result<Written, ProposeError> {
        let (reply, outcome) = oneshot::channel();
        let phase = Arc::new(AtomicU8::new(QUEUED));
        let number = self.progress.proposed.fetch_add(1, Ordering::Relaxed) + 1;
        let proposal = Proposal { commands, phase: phase.clone(), reply, number };
        let patience = timeout_for(proposal.size());
        self.queue.try_send(proposal).map_err(|_| ProposeError::Unavailable)?;
        match self.progress.wait(number, patience, outcome).await {
            Some(Ok(outcome)) => outcome,
            // Whoever changes the phase first decides: what was given up is never sent later.
            _ => match phase.compare_exchange(QUEUED, GIVEN_UP, Ordering::AcqRel, Ordering::Acquire) {
                Ok(_) => Err(ProposeError::Unavailable),
                Err(_) => Err(ProposeError::Unknown),
            },
        }
    }
}

/// How entries of one group get to its leader.
struct Way {
    group: GroupId,
    replica: Option<Replica>,
    route: Arc<Route>,
    peers: Peers,
    progress: Arc<Progress>,
    order: Order,
}

/// An entry handed over.
enum Handed {
    Here(replica::Written),
    There(NodeId, Answering),
    /// Not handed over.
    Nowhere,
    Stopped(ProposeError),
}

impl Way {
    async fn run(self: Arc<Self>, mut waiting: mpsc::Receiver<Proposal>) {
        let paced = if self.group.keeps_leases() { 0 } else { PACED };
        let (prompt, paced) = (Arc::new(Semaphore::new(IN_FLIGHT)), Arc::new(Semaphore::new(paced)));
        let mut spare = None;
        for number in 0..u64::MAX {
            let first = match spare.take() {
                Some(first) => first,
                None => match waiting.recv().await {
                    Some(first) => first,
                    None => return,
                },
            };
            let after_pause = async {
                sleep(PACE).await;
                paced.clone().acquire_owned().await
            };
            let permit = tokio::select! {
                biased;
                permit = prompt.clone().acquire_owned() => permit,
                permit = after_pause => permit,
            };
            let Ok(permit) = permit else { return };
            let mut entry = collect(first, &mut waiting, &mut spare);
            let handed = self.hand_over(number, &mut entry).await;
            let way = self.clone();
            #[expect(clippy::disallowed_methods, reason = "holds a permit, and ends with the entry's answer")]
            tokio::spawn(async move {
                way.finish(number, entry, handed).await;
                way.order.remove(number);
                drop(permit);
            });
        }
    }

    fn destination(&self) -> Destination {
        let Some(replica) = &self.replica else {
            return self.route.next(None).map_or(Destination::Nowhere, Destination::There);
        };
        match replica.standing() {
            Standing::Stopped(why) => Destination::Stopped(why),
            Standing::Leads => Destination::Here,
            Standing::Follows(_) if replica.is_taking_over() => Destination::Here,
            // A node that has just joined holds an empty replica, which knows nobody: the members it joined through
            // know the leader. Whoever is asked answers for itself, nothing is forwarded twice.
            Standing::Follows(leader) => match self.route.next(leader) {
                Some(node) if node == replica.me => {
                    self.route.missed(node, leader.map(|(leader, _)| leader));
                    Destination::Nowhere
                }
                next => next.map_or(Destination::Nowhere, Destination::There),
            },
        }
    }

    /// Hands the entry to the leader, here or elsewhere, behind those with lower numbers.
    async fn hand_over(&self, number: u64, entry: &mut Vec<Proposal>) -> Handed {
        // Leases do not depend on the order, and must not wait for a leader that is gone.
        if self.group.keeps_leases() {
            return self.send(entry, &self.destination()).await;
        }
        let to = self.order.turn(number, || self.destination()).await;
        let handed = self.send(entry, &to).await;
        self.order.set(number, to);
        handed
    }

    /// Leaves out what callers have given up.
    async fn send(&self, entry: &mut Vec<Proposal>, to: &Destination) -> Handed {
        entry.retain(|proposal| !proposal.reply.is_closed() && proposal.send());
        if entry.is_empty() {
            return Handed::Nowhere;
        }
        let commands: Vec<Bytes> = entry.iter().flat_map(|p| p.commands.iter().cloned()).collect();
        let leader = match (to, &self.replica) {
            (Destination::There(leader), _) => *leader,
            (Destination::Here, Some(replica)) => {
                return replica.write(commands).await.map_or_else(Handed::Stopped, Handed::Here);
            }
            (Destination::Stopped(why), _) => return Handed::Stopped(ProposeError::Stopped(why.clone())),
            (Destination::Here | Destination::Nowhere, _) => return Handed::Nowhere,
        };
        let purpose = if self.group.keeps_leases() { Purpose::Control } else { Purpose::Shards };
        let link = self.peers.link(leader, purpose);
        Handed::There(leader, link.call(self.group, CallKind::Propose, wire::propose_to_bytes(&commands), false))
    }

    /// Waits for what became of the entry and answers its callers, or tries again.
    async fn finish(&self, number: u64, mut entry: Vec<Proposal>, mut handed: Handed) {
        while !entry.is_empty() {
            let answer = match handed {
                Handed::Here(written) => written.answer().await,
                Handed::There(peer, answering) => self.answer_of(peer, answering, &entry).await,
                Handed::Nowhere => Answer::NotLeader(None),
                Handed::Stopped(error) => return refuse(entry, &error),
            };
            match answer {
                Answer::Done(index, outcomes) => {
                    // Administrators are promised an answer in time, so the metadata's proposals never wait longer.
                    if !self.group.keeps_leases() {
                        self.progress.committed.fetch_max(entry.last().map_or(0, |it| it.number), Ordering::Relaxed);
                    }
                    return fan_out(entry, LogIndex(index), outcomes);
                }
                Answer::Unknown => return refuse(entry, &ProposeError::Unknown),
                Answer::NotLeader(_) => {
                    entry.iter().for_each(|p| p.phase.store(QUEUED, Ordering::Release));
                    self.order.refused(number);
                    sleep(RETRY).await;
                    handed = self.hand_over(number, &mut entry).await;
                }
            }
        }
    }

    async fn answer_of(&self, peer: NodeId, answering: Answering, entry: &[Proposal]) -> Answer {
        let (first, patience) =
            (entry.first().map_or(0, |it| it.number), timeout_for(entry.iter().map(Proposal::size).sum()));
        let answer = match self.progress.wait(first, patience, answering.answer()).await {
            Some(Ok(body)) => wire::answer_from_bytes(&body).unwrap_or(Answer::Unknown),
            None | Some(Err(CallError::Lost(_))) => Answer::Unknown,
            Some(Err(CallError::NotSent(_) | CallError::Refused(..))) => Answer::NotLeader(None),
        };
        match &answer {
            Answer::NotLeader(hint) => self.route.missed(peer, hint.map(NodeId)),
            Answer::Unknown => self.route.missed(peer, None),
            Answer::Done(..) => self.route.found(peer),
        }
        answer
    }
}

/// Takes waiting proposals until an entry is full. The first one that does not fit becomes `spare`.
fn collect(first: Proposal, waiting: &mut mpsc::Receiver<Proposal>, spare: &mut Option<Proposal>) -> Vec<Proposal> {
    let (mut size, mut commands) = (first.size(), first.commands.len());
    let mut entry = vec![first];
    while commands < MAX_ENTRY_COMMANDS {
        let Ok(next) = waiting.try_recv() else { break };
        size += next.size();
        commands += next.commands.len();
        if size > MAX_ENTRY_BYTES || commands > MAX_ENTRY_COMMANDS {
            *spare = Some(next);
            break;
        }
        entry.push(next);
    }
    entry
}

fn fan_out(entry: Vec<Proposal>, index: LogIndex, outcomes: Vec<Bytes>) {
    let commands: usize = entry.iter().map(|p| p.commands.len()).sum();
    if outcomes.len() != commands {
        tracing::error!(%index, commands, outcomes = outcomes.len(), "the leader answered another entry");
        return refuse(entry, &ProposeError::Unknown);
    }
    let mut outcomes = outcomes.into_iter();
    for proposal in entry {
        let of_it = outcomes.by_ref().take(proposal.commands.len()).collect();
        let _ = proposal.reply.send(Ok((index, of_it)));
    }
}

fn refuse(entry: Vec<Proposal>, error: &ProposeError) {
    entry.into_iter().for_each(|proposal| drop(proposal.reply.send(Err(error.clone()))));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Waits for the answer to proposal 10, which takes 36 s. Every 4 s, one of `committed` is committed.
    async fn is_answered(committed: impl Iterator<Item = u64>) -> bool {
        let progress = Progress::default();
        let commits = async {
            for number in committed {
                sleep(Duration::from_secs(4)).await;
                progress.committed.store(number, Ordering::Relaxed);
            }
        };
        tokio::join!(progress.wait(10, PROPOSE_TIMEOUT, sleep(Duration::from_secs(36))), commits).0.is_some()
    }

    #[tokio::test(start_paused = true)]
    async fn a_proposal_waits_as_long_as_earlier_ones_are_committed() {
        assert!(is_answered(1..10).await);
        assert!(!is_answered(1..4).await, "the group has stopped");
        assert!(!is_answered(11..20).await, "it was overtaken, so it is lost");
    }
}
