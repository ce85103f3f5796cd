//! Users: a name and a password that an administrator has chosen, for any client ID.

use std::ops::Bound;
use std::sync::Arc;

use rookery_base::ids::BrokerId;
use rookery_base::level::Level;
use rookery_base::topics::TopicRules;
use serde::{Deserialize, Serialize};

use super::{BrokerAccess, check_topics};
use crate::outcome::Refused;
use crate::shares::SharedLimit;
use crate::state::State;

/// Most users of one broker.
pub const MAX_USERS: usize = 250_000;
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
    /// Only its name is left, so that its certificates are refused. They would otherwise get the topics of all users.
    pub(crate) is_deleted: bool,
}

impl User {
    /// A user with this hash and these topics.
    pub fn new(hash: Option<Arc<str>>, topics: Option<Arc<TopicRules>>) -> Self {
        Self { hash, topics, is_deleted: false }
    }

    /// Refuses what no user can have.
    pub fn check(&self, name: &str) -> Result<(), Refused> {
        self.check_at(name, Level::LATEST)
    }

    fn check_at(&self, name: &str, level: Level) -> Result<(), Refused> {
        if !(1..=MAX_NAME_BYTES).contains(&name.len()) || name.chars().any(char::is_control) {
            return Err(Refused::invalid(format!(
                "a user name has 1 to {MAX_NAME_BYTES} bytes, and no control characters"
            )));
        }
        if self.hash.as_ref().is_some_and(|hash| hash.len() > MAX_HASH_BYTES) {
            return Err(Refused::invalid(format!("the hash of a password has at most {MAX_HASH_BYTES} bytes")));
        }
        self.topics.as_deref().map_or(Ok(()), |topics| check_topics(topics, level))
    }

    /// Roughly the memory that it takes. Its encoding is smaller.
    pub fn bytes(&self, name: &str) -> usize {
        let filters = self.topics.iter().flat_map(|it| it.filters()).map(String::as_str);
        [name, self.hash.as_deref().unwrap_or_default()].into_iter().chain(filters).map(|text| 32 + text.len()).sum()
    }
}

impl BrokerAccess {
    pub(super) fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name).map(|(user, _)| user).filter(|user| !user.is_deleted)
    }

    fn user_count(&self) -> usize {
        self.users.len() - self.deleted_users
    }

    /// The users whose names follow `name`, including deleted ones.
    pub(super) fn all_after<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a Arc<str>, &'a User)> {
        self.users.range::<_, str>((Bound::Excluded(name), Bound::Unbounded)).map(|(name, (user, _))| (name, user))
    }

    pub(super) fn existing_user(&self, name: &str) -> Result<&User, Refused> {
        self.user(name).ok_or_else(|| Refused::not_found(format!("the broker has no user {name:?}")))
    }

    /// Returns whether a connected client may have lost a right.
    pub(super) fn put_user(&mut self, name: Arc<str>, user: User, level: Level) -> Result<bool, Refused> {
        user.check_at(&name, level)?;
        if self.users.get(&name).is_some_and(|(old, _)| *old == user) {
            return Ok(false);
        }
        let old = self.users.insert(name.clone(), (user.clone(), self.changes));
        self.deleted_users += usize::from(user.is_deleted);
        self.deleted_users -= usize::from(old.as_ref().is_some_and(|(old, _)| old.is_deleted));
        if self.user_count() > MAX_USERS {
            return Err(Refused::limit(format!("a broker has at most {MAX_USERS} users: delete some first")));
        }
        let freed = old.as_ref().map_or(0, |(old, _)| old.bytes(&name));
        self.user_bytes = self.user_bytes.saturating_add(user.bytes(&name)).saturating_sub(freed);
        Ok(old.is_some() || self.rules.certificates_are_users)
    }

    pub(super) fn rehash(&mut self, name: &str, old: &str, new: Arc<str>) -> Result<(), Refused> {
        User::new(Some(new.clone()), None).check(name)?;
        let Some((user, _)) = self.users.get_mut(name).filter(|(user, _)| user.hash.as_deref() == Some(old)) else {
            return Err(Refused::precondition("the user's hash was changed meanwhile"));
        };
        self.user_bytes = self.user_bytes.saturating_add(new.len()).saturating_sub(old.len());
        user.hash = Some(new);
        Ok(())
    }

    pub(super) fn delete_user(&mut self, name: Arc<str>, level: Level) -> Result<(), Refused> {
        self.existing_user(&name)?;
        if self.rules.certificates_are_users && level >= Level::EXACT_ACCESS {
            self.put_user(name, User { is_deleted: true, ..User::default() }, level)?;
        } else {
            self.remove_user(&name);
        }
        Ok(())
    }

    pub(super) fn forget_deleted_users(&mut self) {
        let deleted = self.all_after("").filter(|(_, user)| user.is_deleted).take(self.deleted_users);
        for name in Vec::from_iter(deleted.map(|(name, _)| name.clone())) {
            self.remove_user(&name);
        }
    }

    fn remove_user(&mut self, name: &str) {
        if let Some((user, _)) = self.users.remove(name) {
            self.user_bytes = self.user_bytes.saturating_sub(user.bytes(name));
            self.deleted_users -= usize::from(user.is_deleted);
        }
    }
}

impl State {
    /// The user with this name.
    pub fn user(&self, broker: BrokerId, name: &str) -> Option<&User> {
        self.access.get(&broker)?.user(name)
    }

    /// Whether a user with this name was deleted while certificates were users.
    pub fn is_user_deleted(&self, broker: BrokerId, name: &str) -> bool {
        self.access.get(&broker).and_then(|it| it.users.get(name)).is_some_and(|(user, _)| user.is_deleted)
    }

    /// The number of the last change of this user, or of the rules for all users.
    pub fn user_version(&self, broker: BrokerId, name: &str) -> Option<u64> {
        let access = self.access.get(&broker)?;
        Some(access.users.get(name)?.1.max(access.versions.users))
    }

    /// How many users a broker has.
    pub fn user_count(&self, broker: BrokerId) -> usize {
        self.access.get(&broker).map_or(0, BrokerAccess::user_count)
    }

    /// The users whose names follow `name`, sorted.
    pub fn users_after<'a>(
        &'a self,
        broker: BrokerId,
        name: &'a str,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a User)> {
        self.access.get(&broker).into_iter().flat_map(move |it| it.all_after(name)).filter(|(_, user)| !user.is_deleted)
    }
}
