//! Actions on named queues. A change is written to the metadata first, and then carried out in the shards.

use std::num::NonZeroU32;

use rookery_base::ids::{BrokerId, NamedQueueId};
use rookery_base::limits::WhenFull;
use rookery_base::topics::{NamedQueue, QueueOptions};
use rookery_metadata::{CommandBody, Name, QueueChange, QueuePatch};
use rookery_proto::admin::{self, Queue, QueueRequest};
use rookery_shard::worker_api::{ClientsAsked, SeenPartition};

use crate::api::filters::check_queued;
use crate::api::parse::{BrokerRef, name_in, name_of, word};
use crate::api::{Access, ApiError, ApiErrorKind, ApiResult, Call, Caller, Listed, rfc3339};

/// Bytes of a partition, unless the caller says otherwise.
pub(crate) const PARTITION_BYTES: u64 = 1 << 30;
/// The policies for a full partition. `broker` stands for the broker's limit `queue_full`.
const WHEN_FULL: &[(&str, Option<WhenFull>)] = &[
    ("broker", None),
    ("drop_newest", Some(WhenFull::DropNewest)),
    ("drop_oldest", Some(WhenFull::DropOldest)),
    ("refuse", Some(WhenFull::Refuse)),
];

pub async fn create(call: Call, r: admin::CreateQueueRequest) -> ApiResult<Queue> {
    let (of, name) = (BrokerRef::parse(&r.namespace, &r.broker)?, name_in("name", &r.name)?);
    let (filter, keep_s, partition_bytes) = (r.filter, r.keep_s, r.partition_bytes.unwrap_or(PARTITION_BYTES));
    let partitions = r.partitions.map_or(1, |count| u16::try_from(count).unwrap_or(u16::MAX));
    let options = QueueOptions {
        ack_timeout_s: r.ack_timeout_s,
        max_deliveries: r.max_deliveries,
        retries_on_error: r.retry_on_error,
        when_full: word("when_full", &r.when_full, WHEN_FULL)?.flatten(),
        is_replay_only: r.replay_only,
    };
    let about = |it: &Caller| {
        it.about_broker(&of)
            .with(format!("name={name}, filter={filter}, keep_s={keep_s}"))
            .setting("partitions", Some(partitions))
            .setting("partition_bytes", Some(partition_bytes))
            .setting("ack_timeout_s", NonZeroU32::new(options.ack_timeout_s))
            .setting("max_deliveries", NonZeroU32::new(options.max_deliveries))
            .setting("retry_on_error", options.retries_on_error.then_some(true))
            .setting("when_full", options.when_full.map(|policy| name_of(Some(policy), WHEN_FULL)))
            .setting("replay_only", options.is_replay_only.then_some(true))
    };
    let caller = call.change(Access::USER, "create queue", &r.request_id, about).await?;
    let (id, broker) = (NamedQueueId(caller.rng.u128()), caller.broker(&of)?.id);
    check_queued(&filter)?;
    let change =
        QueueChange::Create { id, broker, name: name.clone(), filter, keep_s, partitions, partition_bytes, options };
    let caller = caller.apply(|| Ok(CommandBody::Queue(change))).await?;
    let late = "was created, but not all of its partitions have started: it may miss messages until its state is ready";
    carry_out(&caller, broker, &name, late).await
}

pub async fn list(call: Call, r: admin::ListQueuesRequest) -> ApiResult<Listed<Queue>> {
    let of = BrokerRef::parse(&r.namespace, &r.broker)?;
    let caller = call.read(Access::VIEWER).await?;
    let broker = caller.broker(&of)?.id;
    let all = caller.state.queues_of(broker).into_iter().flat_map(|all| all.iter());
    let page = caller.page(&r.after, r.most).of_few(all, |it| it.name.as_str())?;
    let seen = partitions(&caller, broker).await;
    Ok(page.map(|queue| message(&caller, queue, &seen)))
}

pub async fn describe(call: Call, r: QueueRequest) -> ApiResult<Queue> {
    let (of, name) = (BrokerRef::parse(&r.namespace, &r.broker)?, name_in("name", &r.name)?);
    let caller = call.read(Access::VIEWER).await?;
    let queue = caller.state.find_queue(caller.broker(&of)?.id, &name)?;
    Ok(message(&caller, queue, &partitions(&caller, queue.broker).await))
}

pub async fn update(call: Call, r: admin::UpdateQueueRequest) -> ApiResult<Queue> {
    let of = BrokerRef::parse(&r.namespace, &r.broker)?;
    let name = name_in("name", &r.name)?;
    let patch = QueuePatch {
        keep_s: r.keep_s,
        partition_bytes: r.partition_bytes,
        ack_timeout_s: r.ack_timeout_s,
        max_deliveries: r.max_deliveries,
        retries_on_error: r.retry_on_error,
        when_full: word("when_full", &r.when_full, WHEN_FULL)?,
        is_replay_only: r.replay_only,
    };
    if patch == QueuePatch::default() {
        return Err(ApiError::invalid("nothing to change: give at least one setting"));
    }
    let about = |it: &Caller| {
        it.about_broker(&of)
            .setting("name", Some(&name))
            .setting("keep_s", patch.keep_s)
            .setting("partition_bytes", patch.partition_bytes)
            .setting("ack_timeout_s", patch.ack_timeout_s)
            .setting("max_deliveries", patch.max_deliveries)
            .setting("retry_on_error", patch.retries_on_error)
            .setting("when_full", patch.when_full.map(|policy| name_of(policy, WHEN_FULL)))
            .setting("replay_only", patch.is_replay_only)
    };
    let caller = call.change(Access::USER, "update queue", &r.request_id, about).await?;
    let broker = caller.broker(&of)?.id;
    let change = QueueChange::Update { broker, name: name.clone(), patch };
    let caller = caller.apply(|| Ok(CommandBody::Queue(change))).await?;
    let late = "was updated, but not all of its partitions have confirmed: these follow once they have a leader";
    carry_out(&caller, broker, &name, late).await
}

pub async fn purge(call: Call, r: QueueRequest) -> ApiResult<Queue> {
    let (of, name) = (BrokerRef::parse(&r.namespace, &r.broker)?, name_in("name", &r.name)?);
    let about = |it: &Caller| it.about_broker(&of).setting("name", Some(&name));
    let caller = call.change(Access::USER, "purge queue", &r.request_id, about).await?;
    let broker = caller.broker(&of)?.id;
    let (index, _) = caller.write(|| Ok(CommandBody::Queue(QueueChange::Purge { broker, name: name.clone() }))).await?;
    let late =
        "is being purged, but not all of its partitions have confirmed: these are emptied once they have a leader";
    carry_out(&caller.after(index).await?, broker, &name, late).await
}

pub async fn delete(call: Call, r: QueueRequest) -> ApiResult<()> {
    let (of, name) = (BrokerRef::parse(&r.namespace, &r.broker)?, name_in("name", &r.name)?);
    let about = |it: &Caller| it.about_broker(&of).setting("name", Some(&name));
    let caller = call.change(Access::USER, "delete queue", &r.request_id, about).await?;
    let broker = caller.broker(&of)?.id;
    // After an earlier try, the name may be that of a new queue.
    let queue = caller.state.find_queue(broker, &name).ok().filter(|_| !caller.is_retry());
    caller.restrict(|| Ok(CommandBody::Queue(QueueChange::Delete { broker, name: name.clone() }))).await?;
    match queue {
        Some(queue) if !caller.cluster.end_queue(queue.clone()).await => Err(ApiError::new(
            ApiErrorKind::NotEverywhere,
            format!(
                "queue {name} was deleted, but some of its partitions keep their messages until they have a leader"
            ),
        )),
        _ => Ok(()),
    }
}

/// Waits until the shards have the queue as the caller's state has it. `late` says what holds if they do not confirm.
async fn carry_out(caller: &Caller, broker: BrokerId, name: &Name, late: &str) -> ApiResult<Queue> {
    let queue = caller.state.find_queue(broker, name)?;
    if !caller.cluster.set_queue(queue.clone(), caller.state.applied()).await {
        return Err(ApiError::new(ApiErrorKind::NotEverywhere, format!("queue {name} {late}")));
    }
    Ok(message(caller, queue, &partitions(caller, broker).await))
}

async fn partitions(caller: &Caller, broker: BrokerId) -> Vec<SeenPartition> {
    // Without any, the cluster may have nodes that do not know the question.
    match caller.state.queues_of(broker) {
        Some(_) => caller.ask_nodes(ClientsAsked::Partitions(broker)).await.0.partitions,
        None => Vec::new(),
    }
}

pub(crate) fn message(caller: &Caller, queue: &NamedQueue, seen: &[SeenPartition]) -> Queue {
    let newest = |number| seen.iter().filter(|it| (it.queue, it.number) == (queue.id, number)).max_by_key(|it| it.next);
    let seen = Vec::from_iter((0..queue.partitions).filter_map(newest));
    let is_ready = seen.len() == usize::from(queue.partitions);
    let listed = || seen.iter().filter(|_| is_ready);
    let sum = |of: fn(&SeenPartition) -> u64| seen.iter().map(|it| of(it)).sum();
    let drops = || seen.iter().filter_map(|it| it.failures.drops);
    Queue {
        name: queue.name.clone(),
        filter: queue.filter.clone(),
        keep_s: queue.keep_s,
        partitions: queue.partitions.into(),
        partition_bytes: queue.partition_bytes,
        state: if is_ready { "ready" } else { "unknown" }.to_owned(),
        messages: sum(|it| it.messages),
        bytes: sum(|it| it.bytes),
        oldest_age_ms: seen.iter().map(|it| it.oldest_age.as_millis() as u64).max().unwrap_or(0),
        // Each of them reads all partitions.
        workers: seen.iter().map(|it| it.workers).max().unwrap_or(0),
        replays: seen.iter().map(|it| it.replays).max().unwrap_or(0),
        lag: sum(|it| it.lag),
        replay_lag: sum(|it| it.replay_lag),
        kept_messages: sum(|it| it.kept_messages),
        kept_bytes: sum(|it| it.kept_bytes),
        first_positions: listed().map(|it| it.first).collect(),
        next_positions: listed().map(|it| it.next).collect(),
        partition_messages: listed().map(|it| it.messages).collect(),
        nodes: listed().map(|it| caller.node_name(it.node)).collect(),
        created_on: rfc3339(queue.created_on),
        ack_timeout_s: queue.options.ack_timeout_s,
        max_deliveries: queue.options.max_deliveries,
        retry_on_error: queue.options.retries_on_error,
        when_full: name_of(queue.options.when_full, WHEN_FULL).to_owned(),
        replay_only: queue.options.is_replay_only,
        retrying: sum(|it| it.failures.retrying),
        dead_letters: sum(|it| it.failures.dead_letters),
        dead_letter_bytes: sum(|it| it.failures.dead_letter_bytes),
        dropped: drops().map(|it| it.count).sum(),
        first_dropped_on: drops().map(|it| it.first_at).min().map(rfc3339).unwrap_or_default(),
        last_dropped_on: drops().map(|it| it.last_at).max().map(rfc3339).unwrap_or_default(),
    }
}
