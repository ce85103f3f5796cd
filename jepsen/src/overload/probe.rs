//! Times a small request again and again while a load runs.

use std::cell::Cell;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::{back_off, with_clients};
use crate::recorder::now;

const PAUSE: Duration = Duration::from_secs(1);

/// Makes a request now and then while `work` runs. Also returns the longest wait for one to succeed, including retries.
/// `attempt` gets the number of the request, and a number that rises with each retry, to choose a node.
pub async fn probe_during<T>(
    attempt: impl AsyncFn(usize, usize) -> bool,
    work: impl Future<Output = T>,
) -> (T, Duration) {
    let (longest, waiting_since) = (Cell::new(Duration::ZERO), Cell::new(None));
    let end_wait =
        || longest.set(longest.get().max(waiting_since.take().map_or(Duration::ZERO, |it: Instant| it.elapsed())));
    let probes = async {
        for probe in 0..usize::MAX {
            sleep(PAUSE).await;
            waiting_since.set(Some(now()));
            let mut place = probe;
            while !attempt(probe, place).await {
                place += 1;
                back_off().await;
            }
            end_wait();
        }
    };
    let done = with_clients(std::iter::once(probes), work).await;
    end_wait();
    (done, longest.get())
}
