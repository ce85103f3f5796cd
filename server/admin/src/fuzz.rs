//! Fuzzing only: reads REST requests without a node.

use rookery_broker::mqtt::codec::Publish;
use serde_json::{Map, Value};

use crate::api::Catalog;
use crate::api::rest::given::Given;
pub use crate::api::rest::openapi::document;
use crate::resources::http::api::note::Note;

/// The values that an operation of the OpenAPI document reads from a query and a body; `None` if it refuses them.
pub fn values(catalog: &Catalog, operation: &str, query: &str, body: &[u8]) -> Option<Map<String, Value>> {
    let fields = &catalog.routes.iter().find(|route| route.id == operation)?.fields;
    let given = Given::read(fields, [], query, body).ok()?;
    Some(fields.iter().filter_map(|field| Some((field.name.to_owned(), given.get(field).ok()??))).collect())
}

/// The message in a line of `POST /publish`, and the event that a subscriber gets for it; `None` if it is refused.
pub fn line(line: &[u8]) -> Option<(Publish, Vec<u8>)> {
    let message = serde_json::from_slice::<Note>(line).ok()?.into_message(&Publish::default()).ok()?;
    Some((message.clone(), serde_json::to_vec(&Note::of(message)).ok()?))
}
