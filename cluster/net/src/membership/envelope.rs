//! A datagram before encryption: version (1 byte), length of the SWIM packet (2 bytes, big endian), the packet, and an
//! optional card in the rest.

use bytes::{BufMut, Bytes, BytesMut};

use super::NodeCard;

const VERSION: u8 = 1;
/// Size of version and length, bytes.
pub(super) const OVERHEAD: usize = 3;

pub(super) fn close(packet: &[u8], card: Option<&NodeCard>) -> Bytes {
    // Cards were checked when they were stored, and plain data can always be encoded. If it could not, the datagram
    // would still be valid without a card.
    let card = card.and_then(NodeCard::to_bytes).unwrap_or_default();
    let mut datagram = BytesMut::with_capacity(OVERHEAD + packet.len() + card.len());
    datagram.put_u8(VERSION);
    // foca's packets are far below 64 KiB.
    datagram.put_u16(packet.len() as u16);
    datagram.put_slice(packet);
    datagram.put_slice(&card);
    datagram.freeze()
}

pub(super) fn open(datagram: &[u8]) -> Option<(&[u8], Option<NodeCard>)> {
    let (&VERSION, rest) = datagram.split_first()? else { return None };
    let (length, rest) = rest.split_at_checked(2)?;
    let (packet, card) = rest.split_at_checked(usize::from(u16::from_be_bytes([length[0], length[1]])))?;
    if card.is_empty() {
        return Some((packet, None));
    }
    NodeCard::from_bytes(card).map(|card| (packet, Some(card)))
}
