//! PURE. Topic names and filters (MQTT 5.0 §4.7, §4.8.2): their grammar, access rights, the index from filters to
//! subscribers, and the choice of a member of a shared subscription. It knows no packets.

mod acl;
mod cover;
mod dollar;
mod grammar;
mod hash;
mod index;
mod named;
mod read_rights;
mod share;
mod variables;

pub use acl::{Acl, BadAcl, MAX_ACL_FILTERS, Permissions, RuleBounds, TopicRules, bridge_of_state_topic};
pub use cover::{covers, overlap};
pub use dollar::{DOLLAR_TOPICS, rule_intersection};
pub use grammar::{
    MAX_FILTER_LEVELS, MAX_TOPIC_BYTES, ParsedFilter, TopicError, matches, validate_filter, validate_topic,
};
pub use hash::Seeded;
pub use index::{Fingerprints, FingerprintsMut, Index, has_fingerprint};
pub use named::{MAX_PARTITIONS, NamedQueue, Partition, PartitionTopics, QueueFilter, QueueOptions, ReplayFrom};
pub use read_rights::{FilterWithExceptions, ReadRights};
pub use share::{Candidate, Choice, Locality, Readiness, ShareStrategy, choose, mix, name_hash, rendezvous};
pub use variables::{Claims, VARIABLES, Variables};
