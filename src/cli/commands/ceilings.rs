//! `rookery ceiling`.

use clap::{ArgGroup, Args, Subcommand};
use rookery_proto::admin::ceilings_client::CeilingsClient;
use rookery_proto::admin::{ListCeilingsRequest, UpdateCeilingsRequest};

use super::brokers::limit;
use crate::cli::Failure;
use crate::cli::connect::{Api, call, request_id};
use crate::cli::output;

#[derive(Debug, Subcommand)]
pub enum CeilingCommand {
    /// List the ceilings that apply in an account or a namespace. By default, in that of the API token.
    List(Tenant),
    /// Set or remove ceilings. The limits of existing brokers are lowered to them at once.
    #[command(group(ArgGroup::new("whose").args(["account", "namespace"]).required(true)))]
    Set {
        /// A limit of brokers, or `brokers` for their number. The value `none` removes the ceiling.
        #[arg(value_name = "LIMIT=VALUE", value_parser = limit, required = true)]
        ceilings: Vec<(String, String)>,
        #[command(flatten)]
        tenant: Tenant,
    },
}

#[derive(Debug, Args)]
pub struct Tenant {
    /// The ID of an account.
    #[arg(long, value_name = "ID")]
    account: Option<String>,
    /// Name or ID of a namespace.
    #[arg(long, visible_alias = "ns", conflicts_with = "account")]
    namespace: Option<String>,
}

pub fn run(api: &Api, command: CeilingCommand) -> Result<(), Failure> {
    let reply = match command {
        CeilingCommand::List(tenant) => {
            let message = ListCeilingsRequest {
                account: tenant.account.unwrap_or_default(),
                namespace: tenant.namespace.unwrap_or_default(),
            };
            call!(api, CeilingsClient.list(message))?
        }
        CeilingCommand::Set { ceilings, tenant } => {
            let message = UpdateCeilingsRequest {
                account: tenant.account.unwrap_or_default(),
                namespace: tenant.namespace.unwrap_or_default(),
                ceilings: ceilings.into_iter().collect(),
                request_id: request_id(),
            };
            call!(api, CeilingsClient.update(message))?
        }
    };
    output::list(api.output, &["name", "value", "scope"], &reply.ceilings);
    Ok(())
}
