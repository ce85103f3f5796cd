//! Turns a bridge of mosquitto into a link, with a rule for each `topic`.

use std::collections::BTreeSet;

use rookery_admin::resources::links::actions::{check_links, check_rule};
use rookery_base::rng::SystemRng;
use rookery_base::text::tidy_pem;
use rookery_proto::admin::{CreateLinkRequest, LinkRule};

use super::conf::{Files, Line, Section};
use super::plan::Plan;
use crate::cli::args::with_port;
use crate::cli::commands::links::parse_rule;

/// The options that are carried over, or that a link does not need.
const KNOWN: &str = "connection address addresses topic username remote_username password remote_password clientid \
    remote_clientid bridge_cafile bridge_certfile bridge_keyfile bridge_protocol_version bridge_alpn try_private \
    notifications notifications_local_only notification_topic restart_timeout keepalive_interval local_clientid \
    local_password cleansession local_cleansession round_robin bridge_tls_use_os_certs \
    bridge_attempt_unsubscribe";
/// Where mosquitto publishes the state of a bridge, unless `notification_topic` is set.
const STATE_TOPIC: &str = "$SYS/broker/connection/${clientid}/state";

impl Plan {
    pub(super) fn add_bridge(&mut self, files: &dyn Files, bridge: &Section) -> Result<(), String> {
        let head = &bridge.0[0];
        if let Some(line) = bridge.line(&["bridge_psk"]) {
            self.left_out.push(line.says(format!("bridge {}: a link has nothing like {}", head.value(), line.key())));
            return Ok(());
        }
        let mut link = CreateLinkRequest { name: self.free_name(head.value()), ..self.server(files, bridge)? };
        for line in bridge.0.iter().filter(|line| line.key() == "topic") {
            match self.rule(line.value()) {
                Ok(rule) => link.rules.push(rule),
                Err(why) => self.left_out.push(line.says(why)),
            }
        }
        let unknown = bridge.0.iter().filter(|line| !KNOWN.split(' ').any(|key| key == line.key()));
        self.left_out.extend(unknown.map(|line| line.says(line.key())));
        if link.rules.is_empty() {
            self.left_out.push(head.says(format!("bridge {}: it has no topic that a link can carry", head.value())));
            return Ok(());
        }
        if !is_off(bridge, "bridge_attempt_unsubscribe") {
            let effect = "mosquitto unsubscribes from it for a later `out` rule, but the link gets its messages";
            self.left_out.extend(cancelled(&link.rules).map(|filter| head.says(format!("{filter}: {effect}"))));
        }
        // In mosquitto, the first matching rule that has a prefix gives a message its topic.
        link.rules.sort_by_key(|rule| rule.local_prefix.is_empty() && rule.remote_prefix.is_empty());
        if !is_off(bridge, "notifications") {
            self.add_state_topic(&mut link, bridge)?;
        }
        self.makes.push(described(&link));
        self.links.push(link);
        Ok(())
    }

    /// Stops at a link that the cluster would refuse, so that the dry run does too.
    pub(super) fn check_bridges(&self) -> Result<(), String> {
        check_links(&self.links, &self.broker_limits, &SystemRng)
            .map_err(|why| format!("{why}; correct that, or add --no-bridges"))
    }

    /// The rule for the value of a `topic` option.
    fn rule(&self, text: &str) -> Result<LinkRule, String> {
        let rule = parse_rule(text)?;
        check_rule(&rule, &self.broker_limits).map_err(|why| why.to_string())?;
        Ok(LinkRule { qos: rule.qos.or(Some(0)), ..rule })
    }

    fn add_state_topic(&mut self, link: &mut CreateLinkRequest, bridge: &Section) -> Result<(), String> {
        let with_state = CreateLinkRequest {
            state_topic: bridge.value("notification_topic").unwrap_or(STATE_TOPIC).to_owned(),
            state_local_only: bridge.flag("notifications_local_only")?,
            ..link.clone()
        };
        match check_links(std::slice::from_ref(&with_state), &self.broker_limits, &SystemRng) {
            Ok(()) => *link = with_state,
            // If the link has another fault, that stops the plan later.
            Err(why) => self.left_out.push(bridge.0[0].says(format!("the notifications of {why}"))),
        }
        Ok(())
    }

    fn server(&mut self, files: &dyn Files, bridge: &Section) -> Result<CreateLinkRequest, String> {
        let address =
            bridge.line(&["address", "addresses"]).ok_or_else(|| bridge.0[0].says("the bridge has no address"))?;
        let text = |keys: &[&str]| bridge.line(keys).map_or("", Line::value).to_owned();
        let pem = |key| bridge.value(key).map_or(Ok(String::new()), |name| files.text(name).map(|it| tidy_pem(&it)));
        let has_tls =
            bridge.line(&["bridge_cafile", "bridge_capath"]).is_some() || bridge.flag("bridge_tls_use_os_certs")?;
        let scheme = if has_tls { "mqtts" } else { "mqtt" };
        let addresses = address.value().split_whitespace().take_while(|it| !it.starts_with('#'));
        let mut urls = addresses.map(|it| format!("{scheme}://{}", host_and_port(it)));
        let url = urls.next().unwrap_or_default();
        let further_urls = Vec::from_iter(urls);
        let round_robin = !further_urls.is_empty() && bridge.flag("round_robin")?;
        if let Some(line) = bridge.line(&["bridge_protocol_version"]).filter(|it| it.value() == "mqttv31") {
            self.left_out.push(line.says("MQTT 3.1: the link uses 3.1.1"));
        }
        // A bundle of all public authorities is too large, and nodes trust those anyway.
        let ca =
            Some(pem("bridge_cafile")?).filter(|it| it.matches("BEGIN CERTIFICATE").count() < 50).unwrap_or_default();
        let is_old = bridge.value("bridge_protocol_version") != Some("mqttv50");
        Ok(CreateLinkRequest {
            url,
            further_urls,
            round_robin,
            allow_later: true,
            clean_session: clean_session(bridge)?.to_owned(),
            mqtt_version: if is_old { "3.1.1" } else { "5.0" }.to_owned(),
            client_id: text(&["remote_clientid", "clientid"]),
            user_name: text(&["remote_username", "username"]),
            password: text(&["remote_password", "password"]),
            ca,
            certificate: pem("bridge_certfile")?,
            key: pem("bridge_keyfile")?,
            alpn: if has_tls { text(&["bridge_alpn"]) } else { String::new() },
            no_bridge_bit: is_old && is_off(bridge, "try_private"),
            copy_retained: true,
            ..CreateLinkRequest::default()
        })
    }

    /// A valid name that no link of the plan has.
    fn free_name(&self, bridge: &str) -> String {
        let letters =
            bridge.chars().take(40).map(|it| if it.is_ascii_alphanumeric() { it.to_ascii_lowercase() } else { '-' });
        let stem = String::from_iter(letters);
        let stem = if stem.starts_with(char::is_alphabetic) { stem } else { format!("bridge-{stem}") };
        let mut names = (1..).map(|number| format!("{}-{number}", stem.trim_end_matches('-')));
        names.find(|name| self.links.iter().all(|it| it.name != *name)).unwrap_or_default()
    }
}

/// mosquitto writes an IPv6 address without brackets, and always with its port.
fn host_and_port(address: &str) -> String {
    match address.rsplit_once(':') {
        Some((host, port)) if host.contains(':') && !host.starts_with('[') => format!("[{host}]:{port}"),
        _ => with_port(address, 1883),
    }
}

fn is_off(bridge: &Section, option: &str) -> bool {
    matches!(bridge.value(option), Some("false" | "0"))
}

/// The remote filters of incoming rules whose last rule is `out`.
fn cancelled(rules: &[LinkRule]) -> impl Iterator<Item = String> {
    let remote = |rule: &LinkRule| format!("{}{}", rule.remote_prefix, rule.filter);
    let incoming = BTreeSet::from_iter(rules.iter().filter(|it| it.direction != "out").map(remote));
    incoming.into_iter().filter(move |filter| {
        rules.iter().rfind(|it| remote(it) == *filter).is_some_and(|last| last.direction == "out")
    })
}

/// Where mosquitto keeps no messages for the bridge during an outage.
fn clean_session(bridge: &Section) -> Result<&'static str, String> {
    let is_remote = bridge.flag("cleansession")?;
    let is_local =
        if bridge.value("local_cleansession").is_some() { bridge.flag("local_cleansession")? } else { is_remote };
    Ok(match (is_local, is_remote) {
        (false, false) => "none",
        (true, false) => "local",
        (false, true) => "remote",
        (true, true) => "both",
    })
}

fn described(link: &CreateLinkRequest) -> String {
    let CreateLinkRequest { name, url, further_urls, mqtt_version, client_id, rules, clean_session, .. } = link;
    let rules = Vec::from_iter(rules.iter().map(|it| format!("{}{} {}", it.local_prefix, it.filter, it.direction)));
    let urls = Vec::from_iter(std::iter::once(url).chain(further_urls).cloned()).join(" or ");
    let id = if client_id.is_empty() { "a new client ID".to_owned() } else { format!("client ID {client_id}") };
    let clean = if clean_session == "none" { String::new() } else { format!(", clean session: {clean_session}") };
    format!("link {name}: {}; {urls}, MQTT {mqtt_version}, {id}{clean}", rules.join(", "))
}
