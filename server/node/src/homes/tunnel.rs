//! Many streams of bytes in one gRPC call. Each has its own credit, so a slow client delays no other.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use rookery_broker::budgets::Hold;
use rookery_proto::homes::Part;
use tokio::sync::{mpsc, watch};
use tonic::Streaming;

use super::wire::{Frame, Opening, encode};

/// Bytes of one stream that may be on their way in each direction.
pub(super) const WINDOW: usize = 512 << 10;
/// Most bytes in one frame of data.
pub(super) const FRAME_BYTES: usize = 16 << 10;
/// Frames that may wait for the network. Then the streams take turns.
const FRAMES: usize = 64;

/// One end of a tunnel.
pub(super) struct Tunnel {
    frames: mpsc::Sender<Part>,
    /// `None` once the call has ended.
    streams: Mutex<Option<BTreeMap<u64, watch::Sender<State>>>>,
}

/// The messages that the call sends.
pub(super) struct Outgoing(mpsc::Receiver<Part>);

impl futures_util::Stream for Outgoing {
    type Item = Part;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Part>> {
        self.0.poll_recv(cx)
    }
}

/// Why nothing more comes from the other end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// It has ended the stream.
    Closed,
    /// The tunnel is broken.
    Broken,
    /// The broker's share of this node's memory had no room for what it sent.
    NoMemory,
}

struct State {
    received: BytesMut,
    /// Bytes that were received and have not left this node.
    held: usize,
    hold: Hold,
    /// Bytes that were read since the last credit.
    read: usize,
    /// `None` until the other end has accepted the stream.
    credit: Option<usize>,
    end: Option<End>,
}

/// One stream. Call [`Stream::close`] at its end.
pub(super) struct Stream {
    number: u64,
    tunnel: Arc<Tunnel>,
    state: watch::Sender<State>,
}

impl Tunnel {
    pub fn new() -> (Arc<Self>, Outgoing) {
        let (frames, outgoing) = mpsc::channel(FRAMES);
        (Arc::new(Self { frames, streams: Mutex::new(Some(BTreeMap::new())) }), Outgoing(outgoing))
    }

    pub fn is_broken(&self) -> bool {
        self.streams.lock().is_none()
    }

    /// Adds a stream, whose received bytes count in `hold`.
    pub fn stream(self: &Arc<Self>, number: u64, hold: Hold) -> Stream {
        let mut streams = self.streams.lock();
        let end = streams.is_none().then_some(End::Broken);
        let state = watch::Sender::new(State { received: BytesMut::new(), held: 0, hold, read: 0, credit: None, end });
        streams.iter_mut().for_each(|streams| _ = streams.insert(number, state.clone()));
        Stream { number, tunnel: self.clone(), state }
    }

    /// Gives the streams their frames, and `open` the new streams, until the call ends or `until` resolves.
    pub async fn receive(
        &self,
        mut parts: Streaming<Part>,
        until: impl Future<Output = ()>,
        mut open: impl FnMut(u64, Opening),
    ) {
        let all = async {
            while let Ok(Some(part)) = parts.message().await
                && let Ok((number, frame)) = postcard::from_bytes(&part.content)
            {
                match frame {
                    Frame::Open(opening) => open(number, *opening),
                    Frame::Data(bytes) => self.change(number, |state| state.receive(&bytes)),
                    Frame::Credit(more) => self.change(number, |state| *state.credit.get_or_insert(0) += more as usize),
                    Frame::End => self.change(number, |state| state.end = Some(End::Closed)),
                }
            }
        };
        tokio::select! {
            () = all => {}
            () = until => {}
        }
        for state in self.streams.lock().take().unwrap_or_default().values() {
            state.send_modify(|state| _ = state.end.get_or_insert(End::Broken));
        }
    }

    fn change(&self, number: u64, change: impl FnOnce(&mut State)) {
        let streams = self.streams.lock();
        if let Some(state) = streams.as_ref().and_then(|all| all.get(&number)).filter(|it| it.borrow().end.is_none()) {
            state.send_modify(change);
        }
    }
}

impl State {
    fn receive(&mut self, bytes: &[u8]) {
        if self.hold.resize(self.held + bytes.len()).is_ok() {
            self.held += bytes.len();
            self.received.extend_from_slice(bytes);
        } else {
            self.end = Some(End::NoMemory);
        }
    }
}

impl Stream {
    /// At the proxy: begins the stream. After [`End::Closed`], the home has done nothing with it.
    pub async fn open(&self, opening: Opening) -> Result<(), End> {
        self.send(Frame::Open(Box::new(opening))).await;
        self.when(|state| state.credit.map(|_| Ok(())).or(state.end.map(Err))).await
    }

    /// At the home: accepts the stream.
    pub async fn accept(&self) {
        self.state.send_modify(|state| state.credit = Some(WINDOW));
        self.send(Frame::Credit(WINDOW as u32)).await;
    }

    /// Waits for credit, and sends. Drops the bytes if the stream has ended.
    ///
    /// Frames are queued in encoded form, so none keeps the buffer behind `bytes` alive.
    pub async fn write(&self, mut bytes: Bytes) {
        while !bytes.is_empty() {
            let part = bytes.split_to(bytes.len().min(FRAME_BYTES));
            let take = |state: &mut State| {
                if state.end.is_none() {
                    state.credit = Some(state.credit?.checked_sub(part.len())?);
                }
                Some(state.end)
            };
            if self.when(take).await.is_none() {
                self.send(Frame::Data(part)).await;
            }
        }
    }

    /// The next bytes. They count as held until [`Stream::release`].
    pub async fn read(&self) -> Result<BytesMut, End> {
        let take = |state: &mut State| {
            if state.received.is_empty() {
                return state.end.map(Err);
            }
            state.read += state.received.len();
            let credit = (state.read >= WINDOW / 8).then(|| std::mem::take(&mut state.read));
            Some(Ok((std::mem::take(&mut state.received), credit)))
        };
        let (bytes, credit) = self.when(take).await?;
        if let Some(credit) = credit {
            self.send(Frame::Credit(credit as u32)).await;
        }
        Ok(bytes)
    }

    /// So many of the bytes that were read have left this node.
    pub fn release(&self, bytes: usize) {
        self.state.send_if_modified(|state| {
            state.held -= bytes;
            state.hold.force(state.held);
            false
        });
    }

    /// Resolves when [`Stream::read`] would not wait.
    pub async fn readable(&self) {
        self.when(|state| (!state.received.is_empty() || state.end.is_some()).then_some(())).await;
    }

    /// Resolves when nothing more comes. There may be bytes left to read.
    pub async fn ended(&self) -> End {
        self.when(|state| state.end).await
    }

    pub async fn close(self) {
        self.send(Frame::End).await;
    }

    async fn send(&self, frame: Frame) {
        let unheard = self.when(|state| state.end.filter(|end| *end != End::NoMemory));
        tokio::select! {
            biased;
            // If the call has ended, `Tunnel::receive` tells the stream.
            _ = self.tunnel.frames.send(Part { content: encode(&(self.number, frame)) }) => {}
            _ = unheard => {}
        }
    }

    /// Waits until `take` finds something. Its changes wake nobody.
    async fn when<T>(&self, mut take: impl FnMut(&mut State) -> Option<T>) -> T {
        let mut changes = self.state.subscribe();
        loop {
            let mut taken = None;
            self.state.send_if_modified(|state| {
                taken = take(state);
                false
            });
            if let Some(taken) = taken {
                return taken;
            }
            // The sender is part of `self`.
            let _ = changes.changed().await;
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.tunnel.streams.lock().iter_mut().for_each(|streams| _ = streams.remove(&self.number));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use rookery_broker::budgets::{Budgets, Payer};

    use super::*;

    #[test]
    fn a_queued_frame_is_one_copy_and_does_not_share_the_buffer_of_its_socket() {
        let (tunnel, outgoing) = Tunnel::new();
        let stream = tunnel.stream(1, Budgets::unlimited().of(Payer::Cluster).hold());
        stream.accept().now_or_never().unwrap();
        let read = Bytes::from(vec![7; 4 * FRAME_BYTES]);
        let allocated = allocation_counter::measure(|| stream.write(read.clone()).now_or_never().unwrap());
        assert_eq!(outgoing.0.len(), 5, "the credit and four frames wait");
        assert!(read.is_unique(), "no budget counts the buffer of a WebSocket after its next read");
        assert!(allocated.bytes_total < 5 * FRAME_BYTES as u64, "{allocated:?}");
    }
}
