//! Converts a session that a home has kept below level 11 to the form that its shard takes.

use std::time::Duration;

use bytes::BytesMut;
use rookery_base::clock::UnixMillis;
use rookery_shard::worker_api::SavedSession;
use rookery_shard::{
    ClaimKey, Delivery, ImportHead, ImportPart, ImportedMessage, KEPT_IDENTIFIERS, QueuedMessage, UNREAD,
};

use super::park::{Moved, MovedMessage, decode};
use super::{BadSession, Marks, Message};
use crate::mqtt::codec::{Forwardable, QoS};

/// Bytes of the filters whose retained messages are read again after the import. They must fit into a command.
const UNREAD_BYTES: usize = 256 << 10;

/// The parts of a session whose state was written `away` ago. `now` is the cluster time.
///
/// # Errors
/// Its state is damaged.
pub fn import_parts(saved: &SavedSession, now: UnixMillis, away: Duration) -> Result<Vec<ImportPart>, BadSession> {
    let (Moved { received, mut releasing, inflight, queue, .. }, besides) = decode(&saved.state)?;
    let keeps_identifiers = releasing.len() + inflight.len() <= KEPT_IDENTIFIERS;
    releasing.retain(|_| keeps_identifiers);
    let inflight = inflight.into_iter().map(|(id, message)| (keeps_identifiers.then_some(id), message));
    let messages = inflight.chain(queue.into_iter().map(|message| (None, message)));
    let written = UnixMillis(now.0.saturating_sub(u64::try_from(away.as_millis()).unwrap_or(u64::MAX)));
    let messages = messages.map(|(id, message)| imported(&message, id, written)).collect::<Result<_, _>>()?;

    let mut bytes = 0;
    let unread = saved.subscriptions.iter().filter(|(_, options)| options & UNREAD != 0).take_while(|(filter, _)| {
        bytes += filter.len() + 64;
        bytes <= UNREAD_BYTES
    });
    let has_lost_identifiers = besides.forgot || !keeps_identifiers;
    let head = ImportHead { releasing, published: received, has_lost_identifiers, unread: unread.cloned().collect() };
    let key = ClaimKey { broker: saved.broker, client: saved.client.clone() };
    Ok(ImportPart::all(key, saved.session, head, messages))
}

fn imported(moved: &MovedMessage, packet_id: Option<u16>, written: UnixMillis) -> Result<ImportedMessage, BadSession> {
    let MovedMessage { topic, expiry, properties, payload, ids, .. } = moved;
    let qos = QoS::from_u8(moved.published_qos).ok_or(BadSession)?;
    let mut message = Message::own(topic, qos, Forwardable::stored(properties), payload);
    (message.retain, message.expiry) = (moved.retain, *expiry);
    let mut content = BytesMut::with_capacity(message.content_bytes(Marks::default()));
    message.encode_content(Marks::default(), &mut content);

    let queued_at = UnixMillis(written.0.saturating_sub(moved.waited));
    let lifetime = expiry.map_or(0, |seconds| seconds.max(1));
    let body = QueuedMessage { queued_at, lifetime, topic, content: &content }.encode();
    let (id, has_more_ids) = (ids.iter().copied().max().unwrap_or(0), ids.len() > 1);
    let delivery = Delivery { qos: moved.qos, retain_as_published: true, id, has_more_ids, ..Delivery::default() };
    Ok(ImportedMessage { packet_id, tag: delivery.tag(), body })
}
