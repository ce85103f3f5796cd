//! Ingests, as callers see them.

use std::sync::Arc;

use rookery_cluster::clock::UnixMillis;
use rookery_cluster::metadata::Ingest;
use rookery_ingest::status::Progress;

/// The answer to an action on ingests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IngestReply {
    /// One ingest.
    One {
        record: Arc<Ingest>,
        /// Only when the ingest is new.
        first_key: Option<IngestKeyView>,
        /// What each node says, by its name, if the nodes were asked. `None`: it did not answer.
        nodes: Vec<(String, Option<Progress>)>,
    },
    /// The ingests of a broker, sorted by name.
    All(Vec<Arc<Ingest>>),
    /// The keys of an ingest, or a new one.
    Keys(Vec<IngestKeyView>),
}

/// A key of an ingest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IngestKeyView {
    pub id: String,
    pub name: String,
    pub scopes: Vec<&'static str>,
    pub topics: Vec<String>,
    pub created_on: UnixMillis,
    pub revoked: bool,
    /// Only when the key is new.
    pub text: Option<String>,
}
