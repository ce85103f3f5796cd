//! Decides when the clients of a load may begin an operation, and counts their successes.

use std::cell::Cell;
use std::time::Duration;

use rookery_check::history::overload::Level;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::recorder::now;

/// How often new demand arrives. Clients send it in batches, which keeps the suite's own CPU time low.
const TICK: Duration = Duration::from_millis(25);

#[derive(Clone, Copy)]
pub enum Pace {
    /// A closed loop: so many operations are in flight.
    InFlight(usize),
    /// An open loop: so many arrive each second. Those for which no client has room are dropped.
    PerSecond(f64),
}

pub struct Demand {
    permits: Semaphore,
    is_closed_loop: Cell<bool>,
    in_flight: Cell<usize>,
    begun: Cell<u64>,
    succeeded: Cell<u64>,
}

/// An operation in flight. It has failed if it is dropped without [`Operation::succeed`].
pub struct Operation<'a>(&'a Demand);

impl Operation<'_> {
    pub fn succeed(self) {
        self.0.succeeded.update(|count| count + 1);
    }
}

impl Drop for Operation<'_> {
    fn drop(&mut self) {
        self.0.in_flight.update(|count| count - 1);
        if self.0.is_closed_loop.get() {
            self.0.permits.add_permits(1);
        }
    }
}

impl Demand {
    pub fn none() -> Self {
        Self {
            permits: Semaphore::new(0),
            is_closed_loop: Cell::new(false),
            in_flight: Cell::new(0),
            begun: Cell::new(0),
            succeeded: Cell::new(0),
        }
    }

    /// Waits for this client's turn. It may be cancelled at any time.
    pub async fn next(&self) -> Operation<'_> {
        self.permits.acquire().await.expect("the semaphore is never closed").forget();
        self.begin()
    }

    pub fn try_next(&self) -> Option<Operation<'_>> {
        (self.permits.forget_permits(1) == 1).then(|| self.begin())
    }

    fn begin(&self) -> Operation<'_> {
        self.begun.update(|count| count + 1);
        self.in_flight.update(|count| count + 1);
        Operation(self)
    }

    /// Keeps up a pace for some time, and measures all but the first quarter, in which queues fill.
    pub async fn measure(&self, pace: Pace, time: Duration) -> Level {
        self.offer(pace, time / 4).await;
        self.begun.set(0);
        self.succeeded.set(0);
        let began = now();
        self.offer(pace, time - time / 4).await;
        let rate = |count: &Cell<u64>| count.get() as f64 / began.elapsed().as_secs_f64();
        let useful = rate(&self.succeeded);
        let offered = match pace {
            Pace::InFlight(_) => useful,
            Pace::PerSecond(offered) => offered,
        };
        // What exceeds the demand is the backlog of an earlier level.
        Level { offered, begun: rate(&self.begun), useful: useful.min(offered) }
    }

    async fn offer(&self, pace: Pace, time: Duration) {
        match pace {
            Pace::InFlight(count) => {
                self.is_closed_loop.set(true);
                self.permits.add_permits(count.saturating_sub(self.in_flight.get()));
                sleep(time).await;
                self.is_closed_loop.set(false);
                self.permits.forget_permits(usize::MAX);
            }
            Pace::PerSecond(rate) => {
                let began = now();
                let mut offered = 0;
                while began.elapsed() < time {
                    let due = ((began.elapsed() + TICK).as_secs_f64() * rate) as usize;
                    self.permits.add_permits(due - offered);
                    offered = due;
                    sleep(TICK).await;
                    self.permits.forget_permits(usize::MAX);
                }
            }
        }
    }
}
