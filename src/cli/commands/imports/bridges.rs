//! Turns a bridge of mosquitto into a link, with a rule for each `topic`.

use rookery_base::text::tidy_pem;
use rookery_base::topics::{bridge_of_state_topic, validate_filter};
use rookery_proto::admin::{CreateLinkRequest, LinkRule};

use super::conf::{Files, Line, Section, first_word};
use super::plan::Plan;
use crate::cli::args::with_port;
use crate::cli::commands::links::parse_rule;

/// The options that are carried over, or that a link does not need.
const KNOWN: &str = "connection address addresses topic username remote_username password remote_password clientid \
    remote_clientid bridge_cafile bridge_certfile bridge_keyfile bridge_protocol_version bridge_alpn try_private \
    notifications notifications_local_only notification_topic restart_timeout keepalive_interval local_clientid \
    local_password";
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
            match rule(line.value()) {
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
        if !is_off(bridge, "notifications") {
            link.state_topic = bridge.value("notification_topic").unwrap_or(STATE_TOPIC).to_owned();
            link.state_local_only = matches!(bridge.value("notifications_local_only"), Some("true" | "1"));
        }
        let CreateLinkRequest { name, url, mqtt_version, client_id, rules, .. } = &link;
        let id = if client_id.is_empty() { "a new client ID".to_owned() } else { format!("client ID {client_id}") };
        let rules = rules.iter().map(|it| format!("{}{} {}", it.local_prefix, it.filter, it.direction));
        self.makes.push(format!("link {name}: {}; {url}, MQTT {mqtt_version}, {id}", Vec::from_iter(rules).join(", ")));
        self.links.push(link);
        Ok(())
    }

    fn server(&mut self, files: &dyn Files, bridge: &Section) -> Result<CreateLinkRequest, String> {
        let address =
            bridge.line(&["address", "addresses"]).ok_or_else(|| bridge.0[0].says("the bridge has no address"))?;
        let (first, others) = first_word(address.value());
        self.left_out.extend((!others.is_empty()).then(|| address.says("all addresses but the first")));
        let text = |keys: &[&str]| bridge.line(keys).map_or("", Line::value).to_owned();
        let pem = |key| bridge.value(key).map_or(Ok(String::new()), |name| files.text(name).map(|it| tidy_pem(&it)));
        let has_tls = bridge.line(&["bridge_cafile", "bridge_capath", "bridge_tls_use_os_certs"]).is_some();
        // A bundle of all public authorities is too large, and nodes trust those anyway.
        let ca =
            Some(pem("bridge_cafile")?).filter(|it| it.matches("BEGIN CERTIFICATE").count() < 50).unwrap_or_default();
        let is_old = bridge.value("bridge_protocol_version") != Some("mqttv50");
        Ok(CreateLinkRequest {
            url: format!("{}://{}", if has_tls { "mqtts" } else { "mqtt" }, with_port(first, 1883)),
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

fn is_off(bridge: &Section, option: &str) -> bool {
    matches!(bridge.value(option), Some("false" | "0"))
}

/// The rule for the value of a `topic` option.
fn rule(text: &str) -> Result<LinkRule, String> {
    let rule = parse_rule(text)?;
    let [local, remote] = [&rule.local_prefix, &rule.remote_prefix].map(|prefix| format!("{prefix}{}", rule.filter));
    for filter in [&local, &remote] {
        validate_filter(filter).map_err(|why| format!("the filter {filter:?}: {why}"))?;
        if filter.starts_with("$share/") {
            return Err("a link reads no shared subscription".to_owned());
        }
    }
    if local.split('/').next() == Some("$SYS") && bridge_of_state_topic(&local).is_none() {
        return Err("a link carries nothing from or to this broker's $SYS".to_owned());
    }
    Ok(LinkRule { qos: rule.qos.or(Some(0)), ..rule })
}
