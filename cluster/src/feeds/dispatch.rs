//! Dispatches the jobs of a shard's shared queues, and tells the shard what the members have done. Also passes the shard's
//! reports on to a worker.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::OptionFuture;
use rookery_base::ids::{GroupId, WorkerId};
use rookery_base::level::Level;
use rookery_shard::dispatch::MemberKey;
use rookery_shard::worker_api::FeedEvent;
use rookery_shard::{ClaimKey, Command};
use tokio::sync::Notify;
use tokio::time::{Sleep, sleep, timeout};

use super::FeedsConfig;
use super::replica::Replica;

/// How long finished jobs wait to be committed. Their nodes repeat them to a new leader.
const SETTLE_EVERY: Duration = Duration::from_millis(100);
/// How long a new leader waits for the nodes to say which jobs their consumers have.
const NODES_WITHIN: Duration = Duration::from_secs(2);
/// Reports of one shard that a worker may have in its mailbox.
const UNREAD_REPORTS: usize = 16;

/// Runs for ever.
pub(super) async fn run(config: Arc<FeedsConfig>, shard: GroupId) {
    let (woken, unread) = (config.sources.waker(shard), Arc::new(()));
    let propose = |command: Option<Command>| command.map(|command| settle(config.clone(), shard, command).boxed());
    let mut proposal =
        config.sources.replica(shard).and_then(|replica| propose(replica.source.dispatch(|it| it.resume())));
    let mut timer: Option<Pin<Box<Sleep>>> = None;
    woken.notify_one();
    loop {
        let (mut timed, mut committed) = (false, None);
        tokio::select! {
            biased;
            Some(is_committed) = OptionFuture::from(proposal.as_mut()) => (proposal, committed) = (None, Some(is_committed)),
            Some(()) = OptionFuture::from(timer.as_mut()) => (timer, timed) = (None, true),
            () = woken.notified() => {}
        }
        let Some(replica) = config.sources.replica(shard) else { continue };
        committed.into_iter().for_each(|is_committed| replica.source.dispatch(|it| it.settled(is_committed)));
        await_nodes(&config, &replica, &woken).await;
        if let Some(now) = config.host.time() {
            replica.source.dispatch(|it| it.set_time(now));
        }
        for share in replica.source.dispatch(|it| it.take_due()) {
            dispatch(&replica, share).await;
        }
        replica.source.confirm_jobs(replica.read(|state| state.level()) >= Level::WORK_QUEUES);
        for member in replica.source.dispatch(|it| it.replays.take_due()) {
            replay(&replica, member).await;
        }
        if proposal.is_none() {
            proposal = propose(replica.source.dispatch(|it| it.take_settlements(timed)));
        }
        let has_more = report(&config, shard, &replica, &unread);
        if timer.is_none() && (has_more || replica.source.dispatch(|it| it.has_unsettled())) {
            timer = Some(Box::pin(sleep(SETTLE_EVERY)));
        }
        tokio::task::yield_now().await;
    }
}

/// A new leader waits until each node has reported the jobs of its consumers. Otherwise it would dispatch those jobs again.
async fn await_nodes(config: &FeedsConfig, replica: &Replica, woken: &Notify) {
    let deadline = config.clock.now() + NODES_WITHIN;
    while !replica.source.knows_consumers(|| config.meta.live(), config.clock.now() >= deadline) {
        _ = timeout(deadline.since(config.clock.now()), woken.notified()).await;
    }
}

async fn dispatch(replica: &Replica, share: ClaimKey) {
    let turn = replica.read(|state| replica.source.dispatch(|it| it.look_at(&share, state)));
    let Some((queue, wanted)) = turn else { return };
    let messages = replica.source.read_turn(queue, wanted).await;
    replica.read(|state| replica.source.send_jobs(|dispatchers| dispatchers.dispatch(share, state, messages)));
}

async fn replay(replica: &Replica, member: MemberKey) {
    let turn = replica.read(|state| replica.source.dispatch(|it| it.replays.look_at(member, state)));
    let Some((from, most)) = turn else { return };
    let messages = replica.source.read(from, most).await;
    replica.source.send_jobs(|dispatchers| dispatchers.replays.dispatch(member, from, messages));
}

/// False if this node does not lead the shard any more, and the settlements may not be committed.
async fn settle(config: Arc<FeedsConfig>, shard: GroupId, command: Command) -> bool {
    let command = command.encode();
    while config.consensus.propose(shard, command.clone()).await.is_err() {
        if !config.consensus.status(shard).leads {
            return false;
        }
        sleep(SETTLE_EVERY).await;
    }
    true
}

/// Returns whether reports are left, because the worker has yet to read earlier ones.
fn report(config: &FeedsConfig, shard: GroupId, replica: &Replica, unread: &Arc<()>) -> bool {
    while Arc::strong_count(unread) <= UNREAD_REPORTS {
        let Some((broker, reports)) = replica.source.take_reports() else { return false };
        let worker = WorkerId((shard.0 as usize % config.workers.len().max(1)) as u16);
        config.post(worker, FeedEvent::Reports { shard, broker, reports, unread: unread.clone() });
    }
    true
}
