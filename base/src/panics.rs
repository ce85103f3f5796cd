//! A panic ends the process of a node, unless the code that panicked runs inside [`catch`]. Otherwise the node would
//! keep reporting itself healthy after one of its tasks has died.

use std::cell::Cell;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::task::Poll;

thread_local! {
    static CATCHING: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work`, and returns its panic as an error. The caller must deal with what `work` has left half done.
///
/// # Errors
/// The panic's payload.
pub fn catch<T>(work: impl FnOnce() -> T) -> std::thread::Result<T> {
    let outer = CATCHING.replace(true);
    let result = catch_unwind(AssertUnwindSafe(work));
    CATCHING.set(outer);
    result
}

/// Like [`catch`], for the work on one request or connection: a bug that outsiders can reach must not let them end every node.
/// `None` after a panic.
pub fn catch_in<T>(work: impl Future<Output = T>) -> impl Future<Output = Option<T>> {
    // An `async fn` would hold `work` twice.
    let mut work = Box::pin(work);
    poll_fn(move |cx| catch(|| work.as_mut().poll(cx)).map_or(Poll::Ready(None), |polled| polled.map(Some)))
}

/// Whether a panic of this thread would be caught now.
pub fn is_catching() -> bool {
    CATCHING.get()
}
