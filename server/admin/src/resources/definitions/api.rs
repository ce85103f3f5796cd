//! Definitions in gRPC.

use rookery_proto::admin;

use super::actions::{apply, export, plan};
use crate::api::Catalog;
use crate::api::grpc::grpc;

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::definitions_server::{Definitions, DefinitionsServer} {
        export(ExportDefinitionsRequest) -> ExportDefinitionsReply;
        apply(ApplyDefinitionsRequest) -> ApplyDefinitionsReply;
    } uploads {
        plan(PlanDefinitionsRequest) -> PlanDefinitionsReply;
    });
}
