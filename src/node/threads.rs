//! Threads besides those of the control plane, so that the control plane never waits for their work (R18). They sleep
//! while there is nothing to do.

use std::io;

use tokio::net::TcpListener;
use tokio::runtime::{Handle, Runtime};

/// Threads for TLS handshakes and checks of tokens.
const HANDSHAKE_THREADS: usize = 2;
/// Threads that write and sign requests to hooks, and read the answers.
const HOOK_THREADS: usize = 2;
/// Threads that run push subscriptions, and write and sign their requests.
const PUSH_THREADS: usize = 2;
/// Threads that serve the port of the REST API, with the streams of messages over HTTP.
const REST_THREADS: usize = 2;

/// A runtime that may be dropped on a thread of another runtime.
pub struct Threads(Option<Runtime>);

impl Threads {
    /// The thread that forwards publishes between nodes.
    pub fn data() -> io::Result<Self> {
        Self::start("data", 1)
    }

    /// The threads that do the work for a client before a worker serves it.
    pub fn handshakes() -> io::Result<Self> {
        Self::start("handshakes", HANDSHAKE_THREADS)
    }

    /// The threads that ask on-publish hooks.
    pub fn hooks() -> io::Result<Self> {
        Self::start("hooks", HOOK_THREADS)
    }

    /// The threads that run push subscriptions.
    pub fn pushes() -> io::Result<Self> {
        Self::start("pushes", PUSH_THREADS)
    }

    /// The thread that delivers the logs of ingests.
    pub fn ingests() -> io::Result<Self> {
        Self::start("ingests", 1)
    }

    /// The threads that serve the clients of hubs: as many as there are `workers`, since each message passes both.
    pub fn hubs(workers: usize) -> io::Result<Self> {
        Self::start("hubs", workers.max(1))
    }

    /// The threads that answer HTTP requests.
    pub fn rest() -> io::Result<Self> {
        Self::start("rest", REST_THREADS)
    }

    /// Moves a port to these threads: its connections wake no others.
    pub fn adopt(&self, port: TcpListener) -> io::Result<TcpListener> {
        let (port, handle) = (port.into_std()?, self.handle());
        let _inside = handle.enter();
        TcpListener::from_std(port)
    }

    fn start(name: &str, count: usize) -> io::Result<Self> {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        builder.worker_threads(count).thread_name(name).enable_all().build().map(|runtime| Self(Some(runtime)))
    }

    /// The handle with which to spawn tasks on these threads.
    pub fn handle(&self) -> Handle {
        // Only `drop` takes the runtime.
        self.0.as_ref().map_or_else(Handle::current, |runtime| runtime.handle().clone())
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        // A runtime must not block another runtime's thread until its tasks have ended.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    #[test]
    fn a_port_needs_only_the_threads_that_serve_it() {
        let threads = Threads::rest().unwrap();
        let other = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let port = threads.adopt(other.block_on(TcpListener::bind("127.0.0.1:0")).unwrap()).unwrap();
        drop(other);
        let at = port.local_addr().unwrap();
        let (accepted, connected) =
            threads.handle().block_on(async { tokio::join!(port.accept(), TcpStream::connect(at)) });
        assert!(accepted.is_ok() && connected.is_ok(), "{accepted:?} {connected:?}");
    }
}
