//! Messages as Kafka records, and their partitions. PURE.
//!
//! The encoder of `kafka_protocol` keeps headers in a map, so it would lose repeated user properties.

use bytes::{BufMut as _, Bytes};
use uuid::Uuid;

use crate::Message;

const CLIENT_HEADER: &str = "mqtt-client-id";
const ID_HEADER: &str = "rookery-id";
/// Positions of the fields of a batch that describe the bytes after them.
const LENGTH_AT: usize = 8;
const CRC_AT: usize = 17;

/// The partition that Kafka's Java client chooses for a key.
pub(super) fn partition(key: &str, partitions: usize) -> usize {
    (murmur2(key.as_bytes()) & 0x7fff_ffff) as usize % partitions
}

fn murmur2(key: &[u8]) -> u32 {
    const FACTOR: u32 = 0x5bd1_e995;
    let mut hash = 0x9747_b28c ^ key.len() as u32;
    let (words, tail) = key.as_chunks();
    for word in words {
        let word = u32::from_le_bytes(*word).wrapping_mul(FACTOR);
        hash = hash.wrapping_mul(FACTOR) ^ (word ^ (word >> 24)).wrapping_mul(FACTOR);
    }
    if !tail.is_empty() {
        let word = tail.iter().rev().fold(0, |word, byte| (word << 8) | u32::from(*byte));
        hash = (hash ^ word).wrapping_mul(FACTOR);
    }
    hash = (hash ^ (hash >> 13)).wrapping_mul(FACTOR);
    hash ^ (hash >> 15)
}

/// An upper bound for the bytes of a message's record, even in a batch of its own.
pub(super) fn size(message: &Message) -> usize {
    let headers: usize = message.headers.iter().map(|(name, value)| name.len() + value.len() + 10).sum();
    message.topic.len() + message.client.len() + message.payload.len() + headers + 180
}

/// An uncompressed record batch of format 2.
pub(super) fn batch(messages: &[&Message]) -> Bytes {
    let times = || messages.iter().map(|message| message.time.0);
    let base_time = times().next().unwrap_or_default();
    let mut out: Vec<u8> = Vec::with_capacity(messages.iter().copied().map(size).sum());
    out.put_i64(0); // base offset
    out.put_u32(0); // length
    out.put_i32(-1); // leader epoch
    out.put_i8(2); // format
    out.put_u32(0); // CRC
    out.put_i16(0); // attributes
    out.put_i32(messages.len() as i32 - 1); // last offset delta
    out.put_u64(base_time);
    out.put_u64(times().max().unwrap_or_default());
    out.put_i64(-1); // producer ID
    out.put_i16(-1); // producer epoch
    out.put_i32(-1); // base sequence
    out.put_i32(messages.len() as i32);

    let mut record: Vec<u8> = Vec::new();
    for (offset, message) in (0..).zip(messages) {
        record.clear();
        record.put_i8(0); // attributes
        put_varint(&mut record, message.time.0.wrapping_sub(base_time) as i64);
        put_varint(&mut record, offset);
        put_field(&mut record, message.topic.as_bytes());
        put_field(&mut record, &message.payload);
        put_headers(&mut record, message);
        put_field(&mut out, &record);
    }
    let length = out[LENGTH_AT + 4..].len() as u32;
    out[LENGTH_AT..][..4].copy_from_slice(&length.to_be_bytes());
    let crc = crc32c::crc32c(&out[CRC_AT + 4..]);
    out[CRC_AT..][..4].copy_from_slice(&crc.to_be_bytes());
    out.into()
}

fn put_headers(out: &mut Vec<u8>, message: &Message) {
    // Consumers trust these two, so a publisher must not set them.
    let given = message.headers.iter().filter(|(name, _)| name != CLIENT_HEADER && name != ID_HEADER);
    put_varint(out, given.clone().count() as i64 + 2);
    let mut put = |name: &str, value: &[u8]| {
        put_field(out, name.as_bytes());
        put_field(out, value);
    };
    for (name, value) in given {
        put(name, value);
    }
    put(CLIENT_HEADER, message.client.as_bytes());
    put(ID_HEADER, Uuid::from_u128(message.id).hyphenated().encode_lower(&mut Uuid::encode_buffer()).as_bytes());
}

fn put_field(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as i64);
    out.extend_from_slice(bytes);
}

fn put_varint(out: &mut Vec<u8>, number: i64) {
    let mut zigzag = ((number << 1) ^ (number >> 63)) as u64;
    while zigzag >= 0x80 {
        out.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag as u8);
}

#[cfg(test)]
mod tests {
    use kafka_protocol::records::RecordBatchDecoder;

    use super::*;
    use crate::testing::message;

    #[test]
    fn another_decoder_reads_a_batch_whose_times_go_back() {
        let first = message(1, "a", "");
        let mut second = message(2, "b", &"x".repeat(20_000));
        second.time.0 -= 70_000;
        let records = RecordBatchDecoder::decode(&mut batch(&[&first, &second])).unwrap().records;
        assert_eq!(records.len(), 2);
        for (record, message) in records.iter().zip([first, second]) {
            assert_eq!(record.timestamp as u64, message.time.0);
            assert_eq!(record.value.as_ref(), Some(&message.payload));
            assert!(batch(&[&message]).len() <= size(&message));
        }
    }
}
