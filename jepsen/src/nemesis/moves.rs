//! The fault `move`: brokers move between homes while they serve.

use std::time::Duration;

use anyhow::Result;
use futures_util::future::try_join_all;
use rookery_check::history::{Effect, Event, Placement};
use rookery_proto::admin::{CancelBrokerMoveRequest, DescribeBrokerRequest, MoveBrokerRequest};
use tokio::time::sleep;
use tonic::{Code, Status};

use super::{Hit, Nemesis};
use crate::admin::is_passing;
use crate::cluster::{MAX_NODES, StepFailed, until};
use crate::machine::links::{HOME, region};
use crate::options::Home;
use crate::recorder::now;

/// The cluster moves no more brokers at a time.
const AT_ONCE: usize = 4;
/// A home needs so many nodes, and a broker that survives its region so many regions.
const LEAST: usize = 3;

/// No home, or a home in this region.
type Target = Option<(Home, &'static str)>;

impl Nemesis<'_> {
    /// Moves some brokers repeatedly for the time of `hold`. Then moves them back, because other faults rely on their homes.
    pub(super) async fn move_brokers(&self, kind: &str, hold: Duration) -> Result<()> {
        let mut brokers = self.dice.shuffled(self.stage.movable_brokers());
        brokers.truncate(AT_ONCE);
        let origin = self.plan.home.map(|home| (home, HOME));
        let mut visited = vec![origin];
        let end = now() + hold;
        loop {
            let mut targets = self.move_targets();
            targets.retain(|target| Some(target) != visited.last());
            let target = if targets.is_empty() { origin } else { self.dice.choose(&targets) };
            visited.push(target);
            self.record_placements(&visited);
            self.move_all(kind, &brokers, target, true).await?;
            sleep(self.dice.millis(500..3000)).await;
            if now() >= end {
                break;
            }
        }
        self.move_all(kind, &brokers, origin, false).await?;
        self.record_placements(&[origin]);
        Ok(())
    }

    /// The targets for which the cluster has enough nodes.
    fn move_targets(&self) -> Vec<Target> {
        let mut regions =
            Vec::from_iter(self.cluster.hosts.nodes().into_iter().map(|node| region(node, self.plan.regions)));
        regions.sort_unstable();
        let by_region = Vec::from_iter(regions.chunk_by(|one, other| one == other));
        let mut targets = vec![None];
        for nodes in &by_region {
            if nodes.len() >= LEAST {
                targets
                    .push(Some((if self.plan.home == Some(Home::Serve) { Home::Serve } else { Home::Stop }, nodes[0])));
            }
            if by_region.len() >= LEAST && self.plan.shards as usize >= LEAST {
                targets.push(Some((Home::Survive, nodes[0])));
            }
        }
        targets
    }

    fn record_placements(&self, targets: &[Target]) {
        let placement = |target: &Target| match *target {
            None | Some((Home::Survive, _)) => Placement::default(),
            Some((home, name)) => Placement {
                home: (1..=MAX_NODES).filter(|node| region(*node, self.plan.regions) == name).collect(),
                serves_cut_off: home == Home::Serve,
            },
        };
        self.history.record(Event::Placed { placements: targets.iter().map(placement).collect() });
    }

    async fn move_all(&self, kind: &str, brokers: &[&str], target: Target, may_cancel: bool) -> Result<()> {
        let to = target.map_or("no home".to_owned(), |(home, name)| format!("{name} (--survive {})", home.survive()));
        let detail = format!("{} to {to}", brokers.join(", "));
        // Without an effect, a move excuses no violation.
        let number = self.begin(kind, Hit { nodes: Vec::new(), effect: Effect::None, detail });
        self.move_begins.notify_waiters();
        try_join_all(brokers.iter().map(|it| self.move_one(it, target, may_cancel && self.dice.one_in(4)))).await?;
        self.end(number);
        Ok(())
    }

    async fn move_one(&self, broker: &str, target: Target, cancels: bool) -> Result<()> {
        let env = &self.stage.env;
        let step = format!("move the broker {broker}");
        let mut request = MoveBrokerRequest {
            namespace: env.namespace.clone(),
            broker: broker.to_owned(),
            no_home: target.is_none(),
            request_id: self.request_id(),
            ..Default::default()
        };
        if let Some((home, name)) = target {
            request.home = name.to_owned();
            request.survive = home.survive().to_owned();
            request.cut_off = home.cut_off().to_owned();
        }
        // A new home is refused while another fault leaves it too few live nodes.
        let begin = async || {
            let answer = env.any_host().admin.brokers().move_broker(request.clone()).await;
            if answer.as_ref().is_err_and(|status| !is_passing(status)) {
                request.request_id = self.request_id();
            }
            answer.map_err(text)
        };
        until(&step, begin).await?;
        let is_cancelled = cancels && self.cancel_move(broker).await?;

        let describe = DescribeBrokerRequest { namespace: env.namespace.clone(), broker: broker.to_owned() };
        let has_ended = async || {
            let described = env.any_host().admin.brokers().describe(describe.clone()).await.map_err(text)?.into_inner();
            match &described.last_move {
                Some(it) if it.phase != "done" && it.phase != "cancelled" => {
                    Err(format!("{} {}", it.phase, it.obstacle))
                }
                _ => Ok(described),
            }
        };
        let ended = until(&step, has_ended).await?;
        let has_arrived = ended.home == request.home && (target.is_none() || ended.survive == request.survive);
        if has_arrived == is_cancelled {
            let expected = if is_cancelled { "stayed" } else { "moved" };
            return Err(StepFailed { step, error: format!("it has not {expected}: {:?}", ended.last_move) }.into());
        }
        Ok(())
    }

    /// Tries to cancel a move after a moment. Returns whether that was in time.
    async fn cancel_move(&self, broker: &str) -> Result<bool> {
        let env = &self.stage.env;
        sleep(self.moment_in_move()).await;
        let request = CancelBrokerMoveRequest {
            namespace: env.namespace.clone(),
            broker: broker.to_owned(),
            request_id: self.request_id(),
        };
        let cancel = async || match env.any_host().admin.brokers().cancel_broker_move(request.clone()).await {
            Err(status) if status.code() != Code::FailedPrecondition => Err(text(status)),
            answer => Ok(answer.is_ok()),
        };
        until(&format!("cancel the move of the broker {broker}"), cancel).await
    }

    /// A random time after the beginning of a move, at which it is likely to be under way.
    pub(super) fn moment_in_move(&self) -> Duration {
        self.dice.millis(if self.plan.regions > 1 { 0..3000 } else { 0..500 })
    }

    fn request_id(&self) -> String {
        format!("{:032x}", self.history.number())
    }
}

fn text(status: Status) -> String {
    status.message().to_owned()
}
