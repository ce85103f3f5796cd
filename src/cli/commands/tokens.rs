//! `rookery token`: API tokens. (`rookery broker issue` issues credentials for clients.)

use clap::Subcommand;
use rookery_admin::api::view::View as _;
use rookery_base::plain::plain;
use rookery_edge::auth::Lifetime;
use rookery_proto::admin::sign_in_client::SignInClient;
use rookery_proto::admin::tokens_client::TokensClient;
use rookery_proto::admin::{
    ApiToken, CreateTokenRequest, ListTokensReply, ListTokensRequest, RevokeTokenRequest, SignInOptionsRequest,
};
use rookery_telemetry::tell;
use serde_json::Value;
use tonic::{Code, Status};

use crate::cli::Failure;
use crate::cli::args::seconds;
use crate::cli::connect::{Api, call, request_id};
use crate::cli::output::{self, Output};
use crate::cli::pages::{Paging, read_pages};

/// The columns that people see.
const COLUMNS: &[&str] =
    &["name", "id", "role", "account", "namespace", "broker", "created_by", "created_on", "expires_on", "last_used_on"];

#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create an API token. It is shown only once; the cluster stores a hash of it.
    Create {
        /// A name that says what it is for.
        name: String,
        /// How long it is valid: 90s, 15m, 48h, 30d, 1w, or -1 for no expiry. At most as long as your own API token,
        /// which is also the default.
        #[arg(long, value_name = "DURATION", allow_hyphen_values = true)]
        expiration: Option<Lifetime>,
        /// The ID of an account. The token then covers only this account.
        #[arg(long, default_value = "")]
        account: String,
        /// What it may do. viewer: look at everything but secrets; user: also change brokers, and issue and revoke
        /// credentials; admin: everything.
        #[arg(long, default_value = "admin", value_parser = ["admin", "user", "viewer"], ignore_case = true)]
        role: String,
        /// Name or ID of a namespace. The token then covers only this namespace.
        #[arg(long, visible_alias = "ns")]
        namespace: Option<String>,
        /// Name or ID of a broker. The token then covers only this broker.
        #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
        broker: Option<String>,
    },
    /// List the API tokens.
    List(Paging),
    /// Revoke an API token.
    Revoke {
        /// ID of the token, or its name if no other token has the same. The name of a person ends all their sessions.
        token: String,
        /// Also revoke the tokens that it created, directly or through others.
        #[arg(long)]
        cascade: bool,
    },
}

pub fn run(api: &Api, command: TokenCommand) -> Result<(), Failure> {
    match command {
        TokenCommand::Create { name, expiration, account, role, namespace, broker } => {
            if broker.is_some() {
                require_support(api, "--broker")?;
            }
            let (expiration, request_id) = (seconds(expiration), request_id());
            let namespace = namespace.unwrap_or_default();
            let broker = broker.unwrap_or_default();
            let message = CreateTokenRequest { name, expiration, account, role, namespace, broker, request_id };
            let reply = call!(api, TokensClient.create(message))?;
            if let (None, Some(end)) = (expiration, reply.token.as_ref().and_then(|token| token.expires_on.as_ref())) {
                warn(&format!("the new API token expires on {end}, together with yours"));
            }
            match api.output {
                Output::Table => output::print(&reply.secret),
                Output::Json => output::json(&as_released(reply.value(), &reply.token.unwrap_or_default())),
            }
        }
        TokenCommand::List(paging) => {
            let mut warning = String::new();
            let mut note = |reply: &ListTokensReply| warning.clone_from(&reply.warning);
            let all = read_pages!(api, paging, TokensClient.list(ListTokensRequest::default()).tokens, note)?;
            let objects: Vec<Value> = all.iter().map(|token| as_released(token.value(), token)).collect();
            output::list(api.output, COLUMNS, &objects);
            warn(&warning);
        }
        TokenCommand::Revoke { token, cascade } => {
            if cascade {
                require_support(api, "--cascade")?;
            }
            let message = RevokeTokenRequest { token: token.clone(), cascade, request_id: request_id() };
            let reply = call!(api, TokensClient.revoke(message))?;
            let done = match reply.revoked.len() {
                0 | 1 => format!("API token {token} is revoked"),
                count => format!("{count} API tokens are revoked: {}", plain(&reply.revoked.join(", "))),
            };
            output::done(api.output, &done);
            warn(&reply.warning);
        }
    }
    Ok(())
}

/// Fails at a node of 0.2.0, which would ignore the request's field for `flag` and so allow more than was asked.
pub fn require_support(api: &Api, flag: &str) -> Result<(), Failure> {
    let refusal = &format!("{flag} needs release 0.3.0 on the nodes; nothing was changed");
    let options = api.call(|via| async {
        SignInClient::new(via).options(SignInOptionsRequest {}).await.map_err(|status| match status.code() {
            Code::Unimplemented => Status::failed_precondition(refusal),
            _ => status,
        })
    });
    options.map(drop)
}

fn warn(warning: &str) {
    if !warning.is_empty() {
        tell(&format!("rookery: warning: {}", plain(warning)));
    }
}

/// Where the REST API has null, the command line has always printed an empty text.
fn as_released(mut shown: Value, token: &ApiToken) -> Value {
    (shown["account"], shown["namespace"]) = (token.account.value(), token.namespace.value());
    shown
}
