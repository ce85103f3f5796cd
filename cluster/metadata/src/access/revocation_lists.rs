//! Certificate revocation lists. A list can be larger than a command, so commands carry its changes in parts.

use std::cmp::Ordering;

use imbl::OrdSet;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::BrokerId;
use rookery_base::level::Level;
use serde::{Deserialize, Serialize};

use super::BrokerAccess;
use crate::outcome::Refused;
use crate::shares::SharedLimit;
use crate::state::State;

/// Most lists of one broker.
pub const MAX_REVOCATION_LISTS: usize = 32;
/// Most certificates in them together.
pub const MAX_LISTED_CERTIFICATES: usize = 100_000;
/// Certificates in one command.
const PER_PART: usize = 2000;
pub(super) const SHARED: SharedLimit =
    SharedLimit { what: "certificates in revocation lists", account: usize::MAX, cluster: 2_000_000 };

/// What a list says about itself, and where it is from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListHead {
    /// Where it is fetched from; empty: it was uploaded.
    pub url: String,
    /// The same in all editions of one list.
    pub series: u128,
    /// The name of its issuer.
    pub issuer: String,
    /// When it was issued.
    pub issued: UnixMillis,
    /// When its issuer means to replace it.
    pub next_update: Option<UnixMillis>,
    /// Whether an authority of the broker has signed it.
    pub is_verified: bool,
    /// Its CRL number, big-endian and without leading zeros. Empty: it has none.
    pub number: Vec<u8>,
    /// When the cluster got it, if `issued` was in the future then.
    pub received: Option<UnixMillis>,
}

/// A list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevocationList {
    /// Which one.
    pub head: ListHead,
    /// For each revoked certificate, a fingerprint of issuer and serial number.
    pub revoked: OrdSet<u128>,
}

/// Some of the changes of a list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListPart {
    head: ListHead,
    added: Vec<u128>,
    removed: Vec<u128>,
    /// Nodes have fetched the list again. That must not bring back a URL that was removed meanwhile.
    pub is_refresh: bool,
}

impl ListHead {
    /// Whether both are editions of one list.
    pub fn is_same_list(&self, other: &Self) -> bool {
        (&self.url, self.series) == (&other.url, other.series)
    }

    /// Whether this edition was issued before or after `stored`. `Equal` if neither numbers nor dates tell.
    pub fn order(&self, stored: &Self, now: UnixMillis) -> Ordering {
        if !self.number.is_empty() && !stored.number.is_empty() && self.number != stored.number {
            return (self.number.len(), &self.number).cmp(&(stored.number.len(), &stored.number));
        }
        if self.received.is_some() {
            return Ordering::Equal;
        }
        match stored.received {
            Some(received) if self.issued > received => Ordering::Greater,
            Some(_) => Ordering::Equal,
            // Earlier releases did not record when a list was received.
            None if stored.issued > now => Ordering::Equal,
            None => self.issued.cmp(&stored.issued),
        }
    }
}

impl RevocationList {
    /// What to store when `edition` of this list arrives. `None` if it is older. An edition that is not known to be later
    /// can only add certificates.
    pub fn followed_by(&self, edition: &Self, now: UnixMillis) -> Option<Self> {
        match edition.head.order(&self.head, now) {
            Ordering::Less => None,
            Ordering::Greater => Some(edition.clone()),
            Ordering::Equal => {
                let revoked = self.revoked.clone().union(edition.revoked.clone());
                let is_complete = revoked.len() == edition.revoked.len();
                let adds = revoked.len() > self.revoked.len();
                // A wrong date that brings nothing new must not displace a correct one.
                let replaces = if edition.head.received.is_some() { adds } else { is_complete };
                Some(Self { head: if replaces { edition.head.clone() } else { self.head.clone() }, revoked })
            }
        }
    }

    /// The changes that turn `stored` into this list. None if they are equal.
    pub fn parts(&self, stored: Option<&Self>) -> Vec<ListPart> {
        let old = stored.map(|it| it.revoked.clone()).unwrap_or_default();
        let only_in = |one: &OrdSet<u128>, other: &OrdSet<u128>| {
            Vec::from_iter(one.iter().copied().filter(|it| !other.contains(it)))
        };
        let (added, removed) = (only_in(&self.revoked, &old), only_in(&old, &self.revoked));
        let empty = || ListPart { head: self.head.clone(), ..ListPart::default() };
        let mut parts = Vec::from_iter(removed.chunks(PER_PART).map(|it| ListPart { removed: it.to_vec(), ..empty() }));
        parts.extend(added.chunks(PER_PART).map(|it| ListPart { added: it.to_vec(), ..empty() }));
        parts.extend((parts.is_empty() && stored != Some(self)).then(empty));
        parts
    }
}

impl BrokerAccess {
    pub(super) fn revoked_count(&self) -> usize {
        self.lists.iter().map(|list| list.revoked.len()).sum()
    }

    /// Returns whether it revokes a certificate.
    pub(super) fn change_list(
        &mut self,
        ListPart { head, added, removed, is_refresh }: ListPart,
        level: Level,
        now: UnixMillis,
    ) -> Result<bool, Refused> {
        if is_refresh {
            self.check_has_url(&head.url)?;
        }
        let at = self.lists.iter().position(|it| it.head.is_same_list(&head)).unwrap_or_else(|| {
            self.lists.push(RevocationList::default());
            self.lists.len() - 1
        });
        let list = &mut self.lists[at];
        let is_older = if level >= Level::EXACT_ACCESS {
            head.order(&list.head, now).is_lt()
        } else {
            head.issued < list.head.issued
        };
        if is_older {
            return Err(Refused::precondition(format!("the broker has a later revocation list of {}", head.issuer)));
        }
        list.head = head;
        removed.iter().for_each(|it| _ = list.revoked.remove(it));
        list.revoked.extend(added.iter().copied());
        if self.lists.len() > MAX_REVOCATION_LISTS || self.revoked_count() > MAX_LISTED_CERTIFICATES {
            return Err(Refused::limit(format!(
                "a broker has at most {MAX_REVOCATION_LISTS} revocation lists with {MAX_LISTED_CERTIFICATES} certificates"
            )));
        }
        Ok(!added.is_empty())
    }

    pub(super) fn remove_lists(&mut self, url: Option<&str>) -> Result<(), Refused> {
        url.map_or(Ok(()), |url| self.check_has_url(url))?;
        self.lists.retain(|it| url.is_some_and(|url| it.head.url != url));
        Ok(())
    }

    fn check_has_url(&self, url: &str) -> Result<(), Refused> {
        let found = self.lists.iter().find(|it| it.head.url == url);
        found.map(drop).ok_or_else(|| Refused::not_found("the broker has no revocation list from this URL"))
    }
}

impl State {
    /// The revocation lists of a broker.
    pub fn revocation_lists(&self, broker: BrokerId) -> &[RevocationList] {
        self.access.get(&broker).map_or(&[], |it| &it.lists)
    }
}
