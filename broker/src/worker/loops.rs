//! A worker's own tasks: flushing, ticking and stopping.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_cluster::clock::Moment;

use super::mail::sweep;
use super::{Input, PROGRESS_EVERY, Shared, Stats};
use crate::mailbox::{Mail, Stop};

/// How often a worker's counters are published.
const STATS_EVERY: Duration = Duration::from_millis(500);

/// Sends the collected messages to other workers and nodes.
pub(super) async fn flusher(shared: Rc<Shared>) {
    std::future::poll_fn(|cx| {
        *shared.flusher.borrow_mut() = Some(cx.waker().clone());
        if shared.flush_due.replace(false) {
            shared.flush();
        }
        std::task::Poll::<()>::Pending
    })
    .await;
}

/// Sends ticks to the core, and publishes its counters. The worker's runtime was made at `made`.
pub(super) async fn ticker(shared: Rc<Shared>, stats: Arc<Mutex<(Stats, usize)>>, made: Moment) {
    let mut published = shared.config.clock.now();
    loop {
        shared.config.progress.fetch_add(1, Ordering::Relaxed);
        shared.step(Input::Tick);
        shared.flush();
        let now = shared.config.clock.now();
        if now.since(published) >= STATS_EVERY {
            published = now;
            let core = shared.core.borrow();
            *stats.lock() = (core.stats.clone(), core.connections());
        }
        let due = shared.core.borrow().next_wakeup().min(now + PROGRESS_EVERY).lazily_since(made);
        tokio::time::sleep(due.since(now).max(Duration::from_millis(1))).await;
    }
}

/// How long a stopping worker waits until its clients' sockets are closed.
const DRAIN: Duration = Duration::from_secs(2);

/// Approximate bytes of sessions that are handed over at one time.
pub(super) const SAVE_BYTES: usize = 4 << 20;

/// Waits until the sockets of a stopping worker are closed, then hands over the sessions that it keeps. Until then, the
/// worker still accepts messages for these sessions.
pub(super) async fn wind_down(shared: &Rc<Shared>, mail: &mut Vec<Mail>, Stop { reason, save }: Stop) {
    let all_closed = async {
        while shared.core.borrow().connections() > 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let all_closed = tokio::time::timeout(DRAIN, all_closed);
    tokio::pin!(all_closed);
    let mailbox = shared.mailbox();
    loop {
        tokio::select! {
            closed = &mut all_closed => {
                if closed.is_err() {
                    tracing::warn!("some connections did not close in time");
                }
                break;
            }
            () = mailbox.collect(mail) => {
                sweep(shared, mail);
                shared.step(Input::CloseAll { reason });
            }
        }
    }
    let Some(save) = save else { return };
    let mut after = None;
    loop {
        let part = shared.core.borrow().save(after.as_ref(), SAVE_BYTES);
        let Some(last) = part.last() else { return };
        after = Some((last.broker, last.client.clone()));
        save(part);
    }
}
