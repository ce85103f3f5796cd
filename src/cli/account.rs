//! `rookery account`.

use clap::Subcommand;
use rookery_proto::admin::accounts_client::AccountsClient;
use rookery_proto::admin::{
    Account, CreateAccountRequest, DeleteAccountRequest, ListAccountsRequest, UpdateAccountRequest,
};
use serde_json::{Value, json};

use super::Failure;
use super::connect::{Api, request_id};
use super::output;
use super::pages::{Paging, read_pages};

/// The fields that people see, in this order.
const FIELDS: &[&str] = &["id", "name", "max_namespaces", "created_on", "modified_on"];

#[derive(Debug, Subcommand)]
pub(super) enum AccountCommand {
    /// Create an account. Give its tenant an API token with `rookery token create NAME --account ID`.
    Create {
        /// A name for people. Commands name an account by its ID.
        name: String,
        /// standard (the default): 100 namespaces; beta: 3, as in Cloudflare's beta.
        #[arg(long, value_parser = ["standard", "beta"], ignore_case = true, conflicts_with = "max_namespaces")]
        preset: Option<String>,
        /// Any other number of namespaces.
        #[arg(long, value_name = "N")]
        max_namespaces: Option<u32>,
    },
    /// Delete an account that has no namespaces, and its API tokens.
    Delete {
        /// The ID of the account.
        account: String,
    },
    /// List the accounts, which own namespaces. A new cluster has one, `default`.
    List(Paging),
    /// Change how many namespaces an account may have.
    Update {
        /// The ID of the account; the cluster's first account if left out.
        #[arg(default_value = "")]
        account: String,
        /// standard: 100 namespaces; beta: 3, as in Cloudflare's beta.
        #[arg(long, value_parser = ["standard", "beta"], ignore_case = true, conflicts_with = "max_namespaces", required_unless_present = "max_namespaces")]
        preset: Option<String>,
        /// Any other number of namespaces. Existing namespaces stay.
        #[arg(long, value_name = "N")]
        max_namespaces: Option<u32>,
    },
}

pub(super) fn run(api: &Api, command: AccountCommand) -> Result<(), Failure> {
    match command {
        AccountCommand::Create { name, preset, max_namespaces } => {
            let (preset, request_id) = (preset.unwrap_or_default(), request_id());
            let message = CreateAccountRequest { name, preset, max_namespaces, request_id };
            let made = api.call(|via| {
                let message = message.clone();
                async move { AccountsClient::new(via).create(message).await }
            })?;
            output::object(api.output, FIELDS, &object(&made));
        }
        AccountCommand::Delete { account } => {
            let message = DeleteAccountRequest { account: account.clone(), request_id: request_id() };
            api.call(|via| {
                let message = message.clone();
                async move { AccountsClient::new(via).delete(message).await }
            })?;
            output::done(api.output, &format!("account {account} is deleted"));
        }
        AccountCommand::List(paging) => {
            let all = read_pages!(api, paging, AccountsClient.list(ListAccountsRequest::default()).accounts)?;
            let objects: Vec<Value> = all.iter().map(object).collect();
            output::list(api.output, &["name", "id", "max_namespaces", "created_on"], &objects);
        }
        AccountCommand::Update { account, preset, max_namespaces } => {
            let (preset, request_id) = (preset.unwrap_or_default(), request_id());
            let message = UpdateAccountRequest { account, preset, max_namespaces, request_id };
            let changed = api.call(|via| {
                let message = message.clone();
                async move { AccountsClient::new(via).update(message).await }
            })?;
            output::object(api.output, FIELDS, &object(&changed));
        }
    }
    Ok(())
}

fn object(account: &Account) -> Value {
    json!({
        "id": account.id,
        "name": account.name,
        "max_namespaces": account.max_namespaces,
        "created_on": account.created_on,
        "modified_on": account.modified_on,
    })
}
