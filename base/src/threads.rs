//! Threads for work that the control plane must never wait for (R18). They have a lower [`priority`].

use std::ops::Deref;
use std::sync::{Arc, OnceLock};
use std::{io, thread};

use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};

use crate::priority;

/// The name of the control plane's runtime and threads.
pub(crate) const CONTROL: &str = "control";

/// A runtime whose threads start when it is first used. Dropping it ends the tasks, and is allowed inside another
/// runtime.
pub struct Threads(LazyHandle);

/// A handle of [`Threads`]. Its first use starts them.
#[derive(Clone)]
pub struct LazyHandle(Arc<Pool>);

struct Pool {
    name: &'static str,
    count: usize,
    handle: OnceLock<Handle>,
    runtime: Mutex<Option<Runtime>>,
    /// Runs the tasks if the threads cannot start, for example because no file descriptor is left.
    fallback: Option<Handle>,
}

impl Threads {
    /// `count` threads with this `name`. None of them runs yet.
    pub fn on_demand(name: &'static str, count: usize) -> Self {
        let (handle, runtime) = Default::default();
        Self(LazyHandle(Arc::new(Pool { name, count, handle, runtime, fallback: Handle::try_current().ok() })))
    }

    /// Starts `count` threads with this `name` now.
    ///
    /// # Errors
    /// The system's error.
    pub fn start(name: &'static str, count: usize) -> io::Result<Self> {
        let threads = Self::on_demand(name, count);
        let _ = threads.0.0.handle.set(threads.0.0.start()?);
        Ok(threads)
    }

    /// Starts no threads: the tasks run on the caller's runtime, and end only with it. For the simulator.
    pub fn of_caller() -> Self {
        Self(Handle::current().into())
    }

    /// The handle with which to spawn tasks. Starts the threads.
    pub fn handle(&self) -> Handle {
        Handle::clone(&self.0)
    }

    /// A handle that does not start the threads yet.
    pub fn lazy_handle(&self) -> LazyHandle {
        self.0.clone()
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        let pool = &self.0.0;
        // A handle that outlives this must not start threads that nobody would end.
        if let Some(fallback) = &pool.fallback {
            pool.handle.get_or_init(|| fallback.clone());
        }
        // A runtime must not block another runtime's thread until its tasks have ended.
        if let Some(runtime) = pool.runtime.lock().take() {
            runtime.shutdown_background();
        }
    }
}

/// Starts one thread with this `name`.
///
/// # Errors
/// The system's error.
pub fn spawn<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<thread::JoinHandle<T>> {
    thread::Builder::new().name(name.into()).spawn(|| {
        priority::lower();
        work()
    })
}

/// Starts the control plane's own runtime, whose `count` threads keep the priority of the process.
///
/// # Errors
/// The system's error.
pub fn control_plane(count: usize) -> io::Result<Runtime> {
    builder(CONTROL, count).name(CONTROL).build()
}

fn builder(name: &str, count: usize) -> Builder {
    let mut builder = Builder::new_multi_thread();
    // By default, a task that is woken runs next, so a connection writes each message by itself. At the end of the queue, it
    // writes those of all ready tasks together. With several threads, that queue would also wake a second thread.
    #[cfg(tokio_unstable)]
    if count == 1 {
        builder.disable_lifo_slot();
    }
    builder.worker_threads(count).thread_name(name).enable_all();
    builder
}

impl Pool {
    fn start(&self) -> io::Result<Handle> {
        let runtime = builder(self.name, self.count).on_thread_start(priority::lower).build()?;
        Ok(self.runtime.lock().insert(runtime).handle().clone())
    }
}

impl Deref for LazyHandle {
    type Target = Handle;

    fn deref(&self) -> &Handle {
        let pool = &self.0;
        pool.handle.get_or_init(|| {
            pool.start().unwrap_or_else(|error| {
                tracing::error!(
                    threads = pool.name, %error,
                    "cannot start threads; running threads take over, which may delay the cluster; restart this node"
                );
                pool.fallback.clone().unwrap_or_else(Handle::current)
            })
        })
    }
}

impl From<Handle> for LazyHandle {
    /// A handle of threads that run already.
    fn from(handle: Handle) -> Self {
        Self(Arc::new(Pool { name: "", count: 0, handle: handle.into(), runtime: Mutex::default(), fallback: None }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn name_of_thread(handle: &LazyHandle) -> Option<String> {
        handle.spawn(async { std::thread::current().name().map(str::to_owned) }).await.ok()?
    }

    #[tokio::test]
    async fn threads_start_when_they_are_first_used_and_end_with_their_owner() {
        let threads = Threads::on_demand("hooks", 1);
        let handle = threads.lazy_handle();
        assert!(handle.0.runtime.lock().is_none());
        assert_eq!(name_of_thread(&handle).await.as_deref(), Some("hooks"));
        let waiting = handle.spawn(std::future::pending::<()>());
        drop(threads);
        assert!(waiting.await.unwrap_err().is_cancelled());
    }

    #[tokio::test]
    async fn a_handle_without_an_owner_starts_no_threads() {
        let handle = Threads::on_demand("hooks", 1).lazy_handle();
        assert_ne!(name_of_thread(&handle).await.as_deref(), Some("hooks"));
    }
}
