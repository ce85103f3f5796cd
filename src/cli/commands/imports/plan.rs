//! What a broker needs to serve the clients of a mosquitto. Where something cannot be carried over, clients get fewer rights,
//! or there is no plan.

use std::collections::{BTreeSet, HashMap};
use std::fmt::Display;

use rookery_admin::api::filters::topic_rules;
use rookery_admin::resources::credentials::actions::auth_type::AuthChange;
use rookery_admin::resources::users::actions::checked;
use rookery_base::level::Level;
use rookery_base::text::tidy_pem;
use rookery_metadata::{AccessRules, Anonymous, BrokerLimits, MAX_USERS};
use rookery_proto::admin::{CreateLinkRequest, ImportedUser, Topics, UpdateAccessRequest, UpdateBrokerRequest};

use super::acl::Rights;
use super::conf::{Conf, Files, lines};
use super::listeners::{Certificates, Chosen, Rules};
use super::{Choices, dynamic, passwords};

/// Maximum size of the CAs and revocation lists, in bytes. They must fit into one request.
const MAX_PEM_BYTES: usize = 250 << 10;
/// How many names or filters a message shows.
const SHOWN: usize = 10;

const GUARDED: &str = "anonymous clients, because mosquitto accepted them only on certain addresses; --anonymous accepts \
    everybody who reaches a node";

/// The requests lack their broker.
#[derive(Debug, Default)]
pub struct Plan {
    pub access: UpdateAccessRequest,
    /// The change of the auth type.
    pub broker: UpdateBrokerRequest,
    pub limits: HashMap<String, String>,
    pub users: Vec<ImportedUser>,
    pub links: Vec<CreateLinkRequest>,
    /// All that, for people.
    pub makes: Vec<String>,
    /// What is not carried over.
    pub left_out: Vec<String>,
    /// What the operator must provide.
    pub needs: Vec<String>,
    /// The addresses of the imported listeners.
    pub addresses: Vec<String>,
    pub(super) has_bridges: bool,
    /// The limits that the broker has afterwards, as far as they decide about its links.
    pub(super) broker_limits: BrokerLimits,
}

impl Plan {
    /// Reads the configuration `name`, and the files that it names.
    ///
    /// # Errors
    /// What is wrong, and where.
    pub fn read(files: &dyn Files, name: &str, choices: &Choices) -> Result<Self, String> {
        let conf = Conf::read(files, name, choices)?;
        let has_bridges = !conf.bridges.is_empty() && !choices.no_bridges;
        let mut plan = Self { has_bridges, ..Self::default() };
        let chosen = plan.choose(&conf.listeners, choices)?;
        let rules = &chosen.rules;
        let has_users = rules.passwords.is_some() || rules.dynamic_security.is_some() || rules.certificates.is_some();
        if !has_users && !rules.has_anonymous && conf.bridges.is_empty() {
            let others = String::from_iter(plan.left_out.iter().map(|it| format!("; left out is {it}")));
            return Err(format!(
                "{name} has no users in a password_file, no `allow_anonymous true`, no client certificates and no \
                 bridge{others}"
            ));
        }
        if let Some(certificates) = &rules.certificates {
            plan.add_certificates(files, certificates, chosen.needs_certificate)?;
        }
        plan.add_clients(files, &chosen, choices)?;
        plan.add_listener_needs(&chosen.listeners)?;
        let links = if has_bridges { conf.bridges.len() } else { 0 };
        plan.add_limits(&Vec::from_iter(chosen.listeners.iter().map(|it| &it.options)), links)?;
        for bridge in &conf.bridges {
            match !choices.no_bridges {
                true => plan.add_bridge(files, bridge)?,
                false => plan.left_out.push(bridge.0[0].says(format!("bridge {}", bridge.0[0].value()))),
            }
        }
        plan.check_bridges()?;
        plan.add_link_needs()?;
        plan.left_out.extend(conf.skipped);
        plan.left_out.push("retained messages and stored sessions".to_owned());
        Ok(plan)
    }

    /// Adds to `left_out`, unless another listener has had the same option.
    pub(super) fn note(&mut self, text: String) {
        if !self.left_out.contains(&text) {
            self.left_out.push(text);
        }
    }

    fn add_certificates(&mut self, files: &dyn Files, given: &Certificates, are_needed: bool) -> Result<(), String> {
        let Certificates { authority, revocations, are_users } = given;
        let authority =
            authority.as_ref().ok_or("client certificates need a cafile: join the files of capath into one")?;
        let mut pem = files.text(authority)?;
        if let Some(name) = revocations {
            let lists = files.text(name)?;
            if !lists.contains("-----BEGIN X509 CRL") {
                return Err(format!("{name} has no revocation list in PEM"));
            }
            pem = format!("{pem}\n{lists}");
            if pem.len() > MAX_PEM_BYTES {
                return Err(format!(
                    "{name} is too large to upload: import with --ignore crlfile, and add it with `rookery broker crl --add \
                     URL` before clients connect"
                ));
            }
        }
        let auth_type = match (are_users, are_needed) {
            (true, true) => "MTLS",
            (true, false) => "MTLS_OR_TOKEN",
            (false, _) => "MTLS_AND_TOKEN",
        };
        self.broker.auth_type = auth_type.to_owned();
        self.broker.client_id_from = "CN".to_owned();
        self.broker.client_ca = tidy_pem(&pem);
        AuthChange::parse("", "", &self.broker.client_ca).map_err(|why| format!("{authority}: {why}"))?;
        self.access.certificates_as_users = Some(*are_users);
        self.access.certificates_version_1 = Some(true);
        self.makes.push(format!("auth type {auth_type}, for certificates of {authority}, also of X.509 version 1"));
        self.makes.extend(are_users.then(|| "the common name in a certificate is its user name".to_owned()));
        self.makes.extend(revocations.as_ref().map(|name| format!("the revocation lists of {name}")));
        Ok(())
    }

    fn add_clients(&mut self, files: &dyn Files, chosen: &Chosen<'_>, choices: &Choices) -> Result<(), String> {
        let rules = &chosen.rules;
        let (for_users, anonymous) = match &rules.dynamic_security {
            Some(name) => {
                let security = dynamic::read(name, &files.text(name)?, choices, &mut self.left_out)?;
                self.users = security.users;
                (Topics::default(), security.anonymous)
            }
            None => self.add_users(files, rules, choices)?,
        };
        if self.users.len() > MAX_USERS {
            return Err(format!("a broker has at most {MAX_USERS} users"));
        }
        self.users.iter().try_for_each(|user| checked(user).map(drop).map_err(|why| why.to_string()))?;
        let with_topics = self.users.iter().filter(|it| it.topics.is_some()).count();
        self.makes.push(format!("users: {}; with their own ACL: {with_topics}", self.users.len()));
        self.makes.push(format!("ACL for all users: {}", described(&for_users)));

        let any_name = rules.passwords.is_none() && rules.dynamic_security.is_none();
        // With use_username_as_clientid, mosquitto refuses a client without a name.
        let has_anonymous = rules.has_anonymous && (any_name || !rules.name_is_client_id);
        if has_anonymous && (chosen.is_open || choices.anonymous) {
            let names = if any_name { ", with any user name" } else { "" };
            self.makes.push(format!("anonymous clients{names}: {}", described(&anonymous)));
            self.access.anonymous_topics = Some(anonymous);
            self.access.anonymous_any_name = Some(any_name);
        } else {
            self.left_out.extend(has_anonymous.then(|| GUARDED.to_owned()));
            self.makes.push("no anonymous clients".to_owned());
            self.access.no_anonymous_topics = true;
        }
        self.makes.push("forbidden messages are dropped, and their clients stay connected".to_owned());
        self.access.user_topics = Some(for_users);
        self.access.forbidden = "drop".to_owned();
        check_rules(&self.access).map_err(|why| format!("the ACL cannot be carried over: {why}"))
    }

    /// Reads the password and ACL files. Returns the ACLs for all users and for anonymous clients.
    fn add_users(&mut self, files: &dyn Files, rules: &Rules, choices: &Choices) -> Result<(Topics, Topics), String> {
        let Rights { anonymous, patterns, users: mut topics } = match &rules.acl {
            Some(name) => Rights::read(&lines(files, name)?, rules.name_is_client_id, &mut self.left_out)?,
            None => Rights::all(),
        };
        if let Some(name) = &rules.passwords {
            for (name, hash) in passwords::read(&lines(files, name)?, choices, &mut self.left_out)? {
                self.users.push(ImportedUser { topics: topics.remove(&name), name, hash });
            }
        }
        if rules.certificates_are_users() {
            let user = |(name, topics)| ImportedUser { name, hash: String::new(), topics: Some(topics) };
            self.users.extend(topics.into_iter().map(user));
        } else if !topics.is_empty() {
            let names = some_of(&Vec::from_iter(topics.keys()));
            self.left_out.push(format!("the topics of users without a password: {names}"));
        }
        Ok((patterns, anonymous))
    }
}

/// Checks the ACLs as the cluster will.
fn check_rules(access: &UpdateAccessRequest) -> Result<(), String> {
    let parsed = |topics: &Option<Topics>| topics.clone().map(topic_rules).transpose().map_err(|why| why.to_string());
    let anonymous = parsed(&access.anonymous_topics)?.map(|topics| Anonymous { topics, with_any_name: false });
    let rules = AccessRules { user_topics: parsed(&access.user_topics)?, anonymous, ..AccessRules::default() };
    rules.check(Level::LATEST).map_err(|why| why.to_string())
}

fn described(topics: &Topics) -> String {
    let kinds = [("publish", &topics.publish), ("subscribe", &topics.subscribe), ("deny", &topics.deny)];
    let parts = Vec::from_iter(
        kinds.iter().filter(|(_, it)| !it.is_empty()).map(|(kind, it)| format!("{kind} {}", some_of(it))),
    );
    if parts.is_empty() { "none".to_owned() } else { parts.join("; ") }
}

/// The first few of a list, for people.
pub fn some_of(all: &[impl Display]) -> String {
    let first = Vec::from_iter(all.iter().take(SHOWN).map(ToString::to_string)).join(", ");
    if all.len() > SHOWN { format!("{first} and {} more", all.len() - SHOWN) } else { first }
}

/// The error for restrictions that cannot be carried over. Each has its name for `--ignore`, and a message.
pub fn stopped(stops: &[(&str, String)]) -> String {
    let texts = Vec::from_iter(BTreeSet::from_iter(stops.iter().map(|(_, text)| text.as_str())));
    let flags = BTreeSet::from_iter(stops.iter().map(|(name, _)| format!(" --ignore {name}")));
    format!("{}. If clients may gain these rights, add{}", texts.join(". "), String::from_iter(flags))
}
