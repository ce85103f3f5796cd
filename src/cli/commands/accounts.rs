//! `rookery account`.

use clap::Subcommand;
use rookery_proto::admin::accounts_client::AccountsClient;
use rookery_proto::admin::{CreateAccountRequest, DeleteAccountRequest, ListAccountsRequest, UpdateAccountRequest};

use crate::cli::Failure;
use crate::cli::connect::{Api, call, request_id};
use crate::cli::output;
use crate::cli::pages::{Paging, read_pages};

#[derive(Debug, Subcommand)]
pub enum AccountCommand {
    /// Create an account. Give its tenant an API token with `rookery token create NAME --account ID`.
    Create {
        /// A display name. Commands identify an account by its ID.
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
    /// Change an account's maximum number of namespaces.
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

pub fn run(api: &Api, command: AccountCommand) -> Result<(), Failure> {
    match command {
        AccountCommand::Create { name, preset, max_namespaces } => {
            let (preset, request_id) = (preset.unwrap_or_default(), request_id());
            let message = CreateAccountRequest { name, preset, max_namespaces, request_id };
            let made = call!(api, AccountsClient.create(message))?;
            output::describe(api.output, &made);
        }
        AccountCommand::Delete { account } => {
            let message = DeleteAccountRequest { account: account.clone(), request_id: request_id() };
            call!(api, AccountsClient.delete(message))?;
            output::done(api.output, &format!("account {account} is deleted"));
        }
        AccountCommand::List(paging) => {
            let all = read_pages!(api, paging, AccountsClient.list(ListAccountsRequest::default()).accounts)?;
            output::list(api.output, &["name", "id", "max_namespaces", "created_on"], &all);
        }
        AccountCommand::Update { account, preset, max_namespaces } => {
            let (preset, request_id) = (preset.unwrap_or_default(), request_id());
            let message = UpdateAccountRequest { account, preset, max_namespaces, request_id };
            let changed = call!(api, AccountsClient.update(message))?;
            output::describe(api.output, &changed);
        }
    }
    Ok(())
}
