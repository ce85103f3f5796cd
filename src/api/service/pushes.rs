//! Actions on push subscriptions. The metadata has their settings. All live nodes are asked how they go.

use std::time::Duration;

use rookery_cluster::handle::ClientsAsked;
use rookery_cluster::ids::{BrokerId, PushId};
use rookery_cluster::metadata::{CommandBody, Name, Push, PushChange, PushPatch, State};

use super::{Caller, Service, clients};
use crate::api::action::{BrokerRef, PushAction};
use crate::api::error::{ApiError, ApiErrorKind};
use crate::api::filters::check_selection;
use crate::api::reply::{PushView, Reply};

/// How long the creation of a subscription waits until a node runs it. Long enough for a failover, in case the
/// chosen node has just died.
const STARTS_WITHIN: Duration = Duration::from_secs(8);
/// How often the nodes are asked meanwhile.
const ASK_EVERY: Duration = Duration::from_millis(50);

impl Service {
    pub(super) async fn pushes(
        &self,
        caller: Caller<'_>,
        target: &BrokerRef,
        action: PushAction,
    ) -> Result<Reply, ApiError> {
        let broker = caller.broker(caller.state, target)?.1.id;
        let command = |change| |_: &State| Ok(CommandBody::Push(change));
        let paused = |paused| PushPatch { paused: Some(paused), ..PushPatch::default() };
        let (name, patch) = match action {
            PushAction::List => {
                let page = caller.page.of_few(caller.state.pushes_of(broker).map(|it| &**it), |it| it.name.as_str())?;
                return Ok(Reply::Pushes(page.map(self.push_viewer(caller.state, broker).await)));
            }
            PushAction::Describe(name) => return self.push_view(caller.state, broker, &name).await.map(Reply::Push),
            PushAction::Delete(name) => {
                return self.restrict(caller, command(PushChange::Delete { broker, name })).await;
            }
            PushAction::Create { name, filter, target } => {
                self.check_push_url(&target.url)?;
                check_selection(&filter)?;
                let id = PushId(self.0.rng.u128());
                let change = PushChange::Create { id, broker, name: name.clone(), filter, target };
                let (index, _) = self.write(caller, command(change)).await?;
                self.see(index).await?;
                return self.await_start(broker, &name).await.map(Reply::Push);
            }
            PushAction::Update(name, patch) => (name, patch),
            PushAction::Pause(name) => (name, paused(true)),
            PushAction::Resume(name) => (name, paused(false)),
        };
        patch.url.as_deref().map_or(Ok(()), |url| self.check_push_url(url))?;
        let (index, _) = self.write(caller, command(PushChange::Update { broker, name: name.clone(), patch })).await?;
        self.everywhere(index).await?;
        let state = self.see(index).await?;
        self.push_view(&state, broker, &name).await.map(Reply::Push)
    }

    fn check_push_url(&self, url: &str) -> Result<(), ApiError> {
        self.0.outbound.check(url).map_err(|error| ApiError::invalid(format!("url: {error}")))
    }

    /// Waits until a node has subscribed. From then on, the subscription misses no message (P8).
    async fn await_start(&self, broker: BrokerId, name: &Name) -> Result<Box<PushView>, ApiError> {
        let mut error = None;
        let started = async {
            loop {
                let view = self.push_view(&self.0.metadata.view(), broker, name).await?;
                if view.progress.subscribed {
                    return Ok(view);
                }
                error = view.progress.error;
                tokio::time::sleep(ASK_EVERY).await;
            }
        };
        let started = tokio::time::timeout(STARTS_WITHIN, started).await;
        started.unwrap_or_else(|_| {
            let why = error.map(|(_, why)| format!(" ({why})")).unwrap_or_default();
            let message = format!(
                "push subscription {name} was created, but no node runs it yet{why}; it misses messages until its state is running"
            );
            Err(ApiError::new(ApiErrorKind::NotEverywhere, message))
        })
    }

    async fn push_view(&self, state: &State, broker: BrokerId, name: &Name) -> Result<Box<PushView>, ApiError> {
        let push = state.find_push(broker, name)?;
        Ok(Box::new(self.push_viewer(state, broker).await(push)))
    }

    /// Asks the nodes how the broker's subscriptions go. Returns what makes the view of one of them.
    async fn push_viewer(&self, state: &State, broker: BrokerId) -> impl Fn(&Push) -> PushView {
        // Without any, the cluster may have nodes that do not know the question.
        let has_any = state.pushes_of(broker).next().is_some();
        let (found, silent) =
            if has_any { self.ask(state, ClientsAsked::Pushes(broker)).await } else { <_>::default() };
        move |push: &Push| {
            let seen =
                found.pushes.iter().filter(|seen| seen.id == push.id).max_by_key(|seen| seen.progress.subscribed);
            let seen = seen.map(|seen| (clients::name(state, seen.node), seen.progress.clone()));
            PushView::new(push.clone(), seen, silent.is_empty())
        }
    }
}
