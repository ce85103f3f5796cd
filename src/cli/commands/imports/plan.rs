//! What a broker needs to serve the clients of a mosquitto. Where something cannot be carried over, clients get fewer rights.

use std::collections::BTreeMap;
use std::net::IpAddr;

use rookery_admin::api::filters::topic_rules;
use rookery_admin::resources::credentials::actions::auth_type::AuthChange;
use rookery_admin::resources::users::actions::checked;
use rookery_base::limits::MAX_PACKET_BYTES;
use rookery_base::text::tidy_pem;
use rookery_edge::auth::{BadHash, PasswordHash};
use rookery_metadata::MIN_PACKET_BYTES;
use rookery_proto::admin::{CreateLinkRequest, ImportedUser, Topics, UpdateAccessRequest, UpdateBrokerRequest};

use super::Choices;
use super::acl::Rights;
use super::conf::{Conf, Files, Line, SECURITY, Section, first_word, lines};

/// Options with a number: the limit that each becomes, and the values that this can have.
const LIMITS: [(&str, &str, u64, u64); 6] = [
    ("max_packet_size", "packet_bytes", MIN_PACKET_BYTES as u64, MAX_PACKET_BYTES as u64),
    ("max_inflight_messages", "inflight_maximum", 1, 65_535),
    ("max_queued_messages", "queue_messages", 1, u32::MAX as u64),
    ("max_queued_bytes", "queue_bytes", 1, u64::MAX),
    ("max_keepalive", "keep_alive_max_s", 0, 65_535),
    ("max_qos", "max_qos", 0, 2),
];
/// The other options that are carried over, and those about mosquitto's own process.
const KNOWN: &str = "password_file acl_file allow_anonymous per_listener_settings require_certificate cafile crlfile \
    use_identity_as_username retain_available pid_file user persistence persistence_file persistence_location \
    autosave_interval autosave_on_changes connection_messages";

const GUARDED: &str = "anonymous clients, because mosquitto accepted them only from its machine, with a pre-shared key \
    or with certain client IDs; --anonymous accepts everybody who reaches a node";

/// The requests lack their broker.
#[derive(Debug, Default)]
pub struct Plan {
    pub access: UpdateAccessRequest,
    pub broker: UpdateBrokerRequest,
    pub users: Vec<ImportedUser>,
    pub links: Vec<CreateLinkRequest>,
    /// All that, for people.
    pub makes: Vec<String>,
    /// What is not carried over.
    pub left_out: Vec<String>,
}

impl Plan {
    /// Reads the configuration `name`, and the files that it names.
    ///
    /// # Errors
    /// What is wrong, and where.
    pub fn read(files: &dyn Files, name: &str, choices: &Choices) -> Result<Self, String> {
        let (conf, mut plan) = (Conf::read(files, name)?, Self::default());
        let listeners = chosen(&conf, choices.listener)?;
        plan.add_certificates(files, &listeners)?;
        plan.add_clients(files, listeners[0], choices.anonymous || listeners.iter().any(|it| is_open(it)))?;
        plan.add_limits(listeners[0])?;
        for bridge in &conf.bridges {
            match !choices.no_bridges {
                true => plan.add_bridge(files, bridge)?,
                false => plan.left_out.push(bridge.0[0].says(format!("bridge {}", bridge.0[0].value()))),
            }
        }
        if plan.users.is_empty()
            && plan.access.anonymous_topics.is_none()
            && plan.broker.auth_type.is_empty()
            && plan.links.is_empty()
            && plan.left_out.is_empty()
        {
            return Err(format!(
                "{name} has no users in a password_file, no `allow_anonymous true`, no client certificates and no bridge"
            ));
        }
        plan.left_out.extend(conf.all.0.iter().filter_map(|line| Some(line.says(why_left_out(line.key())?))));
        plan.left_out.push("retained messages and stored sessions".to_owned());
        Ok(plan)
    }

    fn add_certificates(&mut self, files: &dyn Files, listeners: &[&Section]) -> Result<(), String> {
        let mut asking = Vec::new();
        for listener in listeners {
            if listener.flag("use_subject_as_username")? && !listener.flag("use_identity_as_username")? {
                return Err(
                    "use_subject_as_username cannot be carried over: a user name is the common name alone".to_owned()
                );
            }
            if listener.flag("require_certificate")? {
                asking.push((
                    listener.flag("use_identity_as_username")?,
                    ["cafile", "crlfile"].map(|it| listener.value(it)),
                ));
            }
        }
        let Some(&(are_users, names)) = asking.first() else { return Ok(()) };
        if asking.iter().any(|it| *it != asking[0]) || !are_users && asking.len() < listeners.len() {
            return Err("the listeners differ in their rules for client certificates: choose one with --listener PORT"
                .to_owned());
        }
        let authority = names[0].ok_or("require_certificate needs a cafile: join the files of capath into one")?;
        let texts = names.into_iter().flatten().map(|name| files.text(name)).collect::<Result<Vec<_>, _>>()?;
        if texts.get(1).is_some_and(|list| !list.contains("-----BEGIN X509 CRL")) {
            return Err("the crlfile has no revocation list in PEM".to_owned());
        }
        let auth_type = match (are_users, asking.len() == listeners.len()) {
            (true, true) => "MTLS",
            (true, false) => "MTLS_OR_TOKEN",
            (false, _) => "MTLS_AND_TOKEN",
        };
        (self.broker.auth_type, self.broker.client_id_from) = (auth_type.to_owned(), "CN".to_owned());
        self.broker.client_ca = tidy_pem(&texts.join("\n"));
        AuthChange::parse("", "", &self.broker.client_ca).map_err(|why| format!("{authority}: {why}"))?;
        (self.access.certificates_as_users, self.access.certificates_version_1) = (Some(are_users), Some(true));
        self.makes.push(format!("auth type {auth_type}, for certificates of {authority}, also of X.509 version 1"));
        self.makes.extend(are_users.then(|| "the common name in a certificate is its user name".to_owned()));
        self.makes.extend(names[1].map(|name| format!("the revocation lists of {name}")));
        Ok(())
    }

    fn add_clients(&mut self, files: &dyn Files, options: &Section, is_open: bool) -> Result<(), String> {
        let is_id_the_name = options.flag("use_username_as_clientid")?;
        let has_plugin = options.line(&["plugin", "auth_plugin", "global_plugin"]).is_some();
        let Rights { anonymous, patterns, users } = match options.value("acl_file") {
            Some(name) => Rights::read(&lines(files, name)?, is_id_the_name, &mut self.left_out)?,
            None if has_plugin => Rights::default(),
            None => Rights::all(),
        };
        let passwords = options.value("password_file").map(|name| lines(files, name)).transpose()?;
        self.add_users(passwords.as_deref().unwrap_or_default(), users)?;
        self.makes.push(format!("ACL for all users: {}", described(&patterns)?));
        let has_anonymous = options.flag("allow_anonymous")? && self.broker.auth_type != "MTLS" && !is_id_the_name;
        self.left_out.extend((has_anonymous && !is_open).then(|| GUARDED.to_owned()));
        if has_anonymous && is_open {
            let any_name = passwords.is_none() && !has_plugin;
            let names = if any_name { ", with any user name" } else { "" };
            self.makes.push(format!("anonymous clients{names}: {}", described(&anonymous)?));
            (self.access.anonymous_topics, self.access.anonymous_any_name) = (Some(anonymous), Some(any_name));
        } else {
            self.makes.push("no anonymous clients".to_owned());
            self.access.no_anonymous_topics = true;
        }
        self.makes.push("forbidden messages are dropped, and their clients stay connected".to_owned());
        (self.access.user_topics, self.access.forbidden) = (Some(patterns), "drop".to_owned());
        Ok(())
    }

    fn add_users(&mut self, passwords: &[Line], mut topics: BTreeMap<String, Topics>) -> Result<(), String> {
        let mut seen = BTreeMap::new();
        for line in passwords {
            let (name, hash) =
                line.text.split_once(':').ok_or_else(|| line.says("a line must have the form USER:HASH"))?;
            let (name, hash) = (name.trim(), hash.trim());
            if let Some(first) = seen.insert(name, &line.place) {
                return Err(line.says(format!("user {name:?} is in {first} already")));
            }
            match PasswordHash::parse(hash) {
                Ok(_) => self.users.push(ImportedUser {
                    name: name.to_owned(),
                    hash: hash.to_owned(),
                    topics: topics.remove(name),
                }),
                Err(_) if !hash.starts_with('$') => {
                    return Err(line.says("the password is not hashed: run `mosquitto_passwd -U` on the file"));
                }
                Err(why @ BadHash::Damaged) => return Err(line.says(why)),
                Err(why) => self.left_out.push(line.says(format!("user {name:?}: {why}"))),
            }
        }
        for (name, topics) in topics {
            match self.access.certificates_as_users {
                Some(true) => self.users.push(ImportedUser { name, hash: String::new(), topics: Some(topics) }),
                _ => self.left_out.push(format!("the topics of user {name:?}, who has no password")),
            }
        }
        let with_topics = self.users.iter().filter(|it| it.topics.is_some()).count();
        self.makes.push(format!("users: {}; with their own ACL: {with_topics}", self.users.len()));
        self.users.iter().try_for_each(|user| checked(user).map(drop).map_err(|why| why.to_string()))
    }

    fn add_limits(&mut self, options: &Section) -> Result<(), String> {
        let mut set = |limit: &str, value: u64| {
            self.makes.push(format!("limit {limit}={value}"));
            self.broker.limits.insert(limit.to_owned(), value.to_string());
        };
        for (key, limit, least, most) in LIMITS {
            let Some(line) = options.line(&[key]) else { continue };
            match first_word(line.value()).0.parse() {
                Ok(value) if (least..=most).contains(&value) => set(limit, value),
                _ => self
                    .left_out
                    .push(line.says(format!("{key}: the limit {limit} cannot have this value, and stays as it is"))),
            }
        }
        if options.value("retain_available").is_some() {
            set("retain", options.flag("retain_available")?.into());
        }
        Ok(())
    }
}

/// The listeners to import. There is at least one, and all admit the same users.
fn chosen(conf: &Conf, port: Option<u16>) -> Result<Vec<&Section>, String> {
    let is_wanted = |found: &str| port.is_none_or(|port| found.parse() == Ok(port));
    let all = Vec::from_iter(conf.listeners.iter().filter(|(port, _)| is_wanted(port)).map(|(_, it)| it));
    let ports = Vec::from_iter(conf.listeners.iter().map(|(port, _)| port.as_str())).join(", ");
    let first = all.first().ok_or(format!("no listener has this port; there are {ports}"))?;
    match SECURITY
        .iter()
        .chain(&["mount_point", "use_username_as_clientid"])
        .find(|key| all.iter().any(|it| it.value(key) != first.value(key)))
    {
        Some(key) => Err(format!("the listeners {ports} differ in {key}: choose one with --listener PORT")),
        None => Ok(all),
    }
}

/// Whether anybody can reach a listener from another machine.
fn is_open(listener: &Section) -> bool {
    let Some(line) = listener.line(&["listener", "port", "bind_address"]) else { return false };
    let address = if line.key() == "listener" {
        first_word(line.value()).1
    } else {
        listener.value("bind_address").unwrap_or_default()
    };
    let is_local =
        address.contains('/') || address == "localhost" || address.parse::<IpAddr>().is_ok_and(|it| it.is_loopback());
    !is_local
        && listener.value("bind_interface") != Some("lo")
        && listener.line(&["psk_hint", "clientid_prefixes"]).is_none()
}

fn described(topics: &Topics) -> Result<String, String> {
    topic_rules(topics.clone()).map_err(|why| format!("acl_file: {why}"))?;
    let kinds = [("publish", &topics.publish), ("subscribe", &topics.subscribe), ("deny", &topics.deny)];
    let parts = Vec::from_iter(
        kinds.iter().filter(|(_, it)| !it.is_empty()).map(|(kind, it)| format!("{kind} {}", it.join(", "))),
    );
    Ok(if parts.is_empty() { "none".to_owned() } else { parts.join("; ") })
}

/// It does not repeat the option's value, which may be a secret.
fn why_left_out(key: &str) -> Option<String> {
    let advice = match key {
        _ if KNOWN.split(' ').chain(LIMITS.map(|it| it.0)).any(|it| it == key) || key.starts_with("log_") => {
            return None;
        }
        "listener" | "port" | "bind_address" | "protocol" => "the broker is served on all listeners of the nodes",
        "certfile" | "keyfile" => "set listeners.tls_cert and listeners.tls_key on the nodes",
        "plugin" | "auth_plugin" | "global_plugin" => "its users and ACLs are missing; see `rookery broker login`",
        "persistent_client_expiration" => "see the broker's limit session_expiry_max_s",
        "message_size_limit" => "see the broker's limit packet_bytes",
        "mount_point" => "topics stay as clients send them; a broker of its own keeps them apart",
        _ => return Some(key.to_owned()),
    };
    Some(format!("{key}: {advice}"))
}
