//! What is stored of an ingest.

use std::fmt;
use std::ops::RangeInclusive;

use bytes::Bytes;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, IngestId};
use serde::{Deserialize, Serialize};

use super::super::names::Name;
use super::super::outcome::Refused;

/// The ages at which a segment may be sealed, milliseconds.
pub const SEAL_AGE_MS: RangeInclusive<u64> = 100..=3_600_000;
/// The sizes at which a segment may be sealed, bytes. A segment is converted in memory.
pub const SEAL_BYTES: RangeInclusive<u64> = 1 << 10..=64 << 20;

/// An ingest: each node writes what it gets with the ingest's keys to a log, and delivers the log in segments.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ingest {
    /// Its ID.
    pub id: IngestId,
    /// Its broker.
    pub broker: BrokerId,
    /// Unique in its broker.
    pub name: Name,
    /// What is delivered, when, and where.
    pub settings: IngestSettings,
    /// Sorted by name.
    pub views: Vec<IngestView>,
    /// The last versions of views that were removed, the latest first.
    pub removed_views: Vec<ViewVersion>,
    /// When it was created.
    pub created_on: UnixMillis,
    /// When it was last changed. Each change gives it a later time.
    pub modified_on: UnixMillis,
}

/// What an ingest delivers, when, and where.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IngestSettings {
    /// Where the objects go.
    pub destination: Destination,
    /// A segment is sealed this long after its first frame; within [`SEAL_AGE_MS`].
    pub seal_age_ms: u64,
    /// A segment is sealed when it has this many bytes; within [`SEAL_BYTES`].
    pub seal_bytes: u64,
    /// Whether a second node has each frame before it is acknowledged.
    pub replicated: bool,
    /// The objects that are made of each segment.
    pub outputs: Outputs,
}

/// What changes in the settings of an ingest. `None` leaves a field as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IngestPatch {
    pub destination: Option<Destination>,
    pub seal_age_ms: Option<u64>,
    pub seal_bytes: Option<u64>,
    pub replicated: Option<bool>,
    pub outputs: Option<Outputs>,
}

/// The objects that are made of each segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outputs {
    /// The compressed frames.
    pub segments: bool,
    /// A Parquet file with all records.
    pub parquet: bool,
    /// The files of the views.
    pub views: bool,
}

/// Where the objects of an ingest go.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Destination {
    /// This absolute path on each node.
    Folder(String),
    /// S3, or a store with the same API.
    Bucket(Bucket),
}

/// A place in S3.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bucket {
    /// The name of the bucket.
    pub name: String,
    /// What all keys begin with; without a slash at either end, and maybe empty.
    pub prefix: String,
    /// The URL of a store other than Amazon's.
    pub endpoint: Option<String>,
    /// The region of the bucket.
    pub region: Option<String>,
    /// Whose credentials sign the requests.
    pub access: BucketAccess,
}

/// Whose credentials sign the requests to a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BucketAccess {
    /// Each node's own: from its environment, a profile or its role.
    Node {
        /// The profile, if one was chosen.
        profile: Option<String>,
    },
    /// The tenant's.
    Key {
        /// The access key ID.
        id: String,
        /// The secret access key, encrypted with a key that is not in this state.
        sealed: Bytes,
    },
}

/// A view of an ingest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IngestView {
    /// Its name and version.
    pub version: ViewVersion,
    /// Its definition in YAML. The proposer has checked it.
    pub text: String,
}

/// One version of a view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewVersion {
    /// The name of the view.
    pub name: String,
    /// From 1.
    pub number: u32,
    /// SHA-256 of the definition, without its layout and comments.
    pub digest: [u8; 32],
}

/// Something that a key of an ingest may allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyScope {
    /// To send data.
    Ingest = 1,
    /// To change the ingest, its views and its keys.
    Admin = 2,
    /// To read its status.
    Metrics = 4,
}

/// A set of [`KeyScope`]s.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeyScopes(u8);

impl KeyScope {
    /// All scopes.
    pub const ALL: [Self; 3] = [Self::Ingest, Self::Admin, Self::Metrics];

    /// Its name for users.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ingest => "ingest",
            Self::Admin => "admin",
            Self::Metrics => "metrics",
        }
    }

    /// The scope with this name, in any letter case.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|scope| scope.name().eq_ignore_ascii_case(name.trim()))
    }
}

impl KeyScopes {
    /// The set of these scopes.
    pub fn of(scopes: &[KeyScope]) -> Self {
        Self(scopes.iter().fold(0, |bits, scope| bits | *scope as u8))
    }

    /// Whether `scope` is in the set.
    pub fn has(self, scope: KeyScope) -> bool {
        self.0 & scope as u8 != 0
    }

    /// The names of its scopes.
    pub fn names(self) -> Vec<&'static str> {
        KeyScope::ALL.into_iter().filter(|scope| self.has(*scope)).map(KeyScope::name).collect()
    }
}

impl Ingest {
    /// The encrypted secret of its bucket, if it has one.
    pub fn secret(&self) -> Option<&Bytes> {
        match &self.settings.destination {
            Destination::Bucket(Bucket { access: BucketAccess::Key { sealed, .. }, .. }) => Some(sealed),
            _ => None,
        }
    }

    /// Replaces that secret, if it has one.
    pub fn replace_secret(&mut self, new: Bytes) {
        if let Destination::Bucket(bucket) = &mut self.settings.destination
            && let BucketAccess::Key { sealed, .. } = &mut bucket.access
        {
            *sealed = new;
        }
    }
}

impl IngestSettings {
    /// The default settings for a destination.
    pub fn new(destination: Destination) -> Self {
        let outputs = Outputs { segments: true, parquet: true, views: true };
        Self { destination, seal_age_ms: 60_000, seal_bytes: 512 << 10, replicated: false, outputs }
    }

    pub(super) fn check(&self) -> Result<(), Refused> {
        let refuse = |why: &str| Err(Refused::invalid(why));
        if !SEAL_AGE_MS.contains(&self.seal_age_ms) {
            return refuse("seal_age: it must be from 100ms to 1h");
        }
        if !SEAL_BYTES.contains(&self.seal_bytes) {
            return refuse("seal_size: it must be from 1KB to 64MB");
        }
        if !self.outputs.segments && !self.outputs.parquet {
            return refuse("outputs: keep segments or parquet, because views leave records out");
        }
        Ok(())
    }
}

impl IngestPatch {
    /// Changes `settings`.
    pub fn apply_to(self, settings: &mut IngestSettings) {
        if let Some(destination) = self.destination {
            settings.destination = destination;
        }
        settings.seal_age_ms = self.seal_age_ms.unwrap_or(settings.seal_age_ms);
        settings.seal_bytes = self.seal_bytes.unwrap_or(settings.seal_bytes);
        settings.replicated = self.replicated.unwrap_or(settings.replicated);
        settings.outputs = self.outputs.unwrap_or(settings.outputs);
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Folder(path) => f.write_str(path),
            Self::Bucket(Bucket { name, prefix, .. }) if prefix.is_empty() => write!(f, "s3://{name}"),
            Self::Bucket(Bucket { name, prefix, .. }) => write!(f, "s3://{name}/{prefix}"),
        }
    }
}
