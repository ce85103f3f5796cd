//! Moves of brokers to other homes.

use rookery_metadata::{BrokerHome, BrokerMove, BrokerPatch, CommandBody, MoveChange, MovePhase, State};
use rookery_proto::admin;

use super::home::{self, CutOff};
use crate::api::parse::{BrokerRef, name_of};
use crate::api::{Access, ApiError, ApiResult, Call, Caller, broker_by_id, rfc3339};

/// Whoever may choose the home of a new broker may also change it.
const MOVER: Access = Access::USER.of_namespace();

const PHASES: &[(&str, MovePhase)] = &[
    ("copying", MovePhase::Copying),
    ("pausing", MovePhase::Pausing),
    ("reverting", MovePhase::Reverting),
    ("switching", MovePhase::Switching),
    ("cleaning", MovePhase::Cleaning),
    ("discarding", MovePhase::Discarding),
    ("restoring", MovePhase::Restoring),
    ("done", MovePhase::Done),
    ("cancelled", MovePhase::Cancelled),
];

pub async fn move_broker(call: Call, r: admin::MoveBrokerRequest) -> ApiResult<admin::Broker> {
    let target = BrokerRef::parse(&r.namespace, &r.broker)?;
    if r.home.is_empty() != r.no_home {
        return Err(ApiError::invalid("a move needs either home or no_home"));
    }
    let cut_off = CutOff::parse(&r.cut_off, r.cut_off_limit)?;
    let mut to = home::parse_place(&r.home, &r.survive, cut_off)?;
    let about = |it: &Caller| {
        let about = it.about_broker(&target).setting("no_home", r.no_home.then_some(true));
        cut_off.audit(home::audit(about, to.as_ref()))
    };
    let caller = call.change(MOVER, "move broker", &r.request_id, about).await?;
    let broker = caller.broker(&target)?;
    let id = broker.id;
    let current = broker.settings.home.as_ref();
    let running = caller.state.move_of(id).filter(|it| it.phase.is_before_switch() && it.cancelled.is_none());
    if let Some(to) = &mut to {
        let earlier = running.map_or(current, |it| it.to.as_ref());
        let inherited = if to.survives_region { 0 } else { earlier.map_or(0, |it| it.cut_off_s) };
        to.cut_off_s = cut_off.seconds(inherited)?;
    }
    if running.is_some() || place(current) != place(to.as_ref()) {
        let (index, _) = caller.write(|| Ok(CommandBody::Move(id, MoveChange::Begin(to)))).await?;
        return super::message(&caller.after(index).await?, id);
    }
    if cut_off.is_set() {
        let patch = BrokerPatch { cut_off_s: to.map(|it| it.cut_off_s), ..BrokerPatch::default() };
        return super::message(&caller.apply(|| Ok(CommandBody::UpdateBroker { id, patch })).await?, id);
    }
    caller.note_intent().await?;
    super::message(&caller, id)
}

pub async fn cancel_broker_move(call: Call, r: admin::CancelBrokerMoveRequest) -> ApiResult<admin::Broker> {
    let target = BrokerRef::parse(&r.namespace, &r.broker)?;
    let caller = call.change(MOVER, "cancel broker move", &r.request_id, |it| it.about_broker(&target)).await?;
    let id = caller.broker(&target)?.id;
    let (index, _) = caller.write(|| Ok(CommandBody::Move(id, MoveChange::Cancel))).await?;
    super::message(&caller.after(index).await?, id)
}

/// The settings of a home that only a move can change.
fn place(home: Option<&BrokerHome>) -> Option<(&str, bool)> {
    home.map(|it| (it.region.as_str(), it.survives_region))
}

/// The phase that a message names; `None` for one of a later release.
pub fn phase_of(moving: &admin::BrokerMove) -> Option<MovePhase> {
    PHASES.iter().find(|(name, _)| *name == moving.phase).map(|(_, phase)| *phase)
}

/// The names of the namespace and the broker. A deleted broker has only its ID.
pub fn names(state: &State, moving: &BrokerMove) -> (String, String) {
    match broker_by_id(state, moving.broker) {
        Ok((namespace, broker)) => (namespace.name.to_string(), broker.name.to_string()),
        Err(_) => (String::new(), moving.broker.to_string()),
    }
}

pub(crate) fn message(state: &State, moving: &BrokerMove) -> admin::BrokerMove {
    let (namespace, broker) = names(state, moving);
    let (from_home, from_survive) = home::texts(moving.from.as_ref());
    let (to_home, to_survive) = home::texts(moving.to.as_ref());
    admin::BrokerMove {
        id: moving.id.0,
        namespace,
        broker,
        from_home,
        from_survive,
        to_home,
        to_survive,
        phase: name_of(moving.phase, PHASES).to_owned(),
        cancelled_because: moving.cancelled.clone().unwrap_or_default(),
        obstacle: moving.progress.obstacle.clone(),
        sessions: moving.progress.sessions,
        queued_messages: moving.progress.messages,
        retained_messages: moving.progress.retained,
        pauses: moving.pauses,
        started_on: rfc3339(moving.began),
        phase_started_on: rfc3339(moving.phase_began),
    }
}

/// `namespace/name`, or the ID of a deleted broker.
pub fn broker_of(moving: &admin::BrokerMove) -> String {
    match moving.namespace.as_str() {
        "" => moving.broker.clone(),
        namespace => format!("{namespace}/{}", moving.broker),
    }
}

/// The problems and the warnings of the cluster's status. An obstacle is a problem if clients wait for it.
pub(crate) fn findings(moves: &[admin::BrokerMove]) -> (Vec<String>, Vec<String>) {
    let mut problems = Vec::new();
    let mut warnings = Vec::new();
    for moving in moves.iter().filter(|it| !it.obstacle.is_empty()) {
        let broker = broker_of(moving);
        if phase_of(moving).is_some_and(MovePhase::is_paused) {
            problems.push(format!("broker {broker} is not served until its move continues: {}", moving.obstacle));
        } else {
            warnings.push(format!("the move of broker {broker} is delayed: {}", moving.obstacle));
        }
    }
    (problems, warnings)
}
