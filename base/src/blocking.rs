//! Long computations and waits for files on the control plane, whose runtime may have a single thread. This work gets
//! the same [`priority`] as the threads that serve clients. Otherwise a long search could take most of their CPU time.

use std::io;
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinHandle;

use crate::priority::{self, run_low};
use crate::threads::CONTROL;

/// Runs a long computation while another thread takes over the other tasks.
pub fn run_blocking<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(|| run_low(work)),
        // Outside the multi-threaded runtime, as in a test.
        _ => work(),
    }
}

/// Runs `work` on a thread for blocking calls. A runtime with only the current thread runs it as a task, so that the
/// simulator has no second thread.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    let runtime = Handle::current();
    // A new thread inherits the caller's priority, and may later take over the runtime's tasks.
    debug_assert!(!priority::is_low() || runtime.name() != Some(CONTROL), "the control plane would lose its priority");
    match runtime.runtime_flavor() {
        RuntimeFlavor::CurrentThread => runtime.spawn(async move { work() }),
        _ => runtime.spawn_blocking(|| run_low(work)),
    }
}

/// Waits for `work`, which runs as with [`spawn_blocking`].
///
/// # Errors
/// Those of `work`, or the runtime has ended.
pub async fn blocking_io<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    spawn_blocking(work).await.map_err(io::Error::other)?
}

/// Pauses work that was started with [`spawn_blocking`]. Returns false at once if that work runs as a task, because the
/// pause would stop all others.
pub fn pause(time: Duration) -> bool {
    let has_thread = Handle::try_current().is_ok_and(|it| it.runtime_flavor() == RuntimeFlavor::MultiThread);
    if has_thread {
        std::thread::sleep(time);
    }
    has_thread
}
