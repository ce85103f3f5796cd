//! Replaces weak password hashes in the background, after their users have logged in.

use std::sync::Arc;

use bytes::Bytes;
use rookery_base::ids::BrokerId;
use rookery_base::quota::{Limits, Quota};
use rookery_base::rng::SystemRng;
use rookery_base::threads::Threads;
use rookery_metadata::{AccessChange, CommandBody, Metadata, State};

use crate::auth::{GoodPasswords, PasswordHash, hash_password, password_rounds};

/// Bytes of the upgrades that wait. A user who finds no room is upgraded at a later login.
const WAITING: Limits = Limits { node: 8 << 20, ..Limits::NONE };
/// The approximate memory of a waiting upgrade without its password, in bytes.
const OVERHEAD: u64 = 1024;

pub(super) struct Upgrades {
    waiting: Quota,
    /// One upgrade for each user, because a whole fleet may log in as that user.
    users: Quota,
    /// One upgrade runs at a time, so that they take at most one core and do not crowd the metadata's log.
    running: Quota,
    thread: Threads,
    good: Arc<GoodPasswords>,
}

impl Upgrades {
    pub(super) fn new(good: Arc<GoodPasswords>) -> Self {
        Self {
            waiting: Quota::new(WAITING),
            users: Quota::new(Limits { client: 1, ..Limits::NONE }),
            running: Quota::new(Limits { node: 1, ..Limits::NONE }),
            thread: Threads::on_demand("rehash", 1),
            good,
        }
    }

    /// Starts an upgrade if the broker wants one. `password` must fit the hash that the user has in `state`.
    pub(super) fn consider(&self, metadata: &Metadata, state: &State, broker: BrokerId, name: &str, password: &[u8]) {
        let Some(old) = weak_hash(state, broker, name) else { return };
        let holder = state.holder(broker);
        let Ok(user) = self.users.try_take(holder.client(name), 1) else { return };
        let Ok(memory) = self.waiting.try_take(holder, OVERHEAD + password.len() as u64) else { return };
        let name = Arc::from(name);
        let password = Bytes::copy_from_slice(password);
        let metadata = metadata.clone();
        let running = self.running.clone();
        let good = self.good.clone();
        self.thread.handle().spawn(async move {
            let _permits = (user, memory, running.take(holder, 1).await);
            if weak_hash(&metadata.view(), broker, &name).as_ref() != Some(&old) {
                return;
            }
            let new = hash_password(&password, password_rounds(&metadata.view(), broker), &SystemRng);
            good.remember(&new, &password);
            let change = AccessChange::Rehash { name, old, new: new.into() };
            if let Err(error) = metadata.propose(CommandBody::Access(broker, change.into())).await {
                tracing::warn!(%broker, %error, "cannot store an upgraded password hash; the user's next login tries again");
            }
        });
    }
}

/// The user's hash, if it is to be replaced.
fn weak_hash(state: &State, broker: BrokerId, name: &str) -> Option<Arc<str>> {
    if !state.access_rules(broker).upgrades_hashes {
        return None;
    }
    let hash = state.user(broker, name)?.hash.as_ref()?;
    PasswordHash::parse(hash).ok()?.is_weaker_than(password_rounds(state, broker)).then(|| hash.clone())
}
