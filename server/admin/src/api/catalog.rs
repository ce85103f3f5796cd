//! Everything that the ports of the API serve.

use serde_json::{Map, Value};

use super::grpc::GrpcService;
use super::rest::{Endpoint, Route};

/// The calls and paths of all resources. `grpc!` and `routes!` add to it.
#[derive(Default)]
pub struct Catalog {
    pub(crate) grpc: Vec<GrpcService>,
    /// The actions in the REST API.
    pub(crate) routes: Vec<Route>,
    /// Paths of the REST port that are no actions.
    pub(crate) endpoints: Vec<Endpoint>,
    /// What the OpenAPI document says of those endpoints, by path.
    pub(crate) documented: Map<String, Value>,
}
