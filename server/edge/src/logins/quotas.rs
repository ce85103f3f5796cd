//! Bounds the clients that wait for servers outside the cluster. A hanging server therefore delays only its broker's
//! clients. Many hanging servers delay only the brokers of their namespace.

use std::time::Duration;

use rookery_base::quota::{Holder, Limits, Permit, Quota};

/// How long a client may wait until the server is asked.
pub const TURN: Duration = Duration::from_secs(30);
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
        Self { waiting: Quota::new(WAITING.at_most(queue_kib)), requests: Quota::new(REQUESTS) }
    }

    /// Lets a client of `broker` wait; `None` if too many do.
    pub fn enter(&self, broker: Holder, kib: u64) -> Option<Waiting> {
        Some(Waiting { broker, requests: self.requests.clone(), _permit: self.waiting.try_take(broker, kib).ok()? })
    }
}

impl Waiting {
    /// Waits until the server may be asked for this client. `None` if that takes too long.
    pub async fn turn(&self) -> Option<Permit> {
        tokio::time::timeout(TURN, self.requests.take(self.broker, 1)).await.ok()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use rookery_base::ids::{AccountId, BrokerId, NamespaceId};

    use super::*;

    #[tokio::test]
    async fn the_hanging_servers_of_a_namespace_leave_requests_for_the_other_namespaces_of_its_account() {
        let quotas = LoginQuotas::new(u64::MAX);
        let fill = |namespace, broker| {
            let broker = Holder::namespace(AccountId(1), NamespaceId(namespace)).broker(BrokerId(broker));
            let waiting: Vec<Waiting> = std::iter::from_fn(|| quotas.enter(broker, 16)).collect();
            let turns: Vec<Permit> = waiting.iter().filter_map(|client| client.turn().now_or_never()?).collect();
            (waiting, turns)
        };
        let hanging: Vec<_> = (0..100).map(|broker| fill(1, broker)).collect();
        assert_eq!((hanging[99].0.len(), hanging[99].1.len()), (0, 0));
        let (waiting, turns) = fill(2, 100);
        assert_eq!((16 * waiting.len() as u64, turns.len() as u64), (WAITING.broker, REQUESTS.broker));
    }
}
