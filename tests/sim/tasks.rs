//! Runs the tasks outside the nodes, such as clients and the nemesis, in true time.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;

use crate::time::Time;

#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[derive(Default)]
pub struct Tasks {
    time: Time,
    running: RefCell<FuturesUnordered<LocalBoxFuture<'static, ()>>>,
    new: RefCell<Vec<LocalBoxFuture<'static, ()>>>,
    woken: Arc<Woken>,
    timers: RefCell<BTreeMap<(Duration, u64), Waker>>,
    timers_made: Cell<u64>,
}

impl Tasks {
    pub fn new(time: Time) -> Self {
        Self { time, ..Self::default() }
    }

    pub fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.new.borrow_mut().push(Box::pin(task));
        self.woken.0.store(true, Ordering::Relaxed);
    }

    pub async fn sleep(&self, time: Duration) {
        let key = (self.time.now() + time, self.timers_made.replace(self.timers_made.get() + 1));
        poll_fn(|cx| {
            if self.time.now() >= key.0 {
                return Poll::Ready(());
            }
            self.timers.borrow_mut().insert(key, cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// The output of `work`, unless it takes longer than `limit`.
    pub async fn within<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            output = work => Some(output),
            () = self.sleep(limit) => None,
        }
    }

    /// When the next task wakes up by itself.
    pub fn next_timer(&self) -> Option<Duration> {
        self.timers.borrow().first_key_value().map(|((at, _), _)| *at)
    }

    /// Runs the tasks until all of them wait.
    pub fn run(&self) {
        let now = self.time.now();
        while let Some(timer) = self.timers.borrow_mut().first_entry().filter(|timer| timer.key().0 <= now) {
            timer.remove().wake();
        }
        while self.woken.0.swap(false, Ordering::Relaxed) {
            let (waker, mut running) = (Waker::from(self.woken.clone()), self.running.borrow_mut());
            running.extend(self.new.take());
            while let Poll::Ready(Some(())) = running.poll_next_unpin(&mut Context::from_waker(&waker)) {}
        }
    }
}
