//! Driver. The handle through which a node reads and writes metadata.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rookery_base::clock::SharedClock;
use rookery_base::consensus::{Applied, ProposeError, SharedConsensus};
use rookery_base::ids::{CellId, GroupId, LogIndex, RequestId};
use rookery_base::limits::{MAX_COMMAND_BYTES, PROPOSE_TIMEOUT};
use rookery_base::rng::SharedRng;
use tokio::sync::watch;

use super::apply::permitted;
use super::command::{Command, CommandBody};
use super::nodes::all_run;
use super::outcome::Outcome;
use super::replicated::MetadataMachine;
use super::state::State;

/// Pause before a proposal is sent again. Most retries wait for an election, which takes several of these.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The cluster's metadata, as this node sees and writes it. Cheap to clone.
#[derive(Clone)]
pub struct Metadata {
    group: GroupId,
    consensus: SharedConsensus,
    view: watch::Receiver<Arc<State>>,
    clock: SharedClock,
    rng: SharedRng,
    timeout: Duration,
    retry_pause: Duration,
}

/// A state machine for the metadata group, and a receiver that gets each new state.
pub fn machine() -> (MetadataMachine, watch::Receiver<Arc<State>>) {
    let views = Views::default();
    (views.machine(CellId::CLUSTER), views.subscribe())
}

/// Makes a node's view from the states of the metadata group and of the lease groups of homes. Cheap to clone.
#[derive(Clone, Default)]
pub struct Views(watch::Sender<Arc<State>>);

impl Views {
    /// A state machine for the group that keeps the leases of `cell`.
    pub fn machine(&self, cell: CellId) -> MetadataMachine {
        let views = self.clone();
        MetadataMachine::new(Box::new(move |state, _| match cell {
            CellId::CLUSTER => views.advance(Arc::unwrap_or_clone(state)),
            home => views.0.send_modify(|view| _ = Arc::make_mut(view).home_leases.insert(home, state)),
        }))
    }

    /// This node has no replica of that group any more.
    pub fn forget(&self, home: CellId) {
        self.0.send_modify(|view| _ = Arc::make_mut(view).home_leases.remove(&home));
    }

    /// Shows a committed state of the metadata group, unless the view is newer. It may come from another node.
    pub fn advance(&self, state: State) {
        self.0.send_if_modified(|view| {
            let is_current = state.applied() >= view.applied();
            if is_current {
                *view = Arc::new(State { home_leases: view.home_leases.clone(), ..state });
            }
            is_current
        });
    }

    /// A receiver that gets each new view.
    pub fn subscribe(&self) -> watch::Receiver<Arc<State>> {
        self.0.subscribe()
    }
}

impl Metadata {
    /// A handle to the metadata group. `view` comes from [`machine`], whose state machine `consensus` runs.
    pub fn new(
        consensus: SharedConsensus,
        view: watch::Receiver<Arc<State>>,
        clock: SharedClock,
        rng: SharedRng,
    ) -> Self {
        Self {
            group: GroupId::METADATA,
            consensus,
            view,
            clock,
            rng,
            timeout: PROPOSE_TIMEOUT,
            retry_pause: RETRY_PAUSE,
        }
    }

    /// A handle with the same view, whose proposals and reads go to the group that keeps the leases of `cell`.
    pub fn leases(&self, cell: CellId) -> Self {
        Self { group: cell.lease_group(), ..self.clone() }
    }

    /// Uses short timeouts, for tests.
    #[doc(hidden)]
    pub fn impatient(self) -> Self {
        Self { timeout: Duration::from_millis(50), retry_pause: Duration::from_millis(1), ..self }
    }

    /// The newest state that this node has applied. It may lag behind writes that were acknowledged on other nodes; see
    /// [`Metadata::read`].
    pub fn view(&self) -> Arc<State> {
        self.view.borrow().clone()
    }

    /// A receiver that gets each new state.
    pub fn watch(&self) -> watch::Receiver<Arc<State>> {
        self.view.clone()
    }

    /// Proposes a command as a new request. See [`Metadata::propose_as`].
    pub async fn propose(&self, body: CommandBody) -> Result<(LogIndex, Outcome), ProposeError> {
        self.propose_as(RequestId(self.rng.u128()), body).await
    }

    /// Proposes a command and waits until the leader has applied it, for at most `limits::PROPOSE_TIMEOUT`. While the
    /// group has no leader, or no answer comes, the same bytes are sent again, which is safe because they carry
    /// `request`. After [`ProposeError::Unknown`] the command may have been written: call this again with the same
    /// `request`.
    ///
    /// A command is refused here if its level is not committed yet, or if a node's release lacks one of its fields.
    /// That node could not read the command, and would stop at it (R17).
    pub async fn propose_as(&self, request: RequestId, body: CommandBody) -> Result<(LogIndex, Outcome), ProposeError> {
        let level = body.level();
        let (bytes, release) = Command { request_id: request, at: self.clock.wall(), body }.encode_needing();
        let check = |state: &State| {
            permitted(state.level(), level)?;
            release.map_or(Ok(()), |release| all_run(state, release))
        };
        if check(&self.view()).is_err() {
            // This node may lag behind.
            let state = self.read().await?;
            if let Err(refused) = check(&state) {
                return Ok((state.applied(), Outcome::Refused(refused)));
            }
        }
        if bytes.len() > MAX_COMMAND_BYTES {
            return Err(ProposeError::TooLarge);
        }
        let mut failure = ProposeError::Unavailable;
        let applied = match tokio::time::timeout(self.timeout, self.send(bytes, &mut failure)).await {
            Ok(answer) => answer?,
            Err(_) => return Err(failure),
        };
        let outcome = Outcome::decode(&applied.outcome).map_err(|unknown| ProposeError::Stopped(unknown.0))?;
        Ok((applied.index, outcome))
    }

    /// Sends until there is an answer. `failure` is the error to report if the caller stops waiting. It is `Unknown`
    /// from the first try on, unless every try is known to have failed.
    async fn send(&self, command: Bytes, failure: &mut ProposeError) -> Result<Applied, ProposeError> {
        loop {
            let before = std::mem::replace(failure, ProposeError::Unknown);
            match self.consensus.propose(self.group, command.clone()).await {
                Err(ProposeError::Unavailable) => *failure = before,
                Err(ProposeError::Unknown) => {}
                Err(ProposeError::Stopped(_)) if before == ProposeError::Unknown => return Err(before),
                answer => return answer,
            }
            tokio::time::sleep(self.retry_pause).await;
        }
    }

    /// A state that contains everything acknowledged anywhere before this call (P1).
    pub async fn read(&self) -> Result<Arc<State>, ProposeError> {
        let read = async {
            loop {
                match self.consensus.linearize(self.group).await {
                    Ok(_) => return Ok(self.view()),
                    Err(ProposeError::Unavailable | ProposeError::Unknown) => {
                        tokio::time::sleep(self.retry_pause).await;
                    }
                    Err(error) => return Err(error),
                }
            }
        };
        tokio::time::timeout(self.timeout, read).await.unwrap_or(Err(ProposeError::Unavailable))
    }

    /// Waits, for at most `limits::PROPOSE_TIMEOUT`, until this node has applied the log up to `index`, and gives that
    /// state. Use it after a write through another node.
    pub async fn wait_applied(&self, index: LogIndex) -> Result<Arc<State>, ProposeError> {
        let mut view = self.view.clone();
        let wait = view.wait_for(|state| state.applied() >= index);
        match tokio::time::timeout(self.timeout, wait).await {
            Ok(Ok(state)) => Ok(state.clone()),
            Ok(Err(_)) => Err(ProposeError::Stopped("the metadata state machine is gone".into())),
            Err(_) => Err(ProposeError::Unavailable),
        }
    }
}
