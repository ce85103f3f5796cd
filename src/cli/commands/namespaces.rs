//! `rookery namespace`.

use clap::Subcommand;
use rookery_proto::admin::namespaces_client::NamespacesClient;
use rookery_proto::admin::{
    CreateNamespaceRequest, DeleteNamespaceRequest, DescribeNamespaceRequest, FreeNamespaceNameRequest,
    ListNamespacesRequest, RenameNamespaceRequest, UpdateNamespaceRequest,
};

use crate::cli::Failure;
use crate::cli::args::Condition;
use crate::cli::connect::{Api, call, request_id};
use crate::cli::output;
use crate::cli::pages::{Paging, read_pages};

#[derive(Debug, Subcommand)]
pub enum NamespaceCommand {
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
    /// Change the description of a namespace.
    Update {
        /// Name or ID of the namespace.
        name: String,
        /// A note on its purpose.
        #[arg(long)]
        description: String,
    },
    /// Delete a namespace that has no brokers.
    Delete {
        /// Name or ID of the namespace.
        name: String,
        #[command(flatten)]
        condition: Condition,
    },
    /// Rename a namespace. Host names with the old name keep working until `free-name` releases it.
    Rename {
        /// Name or ID of the namespace.
        name: String,
        /// The new name.
        new_name: String,
    },
    /// Release a former name of a namespace. Its host names stop working, and others can take the name.
    FreeName {
        /// Name or ID of the namespace.
        name: String,
        /// The former name.
        former_name: String,
    },
}

pub fn run(api: &Api, command: NamespaceCommand) -> Result<(), Failure> {
    match command {
        NamespaceCommand::Create { name, description, preset, account } => {
            let message = CreateNamespaceRequest { name, description, account, preset, request_id: request_id() };
            let made = call!(api, NamespacesClient.create(message))?;
            output::describe(api.output, &made);
        }
        NamespaceCommand::List { account, paging } => {
            let asked = ListNamespacesRequest { account, ..<_>::default() };
            let all = read_pages!(api, paging, NamespacesClient.list(asked).namespaces)?;
            output::list(api.output, &["name", "id", "description", "created_on"], &all);
        }
        NamespaceCommand::Describe { name } => {
            let message = DescribeNamespaceRequest { namespace: name };
            let found = call!(api, NamespacesClient.describe(message))?;
            output::describe(api.output, &found);
        }
        NamespaceCommand::Update { name, description } => {
            let message = UpdateNamespaceRequest { namespace: name, description, request_id: request_id() };
            output::describe(api.output, &call!(api, NamespacesClient.update(message))?);
        }
        NamespaceCommand::Delete { name, condition: Condition { unchanged_since } } => {
            let (namespace, request_id) = (name.clone(), request_id());
            let message = DeleteNamespaceRequest { namespace, unchanged_since, request_id };
            call!(api, NamespacesClient.delete(message))?;
            output::done(api.output, &format!("namespace {name} is deleted"));
        }
        NamespaceCommand::Rename { name, new_name } => {
            let message =
                RenameNamespaceRequest { namespace: name, name: new_name, request_id: request_id(), ..<_>::default() };
            output::describe(api.output, &call!(api, NamespacesClient.rename(message))?);
        }
        NamespaceCommand::FreeName { name, former_name } => {
            let message = FreeNamespaceNameRequest { namespace: name, name: former_name, request_id: request_id() };
            call!(api, NamespacesClient.free_name(message))?;
            output::done(api.output, &name_is_free(&message.name));
        }
    }
    Ok(())
}

/// What people are told when a former name is given up.
pub fn name_is_free(name: &str) -> String {
    format!("the name {name} is free; host names with it do not work any more")
}
