//! `rookery broker`.

mod credentials;
mod csv;
mod hooks;
mod issue;
mod keys;
mod ledger;
mod login;
mod show;
mod stored;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use rookery_proto::admin::brokers_client::BrokersClient;
use rookery_proto::admin::{
    CreateBrokerRequest, DeleteBrokerRequest, DescribeBrokerRequest, ListBrokersRequest, UpdateBrokerRequest,
};
use serde_json::Value;

use self::hooks::HookFlags;
use self::show::{object, show};
use super::Failure;
use super::connect::{Api, read_file, request_id};
use super::names;
use super::namespace::Condition;
use super::output;
use super::pages::{Paging, read_pages};
use crate::auth::Lifetime;

/// A broker and its namespace.
#[derive(Clone, Debug, Args)]
pub(super) struct Which {
    /// Name or ID of the broker.
    name: String,
    /// Name or ID of its namespace.
    #[arg(long, visible_alias = "ns")]
    namespace: String,
}

/// The credentials to revoke, or whose revocation to withdraw.
#[derive(Clone, Debug, Args)]
#[group(required = true, multiple = true)]
pub(super) struct Named {
    /// The ID of a credential (its claim `jti`), the token itself, or a client ID, which means every credential issued
    /// for it so far.
    #[arg(value_name = "CREDENTIAL")]
    credentials: Vec<String>,
    /// The same as CREDENTIAL; may be repeated.
    #[arg(long, value_name = "CREDENTIAL")]
    jti: Vec<String>,
}

impl Named {
    fn all(self) -> Vec<String> {
        self.credentials.into_iter().chain(self.jti).map(|text| text.trim().to_owned()).collect()
    }
}

/// How clients authenticate.
#[derive(Clone, Debug, Default, Args)]
pub(super) struct Auth {
    /// What clients must show: a token, a certificate, or both for the same client ID.
    #[arg(long, value_parser = ["TOKEN", "MTLS", "MTLS_AND_TOKEN"], ignore_case = true)]
    auth_type: Option<String>,
    /// The part of a certificate that is the client ID.
    #[arg(long, value_name = "PART", value_parser = ["CN", "SAN_DNS", "SAN_URI", "SAN_EMAIL"], ignore_case = true)]
    client_id_from: Option<String>,
    /// Who signs clients' certificates: a PEM file with the certificates of your authority, or `own` for a new authority of
    /// the broker. Certificates of the earlier one are no longer valid.
    #[arg(long, value_name = "FILE|own")]
    client_ca: Option<String>,
}

impl Auth {
    /// The texts for the API.
    fn texts(self) -> Result<[String; 3], Failure> {
        let authority = match self.client_ca.as_deref() {
            Some(file) if !file.eq_ignore_ascii_case("own") => read_file(Path::new(file))?,
            own => own.unwrap_or_default().to_owned(),
        };
        Ok([self.auth_type.unwrap_or_default(), self.client_id_from.unwrap_or_default(), authority])
    }
}

#[derive(Debug, Subcommand)]
pub(super) enum BrokerCommand {
    /// Create a broker, which gets its own host name and signing keys.
    Create {
        #[command(flatten)]
        which: Which,
        /// A note on its purpose.
        #[arg(long, default_value = "")]
        description: String,
        /// Longest lifetime of its credentials: 90s, 15m, 48h, 30d, 1w, or -1 for no limit.
        #[arg(long, value_name = "DURATION", allow_hyphen_values = true)]
        expiration: Option<Lifetime>,
        /// A hook that published messages go through before subscribers get them: https://...
        #[arg(long, value_name = "URL", default_value = "")]
        on_publish_url: String,
        /// What its clients may do: everything, or what Cloudflare's beta allowed.
        #[arg(long, default_value = "standard", value_parser = ["standard", "beta"], ignore_case = true)]
        preset: String,
        /// A limit that differs from the preset; may be repeated. `describe --output json` lists all limits.
        #[arg(long, value_name = "LIMIT=VALUE", value_parser = limit)]
        set: Vec<(String, String)>,
        #[command(flatten)]
        auth: Auth,
        #[command(flatten)]
        hook: HookFlags,
    },
    /// Change a broker. Settings that are not given stay as they are.
    Update {
        #[command(flatten)]
        which: Which,
        /// A note on its purpose.
        #[arg(long)]
        description: Option<String>,
        /// Longest lifetime of credentials issued from now on: 90s, 15m, 48h, 30d, 1w, or -1 for no limit.
        #[arg(long, value_name = "DURATION", allow_hyphen_values = true)]
        expiration: Option<Lifetime>,
        /// A hook that published messages go through before subscribers get them: https://...; empty: none.
        #[arg(long, value_name = "URL")]
        on_publish_url: Option<String>,
        /// Set all limits to those of this preset.
        #[arg(long, value_parser = ["standard", "beta"], ignore_case = true)]
        preset: Option<String>,
        /// A limit to change; may be repeated.
        #[arg(long, value_name = "LIMIT=VALUE", value_parser = limit)]
        set: Vec<(String, String)>,
        #[command(flatten)]
        auth: Auth,
        #[command(flatten)]
        hook: HookFlags,
        #[command(flatten)]
        condition: Condition,
    },
    /// List the brokers of a namespace.
    List {
        /// Name or ID of the namespace.
        #[arg(long, visible_alias = "ns")]
        namespace: String,
        #[command(flatten)]
        paging: Paging,
    },
    /// Describe a broker.
    Describe {
        #[command(flatten)]
        which: Which,
    },
    /// Delete a broker and disconnect its clients.
    Delete {
        #[command(flatten)]
        which: Which,
        #[command(flatten)]
        condition: Condition,
    },
    /// Issue credentials for clients. They are shown only once.
    Issue {
        #[command(flatten)]
        which: Which,
        /// How many credentials with generated client IDs.
        #[arg(long, short, default_value_t = 1, conflicts_with = "client_id")]
        number: u32,
        /// A client ID to issue a credential for; may be repeated.
        #[arg(long, value_name = "ID")]
        client_id: Vec<String>,
        /// How long they are valid: 90s, 15m, 48h, 30d, 1w. A shorter limit of the broker wins. -1: no expiry, whatever
        /// the broker's limit is.
        #[arg(long, visible_alias = "exp", value_name = "DURATION", allow_hyphen_values = true)]
        expiration: Option<Lifetime>,
        /// A topic filter that they may publish to; may be repeated. `${clientid}` stands for the client ID. If neither
        /// --publish nor --subscribe is given, all topics are allowed.
        #[arg(long, value_name = "FILTER")]
        publish: Vec<String>,
        /// A topic filter that they may subscribe to; may be repeated.
        #[arg(long, value_name = "FILTER")]
        subscribe: Vec<String>,
        /// With --output json: print a list with IDs and expiry instead of a map from client ID to token.
        #[arg(long)]
        details: bool,
        /// A TOKEN has about 300 characters. A PASSWORD has 26, for devices that cannot hold a token. MTLS: a certificate
        /// with its private key. Default: a token, or a certificate if that is all that the broker wants.
        #[arg(long = "type", value_parser = ["TOKEN", "PASSWORD", "MTLS"], ignore_case = true)]
        kind: Option<String>,
        /// For a certificate: a PEM file with a signing request, whose key it is for. Its client needs --client-id.
        #[arg(long, value_name = "FILE", requires = "client_id")]
        csr: Option<PathBuf>,
        /// A CSV file with client IDs to issue credentials for. If it has several columns, the first line must name one
        /// `client_id`.
        #[arg(long, value_name = "FILE", conflicts_with_all = ["number", "client_id"])]
        csv_in: Option<PathBuf>,
        /// Write the credentials to this new CSV file instead of showing them. If the command is interrupted, run it again:
        /// it goes on where it stopped.
        #[arg(long, value_name = "FILE")]
        csv_out: Option<PathBuf>,
    },
    /// Revoke credentials: no node admits them any more, and connections that use them are closed.
    Revoke {
        #[command(flatten)]
        which: Which,
        #[command(flatten)]
        credentials: Named,
    },
    /// Withdraw revocations.
    Unrevoke {
        #[command(flatten)]
        which: Which,
        #[command(flatten)]
        credentials: Named,
    },
    /// List revoked credentials.
    ShowRevocations {
        #[command(flatten)]
        which: Which,
        #[command(flatten)]
        paging: Paging,
    },
    #[command(flatten)]
    Keys(keys::KeyCommand),
    /// Rename a broker. The old host name goes on working until `free-name` gives it up.
    Rename {
        #[command(flatten)]
        which: Which,
        /// The new name.
        new_name: String,
    },
    /// Give up a former name of a broker. The host name with it ends, and others can take it.
    FreeName {
        #[command(flatten)]
        which: Which,
        /// The former name.
        former_name: String,
    },
    /// List the passwords that were issued, without their text. Tokens are not stored, so they are not listed.
    ShowCredentials {
        #[command(flatten)]
        which: Which,
        /// Only those of this client.
        #[arg(long, value_name = "ID")]
        client_id: Option<String>,
        #[command(flatten)]
        paging: Paging,
    },
    /// Delete passwords for good: no node admits them any more, and connections that use them are closed.
    DeleteCredentials {
        #[command(flatten)]
        which: Which,
        #[command(flatten)]
        credentials: stored::Doomed,
    },
    /// Let clients log in with tokens of another issuer, or ask your login server. Without options: show what is set.
    Login {
        #[command(flatten)]
        which: Which,
        #[command(flatten)]
        rules: login::LoginRules,
    },
}

pub(super) fn run(api: &Api, command: BrokerCommand) -> Result<(), Failure> {
    match command {
        BrokerCommand::Create {
            which: Which { name, namespace },
            description,
            expiration,
            on_publish_url,
            preset,
            set,
            auth,
            hook,
        } => {
            let [auth_type, client_id_from, client_ca] = auth.texts()?;
            let message = CreateBrokerRequest {
                namespace,
                name,
                description,
                expiration: seconds(expiration),
                on_publish_url,
                preset,
                limits: set.into_iter().collect(),
                request_id: request_id(),
                auth_type,
                client_id_from,
                client_ca,
                on_publish_topics: hook.on_publish_topics,
                on_publish_failure: hook.on_publish_failure.unwrap_or_default(),
            };
            let made = api.call(|via| {
                let message = message.clone();
                async move { BrokersClient::new(via).create(message).await }
            })?;
            show(api.output, &made);
        }
        BrokerCommand::Update {
            which: Which { name, namespace },
            description,
            expiration,
            on_publish_url,
            preset,
            set,
            auth,
            hook,
            condition: Condition { unchanged_since },
        } => {
            let [auth_type, client_id_from, client_ca] = auth.texts()?;
            let message = UpdateBrokerRequest {
                namespace,
                broker: name,
                description,
                expiration: seconds(expiration),
                on_publish_url,
                preset: preset.unwrap_or_default(),
                limits: set.into_iter().collect(),
                unchanged_since,
                request_id: request_id(),
                auth_type,
                client_id_from,
                client_ca,
                on_publish_topics: hook.on_publish_topics,
                on_publish_failure: hook.on_publish_failure.unwrap_or_default(),
                name: None,
            };
            let changed = api.call(|via| {
                let message = message.clone();
                async move { BrokersClient::new(via).update(message).await }
            })?;
            show(api.output, &changed);
        }
        BrokerCommand::List { namespace, paging } => {
            let message = ListBrokersRequest { namespace, ..<_>::default() };
            let all = read_pages!(api, paging, BrokersClient.list(message).brokers)?;
            let objects: Vec<Value> = all.iter().map(object).collect();
            output::list(api.output, &["name", "id", "endpoint", "expiration", "description", "created_on"], &objects);
        }
        BrokerCommand::Describe { which: Which { name, namespace } } => {
            let message = DescribeBrokerRequest { namespace, broker: name };
            let found = api.call(|via| {
                let message = message.clone();
                async move { BrokersClient::new(via).describe(message).await }
            })?;
            show(api.output, &found);
        }
        BrokerCommand::Delete { which: Which { name, namespace }, condition: Condition { unchanged_since } } => {
            let (broker, request_id) = (name.clone(), request_id());
            let message = DeleteBrokerRequest { namespace, broker, unchanged_since, request_id };
            api.call(|via| {
                let message = message.clone();
                async move { BrokersClient::new(via).delete(message).await }
            })?;
            output::done(api.output, &format!("broker {name} is deleted"));
        }
        BrokerCommand::Keys(command) => return keys::run(api, command),
        BrokerCommand::Rename { which: Which { name, namespace }, new_name } => {
            show(api.output, &names::rename_broker(api, namespace, name, new_name)?);
        }
        BrokerCommand::FreeName { which: Which { name, namespace }, former_name } => {
            names::free_broker_name(api, namespace, name, former_name)?;
        }
        BrokerCommand::Login { which, rules } => return login::run(api, which, rules),
        about_credentials => return credentials::run(api, about_credentials),
    }
    Ok(())
}

/// The number that the API expects: -1 means never.
pub(super) fn seconds(lifetime: Option<Lifetime>) -> Option<i64> {
    lifetime.map(|lifetime| match lifetime {
        Lifetime::Never => -1,
        Lifetime::Seconds(seconds) => i64::try_from(seconds).unwrap_or(i64::MAX),
    })
}

/// Prints a broker. People see only the limits that differ from the preset.
/// Parses a limit and its value, such as `retain=off`.
fn limit(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("write NAME=VALUE, such as retain=off")?;
    Ok((key.to_owned(), value.to_owned()))
}
