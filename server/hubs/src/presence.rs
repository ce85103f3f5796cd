//! Cancels the admission of a client that has disconnected, so that it does not delay other clients.

use rookery_broker::mqtt::codec::ReasonCode;
use rookery_edge::local::Refused;
use tokio::sync::watch;

/// Whoever watches the client's connection drops this when the client leaves.
pub(super) type Present = watch::Sender<()>;

/// Whether a client still waits for its admission.
pub(super) struct Presence(watch::Receiver<()>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the client has left before it was admitted")]
pub(super) struct Left;

impl From<Left> for Refused {
    fn from(left: Left) -> Self {
        Self::with(ReasonCode::SERVER_UNAVAILABLE, left.to_string())
    }
}

impl Presence {
    pub fn new() -> (Present, Self) {
        let (present, presence) = watch::channel(());
        (present, Self(presence))
    }

    /// Drops `wait` when the client leaves, unless its result is ready. Does not start it if the client has left.
    pub async fn unless_left<T>(&self, wait: impl Future<Output = T>) -> Result<T, Left> {
        let mut presence = self.0.clone();
        presence.has_changed().map_err(|_| Left)?;
        tokio::select! {
            biased;
            result = wait => Ok(result),
            _ = presence.changed() => Err(Left),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn leaving_ends_a_wait_but_loses_no_result() {
        let (present, presence) = Presence::new();
        let ((slow, first), (fast, second)) = (oneshot::channel::<()>(), oneshot::channel());
        let mut waits = [first, second].map(|wait| Box::pin(presence.unless_left(wait)));
        assert!(waits.iter_mut().all(|wait| wait.now_or_never().is_none()));
        fast.send(()).unwrap();
        drop(present);
        assert_eq!(waits.each_mut().map(|wait| wait.now_or_never()), [Some(Err(Left)), Some(Ok(Ok(())))]);
        assert!(slow.is_closed());
        assert_eq!(presence.unless_left(async {}).now_or_never(), Some(Err(Left)));
    }
}
