//! Fetches the key sets of issuers, and stores them in the metadata when they have changed.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rookery_base::backoff::Backoff;
use rookery_base::clock::{Moment, SharedClock};
use rookery_base::consensus::SharedConsensus;
use rookery_base::ids::BrokerId;
use rookery_metadata::{CommandBody, LoginFrom, LoginKey, Metadata, Outcome, RulesChange, State};
use tokio::sync::Mutex as AsyncMutex;

use super::refresh::refresh_regularly;
use crate::auth::login_keys;
use crate::outbound::{Method, Outbound, Request};

/// A token with an unknown key makes a node fetch the set of its broker. These are the pauses while such tokens keep coming.
const AGAIN: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(15));
/// After this time without one, the pauses are short again.
const QUIET: Duration = Duration::from_secs(30);
/// Time limit for one.
const ANSWER: Duration = Duration::from_secs(5);
/// Largest key set, bytes.
const MOST: usize = 256 << 10;

/// Fetches the keys at `url`.
///
/// # Errors
/// Why there are none.
pub async fn fetch_keys(outbound: &Outbound, url: &str) -> Result<Vec<LoginKey>, String> {
    let headers = vec![("accept".to_owned(), "application/json".to_owned())];
    let (method, body) = (Method::GET, Bytes::new());
    let request = Request { url: url.to_owned(), method, headers, body, timeout: ANSWER, most: MOST, holder: None };
    let answer = outbound.send(request).await.map_err(|error| error.to_string())?;
    if answer.status != 200 {
        return Err(format!("the server responded with status {}", answer.status));
    }
    let text = std::str::from_utf8(&answer.body).map_err(|_| "the key set is not text".to_owned())?;
    login_keys(text).map_err(|why| format!("the key set cannot be used: {why}"))
}

/// Keeps the key sets of all brokers fresh.
pub struct KeySets {
    outbound: Arc<Outbound>,
    metadata: Metadata,
    clock: SharedClock,
    /// When the set of a broker was last fetched because of an unknown key.
    fetched: Mutex<HashMap<BrokerId, Arc<AsyncMutex<Option<Fetch>>>>>,
}

#[derive(Clone, Copy)]
struct Fetch {
    began: Moment,
    in_a_row: u32,
}

impl KeySets {
    /// Nothing has been fetched yet.
    pub fn new(outbound: Arc<Outbound>, metadata: Metadata, clock: SharedClock) -> Self {
        Self { outbound, metadata, clock, fetched: Mutex::default() }
    }

    /// Fetches the set of `broker` because a token has an unknown key. Many clients share one request, which begins
    /// after they came. Returns when this node has the new keys.
    pub async fn find_new_key(&self, broker: BrokerId) {
        let came = self.clock.now();
        let last = {
            let mut fetched = self.fetched.lock();
            let view = self.metadata.view();
            fetched.retain(|broker, _| view.login(*broker).is_some());
            fetched.entry(broker).or_default().clone()
        };
        let mut last = last.lock().await;
        if last.is_none_or(|it| it.began < came) {
            let recent = last.filter(|it| came.since(it.began) < QUIET);
            let due = recent.map_or(came, |it| it.began + AGAIN.after(it.in_a_row));
            tokio::time::sleep(due.since(self.clock.now())).await;
            *last =
                Some(Fetch { began: self.clock.now(), in_a_row: recent.map_or(1, |it| it.in_a_row.saturating_add(1)) });
            self.refresh(broker).await;
        }
    }

    /// Fetches all sets regularly, while this node leads the metadata. Each namespace has a task that fetches the
    /// namespace's sets in sequence. So URLs that do not answer delay only their own namespace.
    pub async fn keep_fresh(self: Arc<Self>, consensus: SharedConsensus) {
        // At most one task for each namespace. They end when this future is dropped.
        let has_url = |state: &State, broker| {
            state
                .login(broker)
                .is_some_and(|it| matches!(&it.rules.from, LoginFrom::Tokens(rules) if rules.url.is_some()))
        };
        let refresh = |broker| {
            let sets = self.clone();
            async move { sets.refresh(broker).await }
        };
        refresh_regularly(&self.metadata, consensus, has_url, refresh).await;
    }

    async fn refresh(&self, broker: BrokerId) {
        let Some(login) = self.metadata.view().login(broker).cloned() else { return };
        let LoginFrom::Tokens(rules) = &login.rules.from else { return };
        let Some(url) = &rules.url else { return };
        let keys = match fetch_keys(&self.outbound, url).await {
            Ok(keys) => keys,
            Err(why) => {
                return tracing::warn!(%broker, %why, "cannot fetch a broker's JWT key set (JWKS); the last one stays");
            }
        };
        if same_keys(&keys, &rules.keys) {
            return;
        }
        let count = keys.len();
        let change = RulesChange::SetLoginKeys { broker, url: url.clone(), keys };
        match self.metadata.propose(CommandBody::Rules(change)).await {
            Ok((_, Outcome::Refused(why))) => tracing::warn!(%broker, %why, "the new key set of a broker is refused"),
            Ok((index, _)) => {
                tracing::info!(%broker, keys = count, "a broker's JWT key set (JWKS) has changed");
                let _ = self.metadata.wait_applied(index).await;
            }
            Err(error) => tracing::warn!(%broker, %error, "the new key set of a broker is not stored yet"),
        }
    }
}

/// Whether both sets have the same keys, in any order.
fn same_keys(one: &[LoginKey], other: &[LoginKey]) -> bool {
    one.iter().all(|key| other.contains(key)) && other.iter().all(|key| one.contains(key))
}

#[cfg(test)]
mod tests {
    use rookery_metadata::LoginAlgorithm;

    use super::*;

    #[test]
    fn the_order_of_keys_does_not_matter() {
        let (algorithm, exponent) = (LoginAlgorithm::EdDsa, Bytes::new());
        let key = |id: &&str| LoginKey {
            id: (*id).to_owned(),
            algorithm,
            public: Bytes::from_static(&[1; 32]),
            exponent: exponent.clone(),
        };
        let same = |one: &[&str], other: &[&str]| {
            let [one, other] = [one, other].map(|ids| ids.iter().map(key).collect::<Vec<_>>());
            same_keys(&one, &other)
        };
        assert!(same(&["a", "b"], &["b", "a"]) && same(&[], &[]));
        assert!(!same(&["a", "a"], &["a", "b"]) && !same(&["a", "b"], &["a", "a"]) && !same(&[], &["a"]));
    }
}
