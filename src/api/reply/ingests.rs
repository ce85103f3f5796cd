//! Ingests, as callers see them.

use std::sync::Arc;

use rookery_cluster::clock::UnixMillis;
use rookery_cluster::metadata::{Destination, Ingest};
use rookery_ingest::status::Progress;

use crate::api::page::Listed;
use crate::outbound::without_secrets;

/// Stands for an error that may repeat the path of a URL.
const HIDDEN_ERROR: &str = "there is an error; an API token with the role user can read it";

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
    All(Listed<Arc<Ingest>>),
    /// The keys of an ingest.
    Keys(Listed<IngestKeyView>),
    /// A new key.
    NewKey(IngestKeyView),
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

impl IngestReply {
    /// Leaves out the paths in the URLs of buckets, and errors that may repeat them.
    pub(super) fn hide(&mut self) {
        match self {
            Self::One { record, nodes, .. } => {
                hide_paths(record);
                if matches!(record.settings.destination, Destination::Bucket(_)) {
                    let known = nodes.iter_mut().filter_map(|(_, progress)| progress.as_mut());
                    known.filter(|it| !it.error.is_empty()).for_each(|it| HIDDEN_ERROR.clone_into(&mut it.error));
                }
            }
            Self::All(records) => records.rows.iter_mut().for_each(hide_paths),
            Self::Keys(_) | Self::NewKey(_) => {}
        }
    }
}

fn hide_paths(record: &mut Arc<Ingest>) {
    let Destination::Bucket(bucket) = &mut Arc::make_mut(record).settings.destination else { return };
    bucket.endpoint = bucket.endpoint.as_deref().map(without_secrets);
    if !bucket.prefix.is_empty() {
        "...".clone_into(&mut bucket.prefix);
    }
}
