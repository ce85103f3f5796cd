//! Decodes a session that 0.0.1 or 0.1.0 saved or backed up, and converts it to the form that its shard imports. PURE.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use rookery_base::clock::UnixMillis;
use rookery_shard::worker_api::SavedSession;
use rookery_shard::{
    ClaimKey, Delivery, ImportHead, ImportPart, ImportedMessage, KEPT_IDENTIFIERS, QueuedMessage, UNREAD,
};
use serde::Deserialize;

use crate::mqtt::codec::{Forwardable, QoS};
use crate::mqtt::session::{Marks, Message};

/// Bytes of the filters whose retained messages are read again after the import. They must fit into a command.
const UNREAD_BYTES: usize = 256 << 10;
/// Version of the encoding of a saved session.
const VERSION: u8 = 1;

/// The state of a saved session cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the session's state is damaged or was written by a newer version")]
pub struct BadSession;

/// A released format: postcard reads the fields by position, so the unused ones stay.
#[derive(Deserialize)]
struct SavedState {
    received: Vec<u16>,
    releasing: Vec<u16>,
    _next: u16,
    inflight: Vec<(u16, SavedMessage)>,
    queue: Vec<SavedMessage>,
}

/// Follows [`SavedState`] if it has any content.
#[derive(Default, Deserialize)]
struct Extension {
    _doubtful: Vec<u16>,
    forgot: bool,
}

#[derive(Deserialize)]
struct SavedMessage {
    topic: Box<str>,
    _retain_published: bool,
    expiry: Option<u32>,
    properties: Bytes,
    payload: Bytes,
    _dedup_key: u64,
    qos: u8,
    published_qos: u8,
    _share: Option<Box<str>>,
    ids: Box<[u32]>,
    retain: bool,
    /// How long it has waited, milliseconds. A point in time would mean nothing on another node's clock.
    waited: u64,
}

/// The parts of a session whose state was written `away` ago. `now` is the cluster time.
///
/// # Errors
/// Its state is damaged.
pub fn import_parts(saved: &SavedSession, now: UnixMillis, away: Duration) -> Result<Vec<ImportPart>, BadSession> {
    let (SavedState { received, mut releasing, inflight, queue, .. }, extension) = decode(&saved.state)?;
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
    let has_lost_identifiers = extension.forgot || !keeps_identifiers;
    let head = ImportHead { releasing, published: received, has_lost_identifiers, unread: unread.cloned().collect() };
    let key = ClaimKey { broker: saved.broker, client: saved.client.clone() };
    Ok(ImportPart::all(key, saved.session, head, messages))
}

fn decode(bytes: &[u8]) -> Result<(SavedState, Extension), BadSession> {
    let Some((&VERSION, body)) = bytes.split_first() else { return Err(BadSession) };
    match postcard::take_from_bytes(body).map_err(|_| BadSession)? {
        (saved, []) => Ok((saved, Extension::default())),
        (saved, rest) => Ok((saved, postcard::from_bytes(rest).map_err(|_| BadSession)?)),
    }
}

fn imported(saved: &SavedMessage, packet_id: Option<u16>, written: UnixMillis) -> Result<ImportedMessage, BadSession> {
    let SavedMessage { topic, expiry, properties, payload, ids, .. } = saved;
    let qos = QoS::from_u8(saved.published_qos).ok_or(BadSession)?;
    let mut message = Message::own(topic, qos, Forwardable::stored(properties), payload);
    (message.retain, message.expiry) = (saved.retain, *expiry);
    let mut content = BytesMut::with_capacity(message.content_bytes(Marks::default()));
    message.encode_content(Marks::default(), &mut content);

    let queued_at = UnixMillis(written.0.saturating_sub(saved.waited));
    let lifetime = expiry.map_or(0, |seconds| seconds.max(1));
    let body = QueuedMessage { queued_at, lifetime, topic, content: &content }.encode();
    let (id, has_more_ids) = (ids.iter().copied().max().unwrap_or(0), ids.len() > 1);
    let delivery = Delivery { qos: saved.qos, retain_as_published: true, id, has_more_ids, ..Delivery::default() };
    Ok(ImportedMessage { packet_id, tag: delivery.tag(), body })
}
