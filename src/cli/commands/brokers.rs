//! `rookery broker`.

mod moves;
mod restore;
pub(super) mod show;

use std::path::Path;

use clap::{Args, Subcommand};
use rookery_edge::auth::Lifetime;
use rookery_proto::admin::brokers_client::BrokersClient;
use rookery_proto::admin::{
    BrokerDomainRequest, CreateBrokerRequest, DeleteBrokerRequest, DescribeBrokerRequest, FreeBrokerNameRequest,
    ListBrokersRequest, UpdateBrokerRequest,
};
use serde_json::Value;

use self::show::{object, show};
use crate::cli::args::{Condition, WhichBroker, seconds};
use crate::cli::commands::cluster::backup::{self, BackupOptions};
use crate::cli::commands::hooks::HookFlags;
use crate::cli::commands::namespaces::name_is_free;
use crate::cli::commands::{access, credentials, keys, logins};
use crate::cli::connect::{Api, ApiOptions, call, read_file, request_id};
use crate::cli::pages::{Paging, read_pages};
use crate::cli::terminal::Confirmation;
use crate::cli::{Failure, output};

/// How clients authenticate.
#[derive(Clone, Debug, Default, Args)]
pub struct Auth {
    /// How clients authenticate: with a token, a certificate (mTLS), both for the same client ID, or either.
    #[arg(long, value_parser = ["TOKEN", "MTLS", "MTLS_AND_TOKEN", "MTLS_OR_TOKEN"], ignore_case = true)]
    auth_type: Option<String>,
    /// The part of a certificate that is the client ID.
    #[arg(long, value_name = "PART", value_parser = ["CN", "SAN_DNS", "SAN_URI", "SAN_EMAIL"], ignore_case = true)]
    client_id_from: Option<String>,
    /// The CA for client certificates: a PEM file, or `own` to generate a CA for this broker. Certificates from the
    /// previous CA become invalid.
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

/// What the home of a broker does during a cut.
#[derive(Clone, Debug, Default, Args)]
pub struct CutOffFlags {
    /// What its home region does during a network partition. With `serve`, revocations wait until the partition heals.
    #[arg(long, value_parser = ["stop", "serve"], ignore_case = true)]
    cut_off: Option<String>,
    /// With `--cut-off serve`: for how long, from 10s to 30d; default: 24h.
    #[arg(long, value_name = "DURATION")]
    cut_off_limit: Option<Lifetime>,
}

#[derive(Debug, Subcommand)]
pub enum BrokerCommand {
    /// Create a broker, which gets its own host name and signing keys.
    Create {
        #[command(flatten)]
        which: WhichBroker,
        /// A note on its purpose.
        #[arg(long, default_value = "")]
        description: String,
        /// Maximum lifetime of its credentials: 90s, 15m, 48h, 30d, 1w, or -1 for no limit.
        #[arg(long, value_name = "DURATION", allow_hyphen_values = true)]
        expiration: Option<Lifetime>,
        /// A webhook that published messages pass through before subscribers get them: https://...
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
        /// The broker's home region, where its clients get the lowest latency. `broker move` changes it.
        #[arg(long, value_name = "REGION", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        home: Option<String>,
        /// The failure that it tolerates; default: zone. With `region`, each commit takes a round trip to another region.
        #[arg(long, value_parser = ["zone", "region"], ignore_case = true, requires = "home")]
        survive: Option<String>,
        #[command(flatten)]
        cut: CutOffFlags,
    },
    /// Change a broker. Settings that are not given stay as they are.
    Update {
        #[command(flatten)]
        which: WhichBroker,
        /// A note on its purpose.
        #[arg(long)]
        description: Option<String>,
        /// Maximum lifetime of credentials issued from now on: 90s, 15m, 48h, 30d, 1w, or -1 for no limit.
        #[arg(long, value_name = "DURATION", allow_hyphen_values = true)]
        expiration: Option<Lifetime>,
        /// A webhook that published messages pass through before subscribers get them: https://...; empty: none.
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
        cut: CutOffFlags,
        #[command(flatten)]
        condition: Condition,
    },
    /// Move a broker to another home region, or to none, while it is served.
    ///
    /// Its data is copied first. Then its clients are disconnected, and resume their sessions after a short pause. The
    /// command waits until the new home serves. If that move is already under way, it only waits.
    Move(moves::MoveOptions),
    /// Write a backup of one broker, with its keys, credentials, sessions and messages. Needs a cluster admin.
    ///
    /// With --to, its backups go into the subdirectory BROKER.NAMESPACE.
    Backup {
        #[command(flatten)]
        which: WhichBroker,
        #[command(flatten)]
        backup: BackupOptions,
    },
    /// Restore one broker from a backup into the running cluster. Needs a cluster admin.
    ///
    /// The broker is served only when it is complete. After an interruption, repeat the command.
    Restore(restore::RestoreOptions),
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
        which: WhichBroker,
    },
    /// Delete a broker and disconnect its clients.
    Delete {
        #[command(flatten)]
        which: WhichBroker,
        #[command(flatten)]
        condition: Condition,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    #[command(flatten)]
    Credentials(credentials::CredentialCommand),
    #[command(flatten)]
    Access(access::AccessCommand),
    #[command(flatten)]
    Keys(keys::KeyCommand),
    /// Rename a broker. The old host name keeps working until `free-name` releases it.
    Rename {
        #[command(flatten)]
        which: WhichBroker,
        /// The new name.
        new_name: String,
    },
    /// Release a former name of a broker. Its host name stops working, and others can take the name.
    FreeName {
        #[command(flatten)]
        which: WhichBroker,
        /// The former name.
        former_name: String,
    },
    /// Give a broker a custom domain, which selects it as its own host name does. Needs a cluster admin.
    AddDomain {
        #[command(flatten)]
        which: WhichBroker,
        /// A host name outside `node.domain`, such as mqtt.example.org.
        domain: String,
    },
    /// Remove a custom domain of a broker. Open connections stay. Needs a cluster admin.
    RemoveDomain {
        #[command(flatten)]
        which: WhichBroker,
        /// The custom domain.
        domain: String,
    },
    /// Configure external authentication: JWT (OIDC) or HTTP. Without options: show what is set.
    Login {
        #[command(flatten)]
        which: WhichBroker,
        #[command(flatten)]
        rules: logins::LoginRules,
    },
}

pub fn run(options: &ApiOptions, command: BrokerCommand) -> Result<(), Failure> {
    let api = &Api::find(options)?;
    match command {
        BrokerCommand::Create {
            which: WhichBroker { name, namespace },
            description,
            expiration,
            on_publish_url,
            preset,
            set,
            auth,
            hook,
            home,
            survive,
            cut,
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
                on_publish_headers: hook.headers.lines()?,
                on_publish_topics: hook.on_publish_topics,
                on_publish_failure: hook.on_publish_failure.unwrap_or_default(),
                home: home.unwrap_or_default(),
                survive: survive.unwrap_or_default(),
                cut_off: cut.cut_off.unwrap_or_default(),
                cut_off_limit: seconds(cut.cut_off_limit),
            };
            let made = call!(api, BrokersClient.create(message))?;
            show(api.output, &made);
        }
        BrokerCommand::Update {
            which: WhichBroker { name, namespace },
            description,
            expiration,
            on_publish_url,
            preset,
            set,
            auth,
            hook,
            cut,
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
                on_publish_headers: hook.headers.lines()?,
                on_publish_topics: hook.on_publish_topics,
                on_publish_failure: hook.on_publish_failure.unwrap_or_default(),
                name: None,
                cut_off: cut.cut_off.unwrap_or_default(),
                cut_off_limit: seconds(cut.cut_off_limit),
            };
            let changed = call!(api, BrokersClient.update(message))?;
            show(api.output, &changed);
        }
        BrokerCommand::List { namespace, paging } => {
            let message = ListBrokersRequest { namespace, ..<_>::default() };
            let all = read_pages!(api, paging, BrokersClient.list(message).brokers)?;
            let objects: Vec<Value> = all.iter().map(object).collect();
            output::list(api.output, &["name", "id", "endpoint", "expiration", "description", "created_on"], &objects);
        }
        BrokerCommand::Describe { which: WhichBroker { name, namespace } } => {
            let message = DescribeBrokerRequest { namespace, broker: name };
            let found = call!(api, BrokersClient.describe(message))?;
            show(api.output, &found);
        }
        BrokerCommand::Delete {
            which: WhichBroker { name, namespace },
            condition: Condition { unchanged_since },
            confirmation,
        } => {
            confirmation.ask(
                api.output,
                &format!("Delete broker {name} of namespace {namespace}, with its credentials, sessions and messages?"),
            )?;
            let (broker, request_id) = (name.clone(), request_id());
            let message = DeleteBrokerRequest { namespace, broker, unchanged_since, request_id };
            call!(api, BrokersClient.delete(message))?;
            output::done(api.output, &format!("broker {name} is deleted"));
        }
        BrokerCommand::Backup { which, backup } => return backup::run(options, Some(&which), &backup),
        BrokerCommand::Restore(asked) => return restore::run(options, &asked),
        BrokerCommand::Move(asked) => return moves::run(options, &asked),
        BrokerCommand::Access(command) => return access::run(api, command),
        BrokerCommand::Keys(command) => return keys::run(api, command),
        BrokerCommand::Rename { which: WhichBroker { name, namespace }, new_name } => {
            let (broker, name, request_id) = (name, Some(new_name), request_id());
            let message = UpdateBrokerRequest { namespace, broker, name, request_id, ..<_>::default() };
            show(api.output, &call!(api, BrokersClient.update(message))?);
        }
        BrokerCommand::FreeName { which: WhichBroker { name, namespace }, former_name } => {
            let message =
                FreeBrokerNameRequest { namespace, broker: name, name: former_name, request_id: request_id() };
            call!(api, BrokersClient.free_name(message))?;
            output::done(api.output, &name_is_free(&message.name));
        }
        BrokerCommand::AddDomain { which: WhichBroker { name, namespace }, domain } => {
            let message = BrokerDomainRequest { namespace, broker: name, domain, request_id: request_id() };
            show(api.output, &call!(api, BrokersClient.add_domain(message))?);
        }
        BrokerCommand::RemoveDomain { which: WhichBroker { name, namespace }, domain } => {
            let message = BrokerDomainRequest { namespace, broker: name, domain, request_id: request_id() };
            show(api.output, &call!(api, BrokersClient.remove_domain(message))?);
        }
        BrokerCommand::Login { which, rules } => return logins::run(api, which, rules),
        BrokerCommand::Credentials(command) => return credentials::run(api, command),
    }
    Ok(())
}

/// Parses a limit and its value, such as `retain=off`.
pub(super) fn limit(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("write NAME=VALUE, such as retain=off")?;
    Ok((key.to_owned(), value.to_owned()))
}
