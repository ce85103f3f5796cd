//! Encoded packets that wait for one client's socket.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf, Bytes, BytesMut};
use rookery_base::shrink::Shrink;

use crate::mqtt::codec::{MOST_HEADER, packet_len};
use crate::rare::Rare;

/// Payloads of at least this many bytes are shared between subscribers instead of copied for each. Copying more costs
/// more than another segment in the vectored write.
pub const SHARE_FROM: usize = 4096;

/// Encoded packets that wait for the socket. Small packets are copied into one buffer; large payloads are shared.
#[derive(Debug, Default)]
pub struct OutBuffer {
    segments: Rare<VecDeque<Bytes>>,
    tail: BytesMut,
    /// Bytes that were taken from the front of `tail` since the last [`OutBuffer::shrink`] that freed them.
    passed: usize,
    bytes: usize,
    taken: u64,
}

impl OutBuffer {
    /// How many bytes were taken out since the last call of this function.
    pub fn taken(&mut self) -> u64 {
        std::mem::take(&mut self.taken)
    }

    /// How many bytes wait.
    pub fn len(&self) -> usize {
        self.bytes
    }

    /// Whether nothing waits.
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Lets `write` append to the buffer.
    pub fn write<R>(&mut self, write: impl FnOnce(&mut BytesMut) -> R) -> R {
        let before = self.tail.len();
        let result = write(&mut self.tail);
        self.bytes += self.tail.len() - before;
        result
    }

    /// Appends a copy of `bytes`.
    pub fn copy(&mut self, bytes: &[u8]) {
        self.tail.extend_from_slice(bytes);
        self.bytes += bytes.len();
    }

    /// Appends `bytes` without copying them.
    pub fn share(&mut self, bytes: Bytes) {
        if !self.tail.is_empty() {
            self.segments.made().push_back(self.tail.split().freeze());
        }
        self.bytes += bytes.len();
        self.segments.made().push_back(bytes);
    }

    /// Fills `into` with the next bytes, in order; returns how many slices it used.
    pub fn slices<'a>(&'a self, into: &mut [IoSlice<'a>]) -> usize {
        let mut used = 0;
        for segment in self.segments.iter() {
            if used == into.len() {
                return used;
            }
            into[used] = IoSlice::new(segment);
            used += 1;
        }
        if used < into.len() && !self.tail.is_empty() {
            into[used] = IoSlice::new(&self.tail);
            used += 1;
        }
        used
    }

    /// Takes whole packets from the front: as many as fit into `most` bytes, or the first one if it is larger. For
    /// transports that have frames (WebSocket).
    pub fn take_packets(&mut self, most: usize) -> Bytes {
        if self.bytes <= most {
            return self.take();
        }
        let parts = || self.segments.iter().map(|part| &part[..]).chain([&self.tail[..]]);
        let head: Vec<u8> = parts().flatten().copied().take(MOST_HEADER).collect();
        let wanted = packet_len(&head).unwrap_or(self.bytes).max(most);
        let mut piece = BytesMut::with_capacity(wanted);
        for part in parts() {
            piece.extend_from_slice(&part[..part.len().min(wanted - piece.len())]);
        }
        let mut end = 0;
        while let Some(len) = packet_len(&piece[end..]).filter(|len| end + len <= piece.len()) {
            end += len;
        }
        if end == 0 {
            // These are not packets, so they may be cut anywhere.
            return self.take();
        }
        piece.truncate(end);
        self.advance(end);
        piece.freeze()
    }

    /// Takes everything as one piece.
    pub fn take(&mut self) -> Bytes {
        let bytes = std::mem::take(&mut self.bytes);
        self.taken += bytes as u64;
        if self.segments.is_empty() {
            return self.tail.split().freeze();
        }
        let mut all = BytesMut::with_capacity(bytes);
        for segment in self.segments.made().drain(..) {
            all.extend_from_slice(&segment);
        }
        all.extend_from_slice(&self.tail.split());
        all.freeze()
    }

    /// The socket took the first `n` bytes.
    pub fn advance(&mut self, mut n: usize) {
        self.taken += n.min(self.bytes) as u64;
        self.bytes -= n.min(self.bytes);
        while let Some(front) = self.segments.existing().and_then(VecDeque::front_mut) {
            if n < front.len() {
                front.advance(n);
                return;
            }
            n -= front.len();
            self.segments.made().pop_front();
        }
        if n >= self.tail.len() {
            self.tail.clear();
        } else {
            self.tail.advance(n);
            self.passed += n;
        }
    }

    /// Frees what a burst has left, also if a slow client has yet to take the rest.
    pub fn shrink(&mut self) {
        if self.passed + self.tail.capacity() >= 3 * self.tail.len() {
            (self.tail, self.passed) = (BytesMut::from(&self.tail[..]), 0);
        }
        self.segments.shrink();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drain(out: &mut OutBuffer, step: usize) -> Vec<u8> {
        let mut all = Vec::new();
        while !out.is_empty() {
            let mut slices = [IoSlice::new(&[]); 4];
            let used = out.slices(&mut slices);
            let flat: Vec<u8> = slices[..used].iter().flat_map(|s| s.iter().copied()).collect();
            let n = step.min(flat.len());
            all.extend_from_slice(&flat[..n]);
            out.advance(n);
        }
        all
    }

    #[test]
    fn the_rest_of_a_burst_does_not_keep_its_buffer() {
        let mut out = OutBuffer::default();
        let counted = allocation_counter::measure(|| {
            out.copy(&vec![7; 1 << 20]);
            (0..255).for_each(|_| out.advance(4096));
            out.shrink();
        });
        assert_eq!((counted.bytes_current, out.take()), (4096, vec![7; 4096].into()));
    }

    #[test]
    fn keeps_order_over_copied_and_shared_parts() {
        for step in 1..12 {
            let mut out = OutBuffer::default();
            out.copy(b"ab");
            out.share(Bytes::from_static(b"cde"));
            out.share(Bytes::from_static(b"f"));
            out.write(|b| b.extend_from_slice(b"gh"));
            assert_eq!(out.len(), 8);
            assert_eq!(drain(&mut out, step), b"abcdefgh");
            assert_eq!(out.len(), 0);
        }
    }

    #[test]
    fn takes_whole_packets_or_one_that_is_larger() {
        let packet = |payload: usize| {
            let mut bytes = vec![0x30, (payload & 127) as u8 | 128, (payload >> 7) as u8];
            bytes.resize(3 + payload, 7);
            bytes
        };
        let mut out = OutBuffer::default();
        for payload in [150, 200, 300, 5000, 150, 150] {
            let bytes = packet(payload);
            out.copy(&bytes[..3]);
            out.share(bytes[3..].to_vec().into());
        }
        let taken: Vec<usize> = std::iter::from_fn(|| (!out.is_empty()).then(|| out.take_packets(400).len())).collect();
        assert_eq!(taken, [153 + 203, 303, 5003, 153 + 153]);
        assert_eq!(out.taken(), taken.iter().sum::<usize>() as u64);
    }

    #[test]
    fn takes_all_as_one_piece() {
        let mut out = OutBuffer::default();
        out.copy(b"ab");
        out.share(Bytes::from_static(b"cd"));
        out.copy(b"e");
        assert_eq!(out.take(), Bytes::from_static(b"abcde"));
        assert!(out.is_empty());
    }
}
