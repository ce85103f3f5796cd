//! `rookery link`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use rookery_admin::api::view::View as _;
use rookery_base::plain::plain;
use rookery_edge::client::read_text;
use rookery_proto::admin::links_client::LinksClient as Links;
use rookery_proto::admin::{CreateLinkRequest, Link, LinkRequest, LinkRule, ListLinksRequest, UpdateLinkRequest};
use rookery_telemetry::tell;

use crate::cli::args::Of;
use crate::cli::connect::{Api, call, request_id};
use crate::cli::output::Output;
use crate::cli::pages::{Paging, read_pages};
use crate::cli::{Failure, output};

/// What a list shows of a link.
const COLUMNS: &[&str] = &["name", "filter", "direction", "rule_count", "to", "state", "backlog", "dead_letters"];
const INCOMING_COLUMNS: &[&str] = &["name", "owner", "filter", "direction", "rule_count", "state", "backlog"];
const RULE_COLUMNS: &[&str] = &["filter", "direction", "qos", "local_prefix", "remote_prefix"];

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
    filter: Option<String>,
    /// out: to the other broker; in: from there; both. [default: out]
    #[arg(long, requires = "filter")]
    direction: Option<String>,
    /// The topic prefix at this broker, such as plant/.
    #[arg(long, value_name = "PREFIX", requires = "filter")]
    local_prefix: Option<String>,
    /// The topic prefix at the other broker.
    #[arg(long, value_name = "PREFIX", requires = "filter")]
    remote_prefix: Option<String>,
    /// 2: messages of QoS 1 and 2 arrive once. 1: at least once. 0: nothing is queued. [default: 2]
    #[arg(long, requires = "filter")]
    qos: Option<u32>,
    /// A further rule, as 'FILTER [DIRECTION [QOS [LOCAL-PREFIX [REMOTE-PREFIX]]]]' with "" for an empty part. May be repeated.
    #[arg(long = "rule", value_name = "RULE", value_parser = parse_rule)]
    rules: Vec<LinkRule>,
    /// After each connect, copy the retained messages that the rules match.
    #[arg(long, value_name = "true|false", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    copy_retained: Option<bool>,
    /// A topic that has a retained 1 at both brokers while the bridge is connected, and else 0. '' removes it.
    #[arg(long, value_name = "TOPIC")]
    state_topic: Option<String>,
    /// Publish the state only at this broker.
    #[arg(long, value_name = "true|false", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    state_local_only: Option<bool>,
    /// The brokers at which no messages wait during an outage: none, local, remote or both. A new bridge has none.
    #[arg(long, value_name = "SIDE")]
    clean_session: Option<String>,
}

/// How a link signs in at a URL.
#[derive(Clone, Debug, Args)]
pub struct Credentials {
    /// A further address of the server, to try when the bridge cannot connect. May be repeated.
    #[arg(long = "further-url", value_name = "URL")]
    further_urls: Vec<String>,
    /// Stay at a further address when the first one works again.
    #[arg(long, requires = "further_urls")]
    round_robin: bool,
    /// Accept the URL even if the nodes' outbound.allow lacks its address. The bridge connects once that is allowed.
    #[arg(long)]
    allow_later: bool,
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
    /// 5.0, 3.1.1, or auto, which falls back from the first to the second. A new bridge has auto.
    #[arg(long, value_name = "VERSION")]
    mqtt_version: Option<String>,
    /// The protocol name for TLS, such as x-amzn-mqtt-ca.
    #[arg(long, value_name = "NAME")]
    alpn: Option<String>,
    /// With MQTT 3.1.1, do not tell the server that this client is a bridge.
    #[arg(long)]
    no_bridge_bit: bool,
}

#[derive(Debug, Subcommand)]
pub enum LinkCommand {
    /// Create a bridge, which forwards the messages that match its rules to or from another broker.
    Create {
        #[command(flatten)]
        which: Which,
        /// The other broker: a URL such as mqtts://HOST:8883, or BROKER or NAMESPACE/BROKER in this cluster.
        #[arg(long)]
        to: String,
        /// Queue messages, but do not connect until `rookery link resume`.
        #[arg(long)]
        paused: bool,
        #[command(flatten)]
        traffic: Traffic,
        #[command(flatten)]
        credentials: Credentials,
    },
    /// List the bridges of a broker.
    List {
        #[command(flatten)]
        of: Of,
        /// List incoming bridges, which other brokers in this cluster own.
        #[arg(long)]
        incoming: bool,
        #[command(flatten)]
        paging: Paging,
    },
    /// Describe a bridge: its state, its backlog and its last error.
    Describe(Which),
    /// Change a bridge. --filter and --rule replace all its rules, and --to all its credentials. Queued messages are kept.
    Update {
        #[command(flatten)]
        which: Which,
        /// The other broker: a URL, or BROKER or NAMESPACE/BROKER in this cluster.
        #[arg(long)]
        to: Option<String>,
        #[command(flatten)]
        traffic: Traffic,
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
        LinkCommand::Create { which, to, paused, traffic, credentials } => {
            let message = creation(traffic.added_to(credentials.read(named(which), &to)?), paused)?;
            let link = call!(api, Links.create(message))?;
            // A node of 0.2.0 skips the fields that it does not know.
            if paused && link.state != "paused" {
                return Err(Failure::refused(
                    "the bridge was created, but not paused: this node runs an earlier release",
                )
                .hint("pause it with `rookery link pause`"));
            }
            link
        }
        LinkCommand::Update { which, to, traffic, credentials } => {
            let message = traffic.added_to(credentials.read(named(which), &to.unwrap_or_default())?);
            call!(api, Links.update(message))?
        }
        LinkCommand::Describe(which) => call!(api, Links.describe(named(which)))?,
        LinkCommand::Pause(which) => call!(api, Links.pause(named(which)))?,
        LinkCommand::Resume(which) => call!(api, Links.resume(named(which)))?,
        LinkCommand::List { of: Of { broker, namespace }, incoming, paging } => {
            let message = ListLinksRequest { namespace, broker, incoming, ..<_>::default() };
            let columns = if incoming { INCOMING_COLUMNS } else { COLUMNS };
            output::list(api.output, columns, &read_pages!(api, paging, Links.list(message).links)?);
            return Ok(());
        }
        LinkCommand::Delete(which) => {
            let done = format!("link {} was deleted", plain(&which.name));
            call!(api, Links.delete(named(which)))?;
            output::done(api.output, &done);
            return Ok(());
        }
    };
    show(api.output, &shown);
    Ok(())
}

fn show(format: Output, link: &Link) {
    let members = link.json().into_members();
    let fields = members.iter().map(|(name, _)| name.as_str()).filter(|name| !["rules", "warnings"].contains(name));
    output::object(format, &Vec::from_iter(fields), link);
    if format == Output::Table && link.rules.len() > 1 {
        output::print("");
        output::list(format, RULE_COLUMNS, &link.rules);
    }
    for warning in &link.warnings {
        tell(&format!("warning: {}", plain(warning)));
    }
}

/// Reads a rule in the form of mosquitto's `topic` option. A part with spaces stands in double quotes.
pub fn parse_rule(text: &str) -> Result<LinkRule, &'static str> {
    const FORM: &str = "a rule needs the form FILTER [in|out|both [0|1|2 [LOCAL-PREFIX [REMOTE-PREFIX]]]]";
    let (mut words, mut rest) = (Vec::new(), text.trim());
    while !rest.is_empty() {
        let (word, after) = match rest.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"').ok_or(FORM)?,
            None => rest.split_once(char::is_whitespace).unwrap_or((rest, "")),
        };
        words.push(word);
        rest = after.trim_start();
    }
    let word = |at: usize| words.get(at).copied();
    let direction = word(1).unwrap_or("out").to_lowercase();
    let qos = word(2).map(|it| it.parse().ok().filter(|qos| *qos <= 2).ok_or(FORM)).transpose()?;
    if !(1..=5).contains(&words.len()) || !["in", "out", "both"].contains(&&*direction) {
        return Err(FORM);
    }
    let [filter, local_prefix, remote_prefix] = [0, 3, 4].map(|at| word(at).unwrap_or_default().to_owned());
    Ok(LinkRule { filter, direction, local_prefix, remote_prefix, qos })
}

impl Traffic {
    fn added_to(self, request: UpdateLinkRequest) -> UpdateLinkRequest {
        let first = self.filter.map(|filter| LinkRule {
            filter,
            direction: self.direction.unwrap_or_default(),
            local_prefix: self.local_prefix.unwrap_or_default(),
            remote_prefix: self.remote_prefix.unwrap_or_default(),
            qos: self.qos,
        });
        UpdateLinkRequest {
            rules: first.into_iter().chain(self.rules).collect(),
            copy_retained: self.copy_retained,
            state_topic: self.state_topic,
            state_local_only: self.state_local_only,
            clean_session: self.clean_session.unwrap_or_default(),
            ..request
        }
    }
}

impl Credentials {
    fn read(
        self,
        LinkRequest { namespace, broker, name, request_id }: LinkRequest,
        to: &str,
    ) -> Result<UpdateLinkRequest, Failure> {
        let read = |file: Option<PathBuf>| {
            let Some(file) = file else { return Ok(String::new()) };
            let text =
                read_text(&file).and_then(|it| if it.is_empty() { Err("it is empty".to_owned()) } else { Ok(it) });
            text.map_err(|why| Failure::usage(format!("cannot read {}: {why}", file.display())))
        };
        // No name has one of these characters.
        let (url, (to_namespace, to_broker)) = match to.trim() {
            url if url.contains([':', '.']) => (url, ("", "")),
            name => ("", name.split_once('/').unwrap_or(("", name))),
        };
        Ok(UpdateLinkRequest {
            namespace,
            broker,
            name,
            request_id,
            url: url.to_owned(),
            further_urls: self.further_urls,
            round_robin: self.round_robin,
            allow_later: self.allow_later,
            to_namespace: to_namespace.to_owned(),
            to_broker: to_broker.to_owned(),
            mqtt_version: self.mqtt_version.unwrap_or_default(),
            client_id: self.client_id.unwrap_or_default(),
            user_name: self.user.unwrap_or_default(),
            password: read(self.password_file)?,
            ca: read(self.ca)?,
            certificate: read(self.cert)?,
            key: read(self.key)?,
            alpn: self.alpn.unwrap_or_default(),
            no_bridge_bit: self.no_bridge_bit,
            ..UpdateLinkRequest::default()
        })
    }
}

fn creation(mut r: UpdateLinkRequest, paused: bool) -> Result<CreateLinkRequest, Failure> {
    // A node of 0.2.0 knows only the fields for a single rule.
    let single = match r.rules.len() {
        0 => return Err(Failure::usage("a bridge needs --filter or --rule")),
        1 => r.rules.remove(0),
        _ => LinkRule::default(),
    };
    Ok(CreateLinkRequest {
        url: r.url,
        further_urls: r.further_urls,
        round_robin: r.round_robin,
        allow_later: r.allow_later,
        clean_session: r.clean_session,
        to_namespace: r.to_namespace,
        to_broker: r.to_broker,
        filter: single.filter,
        direction: single.direction,
        local_prefix: single.local_prefix,
        remote_prefix: single.remote_prefix,
        qos: single.qos,
        rules: r.rules,
        copy_retained: r.copy_retained.unwrap_or_default(),
        state_topic: r.state_topic.unwrap_or_default(),
        state_local_only: r.state_local_only.unwrap_or_default(),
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
        alpn: r.alpn,
        no_bridge_bit: r.no_bridge_bit,
        paused,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_has_up_to_five_parts() {
        let rule = parse_rule(r#" ""  In 1 "my lamp" $aws/lamp"#).unwrap();
        let parts = [rule.filter, rule.direction, rule.local_prefix, rule.remote_prefix];
        assert_eq!((parts, rule.qos), (["", "in", "my lamp", "$aws/lamp"].map(str::to_owned), Some(1)));
        for wrong in ["", "a up", "a in 3", "\"a in", "a in 1 b c d"] {
            assert!(parse_rule(wrong).is_err(), "{wrong}");
        }
    }
}
