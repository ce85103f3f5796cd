//! Ceilings in gRPC, REST and JSON.

use rookery_proto::admin;

use super::actions::{list, update};
use crate::api::Catalog;
use crate::api::grpc::grpc;
use crate::api::rest::fields::{Kind, body, query, required};
use crate::api::rest::{ROOT, routes};
use crate::api::view::view;

view!(admin::Ceiling as "Ceiling", |it| {
    /// The name of a limit, or `brokers`.
    name,
    value,
    /// Where it is set: `account` or `namespace`.
    scope,
});

view!(admin::CeilingsReply, |it| { ceilings });

const ACCOUNT: &str = "The ID of an account.";
const NAMESPACE: &str = "The name or ID of a namespace, instead of an account.";

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::ceilings_server::{Ceilings, CeilingsServer} {
        list(ListCeilingsRequest) -> CeilingsReply;
        update(UpdateCeilingsRequest) -> CeilingsReply;
    });
    routes! { catalog, admin:
        /// Lists the ceilings that apply in an account or a namespace. By default, in that of the API token.
        GET ROOT "/ceilings", listCeilings: list(ListCeilingsRequest {
            account: query("account_id", Kind::Text, ACCOUNT),
            namespace: query("namespace", Kind::Text, NAMESPACE),
        });
        /// Changes ceilings, and lowers the limits of existing brokers to them.
        PATCH ROOT "/ceilings", updateCeilings: update(UpdateCeilingsRequest {
            account: body("account_id", Kind::Text, ACCOUNT),
            namespace: body("namespace", Kind::Text, NAMESPACE),
            ceilings: required(body("ceilings", Kind::Limits, "By the name of a limit, or `brokers`. `none` removes one.")),
        });
    }
}
