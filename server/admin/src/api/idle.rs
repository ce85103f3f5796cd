//! Keeps a connection open whose answer goes on for a long time.

use std::sync::Arc;

use tokio::sync::Notify;

/// The server closes the connection of a request if this is not reset for a while.
#[derive(Clone, Debug)]
pub struct IdleTimer(pub(super) Arc<Notify>);

impl IdleTimer {
    /// The client has taken a part of the answer.
    pub fn reset(&self) {
        self.0.notify_one();
    }
}
