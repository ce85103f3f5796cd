//! Remembers logins by the hash of their credentials, so that clients that reconnect cost no signature and no question.

use parking_lot::Mutex;
use rookery_base::clock::UnixMillis;
use rookery_metadata::{LoginFrom, State};

use super::LoginRequest;
use crate::auth::admits::{Denied, Verified};
use crate::auth::cache::{Cache, Entry, OVERHEAD};

/// Recent logins.
#[derive(Debug, Default)]
pub struct LoginMemory(Mutex<Cache<[u8; 32], Known>>);

#[derive(Clone, Debug)]
struct Known {
    until: UnixMillis,
    answer: Result<Verified, Denied>,
}

impl Entry for Known {
    fn bytes(&self) -> usize {
        OVERHEAD + self.answer.as_ref().map_or(0, |it| it.client_id.len() + it.acl.bytes())
    }
}

impl LoginMemory {
    /// What is known about these credentials, and still true.
    pub fn recall(&self, state: &State, asked: &LoginRequest<'_>, now: UnixMillis) -> Option<Result<Verified, Denied>> {
        let hash = asked.hash();
        let known = self.0.lock().peek(&hash).cloned()?;
        if now >= known.until {
            return None;
        }
        let verified = match known.answer {
            Ok(verified) => verified,
            denied => return Some(denied),
        };
        match verified.still_admitted(state, now) {
            Ok(()) => Some(Ok(verified)),
            // The key that signed the token is gone. It may be back in the issuer's set, or another one may fit.
            Err(Denied::UnknownKey) => None,
            // The server may allow the client again.
            Err(Denied::Expired) if matches!(asked.login.rules.from, LoginFrom::Url(_)) => None,
            Err(denied) => Some(Err(denied)),
        }
    }

    /// Remembers the answer to `asked` until a time; `None`: for good.
    pub fn remember(&self, asked: &LoginRequest<'_>, answer: Result<Verified, Denied>, until: Option<UnixMillis>) {
        let hash = asked.hash();
        let known = Known { until: until.unwrap_or(UnixMillis(u64::MAX)), answer };
        self.0.lock().insert(hash, known);
    }
}
