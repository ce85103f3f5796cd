//! `rookery namespace`.

use clap::{Args, Subcommand};
use rookery_proto::admin::namespaces_client::NamespacesClient;
use rookery_proto::admin::{
    CreateNamespaceRequest, DeleteNamespaceRequest, DescribeNamespaceRequest, ListNamespacesRequest, Namespace,
};
use serde_json::{Value, json};

use super::Failure;
use super::connect::{Api, request_id};
use super::pages::{Paging, read_pages};
use super::{names, output};

/// The fields that people see, in this order.
const FIELDS: &[&str] = &["id", "name", "account", "former_names", "description", "created_on", "modified_on"];

/// Under which condition something is changed or deleted.
#[derive(Clone, Debug, Args)]
pub(super) struct Condition {
    /// Only if nobody has changed it since: its `modified_on` as you read it.
    #[arg(long, value_name = "TIME", default_value = "", hide_default_value = true)]
    pub(super) unchanged_since: String,
}

#[derive(Debug, Subcommand)]
pub(super) enum NamespaceCommand {
    /// Create a namespace: a group of brokers. Its name is part of their host names.
    Create {
        /// Letters, digits and hyphens, beginning with a letter (RFC 1035); unique in the cluster.
        name: String,
        /// A note on its purpose.
        #[arg(long, default_value = "")]
        description: String,
        /// standard: up to 100 brokers; beta: up to 3, as in Cloudflare's beta.
        #[arg(long, default_value = "standard", value_parser = ["standard", "beta"], ignore_case = true)]
        preset: String,
        /// The ID of its account. If left out: the account of your API token, or the cluster's first one.
        #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
        account: String,
    },
    /// List the namespaces.
    List {
        /// Only those of the account with this ID.
        #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
        account: String,
        #[command(flatten)]
        paging: Paging,
    },
    /// Describe a namespace.
    Describe {
        /// Name or ID of the namespace.
        name: String,
    },
    /// Delete a namespace that has no brokers.
    Delete {
        /// Name or ID of the namespace.
        name: String,
        #[command(flatten)]
        condition: Condition,
    },
    /// Rename a namespace. Host names with the old name go on working until `free-name` gives that up.
    Rename {
        /// Name or ID of the namespace.
        name: String,
        /// The new name.
        new_name: String,
    },
    /// Give up a former name of a namespace. Host names with it end, and others can take it.
    FreeName {
        /// Name or ID of the namespace.
        name: String,
        /// The former name.
        former_name: String,
    },
}

pub(super) fn run(api: &Api, command: NamespaceCommand) -> Result<(), Failure> {
    match command {
        NamespaceCommand::Create { name, description, preset, account } => {
            let message = CreateNamespaceRequest { name, description, account, preset, request_id: request_id() };
            let made = api.call(|via| {
                let message = message.clone();
                async move { NamespacesClient::new(via).create(message).await }
            })?;
            output::object(api.output, FIELDS, &object(&made));
        }
        NamespaceCommand::List { account, paging } => {
            let asked = ListNamespacesRequest { account, ..<_>::default() };
            let all = read_pages!(api, paging, NamespacesClient.list(asked).namespaces)?;
            let objects: Vec<Value> = all.iter().map(object).collect();
            output::list(api.output, &["name", "id", "description", "created_on"], &objects);
        }
        NamespaceCommand::Describe { name } => {
            let message = DescribeNamespaceRequest { namespace: name };
            let found = api.call(|via| {
                let message = message.clone();
                async move { NamespacesClient::new(via).describe(message).await }
            })?;
            output::object(api.output, FIELDS, &object(&found));
        }
        NamespaceCommand::Delete { name, condition: Condition { unchanged_since } } => {
            let (namespace, request_id) = (name.clone(), request_id());
            let message = DeleteNamespaceRequest { namespace, unchanged_since, request_id };
            api.call(|via| {
                let message = message.clone();
                async move { NamespacesClient::new(via).delete(message).await }
            })?;
            output::done(api.output, &format!("namespace {name} is deleted"));
        }
        NamespaceCommand::Rename { name, new_name } => {
            output::object(api.output, FIELDS, &object(&names::rename_namespace(api, name, new_name)?));
        }
        NamespaceCommand::FreeName { name, former_name } => names::free_namespace_name(api, name, former_name)?,
    }
    Ok(())
}

fn object(namespace: &Namespace) -> Value {
    json!({
        "id": namespace.id,
        "name": namespace.name,
        "account": namespace.account,
        "description": namespace.description,
        "created_on": namespace.created_on,
        "modified_on": namespace.modified_on,
        "former_names": namespace.former_names,
    })
}
