//! How `pub`, `sub` and `request` reach a broker: as an MQTT client, or through the API with an API token.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use rookery_base::units::whole_seconds;
use rookery_broker::mqtt::codec::{QoS, Version};
use rookery_edge::client::{Options, ServerUrl, Trust};
use rookery_proto::admin::IssueRequest;
use rookery_proto::admin::brokers_client::BrokersClient;
use rookery_telemetry::tell;

use super::credential::Credential;
use crate::cli::Failure;
use crate::cli::args::Of;
use crate::cli::connect::{Api, ApiOptions, call, dev_info, variable};
use crate::cli::implied::AnyBroker;
use crate::dev::{DevInfo, DevNode};

/// The server, and the client's identity.
#[derive(Debug, Args)]
pub(super) struct Connection {
    /// Quality of service.
    #[arg(long, short, default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=2))]
    qos: u8,
    #[command(flatten)]
    broker: AnyBroker,
    #[command(flatten)]
    pub api: ApiOptions,
    #[command(flatten)]
    mqtt: MqttFlags,
}

/// What only an MQTT client has.
#[derive(Debug, Default, PartialEq, Args)]
#[command(next_help_heading = "MQTT client")]
struct MqttFlags {
    /// The broker: mqtts://HOST[:PORT], mqtt://, ws:// or wss://. Default: the cluster of the context in use, with its
    /// API token; or else a node of `rookery dev`.
    #[arg(long)]
    url: Option<String>,
    /// The number of a node of `rookery dev`, if --url is not given.
    #[arg(long, value_name = "NUMBER")]
    node: Option<u64>,
    /// Connect to this address instead. The URL then only gives the server name (SNI).
    #[arg(long, value_name = "HOST:PORT")]
    connect_to: Option<String>,
    /// PEM file of the CA to trust, instead of the system's.
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Protocol version. [default: 5]
    #[arg(long, value_parser = ["3", "5"])]
    mqtt: Option<String>,
    /// Keep-alive; 0 turns it off. [default: 60s]
    #[arg(long, value_name = "DURATION", value_parser = whole_seconds::<u16>)]
    keep_alive: Option<u16>,
    #[command(flatten)]
    credential: Credential,
}

pub(super) enum Way {
    Mqtt(Box<Options>),
    Api(Api, Of),
}

/// With `rookery dev`, each `sub` and `request` gets a new client ID, so they do not disconnect each other.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Subscriber,
    Publisher,
}

impl Connection {
    pub(super) fn qos(&self) -> QoS {
        QoS::from_u8(self.qos).unwrap_or_default()
    }

    pub(super) fn way(&self, role: Role) -> Result<Way, Failure> {
        let wants_api = self.api.has_flags() || self.broker.broker.is_some() || self.broker.namespace.is_some();
        let wants_mqtt = self.mqtt != MqttFlags::default();
        if wants_api && wants_mqtt {
            return Err(Failure::usage("the flags of an MQTT client cannot be combined with those for an API token")
                .hint("use either --url with a client's credential, or --context or --endpoint with --broker"));
        }
        if let Some(url) = &self.mqtt.url {
            return Ok(Way::Mqtt(self.options(url, None, role)?.into()));
        }
        let dev = dev_info(self.api.dev_folder());
        let is_elsewhere = || self.api.points_away_from(dev.as_ref());
        if wants_api || !wants_mqtt && self.token_variable().is_none() && is_elsewhere()? {
            let api = Api::find(&self.api)?;
            let of = self.broker.find(&api)?;
            if !wants_api && dev.is_some() {
                tell("using the cluster of the context or of ROOKERY_ENDPOINT; --dev-dir chooses `rookery dev`");
            }
            return Ok(Way::Api(api, of));
        }
        let dev = dev.as_ref().ok_or_else(|| {
            Failure::usage("no broker is given, and `rookery dev` was not started in this directory")
                .hint("set --url mqtts://HOST:PORT; to use a context, unset ROOKERY_TOKEN and leave out the MQTT flags")
        })?;
        if is_elsewhere() != Ok(false) {
            tell(
                "warning: without --url, an MQTT client connects to the `rookery dev` of this directory, not to the cluster in use",
            );
        }
        Ok(Way::Mqtt(self.options(&self.dev_url(dev)?, Some(dev), role)?.into()))
    }

    fn options(&self, url: &str, dev: Option<&DevInfo>, role: Role) -> Result<Options, Failure> {
        let MqttFlags { connect_to, ca, mqtt, keep_alive, credential, .. } = &self.mqtt;
        let mut options = Options::new(url.parse::<ServerUrl>().map_err(Failure::usage)?);
        options.dial = connect_to.clone();
        options.trust = ca.as_ref().or(dev.map(|dev| &dev.ca)).cloned().map_or(Trust::System, Trust::CaFile);
        options.version = if mqtt.as_deref() == Some("3") { Version::V311 } else { Version::V5 };
        options.keep_alive = keep_alive.map_or(options.keep_alive, |seconds| Duration::from_secs(seconds.into()));
        credential.apply(&mut options)?;
        options.password = options.password.or_else(|| self.token_variable());
        let dev = dev.filter(|_| options.password.is_none() && options.identity.is_none());
        if let Some((client, token)) = dev.and_then(|dev| self.dev_credential(dev, &options.client_id, role)) {
            (options.client_id, options.password) = (client, Some(token));
        }
        // In 3.1.1 a password needs a user name.
        if options.password.is_some() && options.version == Version::V311 {
            options.user_name.get_or_insert_with(|| options.client_id.clone());
        }
        Ok(options)
    }

    /// `--dev-dir` is a flag, so it overrides the variable.
    fn token_variable(&self) -> Option<String> {
        variable("ROOKERY_TOKEN").filter(|_| self.api.dev_dir.is_none())
    }

    fn dev_credential(&self, dev: &DevInfo, wanted: &str, role: Role) -> Option<(String, String)> {
        let new = || {
            let api = Api::find(&self.api.at_dev_node(&self.dev_node(dev).ok()?.grpc)).ok()?;
            let asked = IssueRequest { namespace: dev.namespace.clone(), broker: dev.broker.clone(), ..<_>::default() };
            call!(api, BrokersClient.issue(asked)).ok()?.credentials.pop().map(|it| (it.client_id, it.token))
        };
        let mut stored = dev.credentials.clone().into_iter().filter(|(id, _)| wanted.is_empty() || id == wanted);
        match role {
            // If none can be issued, the attempt to connect tells the user more.
            Role::Subscriber if wanted.is_empty() => new().or_else(|| stored.next()),
            _ => stored.next_back(),
        }
    }

    /// The server to try after `last` was lost: the next node of `rookery dev`, or `last` again if the user chose a
    /// server.
    pub(super) fn after(&self, last: ServerUrl) -> ServerUrl {
        if self.mqtt.url.is_some() || self.mqtt.node.is_some() || self.mqtt.connect_to.is_some() {
            return last;
        }
        let dev = dev_info(self.api.dev_folder());
        let nodes = dev.iter().flat_map(|dev| &dev.nodes);
        let urls: Vec<ServerUrl> = nodes.filter_map(|node| format!("mqtts://{}", node.mqtts).parse().ok()).collect();
        let next = urls.iter().position(|url| *url == last).map_or(0, |at| (at + 1) % urls.len());
        urls.into_iter().nth(next).unwrap_or(last)
    }

    fn dev_url(&self, dev: &DevInfo) -> Result<String, Failure> {
        Ok(format!("mqtts://{}", self.dev_node(dev)?.mqtts))
    }

    fn dev_node<'a>(&self, dev: &'a DevInfo) -> Result<&'a DevNode, Failure> {
        let ids = || dev.nodes.iter().map(|node| node.id.to_string()).collect::<Vec<_>>().join(", ");
        let node = dev.nodes.iter().find(|node| self.mqtt.node.is_none_or(|id| node.id == id));
        node.ok_or_else(|| Failure::usage(format!("`rookery dev` runs the nodes {}", ids())))
    }
}
