//! Shows the recent messages of topics, with their publishers.

use rookery_base::topics::matches;
use rookery_broker::mqtt::codec::{MessageProperties, Publish};
use rookery_proto::admin;
use rookery_shard::worker_api::{TapWanted, Tapped, TappedMessage};

use crate::api::filters::check_plain;
use crate::api::parse::{BrokerRef, non_empty};
use crate::api::{Access, ApiError, ApiResult, Call, Caller, rfc3339};
use crate::resources::messages::actions::from_packet;

/// Maximum number of messages in one reply.
const MAX_MESSAGES: usize = 100;

pub async fn tap(call: Call, r: admin::TapRequest) -> ApiResult<admin::TapReply> {
    let target = BrokerRef::parse(&r.namespace, &r.broker)?;
    let filter = non_empty(r.filter).unwrap_or_else(|| "#".to_owned());
    check_plain(&filter)?;
    let running = non_empty(r.tap).map(|text| text.parse()).transpose();
    let running = running.map_err(|_| ApiError::invalid("tap must be that of a response"))?;
    let caller = call.read(Access::VIEWER).await?;
    let tap = running.unwrap_or_else(|| caller.rng.u64());
    let broker = caller.broker(&target)?.id;
    let wanted =
        TapWanted { tap, broker, filters: vec![filter.as_str().into()], with_content: true, most: MAX_MESSAGES };
    let replies = caller.queries.ask_all(caller.live_nodes(), wanted).await;
    let Tapped { mut messages, missed } = Tapped::join(replies.by_node.into_values(), MAX_MESSAGES);
    // The previous call may have had another filter.
    messages.retain(|message| matches(&filter, &message.topic));
    Ok(admin::TapReply {
        tap: tap.to_string(),
        messages: messages.into_iter().map(|it| message(&caller, it)).collect(),
        missed,
        absent: caller.node_names(replies.silent),
    })
}

fn message(caller: &Caller, seen: TappedMessage) -> admin::TappedMessage {
    let mut packet = Publish { topic: seen.topic, retain: seen.retain, ..Publish::default() };
    if !caller.is_viewer() {
        packet.properties = MessageProperties::from_forwardable(&seen.properties).unwrap_or_default();
        packet.payload = seen.payload;
    }
    admin::TappedMessage {
        message: Some(admin::Message { qos: seen.qos.into(), expiry: seen.expiry, ..from_packet(packet) }),
        bytes: seen.payload_bytes,
        published_on: rfc3339(seen.at),
        client_id: seen.client,
        user: seen.user,
    }
}
