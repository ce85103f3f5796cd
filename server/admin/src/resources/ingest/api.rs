//! Ingests in gRPC, REST and JSON.

mod by_key;

use rookery_ingest::status::{FIGURES, status};
use rookery_metadata::{SEAL_AGE_MS, SEAL_BYTES};
use rookery_proto::ingest;
use serde_json::{Map, Value, json};

use super::actions::deleted::{discard, list_deleted};
use super::actions::keys::{create_key, delete_key, list_keys};
use super::actions::rebuild::rebuild_view;
use super::actions::{create, delete, describe, list, remove_view, set_view, update};
use crate::api::grpc::grpc;
use crate::api::parse::non_empty;
use crate::api::rest::fields::{BROKER, Field, Kind, NAMESPACE, body, path, required};
use crate::api::rest::{BROKER_PATH, ROOT, routes};
use crate::api::view::{Json, Omitted, OrNull, Time, View, view};
use crate::api::{ApiResult, Catalog};

view!(ingest::Ingest as "Ingest", |it| {
    name,
    /// `s3://BUCKET/PREFIX`, or a folder on the nodes.
    destination = to(it).url,
    s3_endpoint = OrNull(to(it).endpoint),
    s3_region = OrNull(to(it).region),
    s3_access_key_id = OrNull(to(it).access_key_id),
    s3_profile = OrNull(to(it).profile),
    seal_age_ms,
    seal_bytes,
    /// In a cluster, the destination of a push subscription is replicated even without this setting.
    replicated,
    outputs,
    /// Each as `NAME/vVERSION`.
    views = it.views.iter().map(|view| format!("{}/v{}", view.name, view.version)).collect::<Vec<_>>(),
    created_on: Time,
    modified_on: Time,
    /// Its first key, only when the ingest is new. Secret.
    api_key = Omitted(it.first_key.clone().map(|key| key.api_key)),
    /// The ID of that key.
    api_key_id = Omitted(it.first_key.clone().map(|key| key.id)),
    /// Only after a change that was made, but may not work as meant.
    warnings = Omitted(Some(it.warnings.clone()).filter(|all| !all.is_empty())),
});

fn to(ingest: &ingest::Ingest) -> ingest::Destination {
    ingest.destination.clone().unwrap_or_default()
}

view!(ingest::View as "IngestView", |it| {
    name,
    version,
    /// YAML.
    definition,
    /// Only for the view that was just set.
    warnings = Omitted(Some(it.warnings.clone()).filter(|all| !all.is_empty())),
});

view!(ingest::Rebuild as "IngestRebuild", |it| {
    /// The same on all nodes.
    id,
    view,
    version,
    /// The nodes that take part, one after the other.
    nodes,
    /// `listing`, `converting`, `done` or `failed`.
    state,
    error = OrNull(it.error.clone()),
    /// Segments that may be in the span of time.
    listed_segments,
    /// Those that the node is done with.
    checked_segments,
    rebuilt_segments,
    /// They had this version of the view already.
    current_segments,
    /// Their file is missing or damaged.
    missing_segments,
    /// Another ingest has delivered them.
    foreign_segments,
    rows,
    dead_letters,
});

view!(ingest::Key as "IngestKey", |it| {
    id,
    label = it.name.clone(),
    /// Some of `ingest`, `admin` and `metrics`.
    scopes,
    /// Filters of the topics that it may publish to.
    topics,
    created_on: Time,
    revoked,
    /// Only when the key is new. Secret.
    api_key = Omitted(non_empty(it.api_key.clone())),
});

view!(ingest::DeletedIngest as "DeletedIngest", |it| {
    id,
    /// Null if the node cannot read the ingest's saved settings.
    name = OrNull(it.name.clone()),
    /// `NAMESPACE/BROKER`; null if that is unknown, or the broker was deleted too.
    broker = OrNull(it.broker.clone()),
    node,
    /// Undelivered bytes on that node, with copies for other nodes.
    bytes,
    /// Why the delivery fails.
    error = OrNull(it.error.clone()),
});

view!(ingest::ListDeletedResponse, |it| {
    ingests,
    /// The names of nodes that did not answer. What they have is missing.
    absent,
});

view!(ingest::DiscardResponse, |it| {
    /// The sum over all nodes, with copies.
    bytes,
});

/// The figures of an ingest: their sums, and those of each node.
pub struct Status(pub ingest::Ingest);

impl View for Status {
    fn json(&self) -> Json {
        let nodes: Vec<_> = self.0.nodes.iter().map(|it| (it.node.clone(), it.progress.clone())).collect();
        let mut status = status(&self.0.name, &nodes);
        for (at, (_, progress)) in nodes.iter().enumerate() {
            if let Some(rebuild) = progress.as_ref().and_then(|it| it.rebuild.as_ref()) {
                status["nodes"][at]["rebuild"] = rebuild.value();
            }
        }
        Json::Value(status)
    }

    fn schema(known: &mut Map<String, Value>) -> Value {
        let mut figures = json!({
            "state": {"type": "string", "description": "`running`, `retrying`, `full` or `unknown`."},
            "lag_ms": {"type": "integer", "description": "The age of the oldest frame that is not delivered."},
            "dlq_rate": {"type": "number", "description": "The share of dead letters among the records of views."},
            "median_file_bytes": {"type": ["integer", "null"], "description": "Of the files of the current views."},
            "warnings": {"type": "array", "items": {"type": "string"}},
            "error": {"type": ["string", "null"], "description": "Why the last delivery or write failed."},
        });
        FIGURES.iter().for_each(|it| figures[it.name] = json!({"type": "integer", "description": it.help}));
        let mut of_node = figures.clone();
        (figures["name"], of_node["node"]) = (json!({"type": "string"}), json!({"type": "string"}));
        of_node["rebuild"] = ingest::Rebuild::schema(known);
        let count = json!({"type": "integer"});
        let of_user = json!({"user": {"type": "string"}, "accepted_frames": count, "accepted_bytes": count});
        figures["users"] = json!({"type": "array", "items": {"type": "object", "properties": of_user}});
        figures["nodes"] = json!({"type": "array", "items": {"type": "object", "properties": of_node}});
        json!({"type": "object", "properties": figures})
    }
}

const VIEW: Field = path("view", Kind::Any, "The name of a view.");
const NAME: Field = path("ingest", Kind::Name, "The name of an ingest.");
const DESTINATION: Field = body(
    "destination",
    Kind::Text,
    "`s3://BUCKET/PREFIX`, or the absolute path of a directory on the nodes. Default: a directory below the node's \
     setting `ingest.folder`.",
);
const ENDPOINT: Field = body(
    "s3_endpoint",
    Kind::Text,
    "The URL of a store other than Amazon's. Its host name may begin with `{bucket}.`.",
);
const REGION: Field = body("s3_region", Kind::Text, "The region of the bucket.");
const KEY_ID: Field = body("s3_access_key_id", Kind::Text, "Without it, each node uses its own credentials.");
const SECRET: Field = body("s3_secret_access_key", Kind::Text, "The secret of that access key. No response has it.");
const PROFILE: Field = body("s3_profile", Kind::Text, "The profile with each node's own credentials.");
const CHECK: Field = body(
    "check",
    Kind::Flag,
    "Fail and change nothing if the destination does not work. Without it, that is a warning.",
);
const SEAL_AGE: Field = body(
    "seal_age_ms",
    Kind::Number { min: *SEAL_AGE_MS.start(), max: *SEAL_AGE_MS.end() },
    "A segment is sealed this long after its first frame. A new ingest has 60000.",
);
const SEAL_SIZE: Field = body(
    "seal_bytes",
    Kind::Number { min: *SEAL_BYTES.start(), max: *SEAL_BYTES.end() },
    "A segment is sealed when it has this size. A new ingest has 524288.",
);
const REPLICATED: Field =
    body("replicated", Kind::Flag, "Whether a second node has each frame before it is acknowledged.");
const OUTPUTS: Field = body("outputs", Kind::Texts, "Some of `segments`, `parquet` and `views`. A new ingest has all.");

fn is_empty(text: String) -> ApiResult<bool> {
    Ok(text.trim().is_empty())
}

pub fn register(catalog: &mut Catalog) {
    catalog.endpoints.extend(by_key::endpoints());
    grpc!(catalog, ingest::ingests_server::{Ingests, IngestsServer} {
        create(ChangeIngestRequest) -> Ingest;
        list(IngestRequest) -> ListIngestsResponse { ingests };
        describe(IngestRequest) -> Ingest;
        update(ChangeIngestRequest) -> Ingest;
        delete(IngestRequest) -> Done {};
        list_deleted(ListDeletedRequest) -> ListDeletedResponse;
        discard(DiscardRequest) -> DiscardResponse;
        set_view(IngestRequest) -> Ingest;
        remove_view(IngestRequest) -> Ingest;
        rebuild_view(RebuildViewRequest) -> Rebuild;
        create_key(CreateKeyRequest) -> Key;
        list_keys(IngestRequest) -> ListKeysResponse { keys };
        delete_key(IngestRequest) -> Done {};
    });
    routes! { catalog, ingest:
        /// Lists the ingests of a broker by name.
        GET BROKER_PATH "/ingests", listIngests: list(IngestRequest { namespace: NAMESPACE, broker: BROKER });
        /// Creates an ingest and its first key. Only the answer has that key.
        POST BROKER_PATH "/ingests", createIngest: create(ChangeIngestRequest {
            ingest.namespace: NAMESPACE, ingest.broker: BROKER,
            ingest.name: required(body("name", Kind::Name, "Unique in its broker.")),
            destination.url: DESTINATION, destination.endpoint: ENDPOINT, destination.region: REGION,
            destination.access_key_id: KEY_ID, destination.secret_access_key: SECRET, destination.profile: PROFILE,
            seal_age_ms: SEAL_AGE, seal_bytes: SEAL_SIZE, replicated: REPLICATED, outputs: OUTPUTS, check: CHECK,
        });
        /// Describes the settings of an ingest.
        GET BROKER_PATH "/ingests/{ingest}", describeIngest:
        describe(IngestRequest { namespace: NAMESPACE, broker: BROKER, name: NAME });
        /// Changes settings. What is not given stays as it is. The backlog goes to the new destination.
        /// An `s3_` field that is null or empty is removed.
        PATCH BROKER_PATH "/ingests/{ingest}", updateIngest: update(ChangeIngestRequest {
            ingest.namespace: NAMESPACE, ingest.broker: BROKER, ingest.name: NAME, destination.url: DESTINATION,
            destination.endpoint: ENDPOINT, destination.no_endpoint: ENDPOINT => is_empty,
            destination.region: REGION, destination.no_region: REGION => is_empty,
            destination.access_key_id: KEY_ID, destination.no_access_key: KEY_ID => is_empty,
            destination.secret_access_key: SECRET,
            destination.profile: PROFILE, destination.no_profile: PROFILE => is_empty,
            seal_age_ms: SEAL_AGE, seal_bytes: SEAL_SIZE, replicated: REPLICATED, outputs: OUTPUTS, check: CHECK,
        });
        /// Deletes an ingest and its keys. What was accepted is still delivered, and stays in the destination.
        DELETE BROKER_PATH "/ingests/{ingest}", deleteIngest:
        delete(IngestRequest { namespace: NAMESPACE, broker: BROKER, name: NAME });
        /// Lists the undelivered data of deleted ingests, for each node.
        GET ROOT "/cluster/deleted_ingests", listDeletedIngests: list_deleted(ListDeletedRequest {});
        /// Removes the undelivered data of a deleted ingest from all nodes. It cannot be recovered.
        DELETE ROOT "/cluster/deleted_ingests/{id}", discardIngest:
        discard(DiscardRequest { id: path("id", Kind::Any, "The ID of a deleted ingest.") });
        /// Shows the lag, the backlog, dead letters and errors, of all nodes.
        GET BROKER_PATH "/ingests/{ingest}/status", describeIngestStatus:
        describe(IngestRequest { namespace: NAMESPACE, broker: BROKER, name: NAME }).map(Status);
        /// Lists the views of an ingest, with their definitions.
        GET BROKER_PATH "/ingests/{ingest}/views", listIngestViews:
        describe(IngestRequest { namespace: NAMESPACE, broker: BROKER, name: NAME }).map(|it| it.views);
        /// Adds a view, or replaces it by a higher version. The answer has all views.
        POST BROKER_PATH "/ingests/{ingest}/views", setIngestView: set_view(IngestRequest {
            namespace: NAMESPACE, broker: BROKER, name: NAME,
            subject: required(body("definition", Kind::Text, "The view in YAML, with its name and version.")),
        }).map(|it| it.views);
        /// Removes a view. Its files stay in the destination. The answer has the other views.
        DELETE BROKER_PATH "/ingests/{ingest}/views/{view}", removeIngestView: remove_view(IngestRequest {
            namespace: NAMESPACE, broker: BROKER, name: NAME, subject: VIEW,
        }).map(|it| it.views);
        /// Starts to make the files of a view for segments that were delivered without its current version. The status
        /// shows how it goes.
        POST BROKER_PATH "/ingests/{ingest}/views/{view}/rebuild", rebuildIngestView: rebuild_view(RebuildViewRequest {
            ingest.namespace: NAMESPACE, ingest.broker: BROKER, ingest.name: NAME, ingest.subject: VIEW,
            since: body("since", Kind::Text, "Only segments with a frame that arrived at this time or later."),
            until: body("until", Kind::Text, "Only segments with a frame that arrived before this time."),
        });
        /// Lists the keys of an ingest, without their texts.
        GET BROKER_PATH "/ingests/{ingest}/keys", listIngestKeys:
        list_keys(IngestRequest { namespace: NAMESPACE, broker: BROKER, name: NAME });
        /// Creates a key. Only the answer has its text.
        POST BROKER_PATH "/ingests/{ingest}/keys", createIngestKey: create_key(CreateKeyRequest {
            ingest.namespace: NAMESPACE, ingest.broker: BROKER, ingest.name: NAME,
            name: body("label", Kind::Text, "A name for people."),
            scopes: body("scopes", Kind::Texts, "Some of `ingest`, `admin` and `metrics`; `ingest` if it is not given."),
            topics: body("topics", Kind::Filters, "Filters of the topics that it may publish to; all if it is not given."),
        });
        /// Deletes a key. After the answer, no node accepts it, and its connections and access tokens have ended.
        DELETE BROKER_PATH "/ingests/{ingest}/keys/{key}", deleteIngestKey: delete_key(IngestRequest {
            namespace: NAMESPACE, broker: BROKER, name: NAME, subject: path("key", Kind::Any, "The ID of a key."),
        });
    }
}
