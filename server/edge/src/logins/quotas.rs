//! Bounds the clients that wait for servers outside the cluster. A hanging server therefore delays only its broker's
//! clients. Many hanging servers delay only the brokers of their namespace.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use rookery_base::quota::{Holder, Limits, Permit, Quota};
use tokio::time::{interval, timeout};

/// How long a client may wait until the server is asked.
pub const TURN: Duration = Duration::from_secs(30);
/// How often a waiting client is checked for having left.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// KiB of the credentials that wait. A usual client counts as one.
const WAITING: Limits = Limits { node: 65_536, account: 32_768, broker: 4096, ..Limits::NONE };
/// Clients for which a server is asked at a time.
const REQUESTS: Limits = Limits { node: 256, account: 128, broker: 16, ..Limits::NONE };

/// The clients that wait, and the requests for them.
#[derive(Debug)]
pub struct LoginQuotas {
    waiting: Quota,
    requests: Quota,
}

/// A client that waits.
#[derive(Debug)]
pub struct Waiting {
    broker: Holder,
    requests: Quota,
    _permit: Permit,
}

impl LoginQuotas {
    /// The waiting credentials take at most `queue_kib`.
    pub fn new(queue_kib: u64) -> Self {
        Self { waiting: Quota::new(WAITING.at_most(queue_kib)), requests: Quota::with_impatience(REQUESTS) }
    }

    /// Lets a client of `broker` wait; `None` if too many do.
    pub fn enter(&self, broker: Holder, kib: u64) -> Option<Waiting> {
        Some(Waiting { broker, requests: self.requests.clone(), _permit: self.waiting.try_take(broker, kib).ok()? })
    }
}

impl Waiting {
    /// Waits until the server may be asked for this client. `None` if that takes too long, or the client has left.
    pub async fn turn(&self, has_left: impl Fn() -> bool) -> Option<Permit> {
        let mut looks = interval(LOOK_EVERY);
        // This also looks when the turn has come, so that the quota learns of a client that has just left.
        let left = poll_fn(|cx| {
            while looks.poll_tick(cx).is_ready() {}
            if has_left() { Poll::Ready(()) } else { Poll::Pending }
        });
        tokio::select! {
            biased;
            () = left => None,
            permit = timeout(TURN, self.requests.take(self.broker, 1)) => permit.ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use futures_util::future::join_all;
    use rookery_base::ids::{AccountId, BrokerId, NamespaceId};
    use tokio::task::unconstrained;
    use tokio::time::sleep;

    use super::*;

    /// The server answers 80 clients a second. Five times as many come, and each waits for 4.5 s.
    #[tokio::test(start_paused = true)]
    async fn r21_the_server_is_asked_for_clients_that_will_still_be_there() {
        let quotas = LoginQuotas::new(u64::MAX);
        let client = async |number: u32| {
            sleep(Duration::from_micros(2500) * number).await;
            let deadline = sleep(Duration::from_millis(4500)).deadline();
            let has_left = || deadline.elapsed() > Duration::ZERO;
            let waiting = quotas.enter(Holder::NODE.broker(BrokerId(1)), 1).expect("those who left take no room");
            let _turn = waiting.turn(has_left).await?;
            sleep(Duration::from_millis(200)).await;
            (!has_left()).then_some(())
        };
        let served = unconstrained(join_all((0..20 * 400).map(client))).await.into_iter().flatten().count();
        assert!(served >= 20 * 80 * 9 / 10, "{served}");
    }

    #[tokio::test]
    async fn the_hanging_servers_of_a_namespace_leave_requests_for_the_other_namespaces_of_its_account() {
        let quotas = LoginQuotas::new(u64::MAX);
        let fill = |namespace, broker| {
            let broker = Holder::namespace(AccountId(1), NamespaceId(namespace)).broker(BrokerId(broker));
            let waiting: Vec<Waiting> = std::iter::from_fn(|| quotas.enter(broker, 16)).collect();
            let turns: Vec<Permit> =
                waiting.iter().filter_map(|client| client.turn(|| false).now_or_never()?).collect();
            (waiting, turns)
        };
        let hanging: Vec<_> = (0..100).map(|broker| fill(1, broker)).collect();
        assert_eq!((hanging[99].0.len(), hanging[99].1.len()), (0, 0));
        let (waiting, turns) = fill(2, 100);
        assert_eq!((16 * waiting.len() as u64, turns.len() as u64), (WAITING.broker, REQUESTS.broker));
    }
}
