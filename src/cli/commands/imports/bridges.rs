//! Turns a bridge of mosquitto into links, one for each `topic`.

use rookery_base::text::tidy_pem;
use rookery_proto::admin::CreateLinkRequest;

use super::conf::{Files, Line, Section, first_word};
use super::plan::Plan;
use crate::cli::args::with_port;

/// The options that are carried over, or that a link does not need.
const KNOWN: &str = "connection address addresses topic username remote_username password remote_password clientid \
    remote_clientid bridge_cafile bridge_certfile bridge_keyfile bridge_protocol_version try_private restart_timeout \
    keepalive_interval local_clientid local_password";

impl Plan {
    pub(super) fn add_bridge(&mut self, files: &dyn Files, bridge: &Section) -> Result<(), String> {
        let head = &bridge.0[0];
        if let Some(line) = bridge.line(&["bridge_psk", "bridge_alpn"]) {
            self.left_out.push(line.says(format!("bridge {}: a link has nothing like {}", head.value(), line.key())));
            return Ok(());
        }
        let server = self.server(files, bridge)?;
        for (line, number) in bridge.0.iter().filter(|line| line.key() == "topic").zip(1..) {
            let mut link = CreateLinkRequest { name: self.free_name(head.value()), ..server.clone() };
            // Each link has a connection of its own.
            if number > 1 && !link.client_id.is_empty() {
                link.client_id += &format!("-{number}");
            }
            match with_topic(link, line.value()) {
                Err(why) => self.left_out.push(line.says(why)),
                Ok(link) => {
                    let CreateLinkRequest {
                        name, local_prefix, filter, direction, url, mqtt_version, client_id, ..
                    } = &link;
                    let id = if client_id.is_empty() {
                        "a new client ID".to_owned()
                    } else {
                        format!("client ID {client_id}")
                    };
                    self.makes.push(format!(
                        "link {name}: {local_prefix}{filter} {direction}, {url}, MQTT {mqtt_version}, {id}"
                    ));
                    self.links.push(link);
                }
            }
        }
        let unknown = bridge.0.iter().filter(|line| !KNOWN.split(' ').any(|key| key == line.key()));
        self.left_out.extend(unknown.map(|line| line.says(line.key())));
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
        // Only with MQTT 5 can a link ask not to get its own messages back.
        let is_old = bridge.value("bridge_protocol_version").is_some_and(|it| it.starts_with("mqttv3"));
        Ok(CreateLinkRequest {
            url: format!("{}://{}", if has_tls { "mqtts" } else { "mqtt" }, with_port(first, 1883)),
            mqtt_version: if is_old { "3.1.1" } else { "5.0" }.to_owned(),
            client_id: text(&["remote_clientid", "clientid"]),
            user_name: text(&["remote_username", "username"]),
            password: text(&["remote_password", "password"]),
            ca,
            certificate: pem("bridge_certfile")?,
            key: pem("bridge_keyfile")?,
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

/// Reads `PATTERN [DIRECTION [QOS [LOCAL-PREFIX [REMOTE-PREFIX]]]]`.
fn with_topic(mut link: CreateLinkRequest, text: &str) -> Result<CreateLinkRequest, &'static str> {
    let mut words = text.split_whitespace().map(|word| if word == "\"\"" { "" } else { word });
    let [filter, direction, qos, local_prefix, remote_prefix] =
        ["", "out", "0", "", ""].map(|usual| words.next().unwrap_or(usual).to_owned());
    let direction = direction.to_lowercase();
    if !["in", "out", "both"].contains(&&*direction) || !["0", "1", "2"].contains(&&*qos) {
        return Err("a bridge's topic needs the form PATTERN DIRECTION QOS, without spaces in the pattern");
    }
    if filter.is_empty() || [&local_prefix, &remote_prefix].iter().any(|it| !it.is_empty() && !it.ends_with('/')) {
        return Err("a bridge needs a pattern, and prefixes that end with a slash");
    }
    if [&local_prefix, &remote_prefix].iter().any(|prefix| format!("{prefix}{filter}").starts_with("$SYS")) {
        return Err("a link does not carry topics below $SYS");
    }
    if direction == "both" {
        link.mqtt_version = "5.0".to_owned();
    }
    Ok(CreateLinkRequest {
        filter,
        direction,
        qos: Some(if qos == "2" { 2 } else { 1 }),
        local_prefix,
        remote_prefix,
        ..link
    })
}
