//! The loop of one listener, which decides when each TLS handshake begins (R21).
//!
//! A handshake costs ten times as much as reading its ClientHello. So the listener reads each ClientHello at once.
//! It begins the handshake only if the client is still connected and the cluster can serve it soon.

use std::future::{pending, ready};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rookery_base::ids::BrokerId;
use rookery_base::panics::catch_in;
use rookery_broker::budgets::SOCKET_BYTES;
use rookery_broker::core::Transport;
use rookery_broker::transport::Movable;
use tokio::io::AsyncReadExt;
use tokio::sync::{mpsc, oneshot};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use super::accept::{Greeted, Listener};
use super::budget::Budget;
use super::hello_queue::HelloQueue;
use super::lost::Lost;
use super::{Failure, MAX_HANDSHAKES, Refusal, bytes_of};

/// Pause after an accept error. File descriptors become free when connections end.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// What a listener does before it lets other tasks run.
const ROUND: Round = Round { accepts: 64, handshakes: 4 };
/// How soon the listener looks again if all waiting handshakes have to wait longer.
const RECHECK: Duration = Duration::from_millis(50);
/// The longest wait for a handshake. It does not count towards [`Bounds::deadline`](super::Bounds::deadline).
const LONGEST_WAIT: Duration = Duration::from_secs(60);
/// What is read behind a ClientHello to notice that its client has hung up. It is enough for an alert.
const EXTRA_BYTES: usize = 64;

/// How many connections may still be accepted, and how many TLS handshakes begun.
#[derive(Clone, Copy)]
struct Round {
    accepts: usize,
    handshakes: usize,
}

impl Listener {
    /// Accepts connections until it is aborted. This one task polls all handshakes of the listener, a limited number of
    /// steps each time. So a flood of handshakes delays only itself, and other listeners get their turns (R18).
    pub async fn run(self) {
        let budget = Budget::default();
        budget.per_turn(self.serve(&budget)).await;
    }

    async fn serve(&self, budget: &Budget) {
        let (returns, mut returned) = mpsc::channel(MAX_HANDSHAKES);
        let shake = |greeted| catch_in(budget.meter(self.receive(greeted, &returns)));
        let mut greetings = FuturesUnordered::new();
        let mut waiting = FuturesUnordered::new();
        let mut handshakes = FuturesUnordered::new();
        let mut reroutings = FuturesUnordered::new();
        let mut queue = HelloQueue::<oneshot::Sender<()>>::new(self.bounds.waiting_bytes);
        // The rest is for reading the ClientHellos of other brokers.
        let most_handshakes = self.bounds.handshakes - self.bounds.handshakes / 8;
        let is_backlogged = |broker| self.workers.is_backlogged(broker);
        let (mut round, mut is_paused, mut is_held) = (ROUND, false, false);
        let (pause, recheck) = (sleep(ACCEPT_PAUSE), sleep(RECHECK));
        tokio::pin!(pause, recheck);
        loop {
            let has_room = greetings.len() + handshakes.len() < self.bounds.handshakes;
            let may_begin = round.handshakes > 0 && handshakes.len() < most_handshakes;
            // Polling even an empty set takes atomic operations, and plain TCP uses none of the four.
            tokio::select! {
                biased;
                Some(_) = handshakes.next(), if !handshakes.is_empty() => {}
                Some((place, greeted)) = waiting.next(), if !waiting.is_empty() => match greeted {
                    Some(greeted) => handshakes.push(shake(greeted)),
                    None => queue.give_up(place),
                },
                () = ready(()), if may_begin && !is_held && !queue.is_empty() => match queue.pop(is_backlogged) {
                    Some(turn) => round.handshakes -= usize::from(turn.send(()).is_ok()),
                    None => {
                        is_held = true;
                        recheck.set(sleep(RECHECK));
                    }
                },
                () = &mut recheck, if is_held => is_held = false,
                Some(greeted) = greetings.next(), if !greetings.is_empty() => {
                    let Some(greeted): Option<Greeted> = Option::flatten(greeted) else { continue };
                    if greeted.hello.is_empty() {
                        handshakes.push(shake(greeted));
                        continue;
                    }
                    let broker = self.broker_of(&greeted);
                    let must_wait = broker.is_some_and(is_backlogged);
                    if may_begin && !must_wait && queue.is_empty() {
                        round.handshakes -= 1;
                        handshakes.push(shake(greeted));
                        continue;
                    }
                    let (grant, turn) = oneshot::channel();
                    let place = queue.push(broker, grant, SOCKET_BYTES + 2 * greeted.hello.len());
                    waiting.push(async move { (place, self.wait(greeted, turn).await) });
                    is_held &= must_wait;
                }
                accepted = self.next(), if !is_paused && has_room && round.accepts > 0 => match accepted {
                    Ok(all) => {
                        round.accepts = round.accepts.saturating_sub(all.len());
                        greetings.extend(self.assign(all).into_iter().map(|accepted| catch_in(self.greet(accepted))));
                    }
                    Err(error) => {
                        is_paused = self.accept_failed(&error);
                        pause.set(sleep(ACCEPT_PAUSE));
                    }
                },
                () = &mut pause, if is_paused => is_paused = false,
                Some(_) = reroutings.next(), if !reroutings.is_empty() => {}
                Some(returned) = returned.recv(), if reroutings.len() < self.bounds.handshakes => {
                    reroutings.push(catch_in(budget.meter(self.reroute(returned, &returns))));
                }
                () = ready(()), if round.accepts == 0 || round.handshakes == 0 => {
                    yield_now().await;
                    round = ROUND;
                }
            }
        }
    }

    /// The connection's broker, if that is certain before its credential. A default broker is not, and a WebSocket
    /// listener may also serve administrators.
    fn broker_of(&self, greeted: &Greeted) -> Option<BrokerId> {
        let named = greeted.caller.names.asked().and_then(|name| self.workers.broker_named(name));
        named.or_else(|| self.workers.only_broker().filter(|_| self.transport == Transport::Tls))
    }

    /// Returns the connection when it has its turn.
    async fn wait(&self, mut greeted: Greeted, turn: oneshot::Receiver<()>) -> Option<Greeted> {
        self.stats.lock().waiting += 1;
        let waited = self.wait_for_turn(&mut greeted, turn).await;
        self.stats.lock().waiting -= 1;
        waited.inspect_err(|lost| self.count(lost, &greeted.caller)).is_ok().then_some(greeted)
    }

    /// A waiting connection reserves no handshake memory, and does not count towards its address's handshake limit.
    async fn wait_for_turn(&self, greeted: &mut Greeted, turn: oneshot::Receiver<()>) -> Result<(), Lost> {
        let Greeted { accepted, hello, .. } = greeted;
        let charge = accepted.socket.charge().ok_or(Failure::Gone)?.clone();
        hello.shrink_to_fit();
        accepted.handshake = None;
        charge.resize(bytes_of(self.transport), SOCKET_BYTES).map_err(|_| Failure::Gone)?;
        tokio::select! {
            biased;
            () = hung_up(&mut accepted.socket, hello) => return Err(Failure::Gone.into()),
            turn = timeout(LONGEST_WAIT, turn) => turn.ok().and_then(Result::ok).ok_or(Refusal::HandshakeQueue)?,
        }
        accepted.handshake = Some(self.count_handshake(accepted.from)?);
        charge.resize(SOCKET_BYTES, bytes_of(self.transport)).map_err(|_| Failure::Gone.into())
    }
}

/// Returns when the client is gone. Adds what it sends to `read`.
async fn hung_up(socket: &mut Movable, read: &mut Vec<u8>) {
    let (mut buffer, mut room) = ([0; EXTRA_BYTES], EXTRA_BYTES);
    while room > 0 {
        let Ok(count @ 1..) = socket.read(&mut buffer[..room]).await else { return };
        read.extend_from_slice(&buffer[..count]);
        room -= count;
    }
    pending().await
}
