//! Gathers the frames of a tunnel's calls into compressed bundles.
//!
//! All bundles of one direction are one compressed stream. So the copies of a message for further nodes take a few bytes
//! each, whichever batches and bundles they are in.

use std::io::{self, Write as _};
use std::pin::pin;
use std::time::Duration;

use bytes::BufMut as _;
use bytes::buf::{Limit, Writer};
use futures_util::stream::{self, BoxStream, SelectAll, Stream, StreamExt as _};
use prost::Message as _;
use rookery_base::limits::{FORWARD_WINDOW_BYTES, MAX_GRPC_MESSAGE_BYTES};
use rookery_proto::forward::{Bundle, Frame, Frames};
use tokio::sync::mpsc::Receiver;
use zstd::stream::write::{Decoder, Encoder};

/// How long a frame waits for further ones. The headers of a packet take more bytes than a small message.
const LINGER: Duration = Duration::from_millis(2);
/// A bundle with so many bytes takes no further frame.
const FULL_BYTES: usize = 512 << 10;
/// The compressor finds repetitions within the last 4 MiB. Each end of a tunnel keeps that much.
const WINDOW_LOG: u32 = 22;

const _: () = assert!(FULL_BYTES + FORWARD_WINDOW_BYTES < MAX_GRPC_MESSAGE_BYTES);

/// The frames of one call in one direction.
pub(super) type CallFrames = BoxStream<'static, Frame>;

/// Compresses bundles.
pub(super) struct Packer(Encoder<'static, Vec<u8>>);

impl Packer {
    /// For batches.
    pub(super) fn for_requests() -> io::Result<Self> {
        let Self(mut encoder) = Self::for_replies()?;
        encoder.window_log(WINDOW_LOG)?;
        // Otherwise it overlooks the copies of large messages.
        encoder.long_distance_matching(true)?;
        Ok(Self(encoder))
    }

    /// For acknowledgements.
    pub(super) fn for_replies() -> io::Result<Self> {
        Encoder::new(Vec::new(), 1).map(Self)
    }

    fn pack(&mut self, frames: Vec<Frame>) -> io::Result<Bundle> {
        self.0.write_all(&Frames { frames }.encode_to_vec())?;
        self.0.flush()?;
        Ok(Bundle { data: std::mem::take(self.0.get_mut()).into() })
    }

    /// The bundles of all calls that come by `calls`, until that channel is closed. The calls take turns.
    pub(super) fn bundles(self, calls: Receiver<CallFrames>) -> impl Stream<Item = Bundle> + Send {
        stream::unfold((self, Calls { new: calls, open: SelectAll::new() }), async |(mut packer, mut calls)| {
            let frames = calls.gather().await?;
            Some((packer.pack(frames).ok()?, (packer, calls)))
        })
    }
}

struct Calls {
    new: Receiver<CallFrames>,
    open: SelectAll<CallFrames>,
}

impl Calls {
    async fn next(&mut self) -> Option<Frame> {
        loop {
            tokio::select! {
                biased;
                call = self.new.recv() => self.open.push(call?),
                Some(frame) = self.open.next() => return Some(frame),
            }
        }
    }

    async fn gather(&mut self) -> Option<Vec<Frame>> {
        let first = self.next().await?;
        let (mut bytes, mut frames, mut due) = (first.encoded_len(), vec![first], pin!(tokio::time::sleep(LINGER)));
        while bytes < FULL_BYTES {
            let frame = tokio::select! {
                biased;
                frame = self.next() => frame?,
                () = &mut due => break,
            };
            bytes += frame.encoded_len();
            frames.push(frame);
        }
        Some(frames)
    }
}

/// Decompresses bundles.
pub(super) struct Unpacker(Decoder<'static, Writer<Limit<Vec<u8>>>>);

impl Unpacker {
    pub(super) fn new() -> io::Result<Self> {
        let mut decoder = Decoder::new(Self::buffer())?;
        decoder.window_log_max(WINDOW_LOG)?;
        Ok(Self(decoder))
    }

    fn buffer() -> Writer<Limit<Vec<u8>>> {
        Vec::new().limit(MAX_GRPC_MESSAGE_BYTES).writer()
    }

    /// After an error, the tunnel must end.
    pub(super) fn unpack(&mut self, bundle: &Bundle) -> io::Result<Vec<Frame>> {
        self.0.write_all(&bundle.data)?;
        self.0.flush()?;
        let bytes = std::mem::replace(self.0.get_mut(), Self::buffer()).into_inner().into_inner();
        // Decoding from a slice copies each batch. Otherwise a waiting batch would keep the whole bundle in memory.
        Frames::decode(&bytes[..]).map(|it| it.frames).map_err(io::Error::other)
    }
}

#[cfg(test)]
mod tests {
    use rookery_base::topics::mix;
    use rookery_proto::forward::data_request::Kind;
    use rookery_proto::forward::{Batch, DataRequest, Run};

    use super::*;

    fn frame(call: u64, body: Vec<u8>) -> Frame {
        let batch = Batch { seq: call, runs: vec![Run { body: body.into(), ..Run::default() }] };
        Frame { call, request: Some(DataRequest { kind: Some(Kind::Batch(batch)) }), reply: None }
    }

    #[test]
    fn further_copies_of_random_bytes_take_almost_nothing() {
        let (mut packer, mut unpacker) = (Packer::for_requests().unwrap(), Unpacker::new().unwrap());
        for bytes in [400_u64, 10_000, 1 << 20] {
            let random = Vec::from_iter((0..bytes / 8).flat_map(|n| mix(bytes << 32 | n).to_le_bytes()));
            let sizes = [1, 2, 3].map(|call| {
                let frames = vec![frame(call, random.clone())];
                let bundle = packer.pack(frames.clone()).unwrap();
                assert!(unpacker.unpack(&bundle).unwrap() == frames);
                bundle.data.len() as u64
            });
            assert!(sizes[0] >= bytes && sizes[1] + sizes[2] < 80 + bytes / 50, "{sizes:?}");
        }
    }

    #[test]
    fn a_bundle_cannot_grow_without_bound() {
        let bundle = Packer::for_requests().unwrap().pack(vec![frame(1, vec![0; MAX_GRPC_MESSAGE_BYTES])]).unwrap();
        assert!(Unpacker::new().unwrap().unpack(&bundle).is_err());
    }
}
