//! Slows down password guessing. After many different wrong passwords from one [`Source`], its logins take turns, and each
//! new wrong password keeps its turn for [`PAUSE`]. So more connections get no more guesses.
//!
//! The right password needs a turn too. Otherwise a guesser would take a late answer as a refusal, and hang up. A client
//! that has logged in before is a source of its own and is always checked, so a guesser at its address cannot lock it out.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::clock::Moment;
use rookery_base::ids::BrokerId;
use rookery_base::limits::CHECK_DEADLINE;
use rookery_base::quota::{Holder, Limits, Quota};
use rookery_base::rate::Rate;
use rookery_broker::core::AuthRequest;
use tokio::time::{sleep, timeout};

use crate::auth::Denied;
use crate::auth::cache::{Cache, Entry};
use crate::logins::TURN;
use crate::throttle::{Throttle, network};

/// The wrong passwords that cause no delay. Turns end at most `every + wait` after the last wrong password.
const WRONG: Rate = Rate { every: Duration::from_secs(30), burst: 10, wait: Duration::from_secs(60) };
const PAUSE: Duration = Duration::from_secs(1);
/// The longest wait for a turn. It is shorter than the time for which client libraries wait for a CONNACK.
const PATIENCE: Duration = Duration::from_secs(5);

const _: () = assert!(PATIENCE.as_secs() + TURN.as_secs() + PAUSE.as_secs() < CHECK_DEADLINE.as_secs());

/// The key for counting wrong passwords: a user and a network. A client that has logged in before has its own key.
#[derive(Clone, Copy)]
pub(super) struct Source {
    broker: BrokerId,
    key: u64,
    /// The key of this login's client, once it is known.
    client: u64,
}

impl Source {
    fn is_known_client(self) -> bool {
        self.key == self.client
    }
}

/// Recent wrong passwords.
pub(super) struct Guesses {
    wrong: Throttle<u64, BrokerId>,
    /// The clients that have shown the right password.
    known: Mutex<Cache<u64, Seen>>,
    /// The passwords that were counted. Devices that repeat an outdated password are not guessing.
    counted: Mutex<Cache<u64, Seen>>,
    turns: Quota,
}

#[derive(Clone)]
struct Seen;

impl Entry for Seen {
    const GENERATION: usize = 200_000;

    fn bytes(&self) -> usize {
        size_of::<u64>()
    }
}

impl Default for Guesses {
    fn default() -> Self {
        Self {
            wrong: Throttle::new(WRONG),
            known: Mutex::default(),
            counted: Mutex::default(),
            turns: Quota::new(Limits { client: 1, ..Limits::NONE }),
        }
    }
}

impl Guesses {
    /// `hash` is the user's stored hash. So nobody stays known by an earlier password, and outsiders cannot compute keys.
    pub(super) fn source(&self, broker: BrokerId, hash: &str, request: &AuthRequest) -> Source {
        let shared = digest((broker, &request.user_name, hash, network(request.from.ip())));
        let client = digest((shared, &request.client_id));
        let is_known = self.known.lock().get(&client).is_some();
        Source { broker, key: if is_known { client } else { shared }, client }
    }

    /// The login has the right password.
    pub(super) fn trust(&self, source: Source, request: &AuthRequest) {
        if !source.is_known_client() && !request.client_id.is_empty() {
            self.known.lock().insert(source.client, Seen);
        }
    }

    /// Counts a password that is not known to be right. Returns false if the source has tried it before.
    pub(super) fn count(&self, source: Source, request: &AuthRequest, now: Moment) -> bool {
        let guess = digest((source.key, &request.password));
        {
            let mut counted = self.counted.lock();
            if counted.get(&guess).is_some() {
                return false;
            }
            counted.insert(guess, Seen);
        }
        if self.wrong.turn(source.broker, source.key, now).is_some_and(|wait| !wait.is_zero()) {
            let address = request.from.ip();
            let user = request.user_name.as_deref();
            tracing::warn!(broker = %source.broker, user, %address, "repeated wrong passwords; the user's logins from this address are delayed");
        }
        true
    }

    pub(super) fn needs_turn(&self, source: Source, now: Moment) -> bool {
        self.wrong.is_exceeded(source.broker, source.key, now)
    }

    /// Runs the `check` of a password, in its turn if it needs one.
    pub(super) async fn pace(
        &self,
        source: Source,
        request: &AuthRequest,
        now: Moment,
        check: impl Future<Output = Result<(), Denied>>,
    ) -> Result<(), Denied> {
        let needs_turn = self.needs_turn(source, now);
        let holder = Holder::NODE.broker(source.broker).client(&source.key);
        let turn = if needs_turn { timeout(PATIENCE, self.turns.take(holder, 1)).await.ok() } else { None };
        if needs_turn && turn.is_none() && !source.is_known_client() {
            return Err(Denied::Throttled);
        }
        if request.is_abandoned() {
            return Err(Denied::Busy);
        }
        let verdict = check.await;
        if verdict.is_err() && self.count(source, request, now) && turn.is_some() {
            sleep(PAUSE).await;
        }
        verdict
    }
}

pub(super) fn digest(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;
    use crate::admission::checks::tests::request;

    const RIGHT: usize = 0;
    const REFUSED: Result<(), Denied> = Err(Denied::User("wrong"));

    async fn log_in(guesses: &Guesses, client: &str, password: usize) -> Result<(), Denied> {
        let request = AuthRequest { client_id: client.into(), ..request(password) };
        let source = guesses.source(BrokerId(1), "hash", &request);
        let check = async { if password == RIGHT { Ok(()) } else { REFUSED } };
        guesses.pace(source, &request, Moment::default(), check).await.map(|()| guesses.trust(source, &request))
    }

    #[tokio::test(start_paused = true)]
    async fn more_connections_get_no_more_guesses() {
        let guesses = Guesses::default();
        let verdicts = join_all((1..500).map(async |n| log_in(&guesses, &n.to_string(), n).await)).await;
        let checked = verdicts.iter().filter(|it| **it == REFUSED).count();
        assert!((15..=16).contains(&checked), "{checked}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_known_client_gets_in_whatever_id_the_guesser_has() {
        for id in ["guesser", "device"] {
            let guesses = Guesses::default();
            log_in(&guesses, "device", RIGHT).await.unwrap();
            let logins = (1..30).map(|n| (id, n)).chain([("device", RIGHT)]);
            let verdicts = join_all(logins.map(|(id, password)| log_in(&guesses, id, password))).await;
            assert_eq!(verdicts.last(), Some(&Ok(())), "{id}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn devices_with_outdated_passwords_keep_no_other_out() {
        let guesses = Guesses::default();
        let verdicts = join_all((0..260).map(async |n| log_in(&guesses, &n.to_string(), n % 13).await)).await;
        assert!(!verdicts.contains(&Err(Denied::Throttled)));
    }
}
