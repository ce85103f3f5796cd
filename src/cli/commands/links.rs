//! `rookery link`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use rookery_base::plain::plain;
use rookery_edge::client::read_text;
use rookery_proto::admin::links_client::LinksClient as Links;
use rookery_proto::admin::{CreateLinkRequest, LinkRequest, ListLinksRequest, UpdateLinkRequest};

use crate::cli::args::Of;
use crate::cli::connect::{Api, call, request_id};
use crate::cli::pages::{Paging, read_pages};
use crate::cli::{Failure, output};

/// What a list shows of a link.
const COLUMNS: &[&str] = &["name", "filter", "direction", "to", "state", "backlog"];

/// A link and its broker.
#[derive(Clone, Debug, Args)]
pub struct Which {
    /// The name of the bridge.
    name: String,
    #[command(flatten)]
    of: Of,
}

/// What a link carries.
#[derive(Clone, Debug, Args)]
pub struct Traffic {
    /// The topic filter, without the prefixes.
    #[arg(long)]
    filter: String,
    /// out: to the other broker; in: from there; both.
    #[arg(long, default_value = "out")]
    direction: String,
    /// The topic prefix at this broker, such as plant/.
    #[arg(long, value_name = "PREFIX")]
    local_prefix: Option<String>,
    /// The topic prefix at the other broker.
    #[arg(long, value_name = "PREFIX")]
    remote_prefix: Option<String>,
    /// 2: messages of QoS 1 and 2 arrive once. 1: at least once, for a broker without QoS 2.
    #[arg(long, default_value = "2")]
    qos: u32,
}

/// How a link signs in at a URL.
#[derive(Clone, Debug, Args)]
pub struct Credentials {
    /// The bridge's client ID at the other broker. A Rookery broker requires the one that the token was issued for.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Its user name.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// A file with its password or token.
    #[arg(long, value_name = "FILE", alias = "token-file")]
    password_file: Option<PathBuf>,
    /// A PEM file with the CA of the server's certificate. [default: the CAs that the nodes trust]
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// A PEM file with a client certificate.
    #[arg(long, value_name = "FILE", requires = "key")]
    cert: Option<PathBuf>,
    /// A PEM file with its private key.
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// 5.0 or 3.1.1. A new bridge has 5.0.
    #[arg(long, value_name = "VERSION")]
    mqtt_version: Option<String>,
}

#[derive(Debug, Subcommand)]
pub enum LinkCommand {
    /// Create a bridge, which forwards the messages that match a filter to or from another broker.
    Create {
        #[command(flatten)]
        which: Which,
        /// The other broker: a URL such as mqtts://HOST:8883, or BROKER or NAMESPACE/BROKER in this cluster.
        #[arg(long)]
        to: String,
        #[command(flatten)]
        traffic: Traffic,
        #[command(flatten)]
        credentials: Credentials,
    },
    /// List the bridges of a broker.
    List {
        #[command(flatten)]
        of: Of,
        #[command(flatten)]
        paging: Paging,
    },
    /// Describe a bridge: its state, its backlog and its last error.
    Describe(Which),
    /// Replace the URL of a bridge and all its credentials. Queued messages are kept.
    Update {
        #[command(flatten)]
        which: Which,
        /// The URL of the other broker.
        #[arg(long, value_name = "URL")]
        to: String,
        #[command(flatten)]
        credentials: Credentials,
    },
    /// Disconnect a bridge. Its messages are queued.
    Pause(Which),
    /// Reconnect a paused bridge.
    Resume(Which),
    /// Delete a bridge. Queued messages are dropped.
    Delete(Which),
}

pub fn run(api: &Api, command: LinkCommand) -> Result<(), Failure> {
    let request_id = request_id();
    let named = |Which { name, of: Of { broker, namespace } }| LinkRequest {
        namespace,
        broker,
        name,
        request_id: request_id.clone(),
    };
    let shown = match command {
        LinkCommand::Create { which, to, traffic, credentials } => {
            let message = creation(credentials.read(named(which), to)?, traffic);
            call!(api, Links.create(message))?
        }
        LinkCommand::Update { which, to, credentials } => {
            let message = credentials.read(named(which), to)?;
            call!(api, Links.update(message))?
        }
        LinkCommand::Describe(which) => call!(api, Links.describe(named(which)))?,
        LinkCommand::Pause(which) => call!(api, Links.pause(named(which)))?,
        LinkCommand::Resume(which) => call!(api, Links.resume(named(which)))?,
        LinkCommand::List { of: Of { broker, namespace }, paging } => {
            let message = ListLinksRequest { namespace, broker, ..<_>::default() };
            output::list(api.output, COLUMNS, &read_pages!(api, paging, Links.list(message).links)?);
            return Ok(());
        }
        LinkCommand::Delete(which) => {
            let done = format!("link {} was deleted", plain(&which.name));
            call!(api, Links.delete(named(which)))?;
            output::done(api.output, &done);
            return Ok(());
        }
    };
    output::describe(api.output, &shown);
    Ok(())
}

impl Credentials {
    fn read(
        self,
        LinkRequest { namespace, broker, name, request_id }: LinkRequest,
        url: String,
    ) -> Result<UpdateLinkRequest, Failure> {
        let read = |file: Option<PathBuf>| {
            let Some(file) = file else { return Ok(String::new()) };
            let text =
                read_text(&file).and_then(|it| if it.is_empty() { Err("it is empty".to_owned()) } else { Ok(it) });
            text.map_err(|why| Failure::usage(format!("cannot read {}: {why}", file.display())))
        };
        Ok(UpdateLinkRequest {
            namespace,
            broker,
            name,
            request_id,
            url,
            mqtt_version: self.mqtt_version.unwrap_or_default(),
            client_id: self.client_id.unwrap_or_default(),
            user_name: self.user.unwrap_or_default(),
            password: read(self.password_file)?,
            ca: read(self.ca)?,
            certificate: read(self.cert)?,
            key: read(self.key)?,
        })
    }
}

/// The `url` of `r` is what the user has given as --to.
fn creation(r: UpdateLinkRequest, traffic: Traffic) -> CreateLinkRequest {
    // No name has one of these characters.
    let (url, (to_namespace, to_broker)) = match r.url.trim() {
        url if url.contains([':', '.']) => (url, ("", "")),
        name => ("", name.split_once('/').unwrap_or(("", name))),
    };
    CreateLinkRequest {
        url: url.to_owned(),
        to_namespace: to_namespace.to_owned(),
        to_broker: to_broker.to_owned(),
        filter: traffic.filter,
        direction: traffic.direction,
        local_prefix: traffic.local_prefix.unwrap_or_default(),
        remote_prefix: traffic.remote_prefix.unwrap_or_default(),
        qos: Some(traffic.qos),
        namespace: r.namespace,
        broker: r.broker,
        name: r.name,
        request_id: r.request_id,
        mqtt_version: r.mqtt_version,
        client_id: r.client_id,
        user_name: r.user_name,
        password: r.password,
        ca: r.ca,
        certificate: r.certificate,
        key: r.key,
    }
}
