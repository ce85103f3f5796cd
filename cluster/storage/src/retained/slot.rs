//! What the index holds of a record: everything but the message's bytes.

use bytes::{Buf, BufMut};
use rookery_base::clock::UnixMillis;
use rookery_base::ids::NodeId;

use super::digest::weight;
use super::publisher::{Identity, Publisher};
use super::{Record, Stamp, Time};

/// From this kind on, an encoded slot has a message, and the kind also says its identity.
const WITH_IDENTITY: u64 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Slot {
    pub stamp: Stamp,
    /// The table's epoch in which the record arrived with its publish. 0 if it was copied.
    pub epoch: u64,
    pub content: Content,
}

/// `arrived` is a time of the table's `Arrivals`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    Message(Body),
    Tombstone {
        arrived: u64,
    },
    /// The message is damaged on disk. Subscribers wait for a peer's copy until `until`.
    Lost {
        arrived: u64,
        until: UnixMillis,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Body {
    pub len: usize,
    /// For whom it counts. Unknown in an index file of version 1.
    pub identity: Option<Identity>,
    /// The message's part of the digests, and its checksum on disk.
    pub weight: u64,
    pub expires: Option<UnixMillis>,
    /// Its offsets in the files of even and odd generations. A rewrite fills in the unused one, so nothing has to be
    /// changed when the rewrite ends or fails.
    pub offsets: [u64; 2],
}

impl Slot {
    pub fn of(topic: &str, record: &Record, epoch: u64, arrived: u64) -> Self {
        let content = record.message.as_ref().map_or(Content::Tombstone { arrived }, |message| {
            let weight = weight(topic, record.stamp, message);
            let identity = Publisher::identity_in(message);
            Content::Message(Body { len: message.len(), identity, weight, expires: record.expires, offsets: [0; 2] })
        });
        Self { stamp: record.stamp, epoch, content }
    }

    pub fn body(&self) -> Option<&Body> {
        if let Content::Message(body) = &self.content { Some(body) } else { None }
    }

    /// Of two records of a topic, the one with the higher rank wins. Two records with the same stamp are the same write,
    /// of which one may be lost or expired. The weight only matters for a node that has lost its last stamps.
    pub fn rank(&self) -> (Stamp, u8, u64) {
        match self.content {
            Content::Lost { .. } => (self.stamp, 0, 0),
            Content::Message(body) => (self.stamp, 1, body.weight),
            Content::Tombstone { .. } => (self.stamp, 2, 0),
        }
    }

    /// Writes fewer than 128 bytes. Index files have the same bytes.
    pub fn put(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.stamp.time.0);
        put_numbers(out, &[self.stamp.node.0, self.epoch]);
        match self.content {
            Content::Message(Body { len, identity, weight, expires, offsets }) => {
                let kind = identity.map_or(0, |identity| WITH_IDENTITY + u64::from(identity));
                put_numbers(out, &[kind, len as u64, offsets[0], offsets[1]]);
                out.put_u64_le(weight);
                put_numbers(out, expires.map(|at| at.0).as_slice());
            }
            Content::Tombstone { arrived } => put_numbers(out, &[1, arrived]),
            Content::Lost { arrived, until } => put_numbers(out, &[2, arrived, until.0]),
        }
    }

    pub fn parse(mut bytes: &[u8]) -> Option<Self> {
        let from = &mut bytes;
        let stamp = Stamp { time: Time(from.try_get_u64_le().ok()?), node: NodeId(take_number(from)?) };
        let epoch = take_number(from)?;
        let content = match take_number(from)? {
            kind @ (0 | WITH_IDENTITY..) => Content::Message(Body {
                identity: kind.checked_sub(WITH_IDENTITY).map(Identity::try_from).transpose().ok()?,
                len: take_number(from)? as usize,
                offsets: [take_number(from)?, take_number(from)?],
                weight: from.try_get_u64_le().ok()?,
                expires: take_number(from).map(UnixMillis),
            }),
            1 => Content::Tombstone { arrived: take_number(from)? },
            2 => Content::Lost { arrived: take_number(from)?, until: UnixMillis(take_number(from)?) },
        };
        Some(Self { stamp, epoch, content })
    }
}

/// Writes each number as LEB128.
pub(super) fn put_numbers(out: &mut Vec<u8>, numbers: &[u64]) {
    for &(mut number) in numbers {
        while number >= 0x80 {
            out.push(number as u8 | 0x80);
            number >>= 7;
        }
        out.push(number as u8);
    }
}

pub(super) fn take_number(from: &mut &[u8]) -> Option<u64> {
    let (mut number, mut shift) = (0, 0);
    while shift < 64
        && let [byte, rest @ ..] = *from
    {
        *from = rest;
        number |= u64::from(byte & 0x7f) << shift;
        if *byte < 0x80 {
            return Some(number);
        }
        shift += 7;
    }
    None
}
