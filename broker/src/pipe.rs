//! The in-memory connection between a worker and a client inside the node.
//!
//! A node may have tens of thousands. Unlike those of `tokio::io::duplex`, their buffers count in the broker's budget, and are
//! freed when they are idle.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::coop;

use crate::budgets::{Charge, Hold};

/// A buffer may always grow to this size, bytes. Beyond it, a pipe is only faster.
const LEAST_BYTES: usize = 4 << 10;
/// An empty buffer of at most this size is kept, bytes.
const KEPT_BYTES: usize = 512;

/// One end of a pipe. After it is dropped, the other end reads what is left, and fails to write.
#[derive(Debug)]
pub struct Pipe {
    reading: Arc<Mutex<Direction>>,
    writing: Arc<Mutex<Direction>>,
}

#[derive(Debug)]
struct Direction {
    bytes: VecDeque<u8>,
    most: usize,
    /// The capacity of `bytes`.
    hold: Hold,
    is_closed: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Pipe {
    /// Both ends of a pipe that takes up to `most` bytes in each direction, or fewer if the payer of `charge` is short of memory.
    pub fn pair(most: usize, charge: &Charge) -> (Self, Self) {
        let [there, back] = [(); 2].map(|()| Arc::new(Mutex::new(Direction::new(most, charge.hold()))));
        (Self { reading: back.clone(), writing: there.clone() }, Self { reading: there, writing: back })
    }

    /// How many bytes can be read now.
    pub fn readable(&self) -> usize {
        self.reading.lock().bytes.len()
    }

    /// Whether writes fail, because this end is shut down or the other one is dropped.
    pub fn is_closed(&self) -> bool {
        self.writing.lock().is_closed
    }
}

impl Direction {
    fn new(most: usize, hold: Hold) -> Self {
        Self { bytes: VecDeque::new(), most, hold, is_closed: false, reader: None, writer: None }
    }

    /// Returns the writer, if it waits. It is woken without the lock, for which it would have to wait again.
    fn poll_read(&mut self, cx: &Context<'_>, into: &mut ReadBuf<'_>) -> Poll<Option<Waker>> {
        if self.bytes.is_empty() && !self.is_closed {
            self.free_if_empty();
            self.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let count = self.bytes.len().min(into.remaining());
        let (front, back) = self.bytes.as_slices();
        let in_front = count.min(front.len());
        into.put_slice(&front[..in_front]);
        into.put_slice(&back[..count - in_front]);
        self.bytes.drain(..count);
        // A writer that waits needs the buffer again at once. It gets a smaller one if memory is short.
        if self.bytes.is_empty() && (self.writer.is_none() || !self.hold.charge().has_plenty(0)) {
            self.free_if_empty();
        }
        Poll::Ready(self.writer.take())
    }

    /// Returns how many bytes it took, and the reader if that waits.
    fn poll_write(&mut self, cx: &Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<(usize, Option<Waker>)>> {
        if self.is_closed {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let wanted = slices.iter().map(|slice| slice.len()).sum();
        let count = self.make_room(wanted);
        if count == 0 && wanted > 0 {
            self.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let end = self.bytes.len() + count;
        for slice in slices {
            self.bytes.extend(&slice[..slice.len().min(end - self.bytes.len())]);
        }
        Poll::Ready(Ok((count, self.reader.take())))
    }

    /// Returns how many of the `wanted` bytes fit.
    fn make_room(&mut self, wanted: usize) -> usize {
        let (len, capacity) = (self.bytes.len(), self.bytes.capacity());
        if len + wanted > capacity && capacity < self.most {
            let mut grown = (len + wanted).max(2 * capacity).min(self.most);
            if grown > LEAST_BYTES && !self.hold.charge().has_plenty(grown) {
                grown = LEAST_BYTES.max(capacity);
            }
            self.bytes.reserve_exact(grown - len);
            self.hold.force(self.bytes.capacity());
        }
        wanted.min(self.bytes.capacity().min(self.most) - len)
    }

    fn free_if_empty(&mut self) {
        if self.bytes.is_empty() && self.bytes.capacity() > KEPT_BYTES {
            self.free();
        }
    }

    fn free(&mut self) {
        self.bytes = VecDeque::new();
        self.hold.force(0);
    }

    fn close(&mut self) {
        self.is_closed = true;
        wake(self.reader.take());
        wake(self.writer.take());
    }
}

fn wake(waiting: Option<Waker>) {
    if let Some(waker) = waiting {
        waker.wake();
    }
}

impl AsyncRead for Pipe {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let budget = ready!(coop::poll_proceed(cx));
        let writer = ready!(self.reading.lock().poll_read(cx, into));
        wake(writer);
        budget.made_progress();
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Pipe {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let budget = ready!(coop::poll_proceed(cx));
        let (written, reader) = ready!(self.writing.lock().poll_write(cx, slices))?;
        wake(reader);
        budget.made_progress();
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writing.lock().close();
        Poll::Ready(Ok(()))
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        self.writing.lock().close();
        let mut reading = self.reading.lock();
        reading.close();
        reading.free();
    }
}
