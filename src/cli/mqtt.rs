//! `rookery pub`, and how it and `rookery sub` connect.

use std::io::{BufRead as _, Read as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use rookery_broker::mqtt::codec::{QoS, Version};

use super::Failure;
use super::connect::{DEV_DIR, dev_info, read_file, variable};
use super::explain::explain;
use crate::client::{Client, ClientError, Options, ServerUrl, Trust};
use crate::dev::DevInfo;

/// The server, and the client's identity.
#[derive(Debug, Args)]
pub(crate) struct Connection {
    /// The broker: mqtts://HOST[:PORT], mqtt://, ws:// or wss://. Default: a node of `rookery dev`.
    #[arg(long)]
    url: Option<String>,
    /// The number of a node of `rookery dev`, if --url is not given.
    #[arg(long, value_name = "NUMBER")]
    node: Option<u64>,
    /// Connect to this address instead. The URL then only gives the server's name.
    #[arg(long, value_name = "HOST:PORT")]
    connect_to: Option<String>,
    /// PEM file of the certificate authority to trust, instead of the system's.
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Client ID. Default: the one in the token.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// The client's token. It is sent as the password. [env: ROOKERY_TOKEN]
    #[arg(long)]
    token: Option<String>,
    /// A file with the client's token.
    #[arg(long, value_name = "FILE", conflicts_with = "token")]
    token_file: Option<PathBuf>,
    /// User name.
    #[arg(long)]
    user: Option<String>,
    /// Protocol version.
    #[arg(long, default_value = "5", value_parser = ["3", "5"])]
    mqtt: String,
    /// Quality of service.
    #[arg(long, short, default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=2))]
    qos: u8,
    /// Keep-alive in seconds; 0 turns it off.
    #[arg(long, default_value_t = 60)]
    keep_alive: u16,
    /// The folder of `rookery dev`. [default: rookery-data]
    #[arg(long, value_name = "DIR")]
    dev_dir: Option<PathBuf>,
}

/// Publish a message.
#[derive(Debug, Args)]
pub(crate) struct PubCommand {
    #[command(flatten)]
    connection: Connection,
    /// The topic.
    topic: String,
    /// The message. Default: standard input.
    message: Option<String>,
    /// Publish each line of standard input.
    #[arg(long, conflicts_with = "message")]
    lines: bool,
    /// Retain the message.
    #[arg(long)]
    retain: bool,
}

pub(crate) fn publish(command: &PubCommand) -> Result<(), Failure> {
    let options = command.connection.options(Role::Publisher)?;
    let qos = command.connection.qos();
    run(async {
        let (mut client, _) = Client::connect(&options).await.map_err(|e| explain(e, &options))?;
        let failed = |error: ClientError| {
            match error {
            ClientError::Closed => Failure::refused("the server closed the connection and did not accept the message")
                .hint("check that the token allows the topic and that the message is not too large; with --mqtt 5 the server says why"),
            error => explain(error, &options),
        }
        };
        for message in command.messages()? {
            let message = message.map_err(|error| Failure::refused(format!("standard input: {error}")))?;
            client.publish(&command.topic, message, qos, command.retain).await.map_err(failed)?;
        }
        if qos == QoS::AtMostOnce {
            client.settle(options.timeout).await.map_err(failed)?;
        }
        client.disconnect().await.map_err(failed)
    })
}

pub(crate) fn run(work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Failure::refused)?;
    runtime.block_on(work)
}

/// Which credential of `rookery dev` to use. The two commands need different ones, because they may run at the same
/// time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Subscriber,
    Publisher,
}

impl Connection {
    pub(crate) fn qos(&self) -> QoS {
        QoS::from_u8(self.qos).unwrap_or_default()
    }

    pub(crate) fn options(&self, role: Role) -> Result<Options, Failure> {
        let dev = if self.url.is_none() { dev_info(self.dev_folder()) } else { None };
        let url = match (&self.url, &dev) {
            (Some(url), _) => url.clone(),
            (None, Some(dev)) => self.dev_url(dev)?,
            (None, None) => {
                return Err(Failure::usage("no broker is given, and `rookery dev` was not started in this folder")
                    .hint("set --url mqtts://HOST:PORT"));
            }
        };
        let mut options = Options::new(url.parse::<ServerUrl>().map_err(Failure::usage)?);
        options.dial = self.connect_to.clone();
        options.trust = match (&self.ca, &dev) {
            (Some(file), _) => Trust::CaFile(file.clone()),
            (None, Some(dev)) => Trust::CaFile(dev.ca.clone()),
            (None, None) => Trust::System,
        };
        options.version = if self.mqtt == "5" { Version::V5 } else { Version::V311 };
        options.keep_alive = Duration::from_secs(self.keep_alive.into());
        self.identify(&mut options, dev.as_ref(), role)?;
        Ok(options)
    }

    /// The server to try after `last` was lost: the next node of `rookery dev`, or `last` again if the user chose a
    /// server.
    pub(crate) fn after(&self, last: ServerUrl) -> ServerUrl {
        if self.url.is_some() || self.node.is_some() || self.connect_to.is_some() {
            return last;
        }
        let dev = dev_info(self.dev_folder());
        let nodes = dev.iter().flat_map(|dev| &dev.nodes);
        let urls: Vec<ServerUrl> = nodes.filter_map(|node| format!("mqtts://{}", node.mqtts).parse().ok()).collect();
        let next = urls.iter().position(|url| *url == last).map_or(0, |at| (at + 1) % urls.len());
        urls.into_iter().nth(next).unwrap_or(last)
    }

    fn dev_folder(&self) -> &Path {
        self.dev_dir.as_deref().unwrap_or(Path::new(DEV_DIR))
    }

    fn dev_url(&self, dev: &DevInfo) -> Result<String, Failure> {
        let node = match self.node {
            Some(id) => dev.nodes.iter().find(|node| node.id == id),
            None => dev.nodes.first(),
        };
        let ids = || dev.nodes.iter().map(|node| node.id.to_string()).collect::<Vec<_>>().join(", ");
        let node = node.ok_or_else(|| Failure::usage(format!("`rookery dev` runs the nodes {}", ids())))?;
        Ok(format!("mqtts://{}", node.mqtts))
    }

    fn identify(&self, options: &mut Options, dev: Option<&DevInfo>, role: Role) -> Result<(), Failure> {
        let token = match (&self.token, &self.token_file) {
            (Some(token), _) => Some(token.trim().to_owned()),
            (None, Some(file)) => Some(read_file(file)?),
            // `--dev-dir` is a flag, so it overrides the variable too.
            (None, None) => variable("ROOKERY_TOKEN").filter(|_| self.dev_dir.is_none()),
        };
        let wanted = |id: &&String| self.client_id.as_ref().is_none_or(|given| given == *id);
        let known = dev.filter(|_| token.is_none()).and_then(|dev| {
            let mut ids = dev.credentials.keys().filter(wanted);
            let id = if role == Role::Subscriber { ids.next() } else { ids.next_back() }?;
            Some((id.clone(), dev.credentials[id].clone()))
        });
        (options.client_id, options.password) = match known {
            Some((id, token)) => (id, Some(token)),
            None => (self.client_id.clone().unwrap_or_default(), token),
        };
        // In 3.1.1 a password needs a user name.
        let name_needed = options.password.is_some() && options.version == Version::V311;
        options.user_name = self.user.clone().or_else(|| name_needed.then(|| options.client_id.clone()));
        Ok(())
    }
}

impl PubCommand {
    fn messages(&self) -> Result<Box<dyn Iterator<Item = std::io::Result<Vec<u8>>>>, Failure> {
        if self.lines {
            let lines = std::io::stdin().lock().split(b'\n');
            return Ok(Box::new(lines));
        }
        let message = match &self.message {
            Some(message) => message.clone().into_bytes(),
            None => {
                let mut message = Vec::new();
                std::io::stdin().lock().read_to_end(&mut message).map_err(Failure::refused)?;
                message
            }
        };
        Ok(Box::new(std::iter::once(Ok(message))))
    }
}
