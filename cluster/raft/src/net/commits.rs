//! Lets the news of a commit wait for the next entries.
//!
//! After each commit, openraft sends each follower a request without entries. That costs nearly as much as the request
//! with the entry, and the next request with entries has the same news.

use std::pin::pin;
use std::time::Duration;

use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use tokio::time::sleep;

/// How long a request without entries waits for one with entries.
pub(crate) const LINGER: Duration = Duration::from_millis(40);

/// The same requests, without the empty ones that another request follows within `linger()`. openraft takes the answer to
/// a later request for all earlier ones.
pub(crate) fn merged<T: Send + 'static>(
    requests: impl Stream<Item = T> + Send + Unpin + 'static,
    is_empty: fn(&T) -> bool,
    linger: impl Fn() -> Duration + Send + 'static,
) -> BoxStream<'static, T> {
    let next = move |mut requests: stream::Fuse<_>, linger: Duration| async move {
        let mut request: T = requests.next().await?;
        let mut waited = pin!(sleep(linger));
        while is_empty(&request) && !linger.is_zero() {
            tokio::select! {
                biased;
                () = &mut waited => break,
                later = requests.next() => match later {
                    Some(later) => request = later,
                    None => break,
                },
            }
        }
        Some((request, requests))
    };
    stream::unfold(requests.fuse(), move |requests| next(requests, linger())).boxed()
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    /// Sends each request after its pause in milliseconds. Returns what comes out, and when.
    #[expect(clippy::disallowed_methods, reason = "the clock of these tests is paused")]
    async fn sent(requests: &'static [(u64, &'static str)], linger: Duration) -> Vec<(u128, &'static str)> {
        let paused = |&(pause, request)| async move {
            sleep(Duration::from_millis(pause)).await;
            request
        };
        let (began, requests) = (Instant::now(), stream::iter(requests).then(paused).boxed());
        let merged = merged(requests, |request| request.starts_with("commit"), move || linger);
        merged.map(|request| (began.elapsed().as_millis(), request)).collect().await
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_goes_with_the_next_entry_or_after_a_short_wait() {
        let requests =
            &[(0, "entry 1"), (5, "commit 1"), (10, "entry 2"), (5, "commit 2"), (30, "commit 3"), (99, "entry 4")];
        assert_eq!(sent(requests, LINGER).await, [(0, "entry 1"), (15, "entry 2"), (60, "commit 3"), (149, "entry 4")]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_request_does_not_wait() {
        assert_eq!(sent(&[(0, "commit 1")], LINGER).await, [(0, "commit 1")]);
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_is_left_out_without_a_time_to_wait() {
        assert_eq!(sent(&[(0, "commit 1"), (0, "entry 2")], Duration::ZERO).await, [(0, "commit 1"), (0, "entry 2")]);
    }
}
