//! PURE. The cluster's metadata (Raft group 0): accounts, namespaces, brokers, keys, revocations, API tokens, nodes,
//! leases and placement.
//!
//! Only [`apply`] changes a [`State`]. IDs, times, key material and random bytes come with the [`Command`], so that
//! every replica reaches the same state. Readers hold an `Arc<State>`, which is cheap to clone and never changes (P1).
//!
//! `encoding` says how records are stored and how they get new fields. `released` has the layouts of earlier releases.
//! An unknown field is never skipped, and a new field does not change those layouts.
//!
//! [`handle`] is the driver: the [`Metadata`] handle over `consensus::Consensus`.

mod access;
mod accounts;
mod administration;
pub mod apply;
mod audit;
mod authors;
mod backup;
mod backup_schedule;
mod brokers;
mod ca_rotation;
mod ceilings;
mod cluster;
mod command;
mod domains;
mod encoding;
mod former_names;
pub mod handle;
mod homes;
mod hubs;
mod ingests;
mod journal;
mod keys;
mod leaving;
mod limits;
mod links;
mod lists;
mod maintenance;
mod moves;
mod names;
mod namespaces;
mod nodes;
mod outcome;
mod placement;
mod provenance;
mod pushes;
mod queues;
mod recovery;
mod released;
mod replicated;
mod requests;
mod restores;
mod revisions;
mod revocations;
mod roles;
mod shares;
mod snapshot;
mod sso;
mod state;
mod stored;
#[doc(hidden)]
pub mod testing;
#[cfg(test)]
mod tests;
mod tokens;
mod trust;
mod usage;

pub use access::revocation_lists::{ListHead, ListPart, MAX_LISTED_CERTIFICATES, MAX_REVOCATION_LISTS, RevocationList};
pub use access::users::{MAX_USERS, User};
pub use access::{AccessChange, AccessPatch, AccessRules, AccessVersions, Anonymous};
pub use accounts::{Account, MAX_ACCOUNTS};
pub use administration::Administer;
pub use apply::apply;
pub use audit::{AdminProtocol, AuditEvent, AuditRecord, Ended, MAX_AUDIT_RECORDS, MAX_AUDIT_TEXT, Origin};
pub use backup::{Cursor, Entry};
pub use backup_schedule::{BackupAttempt, BackupSchedule, BackupStep, StoredBackup};
pub use brokers::client_auth::{AuthType, ClientAuth, ClientAuthPatch, ClientAuthority, ClientIdIn};
pub use brokers::headers::SecretHeaders;
pub use brokers::hook::{HookRules, MAX_HOOK_TOPICS};
pub use brokers::login::{Login, LoginAlgorithm, LoginFrom, LoginKey, LoginRules, MAX_LOGIN_KEYS, TokenRules};
pub use brokers::rules::{RulesChange, RulesEntry};
pub use brokers::{Broker, BrokerPatch, BrokerSettings, MAX_DESCRIPTION_BYTES, MAX_URL_BYTES};
pub use ca_rotation::{CaChange, CaPhase, CaRotation};
pub use ceilings::{CeilingScope, Ceilings, check_ceiling_name, exceeds_ceiling};
pub use cluster::{Cluster, JoinToken, MAX_JOIN_TOKENS};
pub use command::{Command, CommandBody};
pub use domains::{DomainChange, MAX_DOMAINS};
pub use encoding::{RELEASED_RECORD, decode_record, encode_record};
pub use former_names::{FormerNamesOf, MAX_FORMER_NAMES, NameChange};
pub use handle::{Metadata, Views, machine};
pub use homes::{BrokerHome, BrokerShards, CUT_OFF_LIMITS, HomeCell, HomeChange};
pub use hubs::{AccessKey, Hub, HubChange, HubHandler, MAX_HUB_HANDLERS};
pub use ingests::{
    Bucket, BucketAccess, Destination, Ingest, IngestChange, IngestEntry, IngestPatch, IngestSettings, IngestView,
    KeyScope, KeyScopes, MAX_INGESTS, MAX_INGESTS_OF_ACCOUNT, MAX_VIEW_BYTES, MAX_VIEWS, NewIngestKey, Outputs,
    SEAL_AGE_MS, SEAL_BYTES, ViewVersion,
};
pub use journal::{Change, JOURNAL_MEMORY};
pub use keys::{Key, KeyState, Kid, MAX_KEYS, NewKey};
pub use leaving::Undelivered;
pub use limits::{BrokerLimits, LimitEntry, MAX_CLIENT_ID_BYTES, MIN_PACKET_BYTES, Preset, QueueRoom};
pub use links::{
    CleanSession, Direction, Link, LinkChange, LinkOptions, LinkPatch, LinkRule, MAX_LINK_RULES, Remote, RemoteServer,
    Side,
};
pub use lists::{List, Position, Within};
pub use maintenance::{ClusterSettings, DRAIN_RATES, Drain, Grace, MIN_GRACE_S, Maintenance};
pub use moves::{BrokerMove, MAX_MOVES, MoveChange, MovePhase, MoveProgress};
pub use names::{BadName, Name};
pub use namespaces::{DEFAULT_MAX_BROKERS, DEFAULT_MAX_NAMESPACES, Namespace};
pub use nodes::{Addresses, Lease, MAX_NODES, NodeCard, NodeRecord};
pub use outcome::{Created, Outcome, Refused, RefusedKind};
pub use placement::MAX_SHARDS;
pub use provenance::{MAX_SESSIONS_OF_PERSON, Person, Provenance};
pub use pushes::{
    MAX_PUSH_LANES, MAX_PUSHES, MAX_PUSHES_OF_ACCOUNT, MAX_PUSHES_OF_BROKER, PUSH_ATTEMPTS, Push, PushChange,
    PushDestination, PushKind, PushOptions, PushPatch, PushTarget,
};
pub use queues::{MAX_ACK_TIMEOUT_S, MAX_DELIVERIES, PARTITION_BYTES, QueueChange, QueuePatch};
pub use recovery::RecoveryStep;
pub use replicated::MetadataMachine;
pub use restores::{BackupPoint, NewRestore, OriginalId, RestoreStep, Restored, RunningRestore};
pub use revisions::{MAX_REVISIONS, RevisedKind, Revision, RevisionEvent};
pub use revocations::MAX_JTI_BYTES;
pub use roles::{Role, TokenGrant};
pub use rookery_base::level::Level;
pub use sso::{GroupRole, SsoChange, SsoProvider};
pub use state::State;
pub use stored::{
    Grant, MAX_STORED, MAX_STORED_OF_BROKER, NewStored, StoredChange, StoredCredential, StoredKind, TextHash,
};
pub use tokens::{ApiToken, MAX_API_TOKENS, Scope};
pub use trust::{BrokerTrust, MAX_KEYS_AT_ONCE, Passed, Retiring, SealingKeyId, TrustCommand};
pub use usage::{Day, USAGE_DAYS, USAGE_ROWS_PER_COMMAND, Usage, UsageDays, UsageOwner, UsageRow};
