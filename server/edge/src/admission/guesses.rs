//! Slows down password guessing. After many wrong passwords for a user from one address, each login of that user from
//! that address waits before it is checked.
//!
//! The right password waits too. Otherwise a guesser would take a late answer as a refusal, and hang up. Logins do not
//! wait for each other, and none is refused here, so a guesser cannot lock out a device that shares its address.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use rookery_base::ids::BrokerId;
use rookery_base::quota::Permit;
use rookery_base::rate::Rate;
use rookery_broker::core::AuthRequest;

use super::Admission;
use crate::throttle::{Throttle, network};

/// The wrong passwords that cause no delay. Delays end at most `every + wait` after the last wrong password.
const WRONG: Rate = Rate { every: Duration::from_secs(30), burst: 10, wait: Duration::from_secs(60) };
/// Shorter than the time for which client libraries wait for a CONNACK.
pub(super) const DELAY: Duration = Duration::from_secs(2);

/// A user's name, and the network of the client.
type Guesser = (Arc<str>, IpAddr);

/// Recent wrong passwords.
pub(super) struct Guesses(Throttle<Guesser, BrokerId>);

impl Default for Guesses {
    fn default() -> Self {
        Self(Throttle::new(WRONG))
    }
}

impl Admission {
    /// Counts a password of an existing user that was not found to be right.
    pub(super) fn count_guess(&self, request: &AuthRequest) {
        let Some((broker, guesser)) = self.guesser(request) else { return };
        if self.guesses.0.turn(broker, guesser, self.clock.now()).is_some_and(|wait| !wait.is_zero()) {
            let address = request.from.ip();
            let user = request.user_name.as_deref();
            tracing::warn!(%broker, user, %address, "repeated wrong passwords; the user's logins from this address are delayed");
        }
    }

    /// If the login must wait for [`DELAY`], returns its place among the waiting ones. Without a free place, it does
    /// not wait.
    pub(super) fn must_wait(&self, request: &AuthRequest) -> Option<Permit> {
        if self.guesses.0.is_empty() {
            return None;
        }
        let (broker, guesser) = self.guesser(request)?;
        if !self.guesses.0.is_exceeded(broker, guesser, self.clock.now()) {
            return None;
        }
        self.waiting_place(broker, request)
    }

    fn guesser(&self, request: &AuthRequest) -> Option<(BrokerId, Guesser)> {
        let name = request.user_name.as_deref()?;
        let broker = self.broker_named(request.server_name.as_deref())?;
        Some((broker, (name.into(), network(request.from.ip()))))
    }
}
