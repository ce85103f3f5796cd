//! Actions on push subscriptions. The metadata has their settings. All live nodes are asked how they go.

mod settings;

use std::time::Duration;

use futures_util::future::join_all;
use rookery_base::ids::{BrokerId, PushId};
use rookery_delivery::push::REJECTED;
use rookery_delivery::push::destination::Secrets;
use rookery_delivery::push::ingest;
use rookery_metadata::{CommandBody, Name, Push, PushChange, PushDestination, PushKind, PushPatch, PushTarget, State};
use rookery_proto::admin::{self, PushSubscription, PushSubscriptionRequest, UpdatePushSubscriptionRequest};
use rookery_query::backlogs::FindBacklog;
use rookery_query::status::{PushProgress, PushStatus};
use rookery_shard::{Backlog, ClaimKey};

use self::settings::{KINDS, ON_OUTAGE, WHEN_FULL};
use crate::api::audit::About;
use crate::api::filters::check_selection;
use crate::api::headers::header_names;
use crate::api::parse::{BrokerRef, name_in, name_of};
use crate::api::{Access, ApiError, ApiErrorKind, ApiResult, Call, Caller, Listed, rfc3339};

/// How often a request may fail before its messages are dead letters, unless the caller says otherwise. The pauses
/// between so many attempts take three minutes.
pub(crate) const ATTEMPTS: u32 = 10;
/// How long the creation of a subscription waits until a node runs it. Long enough for a failover, in case the
/// chosen node has just died.
const STARTS_WITHIN: Duration = Duration::from_secs(8);
/// How often the nodes are asked meanwhile.
const ASK_EVERY: Duration = Duration::from_millis(50);

pub async fn create(call: Call, r: admin::CreatePushSubscriptionRequest) -> ApiResult<PushSubscription> {
    let (of, name) = (BrokerRef::parse(&r.namespace, &r.broker)?, name_in("name", &r.name)?);
    let (filter, paused) = (r.filter.clone(), r.paused);
    let kind = settings::kind_in(&r.url);
    let mut r = settings::of_creation(r);
    if matches!(kind, Ok(PushKind::Http)) {
        r.attempts.get_or_insert(ATTEMPTS);
    }
    let about = |it: &Caller| {
        with_settings(it.about_broker(&of).with(format!("name={name}, filter={filter}")), &r)
            .setting("paused", paused.then_some(true))
    };
    let caller = call.change(Access::USER, "create push subscription", &r.request_id, about).await?;
    let broker = caller.broker(&of)?.id;
    let destination = PushDestination { kind: kind?, ..PushDestination::default() };
    let mut push = Push {
        id: PushId(caller.rng.u128()),
        broker,
        name: name.clone(),
        filter,
        target: PushTarget { attempts: ATTEMPTS, destination, ..PushTarget::default() },
        paused,
        created_on: <_>::default(),
        modified_on: <_>::default(),
    };
    settings::patch(&caller, &push, &r)?.apply_to(&mut push);
    check_selection(&push.filter)?;
    if r.check.unwrap_or(push.target.destination.kind != PushKind::Http) && !caller.is_retry() {
        // A request that is refused anyway must not create a table.
        caller.state.check_new_push(&push)?;
        try_destination(&caller, &push).await?;
    }
    let change =
        PushChange::Create { id: push.id, broker, name: push.name, filter: push.filter, target: push.target, paused };
    let (index, _) = caller.write(|| Ok(CommandBody::Push(change))).await?;
    // From then on, every node names the publishers of its messages.
    caller.in_cluster(index).await?;
    started(&caller.after(index).await?, broker, &name).await
}

pub async fn list(call: Call, r: admin::ListPushSubscriptionsRequest) -> ApiResult<Listed<PushSubscription>> {
    let of = BrokerRef::parse(&r.namespace, &r.broker)?;
    let caller = call.read(Access::VIEWER).await?;
    let broker = caller.broker(&of)?.id;
    let page = caller.page(&r.after, r.most).of_few(caller.state.pushes_of(broker), |it| it.name.as_str())?;
    let progress = progress(&caller, broker).await;
    let mut page = page.map(|push| message(&caller, push, progress(push)));
    join_all(Vec::from_iter(page.rows.iter_mut().map(|push| count_dead_letters(&caller, broker, push)))).await;
    Ok(page)
}

pub async fn describe(call: Call, r: PushSubscriptionRequest) -> ApiResult<PushSubscription> {
    let (of, name) = (BrokerRef::parse(&r.namespace, &r.broker)?, name_in("name", &r.name)?);
    let caller = call.read(Access::VIEWER).await?;
    shown(&caller, caller.broker(&of)?.id, &name).await
}

pub async fn update(call: Call, r: UpdatePushSubscriptionRequest) -> ApiResult<PushSubscription> {
    let (of, name) = (BrokerRef::parse(&r.namespace, &r.broker)?, name_in("name", &r.name)?);
    let about = |it: &Caller| {
        with_settings(it.about_broker(&of).setting("name", Some(&name)).secret("url", r.url.is_some()), &r)
    };
    let caller = call.change(Access::USER, "update push subscription", &r.request_id, about).await?;
    let broker = caller.broker(&of)?.id;
    let old = caller.state.find_push(broker, &name)?;
    let patch = settings::patch(&caller, old, &r)?;
    if r.check.unwrap_or(patch.destination.is_some()) && !caller.is_retry() {
        try_destination(&caller, &caller.state.patched_push(old, patch.clone())?).await?;
    }
    let change = PushChange::Update { broker, name: name.clone(), patch };
    shown(&caller.apply(|| Ok(CommandBody::Push(change))).await?, broker, &name).await
}

pub async fn pause(call: Call, r: PushSubscriptionRequest) -> ApiResult<PushSubscription> {
    set_paused(call, "pause push subscription", r, true).await
}

pub async fn resume(call: Call, r: PushSubscriptionRequest) -> ApiResult<PushSubscription> {
    set_paused(call, "resume push subscription", r, false).await
}

pub async fn delete(call: Call, r: PushSubscriptionRequest) -> ApiResult<()> {
    let (of, name) = (BrokerRef::parse(&r.namespace, &r.broker)?, name_in("name", &r.name)?);
    let about = |it: &Caller| it.about_broker(&of).setting("name", Some(&name));
    let caller = call.change(Access::USER, "delete push subscription", &r.request_id, about).await?;
    let broker = caller.broker(&of)?.id;
    caller.restrict(|| Ok(CommandBody::Push(PushChange::Delete { broker, name }))).await
}

async fn set_paused(
    call: Call,
    action: &'static str,
    r: PushSubscriptionRequest,
    paused: bool,
) -> ApiResult<PushSubscription> {
    let (of, name) = (BrokerRef::parse(&r.namespace, &r.broker)?, name_in("name", &r.name)?);
    let about = |it: &Caller| it.about_broker(&of).setting("name", Some(&name));
    let caller = call.change(Access::USER, action, &r.request_id, about).await?;
    let broker = caller.broker(&of)?.id;
    let patch = PushPatch { paused: Some(paused), ..PushPatch::default() };
    let change = PushChange::Update { broker, name: name.clone(), patch };
    shown(&caller.apply(|| Ok(CommandBody::Push(change))).await?, broker, &name).await
}

/// Adds the settings of `r` to an audit record. Those of the destination appear only by name.
fn with_settings(about: About, r: &UpdatePushSubscriptionRequest) -> About {
    let about = about
        .setting("dead_letter_topic", r.dead_letter_topic.as_ref())
        .setting("attempts", r.attempts)
        .setting("lanes", r.lanes)
        .setting("queue_bytes", r.queue_bytes)
        .setting("when_full", r.when_full.as_ref())
        .setting("on_outage", r.on_outage.as_ref())
        .secret("headers", !r.headers.is_empty());
    settings::texts(r).iter().fold(about, |about, it| about.secret(it.name, it.value.is_some()))
}

async fn try_destination(caller: &Caller, push: &Push) -> ApiResult<()> {
    if caller.is_dry_run() {
        caller.defer_check(push);
        return check_offline(&caller.state, push).map_err(ApiError::precondition);
    }
    let refuse = |why| {
        ApiError::precondition(format!("nothing was changed, because the check of the destination failed: {why}"))
    };
    caller.cluster.try_push(push).await.map_err(refuse)
}

/// The part of the check that neither sends a request nor creates a table.
pub(crate) fn check_offline(state: &State, push: &Push) -> Result<(), String> {
    if push.target.destination.kind == PushKind::Ingest { ingest::check(state, push) } else { Ok(()) }
}

/// Waits until a node has subscribed. From then on, the subscription misses no message (P8).
async fn started(caller: &Caller, broker: BrokerId, name: &Name) -> ApiResult<PushSubscription> {
    let mut error = None;
    let started = async {
        loop {
            let now = caller.seeing(caller.service().view());
            let push = now.state.find_push(broker, name)?;
            let seen = progress(&now, broker).await(push);
            if seen.progress.subscribed {
                return Ok(message(&now, push, seen));
            }
            error = seen.progress.error;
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

async fn shown(caller: &Caller, broker: BrokerId, name: &Name) -> ApiResult<PushSubscription> {
    let push = caller.state.find_push(broker, name)?;
    let mut shown = message(caller, push, progress(caller, broker).await(push));
    count_dead_letters(caller, broker, &mut shown).await;
    Ok(shown)
}

async fn count_dead_letters(caller: &Caller, broker: BrokerId, push: &mut PushSubscription) {
    if push.dead_letter_session.is_empty() {
        return;
    }
    let session = ClaimKey { broker, client: push.dead_letter_session.as_str().into() };
    let shard = caller.state.group_of_client(broker, &session.client);
    let head = caller.queries.ask_leader(shard, FindBacklog(Backlog::Session(session))).await;
    push.dead_letters = head.map(|found| found.map_or(0, |head| head.size.messages));
}

/// What the nodes say of a subscription.
struct Seen {
    /// The name of the node that runs it, or tries to; empty: none is known.
    node: String,
    progress: PushProgress,
    all_answered: bool,
}

/// Asks the nodes how the broker's subscriptions go.
async fn progress(caller: &Caller, broker: BrokerId) -> impl Fn(&Push) -> Seen {
    let has_any = caller.state.pushes_of(broker).next().is_some();
    let nodes = if has_any { caller.live_nodes() } else { Vec::new() };
    let replies = caller.queries.ask_all(nodes, PushStatus(broker)).await;
    let pushes: Vec<_> = replies.by_node.into_values().flatten().collect();
    move |push: &Push| {
        let seen = pushes.iter().filter(|seen| seen.id == push.id).max_by_key(|seen| seen.progress.subscribed);
        let (node, progress) =
            seen.map(|seen| (caller.node_name(seen.node), seen.progress.clone())).unwrap_or_default();
        Seen { node, progress, all_answered: replies.silent.is_empty() }
    }
}

/// The subscription as the metadata has it. No node is asked.
pub(crate) fn without_status(caller: &Caller, push: &Push) -> PushSubscription {
    message(caller, push, Seen { node: String::new(), progress: PushProgress::default(), all_answered: false })
}

fn message(caller: &Caller, push: &Push, Seen { node, progress, all_answered }: Seen) -> PushSubscription {
    let state = match progress {
        _ if push.paused => "paused",
        PushProgress { subscribed: true, failures: 1.., backlog: 1.., .. } => "retrying",
        PushProgress { subscribed: true, .. } => "running",
        _ if all_answered => "starting",
        _ => "unknown",
    };
    let (last_error_on, mut last_error) = progress.error.map(|(on, error)| (rfc3339(on), error)).unwrap_or_default();
    if caller.is_viewer() && last_error.starts_with(REJECTED) {
        last_error.truncate(last_error.find(':').unwrap_or(last_error.len()));
    }
    let target = &push.target;
    let PushDestination { kind, table, view, topic, sasl_mechanism, user_name, ca, certificate } =
        target.destination.clone();
    let is_http = kind == PushKind::Http;
    PushSubscription {
        name: push.name.to_string(),
        client_id: push.client_id().to_string(),
        filter: push.filter.clone(),
        url: if is_http { caller.shown_url(&target.url) } else { target.url.clone() },
        dead_letter_topic: target.dead_letter_topic.clone().unwrap_or_default(),
        attempts: if is_http { target.attempts } else { 0 },
        headers: if is_http { header_names(target.headers.as_ref()) } else { Vec::new() },
        destination: name_of(kind, KINDS).to_owned(),
        has_password: !is_http && Secrets::has_password(target.headers.as_ref()),
        table,
        view,
        topic,
        sasl_mechanism,
        user_name,
        ca,
        certificate,
        dead_letters: Some(0),
        dead_letter_session: push.dead_letter_session().map(|id| id.to_string()).unwrap_or_default(),
        lanes: target.lanes(),
        queue_bytes: target.options.queue_bytes,
        when_full: name_of(target.options.when_full, WHEN_FULL).to_owned(),
        on_outage: name_of(target.waits_in_outage(), ON_OUTAGE).to_owned(),
        state: state.to_owned(),
        node,
        backlog: progress.backlog,
        lag_ms: u64::try_from(progress.lag.as_millis()).unwrap_or(u64::MAX),
        failures: progress.failures,
        last_delivery_on: progress.delivered_on.map(rfc3339).unwrap_or_default(),
        last_error,
        last_error_on,
        created_on: rfc3339(push.created_on),
        modified_on: rfc3339(push.modified_on),
    }
}
