//! Chooses the listeners to import. mosquitto can have other rules on each listener, but a broker has one set of rules.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::Choices;
use super::conf::{Line, Listener, first_word};
use super::options::{Treatment, treatment};
use super::plan::{Plan, stopped};

/// The plugins that are understood, and the option that names the file of each.
const ACL_PLUGIN: (&str, &str) = ("mosquitto_acl_file", "acl_file");
const PASSWORD_PLUGIN: (&str, &str) = ("mosquitto_password_file", "password_file");
const DYNAMIC_PLUGIN: (&str, &str) = ("mosquitto_dynamic_security", "config_file");
/// The plugins that come with mosquitto and keep nobody out.
const HARMLESS_PLUGINS: [&str; 2] = ["mosquitto_persist_sqlite", "mosquitto_sparkplug_aware"];

/// Whom a listener admits, and with which rights. The texts are the names of files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules {
    pub certificates: Option<Certificates>,
    pub passwords: Option<String>,
    pub acl: Option<String>,
    pub dynamic_security: Option<String>,
    pub has_anonymous: bool,
    pub name_is_client_id: bool,
    mount_point: Option<String>,
}

/// The client certificates that a listener requires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificates {
    pub authority: Option<String>,
    pub revocations: Option<String>,
    pub are_users: bool,
}

/// The imported listeners.
pub struct Chosen<'a> {
    pub listeners: Vec<&'a Listener>,
    /// What they allow together.
    pub rules: Rules,
    /// Whether every one of them requires a certificate.
    pub needs_certificate: bool,
    /// Whether anonymous clients could come from any network.
    pub is_open: bool,
}

impl Rules {
    fn of(listener: &Listener) -> Result<Self, String> {
        let options = &listener.options;
        let text = |key| options.value(key).map(str::to_owned);
        let are_users = options.flag("use_identity_as_username")?;
        let certificates = Certificates { authority: text("cafile"), revocations: text("crlfile"), are_users };
        let own_anonymous = options.line(&["listener_allow_anonymous"]).map(Line::key);
        let has_anonymous = options.flag(own_anonymous.unwrap_or("allow_anonymous"))?;
        let passwords = listener.file(PASSWORD_PLUGIN, options.line(&["password_file"]))?;
        Ok(Self {
            certificates: (are_users || options.flag("require_certificate")?).then_some(certificates),
            // mosquitto checks no password if the certificate names the user.
            passwords: if are_users { None } else { passwords },
            acl: listener.file(ACL_PLUGIN, options.line(&["acl_file"]))?,
            dynamic_security: listener.file(DYNAMIC_PLUGIN, None)?,
            has_anonymous: has_anonymous && !are_users,
            name_is_client_id: options.flag("use_username_as_clientid")?,
            mount_point: text("mount_point"),
        })
    }

    pub fn certificates_are_users(&self) -> bool {
        self.certificates.as_ref().is_some_and(|it| it.are_users)
    }

    /// Whether one broker can have both. It can admit a user by password or by certificate.
    fn goes_with(&self, other: &Self) -> bool {
        let rights = |it: &Self| Self { certificates: None, passwords: None, has_anonymous: false, ..it.clone() };
        let is_alternative = |one: &Self, other: &Self| one.certificates_are_users() && other.certificates.is_none();
        self == other || rights(self) == rights(other) && (is_alternative(self, other) || is_alternative(other, self))
    }

    fn described(&self) -> String {
        let mut parts = Vec::new();
        if let Some(Certificates { authority, revocations, are_users }) = &self.certificates {
            let role = if *are_users { "as users" } else { "required" };
            parts.push(format!("certificates of {} {role}", authority.as_deref().unwrap_or("capath")));
            parts.extend(revocations.as_ref().map(|name| format!("revocations in {name}")));
        }
        parts.extend(self.passwords.as_ref().map(|name| format!("passwords in {name}")));
        parts.extend(self.has_anonymous.then(|| "anonymous clients".to_owned()));
        let rights = self.acl.as_ref().or(self.dynamic_security.as_ref());
        parts.push(rights.map_or("no ACL".to_owned(), |name| format!("the ACL in {name}")));
        parts.extend(self.name_is_client_id.then(|| "use_username_as_clientid".to_owned()));
        parts.extend(self.mount_point.as_ref().map(|prefix| format!("mount_point {prefix}")));
        parts.join(", ")
    }
}

impl Listener {
    /// The file that `option` or a plugin of this kind names.
    fn file(&self, (plugin, key): (&str, &str), option: Option<&Line>) -> Result<Option<String>, String> {
        let mut found = option.map(Line::value);
        for it in self.plugins.iter().filter(|it| it.name == plugin) {
            let named = it.options.line(&[&format!("plugin_opt_{key}"), &format!("auth_opt_{key}")]);
            let name = named.ok_or_else(|| it.line.says(format!("{plugin} needs plugin_opt_{key}")))?.value();
            if found.is_some_and(|other| other != name) {
                let why = format!("listener {} has a second {key}: join the two files into one", self.port);
                return Err(it.line.says(why));
            }
            found = Some(name);
        }
        Ok(found.map(str::to_owned))
    }

    /// The address or socket file that it is bound to. Empty: all addresses.
    fn address(&self) -> &str {
        match self.options.line(&["listener", "bind_address"]) {
            Some(line) if line.key() == "listener" => first_word(first_word(line.value()).1).0,
            Some(line) => first_word(line.value()).0,
            None => "",
        }
        .split('#')
        .next()
        .unwrap_or_default()
    }

    fn is_local(&self) -> bool {
        self.is_implicit
            || self.port == "0"
            || self.address() == "localhost"
            || self.address().parse::<IpAddr>().is_ok_and(|it| it.is_loopback())
            || self.options.value("bind_interface") == Some("lo")
    }

    fn is_on_all_networks(&self) -> bool {
        let is_any = self.address().is_empty() || self.address().parse::<IpAddr>().is_ok_and(|it| it.is_unspecified());
        is_any && !self.is_local() && self.options.value("bind_interface").is_none()
    }

    fn protocol(&self) -> &str {
        first_word(self.options.value("protocol").unwrap_or("mqtt")).0
    }

    /// Why nodes cannot serve its clients.
    fn unusable(&self) -> Option<&'static str> {
        if self.options.value("psk_hint").is_some() {
            Some("psk_hint: nodes have no TLS with pre-shared keys")
        } else if self.protocol() == "http_api" {
            Some("http_api: use the administration API")
        } else {
            None
        }
    }

    /// The setting of a node that opens the same port, and the address for it. `None` for a socket file.
    pub fn on_node(&self) -> Option<(&'static str, String)> {
        let port = self.port.parse::<u16>().ok().filter(|port| *port > 0)?;
        let setting = match (self.protocol() == "websockets", self.options.value("certfile").is_some()) {
            (false, false) => "listeners.mqtt",
            (false, true) => "listeners.mqtts",
            (true, false) => "listeners.ws",
            (true, true) => "listeners.wss",
        };
        let address = match self.address().parse::<IpAddr>() {
            Ok(address) => SocketAddr::new(address, port).to_string(),
            Err(_) if self.is_local() => SocketAddr::from((Ipv4Addr::LOCALHOST, port)).to_string(),
            Err(_) if self.is_on_all_networks() => SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)).to_string(),
            Err(_) => format!("ADDRESS-OF-{}:{port}", self.options.value("bind_interface").unwrap_or(self.address())),
        };
        Some((setting, address))
    }
}

impl Plan {
    pub(super) fn choose<'a>(&mut self, all: &'a [Listener], choices: &Choices) -> Result<Chosen<'a>, String> {
        let has_port = |listener: &Listener, port: &u16| listener.port.parse() == Ok(*port);
        if let Some(port) = choices.listener.iter().find(|port| !all.iter().any(|it| has_port(it, port))) {
            let ports = Vec::from_iter(all.iter().map(|it| it.port.as_str())).join(", ");
            return Err(format!("no listener has port {port}; there are {ports}"));
        }
        let mut found = Vec::new();
        for listener in all {
            let is_wanted = choices.listener.is_empty() || choices.listener.iter().any(|it| has_port(listener, it));
            match listener.unusable() {
                _ if !is_wanted => self.left_out.push(format!("listener {}", listener.port)),
                Some(why) => self.left_out.push(format!("listener {}: {why}", listener.port)),
                None => found.push((listener, Rules::of(listener)?)),
            }
        }
        self.leave_out_local(&mut found);

        let differ = found.iter().any(|(_, one)| found.iter().any(|(_, other)| !one.goes_with(other)));
        if differ {
            return Err(explanation(&found));
        }
        let by_password = found.iter().find(|(_, rules)| !rules.certificates_are_users());
        let Some((_, rules)) = by_password.or(found.first()) else {
            return Err(format!("no listener can be imported: {}", self.left_out.join("; ")));
        };
        let certificates = found.iter().find_map(|(_, rules)| rules.certificates.clone());
        let chosen = Chosen {
            rules: Rules { certificates, ..rules.clone() },
            needs_certificate: found.iter().all(|(_, rules)| rules.certificates.is_some()),
            is_open: found.iter().any(|(listener, rules)| rules.has_anonymous && listener.is_on_all_networks()),
            listeners: found.iter().map(|(listener, _)| *listener).collect(),
        };
        self.check_options(&chosen)?;
        Ok(chosen)
    }

    /// The rules of a listener on localhost must not hold for other machines.
    fn leave_out_local(&mut self, found: &mut Vec<(&Listener, Rules)>) {
        let remote = Vec::from_iter(found.iter().filter(|(it, _)| !it.is_local()).map(|(_, rules)| rules.clone()));
        found.retain(|(listener, rules)| {
            let stays = remote.is_empty() || remote.contains(rules);
            if !stays {
                self.left_out.push(format!(
                    "listener {}, which has its own rules for clients on mosquitto's machine ({}); create users for them",
                    listener.port,
                    rules.described()
                ));
            }
            stays
        });
    }

    /// Stops at everything that may restrict access and is not carried over.
    fn check_options(&mut self, Chosen { listeners, rules, .. }: &Chosen<'_>) -> Result<(), String> {
        let mut stops = Vec::new();
        for Listener { options, plugins, .. } in listeners {
            let has_own_topics = rules.acl.is_some() || rules.dynamic_security.is_some() || self.has_bridges;
            let names_subjects =
                options.flag("use_subject_as_username")? && !options.flag("use_identity_as_username")?;
            for line in &options.0 {
                let treatment = match line.key() {
                    "mount_point" if has_own_topics => Treatment::Stops(
                        "a broker adds no prefix: remove it from the topics of the ACL and the bridges",
                    ),
                    "mount_point" => Treatment::Different("topics stay as clients send them"),
                    "use_subject_as_username" if names_subjects => Treatment::Stops(
                        "a user name is the common name alone: use such names in the ACL, and set use_identity_as_username",
                    ),
                    "proxy_protocol_v2_require_tls" if !options.flag(line.key())? => Treatment::Silent,
                    key => treatment(key),
                };
                match treatment {
                    Treatment::Silent => {}
                    Treatment::Different(effect) => self.note(line.says(format!("{}: {effect}", line.key()))),
                    Treatment::Stops(why) => stops.push((line.key(), line.says(format!("{}: {why}", line.key())))),
                }
            }
            for plugin in plugins {
                let name = plugin.name.as_str();
                if HARMLESS_PLUGINS.contains(&name) {
                    self.note(plugin.line.says(format!("plugin {name}")));
                } else if ![ACL_PLUGIN.0, PASSWORD_PLUGIN.0, DYNAMIC_PLUGIN.0].contains(&name) {
                    let why = "this plugin may restrict access; see `rookery broker login` for external authentication";
                    stops.push((name, plugin.line.says(format!("{name}: {why}"))));
                }
            }
        }
        if !stops.is_empty() {
            return Err(stopped(&stops));
        }
        if rules.dynamic_security.is_some() && (rules.acl.is_some() || rules.passwords.is_some()) {
            return Err(format!(
                "dynamic security cannot be combined with a password or ACL file: leave one side out, with --ignore {} or \
                 with --ignore password_file --ignore acl_file",
                DYNAMIC_PLUGIN.0
            ));
        }
        Ok(())
    }
}

fn explanation(found: &[(&Listener, Rules)]) -> String {
    let each = Vec::from_iter(found.iter().map(|(it, rules)| format!("{} has {}", it.port, rules.described())));
    format!(
        "the listeners differ, but a broker has one set of rules: {}. Choose the rules for all clients with --listener PORT. \
         To keep several sets, import each into a broker of its own, and join those with `rookery link create`",
        each.join("; ")
    )
}
