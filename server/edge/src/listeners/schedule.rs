//! The loop of one listener, which decides when each TLS handshake begins (R21).
//!
//! A handshake costs ten times as much as reading its ClientHello. So the listener reads each ClientHello at once.
//! It begins the handshake only if the client is still connected and the cluster can serve it soon.

use std::future::ready;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use rookery_base::ids::BrokerId;
use rookery_base::panics::catch_in;
use rookery_broker::core::Transport;
use tokio::sync::mpsc;
use tokio::task::yield_now;
use tokio::time::sleep;

use super::MAX_HANDSHAKES;
use super::accept::{Greeted, Listener};
use super::budget::Budget;
use super::hello_queue::Tenant;
use super::waiting::{TICK, Turn, Waiting};

/// Pause after an accept error. File descriptors become free when connections end.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// What a listener does before it lets other tasks run.
const ROUND: Round = Round { accepts: 64, handshakes: 4 };
/// The same for plain TCP. Token checks run between two rounds, and the listen queue must not overflow meanwhile.
const PLAIN_ROUND: Round = Round { accepts: 1024, ..ROUND };
/// How soon the listener looks again if all waiting handshakes have to wait longer.
const RECHECK: Duration = Duration::from_millis(50);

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
        // Returns `waited_as` if the client hangs up during its handshake.
        let shake = |greeted, waited_as: Option<Tenant>| {
            let received = catch_in(budget.meter(self.receive(greeted, &returns)));
            received.map(move |has_hung_up| waited_as.filter(|_| has_hung_up == Some(true)))
        };
        let mut greetings = FuturesUnordered::new();
        let mut waiting = Waiting::new(self);
        let mut handshakes = FuturesUnordered::new();
        let mut reroutings = FuturesUnordered::new();
        // The rest is for reading the ClientHellos of other brokers.
        let most_handshakes = self.bounds.handshakes - self.bounds.handshakes / 8;
        let whole_round = if self.greets() { ROUND } else { PLAIN_ROUND };
        let (mut round, mut is_paused, mut is_held) = (whole_round, false, false);
        let (pause, recheck, tick) = (sleep(ACCEPT_PAUSE), sleep(RECHECK), sleep(TICK));
        tokio::pin!(pause, recheck, tick);
        loop {
            let has_room = greetings.len() + handshakes.len() < self.bounds.handshakes;
            let may_begin = round.handshakes > 0 && handshakes.len() < most_handshakes;
            // Polling even an empty set takes atomic operations, and plain TCP uses none of the three.
            tokio::select! {
                biased;
                Some(given_up) = handshakes.next(), if !handshakes.is_empty() => {
                    if let Some(tenant) = given_up {
                        waiting.note_given_up(tenant);
                    }
                }
                () = &mut tick, if !waiting.is_empty() => {
                    waiting.tick();
                    tick.set(sleep(TICK));
                }
                () = ready(()), if may_begin && !is_held && !waiting.is_empty() => match waiting.take_next() {
                    Turn::Taken(tenant, greeted) => {
                        round.handshakes -= 1;
                        handshakes.push(shake(*greeted, Some(tenant)));
                    }
                    Turn::Lost => round.handshakes -= 1,
                    Turn::Held => {
                        is_held = true;
                        recheck.set(sleep(RECHECK));
                    }
                },
                () = &mut recheck, if is_held => is_held = false,
                Some(greeted) = greetings.next(), if !greetings.is_empty() => {
                    let Some(greeted): Option<Greeted> = Option::flatten(greeted) else { continue };
                    if greeted.hello.bytes.is_empty() {
                        handshakes.push(shake(greeted, None));
                        continue;
                    }
                    let broker = self.broker_of(&greeted);
                    let must_wait = broker.is_some_and(|broker| self.workers.is_backlogged(broker));
                    if may_begin && !must_wait && waiting.is_empty() {
                        round.handshakes -= 1;
                        handshakes.push(shake(greeted, None));
                        continue;
                    }
                    waiting.push(broker, greeted);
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
                    round = whole_round;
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
}
