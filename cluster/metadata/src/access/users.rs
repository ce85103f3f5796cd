//! Users: a name and a password that an administrator has chosen, for any client ID.

use std::ops::Bound;
use std::sync::Arc;

use rookery_base::ids::BrokerId;
use rookery_base::topics::TopicRules;
use serde::{Deserialize, Serialize};

use super::{BrokerAccess, check_topics};
use crate::outcome::Refused;
use crate::shares::SharedLimit;
use crate::state::State;

/// Most users of one broker.
const MAX_USERS: usize = 250_000;
/// Longest name of a user, bytes.
const MAX_NAME_BYTES: usize = 256;
/// Longest hash of a password, bytes.
const MAX_HASH_BYTES: usize = 512;
/// Every node keeps all users in memory, and they are part of each snapshot.
pub(super) const SHARED: SharedLimit = SharedLimit { what: "bytes of users", account: usize::MAX, cluster: 192 << 20 };

/// A user of a broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// The hash of its password, with algorithm and salt. `None`: it can log in only with a certificate.
    pub hash: Option<Arc<str>>,
    /// Its own topics.
    pub topics: Option<Arc<TopicRules>>,
}

impl User {
    /// Refuses what no user can have.
    pub fn check(&self, name: &str) -> Result<(), Refused> {
        if !(1..=MAX_NAME_BYTES).contains(&name.len()) || name.chars().any(char::is_control) {
            return Err(Refused::invalid(format!(
                "a user name has 1 to {MAX_NAME_BYTES} bytes, and no control characters"
            )));
        }
        if self.hash.as_ref().is_some_and(|hash| hash.len() > MAX_HASH_BYTES) {
            return Err(Refused::invalid(format!("the hash of a password has at most {MAX_HASH_BYTES} bytes")));
        }
        self.topics.as_deref().map_or(Ok(()), check_topics)
    }

    /// Roughly the memory that it takes. Its encoding is smaller.
    pub fn bytes(&self, name: &str) -> usize {
        let filters = self.topics.iter().flat_map(|it| it.filters()).map(String::as_str);
        [name, self.hash.as_deref().unwrap_or_default()].into_iter().chain(filters).map(|text| 32 + text.len()).sum()
    }
}

impl BrokerAccess {
    pub(super) fn existing_user(&self, name: &str) -> Result<&User, Refused> {
        self.users
            .get(name)
            .map(|(user, _)| user)
            .ok_or_else(|| Refused::not_found(format!("the broker has no user {name:?}")))
    }

    /// Returns whether a connected client may have lost a right.
    pub(super) fn put_user(&mut self, name: Arc<str>, user: User) -> Result<bool, Refused> {
        user.check(&name)?;
        if self.users.get(&name).is_some_and(|(old, _)| *old == user) {
            return Ok(false);
        }
        let old = self.users.insert(name.clone(), (user.clone(), self.changes));
        if self.users.len() > MAX_USERS {
            return Err(Refused::limit(format!("a broker has at most {MAX_USERS} users: delete some first")));
        }
        let freed = old.as_ref().map_or(0, |(old, _)| old.bytes(&name));
        self.user_bytes = self.user_bytes.saturating_add(user.bytes(&name)).saturating_sub(freed);
        Ok(old.is_some() || self.rules.certificates_are_users)
    }

    pub(super) fn delete_user(&mut self, name: &str) -> Result<(), Refused> {
        self.user_bytes = self.user_bytes.saturating_sub(self.existing_user(name)?.bytes(name));
        self.users.remove(name);
        Ok(())
    }
}

impl State {
    /// The user with this name.
    pub fn user(&self, broker: BrokerId, name: &str) -> Option<&User> {
        self.access.get(&broker)?.users.get(name).map(|(user, _)| user)
    }

    /// The number of the last change of this user, or of the rules for all users.
    pub fn user_version(&self, broker: BrokerId, name: &str) -> Option<u64> {
        let access = self.access.get(&broker)?;
        Some(access.users.get(name)?.1.max(access.versions.users))
    }

    /// How many users a broker has.
    pub fn user_count(&self, broker: BrokerId) -> usize {
        self.access.get(&broker).map_or(0, |it| it.users.len())
    }

    /// The users whose names follow `name`, sorted.
    pub fn users_after<'a>(
        &'a self,
        broker: BrokerId,
        name: &'a str,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a User)> {
        let following = (Bound::Excluded(name), Bound::Unbounded);
        self.access
            .get(&broker)
            .into_iter()
            .flat_map(move |it| it.users.range::<_, str>(following))
            .map(|(name, (user, _))| (name, user))
    }
}
