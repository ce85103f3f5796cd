//! Actions on backlogs. The leader of each part's shard reads or changes that part.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use rookery_base::ids::{Epoch, QueueId};
use rookery_broker::mqtt::codec::Publish;
use rookery_cluster::feeds::BacklogHead;
use rookery_proto::admin::{self, BacklogMessage, RemoveFromBacklogReply};
use rookery_query::backlogs::{FindBacklog, LargestShared, ReadBacklog, RemoveFromBacklog, SeenEntry, SeenMessage};
use rookery_shard::worker_api::ClientsAsked;
use rookery_shard::{Backlog, Removal};

use super::parts::{Owner, Place, ask};
use super::retry;
use crate::api::parse::BrokerRef;
use crate::api::{Access, ApiError, ApiErrorKind, ApiResult, Call, Caller, Writer, rfc3339};
use crate::resources::messages::actions::from_packet;

/// Most messages in a page, and most IDs in a request.
pub const MAX_MESSAGES: usize = 1000;
/// Messages in a page, unless the caller says otherwise.
const USUAL_MESSAGES: usize = 100;
/// A page ends with the message that brings it to so many bytes. Whole payloads count, because the leader reads them.
pub(super) const PAGE_BYTES: usize = 1 << 20;
/// Bytes of each payload in a page, unless the caller says otherwise.
const USUAL_PAYLOAD_BYTES: u32 = 256;
/// How often a removal tries to disconnect the reader of the backlog, and the pause after each try.
const DISCONNECT_TRIES: usize = 4;
const DISCONNECT_PAUSE: Duration = Duration::from_millis(250);

/// Positions, by the index of their part and their queue.
pub(super) type Selection = BTreeMap<(usize, QueueId), Vec<Range<u64>>>;

pub async fn list(call: Call, r: admin::ListBacklogRequest) -> ApiResult<admin::ListBacklogReply> {
    let of = BrokerRef::parse(&r.namespace, &r.broker)?;
    let owner = Owner::parse(&r.kind, &r.name)?;
    let caller = call.read(Access::VIEWER).await?;
    let parts = owner.parts(&caller, &of)?;
    let after = position_after(&r.after, &parts)?;
    let heads = heads(&caller, &owner, &parts).await?;
    let ends = heads.iter().map(|(&part, head)| Place { part, queue: head.queue, position: head.next }.to_string());
    let mut reply = admin::ListBacklogReply {
        total: heads.values().map(|head| head.size.messages).sum(),
        total_bytes: heads.values().map(|head| head.size.bytes).sum(),
        end: Vec::from_iter(ends).join("."),
        ..<_>::default()
    };
    let most = if r.most == 0 { USUAL_MESSAGES } else { MAX_MESSAGES.min(r.most as usize) };
    let payload_bytes = r.payload_bytes.unwrap_or(USUAL_PAYLOAD_BYTES) as usize;
    let mut bytes = 0;
    for (&part, head) in heads.range(after.map_or(0, |it| it.part)..).filter(|(_, head)| head.size.messages > 0) {
        let place = |position| Place { part, queue: head.queue, position };
        let first = after.filter(|it| (it.part, it.queue) == (part, head.queue)).map_or(0, |it| it.position);
        let query = ReadBacklog {
            backlog: parts[part].clone(),
            queue: head.queue,
            positions: first..head.next,
            // The further message shows whether there is a next page.
            messages: most + 1 - reply.messages.len(),
            bytes: PAGE_BYTES - bytes,
            payload_bytes,
        };
        for entry in ask(&caller, &parts[part], query).await.ok_or_else(|| no_reply(&caller, &owner))? {
            let position = entry.position;
            if reply.messages.len() == most {
                reply.next = place(position).to_string();
                return Ok(reply);
            }
            bytes += entry.stored_bytes;
            reply.messages.push(message(&caller, &owner, place(position), entry));
            if bytes >= PAGE_BYTES {
                reply.next = place(position + 1).to_string();
                return Ok(reply);
            }
        }
    }
    Ok(reply)
}

pub async fn list_shared(call: Call, r: admin::ListSharedQueuesRequest) -> ApiResult<admin::ListSharedQueuesReply> {
    let of = BrokerRef::parse(&r.namespace, &r.broker)?;
    let caller = call.read(Access::VIEWER).await?;
    let query = LargestShared(caller.broker(&of)?.id);
    let _permit = caller.search_permit().await;
    let replies = caller.queries.ask_all(caller.live_nodes(), query).await;
    let queues =
        LargestShared::join(replies.by_node.into_values().flatten()).into_iter().map(|it| admin::SharedQueue {
            name: it.name.to_string(),
            messages: it.size.messages,
            bytes: it.size.bytes,
            connected: it.is_served,
        });
    Ok(admin::ListSharedQueuesReply { queues: queues.collect(), absent: caller.node_names(replies.silent) })
}

pub async fn get(call: Call, r: admin::GetBacklogMessageRequest) -> ApiResult<BacklogMessage> {
    let of = BrokerRef::parse(&r.namespace, &r.broker)?;
    let owner = Owner::parse(&r.kind, &r.name)?;
    let caller = call.read(Access::VIEWER).await?;
    let parts = owner.parts(&caller, &of)?;
    let place = message_id(&r.id, &parts)?;
    let query = ReadBacklog {
        backlog: parts[place.part].clone(),
        queue: place.queue,
        positions: place.position..place.position + 1,
        messages: 1,
        bytes: PAGE_BYTES,
        payload_bytes: if caller.is_viewer() { 0 } else { usize::MAX },
    };
    match ask(&caller, &parts[place.part], query).await.ok_or_else(|| no_reply(&caller, &owner))?.pop() {
        None => Err(ApiError::not_found(format!("{owner} has no message {place}: it may have been delivered"))),
        Some(SeenEntry { message: None, .. }) => {
            Err(ApiError::unavailable(format!("message {place} of {owner} cannot be read from the disk now")))
        }
        Some(entry) => Ok(message(&caller, &owner, place, entry)),
    }
}

pub async fn remove(call: Call, r: admin::RemoveFromBacklogRequest) -> ApiResult<RemoveFromBacklogReply> {
    let of = BrokerRef::parse(&r.namespace, &r.broker)?;
    let owner = Owner::parse(&r.kind, &r.name)?;
    let about = |it: &Caller| it.about_broker(&of).with(&owner).with(listed(&r.ids));
    let caller = call.change(Access::USER, "remove messages", &r.request_id, about).await?;
    let parts = owner.parts(&caller, &of)?;
    remove_selected(&caller, &owner, &parts, select_ids(&r.ids, &parts)?).await
}

pub async fn purge(call: Call, r: admin::PurgeBacklogRequest) -> ApiResult<RemoveFromBacklogReply> {
    let of = BrokerRef::parse(&r.namespace, &r.broker)?;
    let owner = Owner::parse(&r.kind, &r.name)?;
    let about = |it: &Caller| it.about_broker(&of).with(&owner).setting("end", Some(&r.end));
    let caller = call.change(Access::USER, "purge backlog", &r.request_id, about).await?;
    let parts = owner.parts(&caller, &of)?;
    remove_selected(&caller, &owner, &parts, select_before(&r.end, &parts)?).await
}

pub async fn retry(call: Call, r: admin::RetryDeadLettersRequest) -> ApiResult<admin::RetryDeadLettersReply> {
    let of = BrokerRef::parse(&r.namespace, &r.broker)?;
    let owner = Owner::parse(&r.kind, &r.name)?;
    let which = if r.ids.is_empty() { format!("end={}", r.end) } else { listed(&r.ids) };
    let about = |it: &Caller| it.about_broker(&of).with(&owner).with(which);
    let caller = call.change(Access::USER, "retry dead letters", &r.request_id, about).await?;
    let parts = owner.parts(&caller, &of)?;
    let selection = match (r.ids.is_empty(), r.end.is_empty()) {
        (false, true) => select_ids(&r.ids, &parts)?,
        (true, false) => select_before(&r.end, &parts)?,
        _ => return Err(ApiError::invalid("give either ids or end")),
    };
    let after = position_after(&r.after, &parts)?;
    check_current(&caller, &owner, &parts, &selection).await?;
    caller.note_intent().await?;
    match owner {
        Owner::DeadLetters(_) => retry::jobs(&caller, &owner, &parts, selection).await,
        _ => retry::messages(&caller, &owner, &parts, selection, after).await,
    }
}

/// The queue of each part that has one, by the index of the part.
async fn heads(caller: &Caller, owner: &Owner, parts: &[Backlog]) -> ApiResult<BTreeMap<usize, BacklogHead>> {
    let replies = join_all(parts.iter().map(|part| ask(caller, part, FindBacklog(part.clone())))).await;
    let mut heads = BTreeMap::new();
    for (part, reply) in replies.into_iter().enumerate() {
        heads.extend(reply.ok_or_else(|| no_reply(caller, owner))?.map(|head| (part, head)));
    }
    if heads.is_empty() && matches!(owner, Owner::Client(_) | Owner::Shared(_)) {
        return Err(ApiError::not_found(format!(
            "{owner} has no persistent session, so no messages are queued for it"
        )));
    }
    Ok(heads)
}

pub(super) fn no_reply(caller: &Caller, owner: &Owner) -> ApiError {
    let no_leader = || ApiError::unavailable(format!("a shard with messages of {owner} has no leader that responds"));
    caller.check_unpaused().err().unwrap_or_else(no_leader)
}

/// A move gives each queue a new ID. A selection from before it would match nothing, although its messages still wait.
async fn check_current(caller: &Caller, owner: &Owner, parts: &[Backlog], selection: &Selection) -> ApiResult<()> {
    let moved = selection.keys().filter(|(part, _)| caller.state.move_of(parts[*part].key().broker).is_some());
    for &(part, queue) in Vec::from_iter(moved) {
        let head = ask(caller, &parts[part], FindBacklog(parts[part].clone())).await;
        if head.ok_or_else(|| no_reply(caller, owner))?.is_some_and(|head| head.queue != queue) {
            return Err(ApiError::precondition(
                "the IDs are from before a move of the broker, or from an earlier session: list the messages again",
            ));
        }
    }
    Ok(())
}

/// `None` for the beginning.
fn position_after(text: &str, parts: &[Backlog]) -> ApiResult<Option<Place>> {
    match Place::parse(text, parts.len()) {
        None if !text.is_empty() => Err(ApiError::invalid("after must be the `next` of a response")),
        place => Ok(place),
    }
}

fn message_id(text: &str, parts: &[Backlog]) -> ApiResult<Place> {
    Place::parse(text, parts.len())
        .ok_or_else(|| ApiError::invalid(format!("{text:?} is not the ID of a message in this backlog")))
}

/// IDs for the audit log, which cuts long details.
fn listed(ids: &[String]) -> String {
    format!("{} message(s): {}", ids.len(), ids.join(" "))
}

fn select_ids(ids: &[String], parts: &[Backlog]) -> ApiResult<Selection> {
    if !(1..=MAX_MESSAGES).contains(&ids.len()) {
        return Err(ApiError::invalid(format!("ids must name 1 to {MAX_MESSAGES} messages")));
    }
    let mut selection = Selection::new();
    for id in ids {
        let Place { part, queue, position } = message_id(id, parts)?;
        selection.entry((part, queue)).or_default().push(position..position + 1);
    }
    // Each queue costs a command of its shard.
    if selection.keys().zip(selection.keys().skip(1)).any(|(one, next)| one.0 == next.0) {
        return Err(ApiError::invalid("the IDs are from different sessions or queues: list the messages again"));
    }
    Ok(selection)
}

/// Everything before the `end` of a listing.
fn select_before(end: &str, parts: &[Backlog]) -> ApiResult<Selection> {
    let places: Option<Vec<Place>> = end.split('.').map(|text| Place::parse(text, parts.len())).collect();
    let Some(places) = places.filter(|places| places.is_sorted_by(|one, next| one.part < next.part)) else {
        return Err(ApiError::invalid("end must be the `end` of a response that lists this backlog"));
    };
    Ok(places.into_iter().map(|it| ((it.part, it.queue), Vec::from_iter(Some(0..it.position)))).collect())
}

/// Writes the audit record first, so that no failure leaves a removal without one.
async fn remove_selected(
    caller: &Writer,
    owner: &Owner,
    parts: &[Backlog],
    selection: Selection,
) -> ApiResult<RemoveFromBacklogReply> {
    check_current(caller, owner, parts, &selection).await?;
    caller.note_intent().await?;
    let removals = selection.into_iter().map(|((part, queue), ranges)| {
        let removal = Removal { backlog: parts[part].clone(), queue, positions: ranges.into(), sizes: Vec::new() };
        remove_from_part(caller, owner, removal)
    });
    let mut reply = RemoveFromBacklogReply::default();
    for of_part in join_all(removals).await {
        let of_part = of_part?;
        reply.removed += of_part.removed;
        reply.disconnected |= of_part.disconnected;
    }
    Ok(reply)
}

pub(super) async fn remove_from_part(
    caller: &Writer,
    owner: &Owner,
    removal: Removal,
) -> ApiResult<RemoveFromBacklogReply> {
    let part = removal.backlog.clone();
    let Some(removed) = ask(caller, &part, RemoveFromBacklog(removal)).await else {
        if matches!(part, Backlog::Session(_)) {
            kick(caller, &part).await;
        }
        let message =
            format!("{}; the messages may have been removed: repeat the request", no_reply(caller, owner).message);
        return Err(ApiError::new(ApiErrorKind::Unknown, message));
    };
    let mut disconnected = false;
    // An earlier try may have removed the messages, and failed before it disconnected the client.
    if let Some(reader) = removed.reader
        && (removed.messages > 0 || caller.is_retry())
    {
        disconnected = disconnect_reader(caller, &part, reader).await?;
    }
    Ok(RemoveFromBacklogReply { removed: removed.messages, disconnected })
}

/// Ends the connection with the epoch `reader`. Returns false if it has ended by itself. A connection that has its claim
/// but no CONNACK yet cannot be kicked, so this tries several times.
async fn disconnect_reader(caller: &Caller, part: &Backlog, reader: Epoch) -> ApiResult<bool> {
    for _ in 0..DISCONNECT_TRIES {
        if kick(caller, part).await {
            return Ok(true);
        }
        tokio::time::sleep(DISCONNECT_PAUSE).await;
        let head = ask(caller, part, FindBacklog(part.clone())).await;
        if head.is_some_and(|head| head.is_none_or(|head| head.reader != Some(reader))) {
            return Ok(false);
        }
    }
    let message = format!(
        "the messages were removed, but client {:?} could not be disconnected; if it gets no more messages, use \
         `rookery client kick`",
        part.key().client
    );
    Err(ApiError::new(ApiErrorKind::NotEverywhere, message))
}

/// Returns whether the client was connected. Its session stays.
async fn kick(caller: &Caller, session: &Backlog) -> bool {
    let client = (session.key().broker, session.key().client.clone());
    caller.ask_nodes(ClientsAsked::Kick { client, session: false }).await.0.kicked.disconnected
}

fn message(caller: &Caller, owner: &Owner, place: Place, entry: SeenEntry) -> BacklogMessage {
    let id = place.to_string();
    let Some(seen) = entry.message else { return BacklogMessage { id, ..<_>::default() } };
    let SeenMessage { qos, payload_bytes, queued_at, expires_at, .. } = seen;
    let mut publish = seen.into_packet();
    if caller.is_viewer() {
        publish = Publish { topic: publish.topic, retain: publish.retain, ..Publish::default() };
    }
    BacklogMessage {
        id,
        message: Some(admin::Message { qos: qos.into(), ..from_packet(publish) }),
        bytes: payload_bytes,
        queued_on: rfc3339(queued_at),
        expires_on: expires_at.map(rfc3339).unwrap_or_default(),
        deliveries: matches!(owner, Owner::Queue(_)).then_some(entry.deliveries),
    }
}
