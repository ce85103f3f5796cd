//! Remembers logins by the hash of their credentials, so that clients that reconnect cost no signature and no question.

use std::collections::HashMap;

use parking_lot::Mutex;
use rookery_base::clock::UnixMillis;
use rookery_metadata::{LoginFrom, State};

use super::LoginRequest;
use crate::auth::admits::{Denied, Verified};

/// Most logins in each of the two generations.
const GENERATION: usize = 16_384;
/// Most bytes in each of the two generations.
const GENERATION_BYTES: usize = 8 << 20;
/// Roughly how many bytes a login takes besides its texts.
const OVERHEAD: usize = 256;

/// Recent logins. When the young generation is full, it becomes the old one, and the previous old one is dropped.
#[derive(Debug, Default)]
pub struct LoginMemory(Mutex<[Generation; 2]>);

#[derive(Debug, Default)]
struct Generation {
    logins: HashMap<[u8; 32], Known>,
    bytes: usize,
}

#[derive(Clone, Debug)]
struct Known {
    until: UnixMillis,
    answer: Result<Verified, Denied>,
}

impl LoginMemory {
    /// What is known about these credentials, and still true.
    pub fn recall(&self, state: &State, asked: &LoginRequest<'_>, now: UnixMillis) -> Option<Result<Verified, Denied>> {
        let hash = asked.hash();
        let known = self.0.lock().iter().find_map(|generation| generation.logins.get(&hash).cloned())?;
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
        let bytes = OVERHEAD + answer.as_ref().map_or(0, |it| it.client_id.len() + it.acl.bytes());
        let known = Known { until: until.unwrap_or(UnixMillis(u64::MAX)), answer };
        let generations = &mut *self.0.lock();
        if generations[0].logins.len() >= GENERATION || generations[0].bytes + bytes > GENERATION_BYTES {
            generations.swap(0, 1);
            generations[0] = Generation::default();
        }
        generations[0].bytes += bytes;
        generations[0].logins.insert(asked.hash(), known);
    }
}
