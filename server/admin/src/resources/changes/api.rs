//! Changes in gRPC, REST and JSON.

use rookery_proto::admin;

use super::actions::{list, watch};
use crate::api::Catalog;
use crate::api::grpc::grpc;
use crate::api::rest::fields::{Kind, MAX_NUMBER, query};
use crate::api::rest::{ROOT, routes};
use crate::api::view::{OrNull, Time, view};

view!(admin::Change as "Change", |it| {
    revision,
    at: Time,
    /// The kind of resource, such as `broker` or `node`.
    kind,
    /// `created`, `updated` or `deleted`; for a node also `up` and `down`.
    event,
    id,
    name: OrNull,
    namespace: OrNull,
    broker: OrNull,
});
view!(admin::ChangesReply, |it| {
    changes,
    /// `after` for the changes that follow.
    revision,
});

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::changes_server::{Changes, ChangesServer} {
        list(ChangesRequest) -> ChangesReply;
    } streams {
        watch(ChangesRequest) -> ChangesReply as WatchStream;
    });
    routes! { catalog, admin:
        /// Returns up to 1,000 changes of the metadata and the membership, oldest first.
        GET ROOT "/changes", listChanges: list(ChangesRequest {
            after: query("after", Kind::Number { min: 0, max: MAX_NUMBER },
                "`revision` of the last response. Without it, the response has only the current revision."),
        });
    }
}
