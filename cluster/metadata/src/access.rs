//! Whom a broker admits besides the holders of its tokens and passwords: users, anonymous clients and certificates.

pub(super) mod revocation_lists;
pub(super) mod users;

use std::ops::Bound;
use std::sync::{Arc, LazyLock};

use imbl::OrdMap;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::BrokerId;
use rookery_base::level::Level;
use rookery_base::topics::{RuleBounds, TopicRules};
use serde::{Deserialize, Serialize};

use self::revocation_lists::{ListPart, RevocationList};
use self::users::User;
use super::apply::{Answer, Cx};
use super::brokers;
use super::outcome::{Outcome, Refused};
use super::shares::SharedLimit;
use super::state::State;

/// Users in one part of a backup.
const USERS_IN_PART: usize = 200;
/// A part is also full with this many [`User::bytes`].
const BYTES_IN_PART: usize = 1 << 20;
/// Maximum size of the ACLs in [`AccessRules`], in bytes. A backup stores all of them in one command.
const MAX_RULES_BYTES: usize = 40 << 10;

/// All that one broker has of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BrokerAccess {
    rules: Arc<AccessRules>,
    /// Each with the number of its last change.
    users: OrdMap<Arc<str>, (User, u64)>,
    /// The sum of [`User::bytes`].
    user_bytes: usize,
    lists: Vec<RevocationList>,
    /// Counts the changes of users and rules.
    changes: u64,
    versions: AccessVersions,
    /// How many of `users` are [deleted](User::is_deleted).
    deleted_users: usize,
}

/// For each kind of client, the number of the last change of its rules. A connection ends when that moves on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessVersions {
    pub users: u64,
    pub anonymous: u64,
    pub certificates: u64,
}

/// A broker's rules for users, anonymous clients and certificates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessRules {
    /// The topics of every user, after its own. A user with neither may use all topics.
    pub user_topics: Option<TopicRules>,
    /// `None`: there are no anonymous clients.
    pub anonymous: Option<Anonymous>,
    /// No client with a certificate may use other topics.
    pub certificate_topics: Option<TopicRules>,
    /// The name in a certificate is a user name, and the client chooses its ID.
    pub certificates_are_users: bool,
    /// Certificates of X.509 version 1 are admitted.
    pub admits_version_1: bool,
    /// A certificate counts if a PROXY header says that the proxy has verified it.
    pub trusts_proxy: bool,
    /// See [`rookery_base::topics::Acl::drops`].
    pub drops_forbidden: bool,
    /// One identity may take over and resume the sessions of another.
    pub shares_sessions: bool,
    /// Rounds of PBKDF2 for new passwords. `None`: the default.
    pub password_rounds: Option<u32>,
    /// A weaker hash is replaced when its user logs in.
    pub upgrades_hashes: bool,
}

/// The rules for clients without a credential.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Anonymous {
    /// Their topics.
    pub topics: TopicRules,
    /// Whether a client with an unknown user name or password is anonymous too.
    pub with_any_name: bool,
}

/// Changes of [`AccessRules`]. What is `None` stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessPatch {
    pub user_topics: Option<Option<TopicRules>>,
    pub anonymous: Option<Option<Anonymous>>,
    pub certificate_topics: Option<Option<TopicRules>>,
    pub certificates_are_users: Option<bool>,
    pub admits_version_1: Option<bool>,
    pub trusts_proxy: Option<bool>,
    pub drops_forbidden: Option<bool>,
    pub shares_sessions: Option<bool>,
    pub password_rounds: Option<u32>,
    pub upgrades_hashes: Option<bool>,
}

/// A change of whom a broker admits. A backup consists of them too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessChange {
    /// Replaces the rules.
    SetRules(AccessRules),
    /// Changes some of them.
    PatchRules(AccessPatch),
    /// Adds a user whose name is free.
    CreateUser(Arc<str>, User),
    /// Changes a user's hash, topics, or both.
    UpdateUser(Arc<str>, Option<Arc<str>>, Option<Option<Arc<TopicRules>>>),
    /// Adds users, and replaces those that exist.
    PutUsers(Vec<(Arc<str>, User)>),
    /// Deletes a user.
    DeleteUser(Arc<str>),
    /// Adds or changes a revocation list.
    List(ListPart),
    /// Removes the revocation lists from this URL, or all.
    RemoveLists(Option<String>),
    /// Replaces a user's hash, if it is still `old`, with another hash of the same password. Connections stay open.
    Rehash { name: Arc<str>, old: Arc<str>, new: Arc<str> },
}

/// Where the next part of a backup begins: at this broker, after this user.
pub type AccessCursor = (BrokerId, Option<Arc<str>>);

impl AccessRules {
    /// Refuses invalid filters, and ACLs that are too long for a cluster at `level`.
    pub fn check(&self, level: Level) -> Result<(), Refused> {
        let anonymous = self.anonymous.as_ref().map(|it| &it.topics);
        let all = self.user_topics.iter().chain(&self.certificate_topics).chain(anonymous);
        all.clone().try_for_each(|topics| check_topics(topics, level))?;
        if all.flat_map(TopicRules::filters).map(|filter| filter.len() + 2).sum::<usize>() > MAX_RULES_BYTES {
            return Err(Refused::limit(format!(
                "the ACLs for all users, for anonymous clients and for certificates have at most {MAX_RULES_BYTES} bytes \
                 together"
            )));
        }
        Ok(())
    }
}

impl AccessPatch {
    fn applied_to(self, old: AccessRules) -> AccessRules {
        AccessRules {
            user_topics: self.user_topics.unwrap_or(old.user_topics),
            anonymous: self.anonymous.unwrap_or(old.anonymous),
            certificate_topics: self.certificate_topics.unwrap_or(old.certificate_topics),
            certificates_are_users: self.certificates_are_users.unwrap_or(old.certificates_are_users),
            admits_version_1: self.admits_version_1.unwrap_or(old.admits_version_1),
            trusts_proxy: self.trusts_proxy.unwrap_or(old.trusts_proxy),
            drops_forbidden: self.drops_forbidden.unwrap_or(old.drops_forbidden),
            shares_sessions: self.shares_sessions.unwrap_or(old.shares_sessions),
            password_rounds: self.password_rounds.or(old.password_rounds),
            upgrades_hashes: self.upgrades_hashes.unwrap_or(old.upgrades_hashes),
        }
    }
}

impl BrokerAccess {
    /// Roughly the memory of its users and revocation lists.
    pub(super) fn bytes(&self) -> usize {
        self.user_bytes + self.revoked_count() * size_of::<u128>()
    }

    /// Returns whether connected clients must be checked again.
    fn apply(&mut self, change: AccessChange, level: Level, now: UnixMillis) -> Result<bool, Refused> {
        self.changes = self.changes.saturating_add(1);
        match change {
            AccessChange::SetRules(rules) => self.set_rules(rules, level),
            AccessChange::PatchRules(patch) => self.set_rules(patch.applied_to(self.rules.as_ref().clone()), level),
            AccessChange::CreateUser(name, _) if self.user(&name).is_some() => {
                Err(Refused::exists(format!("the broker has a user {name:?} already")))
            }
            AccessChange::CreateUser(name, user) => self.put_user(name, user, level),
            AccessChange::UpdateUser(name, hash, topics) => {
                let old = self.existing_user(&name)?.clone();
                let user = User::new(hash.or(old.hash), topics.unwrap_or(old.topics));
                self.put_user(name, user, level)
            }
            AccessChange::PutUsers(users) => users
                .into_iter()
                .try_fold(false, |restricts, (name, user)| Ok(self.put_user(name, user, level)? || restricts)),
            AccessChange::DeleteUser(name) => self.delete_user(name, level).map(|()| true),
            AccessChange::Rehash { name, old, new } => self.rehash(&name, &old, new).map(|()| false),
            AccessChange::List(part) => self.change_list(part, level, now),
            AccessChange::RemoveLists(url) => self.remove_lists(url.as_deref()).map(|()| false),
        }
    }

    fn set_rules(&mut self, rules: AccessRules, level: Level) -> Result<bool, Refused> {
        rules.check(level)?;
        if !rules.certificates_are_users {
            self.forget_deleted_users();
        }
        let (old, versions) = (&self.rules, &mut self.versions);
        let switches = |it: &AccessRules| (it.certificates_are_users, it.admits_version_1, it.trusts_proxy);
        for (version, has_changed) in [
            (&mut versions.users, old.user_topics != rules.user_topics),
            (&mut versions.anonymous, old.anonymous != rules.anonymous),
            (
                &mut versions.certificates,
                old.certificate_topics != rules.certificate_topics || switches(old) != switches(&rules),
            ),
        ] {
            if has_changed || old.drops_forbidden != rules.drops_forbidden {
                *version = self.changes;
            }
        }
        self.rules = Arc::new(rules);
        Ok(true)
    }
}

fn check_topics(topics: &TopicRules, level: Level) -> Result<(), Refused> {
    let bounds = if level >= Level::EXACT_ACCESS { RuleBounds::LATEST } else { RuleBounds::FIRST };
    topics.check_within(bounds).map_err(|why| Refused::invalid(why.to_string()))
}

impl State {
    /// See [`AccessVersions`].
    pub fn access_versions(&self, broker: BrokerId) -> AccessVersions {
        self.access.get(&broker).map(|it| it.versions).unwrap_or_default()
    }

    /// A broker's rules for users, anonymous clients and certificates.
    pub fn access_rules(&self, broker: BrokerId) -> &AccessRules {
        static NONE: LazyLock<AccessRules> = LazyLock::new(AccessRules::default);
        self.access.get(&broker).map_or(&NONE, |it| &it.rules)
    }
}

pub(super) fn run(state: &mut State, cx: Cx, broker: BrokerId, change: &AccessChange) -> Answer {
    let record = brokers::existing(state, broker)?.as_ref().clone();
    if self::change(state, cx, broker, change)? {
        brokers::store(state, cx, record, true);
    }
    Ok(Outcome::Done)
}

/// Returns whether connected clients must be checked again.
pub(super) fn change(state: &mut State, cx: Cx, broker: BrokerId, change: &AccessChange) -> Result<bool, Refused> {
    let mut access = state.access.get(&broker).cloned().unwrap_or_default();
    let restricts = access.apply(change.clone(), state.level, cx.at)?;
    store(state, broker, access).map(|()| restricts)
}

/// Stores `access` if it is within the tenant's shares.
pub(super) fn store(state: &mut State, broker: BrokerId, access: BrokerAccess) -> Result<(), Refused> {
    check_share(state, (broker, &access), &users::SHARED, |it| it.user_bytes)?;
    check_share(state, (broker, &access), &revocation_lists::SHARED, BrokerAccess::revoked_count)?;
    state.access.insert(broker, access);
    Ok(())
}

fn check_share(
    state: &State,
    (broker, changed): (BrokerId, &BrokerAccess),
    limit: &SharedLimit,
    size: impl Fn(&BrokerAccess) -> usize,
) -> Result<(), Refused> {
    let more = size(changed).saturating_sub(state.access.get(&broker).map_or(0, &size));
    if more == 0 {
        return Ok(());
    }
    let held = state.access.iter().map(|(broker, it)| (state.namespace_holder(*broker), size(it)));
    limit.check_share(state, (state.namespace_holder(broker), more), state.access.values().map(&size).sum(), held)
}

/// Takes a change from a backup. Shares are not checked, because they depend on the order in which tenants came.
pub(super) fn restore(state: &mut State, cx: Cx, broker: BrokerId, change: &AccessChange) {
    let mut access = state.access.get(&broker).cloned().unwrap_or_default();
    // A restore begins at a lower level than the backup had.
    if state.broker(broker).is_some() && access.apply(change.clone(), Level::LATEST, cx.at).is_ok() {
        state.access.insert(broker, access);
    }
}

/// A part of a backup with its broker, and where the next part begins.
pub(super) fn entries(
    state: &State,
    from: AccessCursor,
) -> Option<(BrokerId, Vec<AccessChange>, Option<AccessCursor>)> {
    let mut brokers = state.access.range((Bound::Included(from.0), Bound::Unbounded));
    let (&broker, access) = brokers.next()?;
    let (after, mut part) = (from.1.filter(|_| broker == from.0), Vec::new());
    if after.is_none() {
        part.push(AccessChange::SetRules(access.rules.as_ref().clone()));
        part.extend(access.lists.iter().flat_map(|list| list.parts(None)).map(AccessChange::List));
    }
    let mut bytes = 0;
    for ((name, user), count) in access.all_after(after.as_deref().unwrap_or_default()).zip(1..) {
        part.push(AccessChange::CreateUser(name.clone(), user.clone()));
        bytes += user.bytes(name);
        if count >= USERS_IN_PART || bytes >= BYTES_IN_PART {
            return Some((broker, part, Some((broker, Some(name.clone())))));
        }
    }
    Some((broker, part, brokers.next().map(|(next, _)| (*next, None))))
}
