//! One connection: passes bytes from the socket to the core, and the core's output to the socket.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use std::{io, mem};

use futures_util::future::BoxFuture;
use rookery_base::limits::RELEASE_FLUSH;
use tokio::time::{Sleep, sleep, timeout};

use super::budgets::{Hold, OWN_BYTES, Payer};
use super::core::{ConnKey, Holding, Input, Watch};
use super::transport::{Incoming, Read};
use super::worker::Shared;

/// Most reads in one wake-up. A flood must not delay other connections (R19).
const READS_PER_TURN: usize = 4;
/// So many small WebSocket messages count as one read. Most clients send each packet in its own message. If each counted
/// as a read, a burst would take many turns, and each turn costs a write for every subscriber.
const MESSAGES_PER_READ: usize = 32;
/// A larger message counts as several small ones, bytes.
const SMALL_MESSAGE_BYTES: usize = 4 << 10;
/// Time limit for the transport's closing handshake, and for the client to close its socket afterwards.
const GOODBYE: Duration = Duration::from_millis(500);
/// Most bytes in one read from a client that is being closed.
const DISCARDED_BYTES: usize = 4 << 10;

/// Why a connection ends.
enum End {
    /// The core closes the connection. Its output is flushed first.
    Closing,
    /// The socket is gone.
    Gone,
    /// The client violated the rules of its transport. A close frame with the reason is to be sent.
    Offended,
}

/// What the core and TLS hold of a connection's input, in the node's budgets.
struct Memory {
    /// `None` while it is too little to count.
    hold: Option<Hold>,
    is_authenticated: bool,
}

impl Memory {
    /// Brings the budgets up to date. Returns whether the connection may stay.
    fn settle(&mut self, shared: &Shared, key: ConnKey, incoming: &Incoming, cx: &Context<'_>) -> bool {
        let Some(Holding { broker, bytes }) = shared.core.borrow().holding(key) else { return true };
        let Some(payer) = broker.map(Payer::Broker) else {
            let stays = |hold: &mut Hold| hold.resize(bytes).is_ok() && hold.charge().poll_evicted(cx).is_pending();
            return self.hold.as_mut().is_none_or(stays);
        };
        if !mem::replace(&mut self.is_authenticated, true)
            && let Some(hold) = &self.hold
        {
            hold.charge().authenticate(payer);
        }
        // Before a credential, all that is read counts anyway.
        let bytes = bytes + incoming.tls_input_bytes();
        if bytes <= OWN_BYTES {
            self.hold = None;
            return true;
        }
        self.hold.get_or_insert_with(|| shared.config.services.budgets().of(payer).hold()).resize(bytes).is_ok()
    }
}

/// A client's connection at its worker.
pub(super) struct Connection {
    key: ConnKey,
    stage: Stage,
    memory: Memory,
    is_watched: bool,
    /// Whether the next read waits for a wake-up: the last one found nothing, or was the last of its turn.
    awaits_input: bool,
}

enum Stage {
    Open(Incoming),
    /// The last output is being written, until the timer ends.
    Flushing(Incoming, Pin<Box<Sleep>>),
    Goodbye(BoxFuture<'static, ()>),
    /// The socket is gone, and the core waits for its turn to end the connection (R21).
    Lost,
    Ended,
}

impl Connection {
    pub(super) fn new(key: ConnKey, mut incoming: Incoming) -> Self {
        let memory = Memory { hold: incoming.charge().map(|charge| charge.hold()), is_authenticated: false };
        Self { key, stage: Stage::Open(incoming), memory, is_watched: false, awaits_input: false }
    }

    pub(super) fn key(&self) -> ConnKey {
        self.key
    }

    /// Does what can be done now. Ready once the core has forgotten the connection. `is_woken`: whether the waker of `cx` was
    /// used since the last call.
    pub(super) fn poll(&mut self, shared: &Shared, is_woken: bool, cx: &mut Context<'_>) -> Poll<()> {
        let key = self.key;
        self.awaits_input &= !is_woken;
        loop {
            match &mut self.stage {
                Stage::Open(incoming) => {
                    let turn = turn(shared, key, incoming, (&mut self.memory, &mut self.awaits_input), cx);
                    self.is_watched = self.is_watched || watch(shared, key, incoming);
                    incoming.poll_pings(cx);
                    let end = ready!(turn);
                    self.go_on(|incoming| close(shared, key, incoming, end));
                }
                Stage::Flushing(incoming, timer) => {
                    // The claim is released even if the flush failed: the next connection has waited long enough.
                    if write(shared, key, incoming, cx).is_pending() {
                        ready!(timer.as_mut().poll(cx));
                    }
                    self.go_on(|incoming| after_flush(shared, key, incoming));
                }
                Stage::Goodbye(goodbye) => {
                    ready!(goodbye.as_mut().poll(cx));
                    shared.forget(key);
                    self.stage = Stage::Ended;
                }
                Stage::Lost if !shared.core.borrow().closing(key) => return Poll::Pending,
                Stage::Lost => {
                    shared.forget(key);
                    self.stage = Stage::Ended;
                }
                Stage::Ended => return Poll::Ready(()),
            }
        }
    }

    /// Gives the stream to the next stage.
    fn go_on(&mut self, next: impl FnOnce(Incoming) -> Stage) {
        if let Stage::Open(incoming) | Stage::Flushing(incoming, _) = mem::replace(&mut self.stage, Stage::Ended) {
            self.stage = next(incoming);
        }
    }
}

fn close(shared: &Shared, key: ConnKey, mut incoming: Incoming, end: End) -> Stage {
    let passed = shared.core.borrow_mut().take_passed(key);
    if passed.is_none() && matches!(end, End::Closing) {
        return Stage::Flushing(incoming, Box::pin(sleep(RELEASE_FLUSH)));
    }
    if passed.is_none() && matches!(end, End::Gone) {
        incoming.answer_close();
    }
    let is_lost = passed.is_none() && matches!(end, End::Gone) && !matches!(incoming, Incoming::Local(_));
    if is_lost && shared.core.borrow_mut().waits_to_end(shared.now(), key) {
        return Stage::Lost;
    }
    // This releases the claim: nobody has to wait until an offender has read the reason.
    shared.forget(key);
    if let Some(passed) = passed {
        incoming.charge().into_iter().for_each(|charge| charge.authenticate(Payer::Broker(passed.admitted.broker)));
        if incoming.park().is_ok() {
            shared.config.services.pass(incoming, passed);
        }
    } else if matches!(end, End::Offended) {
        #[expect(clippy::disallowed_methods, reason = "it ends with its timeout, or with the worker's runtime")]
        tokio::spawn(timeout(GOODBYE, dismiss(incoming)));
    }
    Stage::Ended
}

fn after_flush(shared: &Shared, key: ConnKey, incoming: Incoming) -> Stage {
    shared.flushed(key);
    // After the client's DISCONNECT no output is on its way that closing the socket could cut off.
    if shared.core.borrow().has_left(key) && !incoming.has_goodbye() {
        shared.forget(key);
        return Stage::Ended;
    }
    Stage::Goodbye(Box::pin(async { _ = timeout(GOODBYE, goodbye(incoming)).await }))
}

/// Turns on TCP keepalive and WebSocket pings where the MQTT keep-alive is not enough. Returns `false` until the client
/// is served, since the keep-alive is not known before.
fn watch(shared: &Shared, key: ConnKey, incoming: &mut Incoming) -> bool {
    let core = shared.core.borrow();
    let Some(keep_alive) = core.keep_alive(key) else { return false };
    incoming.start_pings(keep_alive);
    if let Some(Watch::Socket(patience)) = core.watch(key)
        && let Err(error) = incoming.probe(patience)
    {
        tracing::warn!(%error, "cannot turn on TCP keepalive: a client that vanishes stays connected");
    }
    true
}

/// Shuts down, then reads until the client closes as well. Closing a socket with unread bytes resets the connection,
/// and the client may lose the DISCONNECT or CONNACK with the reason.
async fn goodbye(mut incoming: Incoming) -> io::Result<()> {
    poll_fn(|cx| incoming.poll_shutdown(cx)).await?;
    while !matches!(
        poll_fn(|cx| incoming.poll_read(cx, &mut [0; DISCARDED_BYTES])).await?,
        Read::End | Read::Offence(_)
    ) {}
    Ok(())
}

/// As [`goodbye`], for a client whose frames cannot be parsed any more.
async fn dismiss(mut incoming: Incoming) -> io::Result<()> {
    poll_fn(|cx| incoming.poll_shutdown(cx)).await?;
    poll_fn(|cx| incoming.poll_end(cx)).await?;
    while !matches!(poll_fn(|cx| incoming.poll_discard(cx, &mut [0; DISCARDED_BYTES])).await?, Read::End) {}
    Ok(())
}

fn turn(
    shared: &Shared,
    key: ConnKey,
    incoming: &mut Incoming,
    (memory, awaits_input): (&mut Memory, &mut bool),
    cx: &mut Context<'_>,
) -> Poll<End> {
    let mut messages = 0;
    while messages < READS_PER_TURN * MESSAGES_PER_READ {
        if !memory.settle(shared, key, incoming, cx) {
            shared.step(Input::NoMemory { conn: key });
        }
        // A device may send CONNECT and PUBLISH, and close its socket without waiting. Then the CONNACK cannot be
        // written, but what has arrived still counts.
        let is_broken = matches!(write(shared, key, incoming, cx), Poll::Ready(Err(_)));
        let is_gone = || is_broken && !shared.core.borrow().outlasts_socket(key);
        let idle = || if is_gone() { Poll::Ready(End::Gone) } else { Poll::Pending };
        if shared.core.borrow().closing(key) {
            return Poll::Ready(End::Closing);
        }
        if *awaits_input && !is_broken || !shared.core.borrow().wants_read(key) {
            return idle();
        }
        let mut buffer = shared.buffer.borrow_mut();
        let most = shared.core.borrow().read_limit().min(buffer.len());
        match incoming.poll_read(cx, &mut buffer[..most]) {
            Poll::Pending => {
                *awaits_input = true;
                // The read may have brought part of a TLS record, which the next pass counts.
                if is_broken || incoming.tls_input_bytes() == 0 {
                    return idle();
                }
            }
            Poll::Ready(Ok(Read::Filled(n))) => {
                messages += MESSAGES_PER_READ;
                shared.step(Input::Read { conn: key, bytes: &buffer[..n] });
            }
            Poll::Ready(Ok(Read::Message(bytes))) => {
                messages += 1 + bytes.len() / SMALL_MESSAGE_BYTES;
                shared.step(Input::Read { conn: key, bytes: &bytes });
            }
            Poll::Ready(Ok(Read::Offence(offence))) => {
                *shared.core.borrow_mut().stats.transport_errors.entry(offence.label()).or_default() += 1;
                return Poll::Ready(End::Offended);
            }
            Poll::Ready(Ok(Read::End) | Err(_)) => return Poll::Ready(End::Gone),
        }
    }
    *awaits_input = true;
    cx.waker().wake_by_ref();
    Poll::Pending
}

fn write(shared: &Shared, key: ConnKey, incoming: &mut Incoming, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
    let mut core = shared.core.borrow_mut();
    loop {
        let Some(out) = core.outbound(key) else { return Poll::Ready(Ok(())) };
        let before = out.len();
        let result = incoming.poll_write(cx, out);
        if out.len() == before {
            return result;
        }
        core.drained(shared.now(), key);
        // `drained` may have added output without making the connection due, so the loop sends it, too. The runtime's budget for
        // one task bounds the loop.
        if !matches!(result, Poll::Ready(Ok(()))) {
            return result;
        }
    }
}
