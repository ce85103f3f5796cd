//! Credentials that the cluster stores, such as passwords. (Tokens are not stored: a signature proves them.)
//!
//! Only the SHA-256 of a credential's text is stored. The text has 128 random bits. Nobody can guess those, so a fast
//! hash is enough. The hash is the key of the map, so one look-up finds the broker, the client and its
//! rights.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, ClientId, IngestId};
use serde::{Deserialize, Serialize};

use super::apply::{Answer, Cx};
use super::brokers;
use super::ingests::KeyScopes;
use super::journal::Change;
use super::limits::MAX_CLIENT_ID_BYTES;
use super::outcome::{Outcome, Refused};
use super::shares::{SharedLimit, at_level};
use super::state::State;

/// Most stored credentials of one broker. Each takes about 200 bytes of memory on every node.
pub const MAX_STORED_OF_BROKER: usize = 250_000;
/// Most stored credentials of a cluster: they are part of each snapshot of the metadata.
pub const MAX_STORED: usize = 1_000_000;
const SHARED: SharedLimit = SharedLimit { what: "passwords", account: usize::MAX, cluster: MAX_STORED };
/// Most bytes of a grant's filters.
const MAX_GRANT_BYTES: usize = 4096;
/// Credentials in one entry of a backup. With the longest client IDs and filters, it still fits into a command.
const PER_ENTRY: usize = 32;

/// SHA-256 of a credential's text.
pub type TextHash = [u8; 32];

/// The kind of a stored credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum StoredKind {
    /// A device sends it as its MQTT password.
    Password,
    /// Any number of devices and programs send it, as their MQTT password or over HTTP. Since
    /// `Level::INGESTS_AND_HUBS`.
    IngestKey {
        /// The ingest that it belongs to.
        ingest: IngestId,
        /// What it allows.
        scopes: KeyScopes,
    },
}

/// What the credentials that were issued together have in common.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Grant {
    /// The broker that they admit to.
    pub broker: BrokerId,
    /// Their kind.
    pub kind: StoredKind,
    /// When they expire. `None`: never.
    pub expires: Option<UnixMillis>,
    /// Filters of topics that they allow to publish to. `${clientid}` stands for the client ID.
    pub publish: Vec<String>,
    /// The same for subscribing.
    pub subscribe: Vec<String>,
    /// If set, they admit every client ID that begins with it, and their `client` is only a name.
    pub client_prefix: Option<String>,
}

/// A new credential.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewStored {
    /// The hash of its text.
    pub hash: TextHash,
    /// The client that it is for.
    pub client: ClientId,
    /// The time in its ID. It is after the last revocation of the client.
    pub issued: UnixMillis,
}

/// A stored credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredCredential {
    /// See [`NewStored::client`].
    pub client: ClientId,
    /// See [`NewStored::issued`].
    pub issued: UnixMillis,
    /// What it allows.
    pub grant: Arc<Grant>,
}

/// A change of the stored credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoredChange {
    /// Stores new credentials. Those whose hash is known stay as they are.
    Issue {
        /// What they have in common.
        grant: Grant,
        /// The credentials.
        credentials: Vec<NewStored>,
    },
    /// Deletes credentials for good. Ignores those that the broker does not have.
    Delete {
        /// The broker.
        broker: BrokerId,
        /// The hashes of their texts.
        hashes: Vec<TextHash>,
        /// Their IDs, as far as these are revoked. The revocations are deleted too: they have become useless.
        revoked: Vec<String>,
        /// Whether a client may be connected with one of them.
        in_use: bool,
    },
}

/// All stored credentials.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(from = "Groups", into = "Groups")]
pub(super) struct Stored {
    all: OrdMap<TextHash, StoredCredential>,
    /// The hashes of each broker's credentials. Not stored, but rebuilt when a snapshot is read.
    pub(super) by_broker: OrdMap<BrokerId, OrdSet<TextHash>>,
    /// The hashes by the [`fingerprint`] of their client. Rebuilt in the same way.
    by_client: OrdSet<(u64, TextHash)>,
    /// The keys of each ingest, the oldest first. Rebuilt in the same way.
    by_ingest: OrdMap<IngestId, OrdSet<(UnixMillis, TextHash)>>,
    /// The last new grant. Devices often get theirs one by one, with the same rights: then they share this memory.
    last: Option<Arc<Grant>>,
}

/// Takes less memory than the client ID. Look-ups compare the client too, so no result depends on this value.
fn fingerprint(broker: BrokerId, client: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    (broker, client).hash(&mut hasher);
    hasher.finish()
}

impl StoredCredential {
    /// The ingest whose key this is.
    pub fn ingest(&self) -> Option<IngestId> {
        match self.grant.kind {
            StoredKind::Password => None,
            StoredKind::IngestKey { ingest, .. } => Some(ingest),
        }
    }

    fn fingerprint(&self) -> u64 {
        fingerprint(self.grant.broker, &self.client)
    }
}

/// The form in snapshots, which has each grant once.
type Groups = BTreeMap<Arc<Grant>, Vec<NewStored>>;

impl From<Stored> for Groups {
    fn from(stored: Stored) -> Self {
        grouped(stored.all.iter())
    }
}

impl From<Groups> for Stored {
    fn from(groups: Groups) -> Self {
        let mut all = BTreeMap::new();
        for (grant, credentials) in groups {
            for NewStored { hash, client, issued } in credentials {
                all.insert(hash, StoredCredential { client, issued, grant: grant.clone() });
            }
        }
        let mut by_broker = OrdMap::<BrokerId, OrdSet<TextHash>>::new();
        let mut by_ingest = OrdMap::<IngestId, OrdSet<_>>::new();
        for (hash, it) in &all {
            by_broker.entry(it.grant.broker).or_default().insert(*hash);
            if let Some(ingest) = it.ingest() {
                by_ingest.entry(ingest).or_default().insert((it.issued, *hash));
            }
        }
        let by_client = all.iter().map(|(hash, it)| (it.fingerprint(), *hash)).collect();
        Self { all: all.into_iter().collect(), by_broker, by_client, by_ingest, last: None }
    }
}

fn grouped<'a>(credentials: impl Iterator<Item = (&'a TextHash, &'a StoredCredential)>) -> Groups {
    let mut groups = Groups::new();
    for (hash, StoredCredential { client, issued, grant }) in credentials {
        let new = NewStored { hash: *hash, client: client.clone(), issued: *issued };
        match groups.get_mut(grant) {
            Some(group) => group.push(new),
            None => _ = groups.insert(grant.clone(), vec![new]),
        }
    }
    groups
}

impl Stored {
    fn count(&self, broker: BrokerId) -> usize {
        self.by_broker.get(&broker).map_or(0, OrdSet::len)
    }

    fn insert(&mut self, grant: &Arc<Grant>, new: &NewStored) {
        let NewStored { hash, client, issued } = new.clone();
        let credential = StoredCredential { client, issued, grant: grant.clone() };
        self.by_client.insert((credential.fingerprint(), hash));
        if let Some(ingest) = credential.ingest() {
            self.by_ingest.entry(ingest).or_default().insert((issued, hash));
        }
        self.all.insert(hash, credential);
        self.by_broker.entry(grant.broker).or_default().insert(hash);
    }

    /// Removes a credential from all but `by_broker`.
    fn discard(&mut self, hash: &TextHash) {
        let Some(credential) = self.all.remove(hash) else { return };
        self.by_client.remove(&(credential.fingerprint(), *hash));
        if let Some(ingest) = credential.ingest()
            && let Some(keys) = self.by_ingest.get_mut(&ingest)
            && keys.remove(&(credential.issued, *hash)).is_some()
            && keys.is_empty()
        {
            self.by_ingest.remove(&ingest);
        }
    }

    fn of<'a>(
        &'a self,
        (broker, client): (BrokerId, &str),
        after: Option<TextHash>,
    ) -> impl Iterator<Item = (&'a TextHash, &'a StoredCredential)> {
        let print = fingerprint(broker, client);
        let from = after.map_or(Bound::Included((print, [0; 32])), |hash| Bound::Excluded((print, hash)));
        let entries = self.by_client.range((from, Bound::Included((print, [0xff; 32]))));
        let found = entries.filter_map(|(_, hash)| Some((hash, self.all.get(hash)?)));
        found.filter(move |(_, it)| (it.grant.broker, &*it.client) == (broker, client))
    }

    /// `grant`, in the memory of the last one if that is the same.
    fn shared(&mut self, grant: &Grant) -> Arc<Grant> {
        match &self.last {
            Some(last) if **last == *grant => last.clone(),
            _ => self.last.insert(Arc::new(grant.clone())).clone(),
        }
    }

    fn remove(&mut self, broker: BrokerId, hash: &TextHash) {
        let Some(hashes) = self.by_broker.get_mut(&broker) else { return };
        let was_stored = hashes.remove(hash).is_some();
        if hashes.is_empty() {
            self.by_broker.remove(&broker);
        }
        if was_stored {
            self.discard(hash);
        }
    }

    /// Deletes all credentials of a deleted broker. The work does not grow with those of other brokers.
    pub(super) fn forget(&mut self, broker: BrokerId) {
        for hash in self.by_broker.remove(&broker).unwrap_or_default() {
            self.discard(&hash);
        }
    }

    /// The first `most` of `credentials` as entries of a backup, and the hash of the last one if there may be
    /// more.
    pub(super) fn entries<'a>(
        credentials: impl Iterator<Item = (&'a TextHash, &'a StoredCredential)>,
        most: usize,
    ) -> (Vec<(Grant, Vec<NewStored>)>, Option<TextHash>) {
        let part: Vec<_> = credentials.take(most).collect();
        let last = part.last().filter(|_| part.len() == most).map(|(hash, _)| **hash);
        let groups = grouped(part.into_iter());
        let entry = |(grant, all): (Arc<Grant>, Vec<NewStored>)| {
            all.chunks(PER_ENTRY).map(|some| (grant.as_ref().clone(), some.to_vec())).collect::<Vec<_>>()
        };
        (groups.into_iter().flat_map(entry).collect(), last)
    }

    fn after(&self, hash: Option<&TextHash>) -> impl Iterator<Item = (&TextHash, &StoredCredential)> {
        let from = hash.map_or(Bound::Unbounded, Bound::Excluded);
        self.all.range::<_, TextHash>((from, Bound::Unbounded))
    }
}

impl State {
    /// The stored credential whose text has this hash.
    pub fn stored(&self, hash: &TextHash) -> Option<&StoredCredential> {
        self.stored.all.get(hash)
    }

    /// The stored credentials of all brokers after the hash `after`, in the order of the hashes.
    pub fn stored_after(&self, after: Option<&TextHash>) -> impl Iterator<Item = (&TextHash, &StoredCredential)> {
        self.stored.after(after)
    }

    /// The stored credentials of `broker` after the hash `after`, in the order of the hashes.
    pub fn stored_of(
        &self,
        broker: BrokerId,
        after: Option<&TextHash>,
    ) -> impl Iterator<Item = (&TextHash, &StoredCredential)> {
        let (all, hashes) = (&self.stored.all, self.stored.by_broker.get(&broker));
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let following = hashes.into_iter().flat_map(move |it| it.range::<_, TextHash>((from, Bound::Unbounded)));
        following.filter_map(move |hash| Some((hash, all.get(hash)?)))
    }

    /// The same for one client. The work does not grow with the credentials of other clients.
    pub fn stored_of_client<'a>(
        &'a self,
        broker: BrokerId,
        client: &str,
        after: Option<TextHash>,
    ) -> impl Iterator<Item = (&'a TextHash, &'a StoredCredential)> {
        self.stored.of((broker, client), after)
    }

    /// The keys of an ingest after a time and a hash, the oldest first. They are among the stored credentials of its
    /// broker.
    pub fn keys_of_ingest(
        &self,
        ingest: IngestId,
        after: Option<(UnixMillis, TextHash)>,
    ) -> impl Iterator<Item = (&TextHash, &StoredCredential)> {
        let Stored { all, by_ingest, .. } = &self.stored;
        let range = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let following = by_ingest.get(&ingest).into_iter().flat_map(move |keys| keys.range(range));
        following.filter_map(|(_, hash)| Some((hash, all.get(hash)?)))
    }

    /// How many keys an ingest has.
    pub fn key_count(&self, ingest: IngestId) -> usize {
        self.stored.by_ingest.get(&ingest).map_or(0, OrdSet::len)
    }

    /// The stored credentials whose hash begins with these 64 bits: hardly ever more than one.
    pub fn stored_with(&self, start: u64) -> impl Iterator<Item = (&TextHash, &StoredCredential)> {
        let mut from = TextHash::default();
        from[..8].copy_from_slice(&start.to_be_bytes());
        let following = self.stored.all.range::<_, TextHash>((Bound::Included(&from), Bound::Unbounded));
        following.take_while(move |(hash, _)| hash.starts_with(&start.to_be_bytes()))
    }

    /// How many stored credentials a broker has.
    pub fn stored_count(&self, broker: BrokerId) -> usize {
        self.stored.count(broker)
    }
}

pub(super) fn run(state: &mut State, cx: Cx, change: &StoredChange) -> Answer {
    match change {
        StoredChange::Issue { grant, credentials } => issue(state, grant, credentials),
        StoredChange::Delete { broker, hashes, revoked, in_use } => {
            delete(state, cx, *broker, hashes, revoked, *in_use)
        }
    }
}

pub(super) fn issue(state: &mut State, grant: &Grant, credentials: &[NewStored]) -> Answer {
    brokers::existing(state, grant.broker)?;
    let Stored { all, by_broker, .. } = &state.stored;
    let more = credentials.iter().filter(|new| !all.contains_key(&new.hash)).count();
    let held = by_broker.iter().map(|(broker, hashes)| (state.namespace_holder(*broker), hashes.len()));
    if more > 0 {
        SHARED.check_share(state, (state.namespace_holder(grant.broker), more), all.len(), held)?;
    }
    store(state, grant, credentials)
}

/// Stores credentials within the limits of their broker and of the cluster.
fn store(state: &mut State, grant: &Grant, credentials: &[NewStored]) -> Answer {
    if grant.publish.iter().chain(&grant.subscribe).map(String::len).sum::<usize>() > MAX_GRANT_BYTES {
        return Err(Refused::invalid(format!("the topic filters have more than {MAX_GRANT_BYTES} bytes: name fewer")));
    }
    let fits = |client: &str| !client.is_empty() && client.len() <= usize::from(MAX_CLIENT_ID_BYTES);
    if !credentials.iter().all(|new| fits(&new.client)) {
        return Err(Refused::invalid(format!("a client ID has 1 to {MAX_CLIENT_ID_BYTES} bytes")));
    }
    let (most, stored) = (at_level(state, MAX_STORED), &mut state.stored);
    let new: Vec<_> = credentials.iter().filter(|new| !stored.all.contains_key(&new.hash)).collect();
    if stored.count(grant.broker) + new.len() > MAX_STORED_OF_BROKER {
        return Err(Refused::limit(format!(
            "a broker can have {MAX_STORED_OF_BROKER} passwords: delete those that are not used any more"
        )));
    }
    if stored.all.len() + new.len() > most {
        return Err(Refused::limit(format!(
            "a cluster can have {most} passwords: delete those that are not used any more"
        )));
    }
    let grant = stored.shared(grant);
    new.into_iter().for_each(|new| stored.insert(&grant, new));
    Ok(Outcome::Done)
}

pub(super) fn delete(
    state: &mut State,
    cx: Cx,
    broker: BrokerId,
    hashes: &[TextHash],
    revoked: &[String],
    in_use: bool,
) -> Answer {
    let record = brokers::existing(state, broker)?.as_ref().clone();
    hashes.iter().for_each(|hash| state.stored.remove(broker, hash));
    if let Some(all) = state.revocations.get_mut(&broker) {
        revoked.iter().for_each(|jti| _ = all.remove(jti.as_str()));
        if all.is_empty() {
            state.revocations.remove(&broker);
        }
    }
    if in_use {
        brokers::store(state, cx, record, true);
    }
    Ok(Outcome::Done)
}

/// Adds credentials of a backup to a new cluster.
pub(super) fn restore(state: &mut State, cx: Cx, grant: &Grant, credentials: &[NewStored]) {
    if state.broker(grant.broker).is_some() && store(state, grant, credentials).is_ok() {
        state.note(cx.index, Change::Broker { id: grant.broker, restricts: false });
    }
}

#[cfg(test)]
mod tests;
