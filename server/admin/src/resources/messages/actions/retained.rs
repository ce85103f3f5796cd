//! Lists and deletes retained messages.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rookery_broker::mqtt::codec::{MAX_PACKET, Packet, Publish, QoS, Sender, Version, decode, split};
use rookery_edge::local::Checked;
use rookery_proto::admin;
use rookery_shard::worker_api::{ClientsAsked, RetainedWanted, SeenRetained, TrafficAsked};

use super::{MAX_MESSAGES, from_packet, tally};
use crate::api::filters::check_plain;
use crate::api::parse::{BrokerRef, non_empty};
use crate::api::{Access, ApiError, ApiErrorKind, ApiResult, Call, Caller, rfc3339};

/// Most nodes that are asked for a page, one after the other.
const TRIES: usize = 3;

pub async fn list_retained(call: Call, r: admin::ListRetainedRequest) -> ApiResult<admin::ListRetainedReply> {
    let (target, filter) =
        (BrokerRef::parse(&r.namespace, &r.broker)?, non_empty(r.filter).unwrap_or_else(|| "#".into()));
    let most = if r.most == 0 { MAX_MESSAGES } else { MAX_MESSAGES.min(r.most as usize) };
    let caller = call.read(Access::VIEWER).await?;
    let mut page = page(&caller, &target, &filter, &r.after, most).await?;
    for message in page.messages.iter_mut().flat_map(|it| &mut it.message) {
        if caller.is_viewer() {
            let admin::Message { topic, qos, retain, expiry, .. } = std::mem::take(message);
            *message = admin::Message { topic, qos, retain, expiry, ..admin::Message::default() };
        } else if r.payload_bytes > 0 {
            message.payload.truncate(r.payload_bytes as usize);
        }
    }
    Ok(page)
}

pub async fn delete_retained(call: Call, r: admin::DeleteRetainedRequest) -> ApiResult<admin::DeleteRetainedReply> {
    let target = BrokerRef::parse(&r.namespace, &r.broker)?;
    let caller =
        call.audited(Access::USER, "delete retained messages", |it| it.about_broker(&target).with(&r.filter)).await?;
    let by = caller.as_client(&target)?;
    let admin::ListRetainedReply { messages, next } = page(&caller, &target, &r.filter, &r.after, MAX_MESSAGES).await?;
    let (count, qos) = (messages.len(), QoS::AtLeastOnce.min(by.settings.qos()));
    let (mut packets, mut unfit) = (Vec::new(), None);
    for admin::Message { topic, .. } in messages.into_iter().filter_map(|it| it.message) {
        match Checked::new(&by, Publish { topic, qos, retain: true, ..Publish::default() }) {
            Ok(packet) => packets.push(packet),
            Err(why) => unfit = Some(why.to_string()),
        }
    }
    let (deleted, failed) = tally(Ok(caller.messages.publish_checked(&by, &packets).await));
    let unsure = |_| ApiError::new(ApiErrorKind::Unknown, "messages were deleted, but the audit log may not have it");
    caller.note(format!("{deleted} of {}", r.filter)).await.map_err(unsure)?;
    let reason = failed.map(|(_, error)| error.message).or(unfit).unwrap_or_default();
    Ok(admin::DeleteRetainedReply { deleted: deleted as u32, next, remaining: (count - deleted) as u32, reason })
}

async fn page(
    caller: &Caller,
    target: &BrokerRef,
    filter: &str,
    after: &str,
    most: usize,
) -> ApiResult<admin::ListRetainedReply> {
    let (state, broker) = (&caller.state, caller.broker(target)?.id);
    check_plain(filter)?;
    let cursor = URL_SAFE_NO_PAD.decode(after).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
    if cursor.is_none() && !after.is_empty() {
        return Err(ApiError::invalid("after must be the `next` of a response"));
    }
    let asked = TrafficAsked::Retained(RetainedWanted { broker, filter: filter.to_owned(), after: cursor, most });
    let mut nodes = Vec::from_iter(state.live_in(state.cell_of(broker)));
    nodes.sort_by_key(|node| *node != caller.cluster.me());
    for node in nodes.into_iter().take(TRIES) {
        let (found, _) = caller.queries.clients(vec![node], ClientsAsked::Traffic(asked.clone())).await;
        if let Some((found, next)) = found.traffic.retained {
            let next = URL_SAFE_NO_PAD.encode(next.and_then(|it| serde_json::to_vec(&it).ok()).unwrap_or_default());
            return Ok(admin::ListRetainedReply { messages: found.iter().filter_map(message).collect(), next });
        }
    }
    Err(ApiError::unavailable("no node that has all retained messages of this broker responds"))
}

fn message(SeenRetained { at, packet }: &SeenRetained) -> Option<admin::RetainedMessage> {
    let frame = split(packet, MAX_PACKET).ok()??;
    let Ok(Packet::Publish(publish)) = decode(Some(Version::V5), Sender::Server, frame.first_byte, frame.body(packet))
    else {
        return None;
    };
    let (bytes, message) = (publish.payload.len() as u64, from_packet(Publish { retain: true, ..*publish }));
    Some(admin::RetainedMessage { message: Some(message), bytes, published_on: rfc3339(*at) })
}
