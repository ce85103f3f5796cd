//! Actions on push subscriptions. The metadata has their settings. All live nodes are asked how they go.

use std::time::Duration;

use rookery_base::ids::{BrokerId, PushId};
use rookery_metadata::{CommandBody, Name, Push, PushChange, PushPatch, PushTarget};
use rookery_proto::admin::{self, PushSubscription, PushSubscriptionRequest};
use rookery_query::status::{PushProgress, PushStatus};

use crate::api::filters::check_selection;
use crate::api::headers::{header_names, headers_after_move, headers_change};
use crate::api::parse::{BrokerRef, name_in, non_empty};
use crate::api::{Access, ApiError, ApiErrorKind, ApiResult, Call, Caller, Listed, rfc3339};

/// How often a request may fail before its messages are dead letters, unless the caller says otherwise. The pauses
/// between so many attempts take three minutes.
const ATTEMPTS: u32 = 10;
/// How long the creation of a subscription waits until a node runs it. Long enough for a failover, in case the
/// chosen node has just died.
const STARTS_WITHIN: Duration = Duration::from_secs(8);
/// How often the nodes are asked meanwhile.
const ASK_EVERY: Duration = Duration::from_millis(50);

pub async fn create(call: Call, r: admin::CreatePushSubscriptionRequest) -> ApiResult<PushSubscription> {
    let (of, name) = (BrokerRef::parse(&r.namespace, &r.broker)?, name_in("name", &r.name)?);
    let (url, attempts) = (r.url.trim().to_owned(), r.attempts.unwrap_or(ATTEMPTS));
    let (filter, dead_letter_topic) = (r.filter, non_empty(r.dead_letter_topic));
    let about = |it: &Caller| {
        let about = it.about_broker(&of).with(format!("name={name}, filter={filter}"));
        about.setting("dead_letter_topic", dead_letter_topic.as_ref()).setting("attempts", Some(attempts))
    };
    let caller = call.change(Access::USER, "create push subscription", &r.request_id, about).await?;
    let broker = caller.broker(&of)?.id;
    caller.check_url("url", &url)?;
    check_selection(&filter)?;
    let headers = headers_change(&caller, broker, &r.headers)?.flatten();
    let (id, target) = (PushId(caller.rng.u128()), PushTarget { url, dead_letter_topic, attempts, headers });
    let change = PushChange::Create { id, broker, name: name.clone(), filter, target };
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
    Ok(page.map(|push| message(&caller, push, progress(push))))
}

pub async fn describe(call: Call, r: PushSubscriptionRequest) -> ApiResult<PushSubscription> {
    let (of, name) = (BrokerRef::parse(&r.namespace, &r.broker)?, name_in("name", &r.name)?);
    let caller = call.read(Access::VIEWER).await?;
    shown(&caller, caller.broker(&of)?.id, &name).await
}

pub async fn update(call: Call, r: admin::UpdatePushSubscriptionRequest) -> ApiResult<PushSubscription> {
    let (url, dead_letter_topic) = (r.url.map(|url| url.trim().to_owned()), r.dead_letter_topic.map(non_empty));
    let (patch, headers) =
        (PushPatch { url, dead_letter_topic, attempts: r.attempts, ..PushPatch::default() }, r.headers);
    let r =
        PushSubscriptionRequest { namespace: r.namespace, broker: r.broker, name: r.name, request_id: r.request_id };
    change(call, "update push subscription", r, patch, &headers).await
}

pub async fn pause(call: Call, r: PushSubscriptionRequest) -> ApiResult<PushSubscription> {
    change(call, "pause push subscription", r, PushPatch { paused: Some(true), ..PushPatch::default() }, &[]).await
}

pub async fn resume(call: Call, r: PushSubscriptionRequest) -> ApiResult<PushSubscription> {
    change(call, "resume push subscription", r, PushPatch { paused: Some(false), ..PushPatch::default() }, &[]).await
}

pub async fn delete(call: Call, r: PushSubscriptionRequest) -> ApiResult<()> {
    let (of, name) = (BrokerRef::parse(&r.namespace, &r.broker)?, name_in("name", &r.name)?);
    let about = |it: &Caller| it.about_broker(&of).setting("name", Some(&name));
    let caller = call.change(Access::USER, "delete push subscription", &r.request_id, about).await?;
    let broker = caller.broker(&of)?.id;
    caller.restrict(|| Ok(CommandBody::Push(PushChange::Delete { broker, name }))).await
}

async fn change(
    call: Call,
    action: &'static str,
    r: PushSubscriptionRequest,
    mut patch: PushPatch,
    headers: &[String],
) -> ApiResult<PushSubscription> {
    let (of, name) = (BrokerRef::parse(&r.namespace, &r.broker)?, name_in("name", &r.name)?);
    let about = |it: &Caller| {
        let about = it.about_broker(&of).setting("name", Some(&name)).secret("url", patch.url.is_some());
        let dead_letter_topic = patch.dead_letter_topic.clone().map(Option::unwrap_or_default);
        about
            .setting("dead_letter_topic", dead_letter_topic)
            .setting("attempts", patch.attempts)
            .secret("headers", !headers.is_empty())
    };
    let caller = call.change(Access::USER, action, &r.request_id, about).await?;
    let broker = caller.broker(&of)?.id;
    patch.url.iter().try_for_each(|url| caller.check_url("url", url))?;
    patch.headers = headers_change(&caller, broker, headers)?;
    if let (Some(url), None, Ok(old)) = (&patch.url, &patch.headers, caller.state.find_push(broker, &name)) {
        patch.headers = headers_after_move(old.target.headers.as_ref(), &old.target.url, url)?;
    }
    let change = PushChange::Update { broker, name: name.clone(), patch };
    shown(&caller.apply(|| Ok(CommandBody::Push(change))).await?, broker, &name).await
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
    Ok(message(caller, push, progress(caller, broker).await(push)))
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

fn message(caller: &Caller, push: &Push, Seen { node, progress, all_answered }: Seen) -> PushSubscription {
    let state = match progress {
        _ if push.paused => "paused",
        PushProgress { subscribed: true, failures: 1.., backlog: 1.., .. } => "retrying",
        PushProgress { subscribed: true, .. } => "running",
        _ if all_answered => "starting",
        _ => "unknown",
    };
    let (last_error_on, last_error) = progress.error.map(|(on, error)| (rfc3339(on), error)).unwrap_or_default();
    PushSubscription {
        name: push.name.to_string(),
        client_id: push.client_id().to_string(),
        filter: push.filter.clone(),
        url: caller.shown_url(&push.target.url),
        dead_letter_topic: push.target.dead_letter_topic.clone().unwrap_or_default(),
        attempts: push.target.attempts,
        headers: header_names(push.target.headers.as_ref()),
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
