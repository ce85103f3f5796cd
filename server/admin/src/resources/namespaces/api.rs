//! Namespaces in gRPC, REST and JSON.

use rookery_proto::admin;

use super::actions::{create, delete, describe, free_name, list, rename, update};
use crate::api::Catalog;
use crate::api::grpc::grpc;
use crate::api::rest::fields::{DESCRIPTION, FORMER_NAME, Kind, NAMESPACE, NEW_NAME, PRESETS, body, required};
use crate::api::rest::{ACCOUNT_PATH, NAMESPACE_PATH, routes};
use crate::api::view::{Id, Time, view};

view!(admin::Namespace as "Namespace", |it| {
    id: Id,
    name,
    /// The ID of the account that has it.
    account: Id,
    /// Names that it had before, and that still work.
    former_names,
    description,
    created_on: Time,
    modified_on: Time,
});

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::namespaces_server::{Namespaces, NamespacesServer} {
        create(CreateNamespaceRequest) -> Namespace;
        list(ListNamespacesRequest) -> ListNamespacesReply { namespaces };
        describe(DescribeNamespaceRequest) -> Namespace;
        update(UpdateNamespaceRequest) -> Namespace;
        delete(DeleteNamespaceRequest) -> DeleteNamespaceReply {};
        rename(RenameNamespaceRequest) -> Namespace;
        free_name(FreeNamespaceNameRequest) -> FreeNameReply {};
    });
    routes! { catalog, admin:
        /// Lists the namespaces of an account by name.
        GET ACCOUNT_PATH "/namespaces", listNamespaces: list(ListNamespacesRequest {});
        /// Creates a namespace.
        POST ACCOUNT_PATH "/namespaces", createNamespace [etag]: create(CreateNamespaceRequest {
            name: required(body("name", Kind::Name, "Unique in the cluster; a part of its brokers' host names.")),
            description: DESCRIPTION,
            preset: body("preset", PRESETS, "Maximum number of brokers: `standard` is 100, `beta` is 3."),
        });
        /// Describes a namespace.
        GET NAMESPACE_PATH, describeNamespace [etag]: describe(DescribeNamespaceRequest { namespace: NAMESPACE });
        /// Replaces the description of a namespace.
        PUT NAMESPACE_PATH "/description", updateNamespace [etag, if_match]:
        update(UpdateNamespaceRequest { namespace: NAMESPACE, description: required(DESCRIPTION) });
        /// Deletes a namespace that has no brokers.
        DELETE NAMESPACE_PATH, deleteNamespace [if_match]: delete(DeleteNamespaceRequest { namespace: NAMESPACE });
        /// Renames a namespace. Host names with the old name go on working until that is given up.
        PATCH NAMESPACE_PATH, renameNamespace [etag, if_match]:
        rename(RenameNamespaceRequest { namespace: NAMESPACE, name: required(NEW_NAME) });
        /// Gives up a former name of a namespace. Its host names end, and others can take the name.
        DELETE NAMESPACE_PATH "/former_names/{name}", freeNamespaceName [if_match]:
        free_name(FreeNamespaceNameRequest { namespace: NAMESPACE, name: FORMER_NAME });
    }
}
