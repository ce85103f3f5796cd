//! `rookery sso`: the OpenID Connect provider for administrators, and the roles of its groups.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use rookery_base::units::whole_seconds;
use rookery_proto::admin::sso_client::SsoClient;
use rookery_proto::admin::{DescribeSsoRequest, GroupRoleRequest, RemoveSsoProviderRequest, SetSsoProviderRequest};

use crate::cli::Failure;
use crate::cli::connect::{Api, call, read_file, request_id};
use crate::cli::output::{self, Output};

const PROVIDER: &[&str] = &["issuer", "client_id", "has_client_secret", "oauth_scopes", "groups_claim", "session_s"];

#[derive(Debug, Subcommand)]
pub enum SsoCommand {
    /// Show the provider, and the roles of groups.
    Describe,
    /// Set the OpenID Connect (OIDC) provider. This replaces all its earlier options.
    Set {
        /// The URL below which the provider has /.well-known/openid-configuration.
        #[arg(long, value_name = "URL")]
        issuer: String,
        /// The ID under which the provider knows this cluster.
        #[arg(long, value_name = "ID")]
        client_id: String,
        /// A file with the client secret. A public client has none.
        #[arg(long, value_name = "FILE")]
        client_secret_file: Option<PathBuf>,
        /// OAuth scopes to request besides openid. Default: those of email, profile and groups that the provider lists.
        #[arg(long, value_name = "SCOPE,...", value_delimiter = ',')]
        oauth_scopes: Vec<String>,
        /// The claim that lists a person's groups. Dots lead into objects.
        #[arg(long, value_name = "CLAIM", default_value = "groups")]
        groups_claim: String,
        /// How long a session lasts, from 1m to 30d.
        #[arg(long, value_name = "DURATION", default_value = "8h", value_parser = whole_seconds::<u64>)]
        session: u64,
    },
    /// Turn single sign-on off, and end its sessions. The roles of groups stay.
    Off,
    /// Give a group a role. It replaces the group's role for the same scope.
    Grant {
        #[command(flatten)]
        to: GroupScope,
        /// What its members may do.
        #[arg(long, value_parser = ["admin", "user", "viewer"], ignore_case = true)]
        role: String,
    },
    /// Take a group's role away, and end the sessions that have it.
    Revoke(GroupScope),
}

#[derive(Debug, Args)]
pub struct GroupScope {
    /// The group, as the provider writes it.
    group: String,
    /// What the role covers: '*' for the cluster, account:ID, NAMESPACE or NAMESPACE/BROKER.
    #[arg(long)]
    scope: String,
}

impl GroupScope {
    fn request(self, role: String) -> GroupRoleRequest {
        GroupRoleRequest { group: self.group, role, scope: self.scope, request_id: request_id() }
    }
}

pub fn run(api: &Api, command: SsoCommand) -> Result<(), Failure> {
    let settings = match command {
        SsoCommand::Describe => call!(api, SsoClient.describe(DescribeSsoRequest {})),
        SsoCommand::Set { issuer, client_id, client_secret_file, oauth_scopes, groups_claim, session } => {
            let message = SetSsoProviderRequest {
                issuer,
                client_id,
                client_secret: client_secret_file.as_deref().map(read_file).transpose()?.unwrap_or_default(),
                oauth_scopes,
                groups_claim,
                session_s: Some(session),
                request_id: request_id(),
            };
            call!(api, SsoClient.set_provider(message))
        }
        SsoCommand::Off => call!(api, SsoClient.remove_provider(RemoveSsoProviderRequest { request_id: request_id() })),
        SsoCommand::Grant { to, role } => call!(api, SsoClient.grant(to.request(role))),
        SsoCommand::Revoke(from) => call!(api, SsoClient.revoke(from.request(String::new()))),
    }?;
    if api.output == Output::Json {
        output::json(&settings);
        return Ok(());
    }
    if settings.issuer.is_empty() {
        output::print("single sign-on is off: `rookery sso set` turns it on");
    } else {
        output::object(api.output, PROVIDER, &settings);
    }
    output::print("");
    if settings.roles.is_empty() {
        output::print("no group has a role, so nobody can sign in: `rookery sso grant` gives one");
    } else {
        output::list(api.output, &["group", "role", "scope"], &settings.roles);
    }
    Ok(())
}
