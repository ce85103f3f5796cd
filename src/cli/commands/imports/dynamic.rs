//! The JSON file of mosquitto's plugin for dynamic security. Each client becomes a user with the rights of its roles.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use rookery_admin::api::filters::topic_rules;
use rookery_proto::admin::{ImportedUser, Topics};
use serde::Deserialize;
use serde_json::Value;

use super::Choices;
use super::passwords::checked_hash;
use super::plan::{some_of, stopped};
use super::rights::{Rule, Rules, topics};

/// The names of all members are in lower case, because mosquitto ignores their case.
#[derive(Deserialize)]
struct File {
    #[serde(default)]
    defaultaclaccess: Defaults,
    clients: Vec<Client>,
    #[serde(default)]
    groups: Vec<Group>,
    #[serde(default)]
    roles: Vec<Role>,
    anonymousgroup: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Defaults {
    publishclientsend: bool,
    publishclientreceive: bool,
    subscribe: bool,
}

#[derive(Deserialize)]
struct Client {
    username: String,
    #[serde(default)]
    disabled: bool,
    clientid: Option<String>,
    encoded_password: Option<String>,
    password: Option<String>,
    salt: Option<String>,
    iterations: Option<u32>,
    #[serde(default)]
    roles: Vec<Member>,
}

#[derive(Deserialize)]
struct Group {
    groupname: String,
    #[serde(default)]
    roles: Vec<Member>,
    #[serde(default)]
    clients: Vec<Member>,
}

/// A role of a client or a group, or a client of a group.
#[derive(Deserialize)]
struct Member {
    #[serde(alias = "rolename", alias = "username")]
    name: String,
    priority: Option<i64>,
}

#[derive(Deserialize)]
struct Role {
    rolename: String,
    allowwildcardsubs: Option<bool>,
    #[serde(default)]
    acls: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    acltype: Kind,
    topic: String,
    #[serde(default)]
    priority: i64,
    #[serde(default)]
    allow: bool,
}

/// Within a role, mosquitto checks literal subscriptions before patterns.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    PublishClientSend,
    PublishClientReceive,
    SubscribeLiteral,
    SubscribePattern,
    UnsubscribeLiteral,
    UnsubscribePattern,
}

/// What the file allows.
pub struct Security {
    pub users: Vec<ImportedUser>,
    pub anonymous: Topics,
}

impl Member {
    /// Sorts the highest priority first, and then by name.
    fn rank<'a>(&self, name: &'a str) -> (Reverse<i64>, &'a str) {
        (Reverse(self.priority.unwrap_or(-1)), name)
    }
}

impl Client {
    fn hash(&self) -> Option<String> {
        let in_parts = || Some(format!("$7${}${}${}", self.iterations?, self.salt.as_ref()?, self.password.as_ref()?));
        self.encoded_password.clone().or_else(in_parts)
    }
}

/// Reads `text`, the content of the file `name`.
pub fn read(name: &str, text: &str, choices: &Choices, left_out: &mut Vec<String>) -> Result<Security, String> {
    let says = |what: String| format!("{name}: {what}");
    let parsed = serde_json::from_str(text).map(in_lower_case).and_then(serde_json::from_value::<File>);
    let mut file = parsed.map_err(|why| says(format!("this is not a file of dynamic security: {why}")))?;
    let mut notes = Vec::new();
    file.check_restrictions(choices, &mut notes).map_err(says)?;
    file.prepare_roles(&mut notes).map_err(says)?;
    let security = file.security(&mut notes).map_err(says)?;
    notes.push("roles and groups: each user gets its own copy of their rights".to_owned());
    left_out.extend(notes.into_iter().map(says));
    Ok(security)
}

fn in_lower_case(value: Value) -> Value {
    match value {
        Value::Array(all) => all.into_iter().map(in_lower_case).collect(),
        Value::Object(members) => {
            let lowered = members.into_iter().map(|(key, value)| match (key.to_ascii_lowercase(), value) {
                (key, Value::String(kind)) if key == "acltype" => (key, kind.to_ascii_lowercase().into()),
                (key, value) => (key, in_lower_case(value)),
            });
            Value::Object(lowered.collect())
        }
        other => other,
    }
}

impl File {
    fn check_restrictions(&self, choices: &Choices, notes: &mut Vec<String>) -> Result<(), String> {
        let pinned = self.clients.iter().filter(|it| !it.disabled && it.clientid.is_some()).map(|it| &it.username);
        let literal = self.roles.iter().filter(|it| it.allowwildcardsubs == Some(false)).map(|it| &it.rolename);
        let mut stops = Vec::new();
        for (key, names, effect) in [
            ("clientid", Vec::from_iter(pinned), "a user can connect with any client ID, but keeps its topics"),
            ("allowwildcardsubs", Vec::from_iter(literal), "a user can subscribe to its topics with wildcards"),
        ] {
            let text = format!("{key} of {}: {effect}", some_of(&names));
            match (names.is_empty(), choices.ignores(key)) {
                (true, _) => {}
                (false, true) => notes.push(text),
                (false, false) => stops.push((key, text)),
            }
        }
        if stops.is_empty() { Ok(()) } else { Err(stopped(&stops)) }
    }

    /// Sorts the entries of each role, and removes those that no ACL can have.
    fn prepare_roles(&mut self, notes: &mut Vec<String>) -> Result<(), String> {
        for role in &mut self.roles {
            role.acls.sort_by_key(|it| (it.acltype, Reverse(it.priority)));
            for entry in std::mem::take(&mut role.acls) {
                let sample = substituted(&entry.topic, Some("x"), Some("x")).unwrap_or_default();
                let fault = match topic_rules(Topics { deny: vec![sample], ..Topics::default() }) {
                    _ if entry.topic.contains("${") => "Rookery would take ${ for a variable".to_owned(),
                    Err(why) => why.to_string(),
                    Ok(_) => {
                        role.acls.push(entry);
                        continue;
                    }
                };
                let text = format!("role {:?}: {fault}", role.rolename);
                if !entry.allow {
                    return Err(text);
                }
                notes.push(text);
            }
        }
        Ok(())
    }

    fn security(&self, notes: &mut Vec<String>) -> Result<Security, String> {
        let mut groups = BTreeMap::<&str, Vec<_>>::new();
        for group in &self.groups {
            for member in &group.clients {
                groups.entry(&member.name).or_default().push((member.rank(&group.groupname), group));
            }
        }
        groups.values_mut().for_each(|all| all.sort_by_key(|(rank, _)| *rank));
        let roles = BTreeMap::from_iter(self.roles.iter().rev().map(|role| (role.rolename.as_str(), role)));

        let mut users = BTreeMap::new();
        let mut narrowed = Vec::new();
        let mut disabled = Vec::new();
        for client in &self.clients {
            let name = &client.username;
            if name.contains("${") || name.contains("%c") || users.contains_key(name) {
                return Err(format!("client {name:?} occurs twice, or its name looks like a variable"));
            }
            let mut user = ImportedUser { name: name.clone(), hash: String::new(), topics: Some(Topics::default()) };
            if client.disabled {
                disabled.push(name);
            } else {
                let of_groups = groups.get(name.as_str()).into_iter().flatten().map(|(_, group)| &group.roles);
                let rules = self.rules(&roles, [&client.roles].into_iter().chain(of_groups), Some(client));
                let (own, is_narrowed) = topics(&rules);
                user.topics = Some(own);
                narrowed.extend(is_narrowed.then_some(name.as_str()));
                let hash = client.hash().map(|hash| checked_hash(&hash)).transpose();
                match hash.map_err(|why| format!("client {name:?}: {why}"))? {
                    Some(Ok(hash)) => user.hash = hash,
                    Some(Err(why)) => notes.push(format!("the password of {name:?}: {why}")),
                    None => {}
                }
            }
            users.insert(name, user);
        }

        let of_anonymous = self.groups.iter().find(|it| Some(&it.groupname) == self.anonymousgroup.as_ref());
        let (anonymous, is_narrowed) = topics(&self.rules(&roles, of_anonymous.map(|it| &it.roles).into_iter(), None));
        narrowed.extend(is_narrowed.then_some("anonymous clients"));
        if !disabled.is_empty() {
            notes.push(format!("the passwords and topics of disabled clients: {}", some_of(&disabled)));
        }
        if !narrowed.is_empty() {
            notes.push(format!(
                "some rights of {}, because a denial comes first and holds for publishing and all subscriptions; check \
                 `rookery user describe`",
                some_of(&narrowed)
            ));
        }
        Ok(Security { users: users.into_values().collect(), anonymous })
    }

    /// The rules of a client in the order in which mosquitto checks them. `lists` has its own roles, and then those of
    /// each group.
    fn rules<'a>(
        &self,
        roles: &BTreeMap<&str, &Role>,
        lists: impl Iterator<Item = &'a Vec<Member>>,
        client: Option<&Client>,
    ) -> Rules {
        let mut rules = Rules::default();
        for list in lists {
            let mut members = Vec::from_iter(list);
            members.sort_by_key(|it| it.rank(&it.name));
            for entry in members.iter().filter_map(|it| roles.get(it.name.as_str())).flat_map(|role| &role.acls) {
                let name = client.map(|it| it.username.as_str());
                let Some(filter) = substituted(&entry.topic, name, client.and_then(|it| it.clientid.as_deref())) else {
                    continue;
                };
                let list = match entry.acltype {
                    Kind::PublishClientSend => &mut rules.send,
                    Kind::PublishClientReceive => &mut rules.receive,
                    // This refuses one spelling of a subscription, but keeps the client from no topic.
                    Kind::SubscribeLiteral if !entry.allow && filter.contains(['+', '#']) => continue,
                    Kind::SubscribeLiteral | Kind::SubscribePattern => &mut rules.subscribe,
                    Kind::UnsubscribeLiteral | Kind::UnsubscribePattern => continue,
                };
                list.push(Rule { filter, allows: entry.allow });
            }
        }
        let Defaults { publishclientsend, publishclientreceive, subscribe } = self.defaultaclaccess;
        for (list, allows) in [
            (&mut rules.send, publishclientsend),
            (&mut rules.receive, publishclientreceive),
            (&mut rules.subscribe, subscribe),
        ] {
            if allows {
                list.extend(Rule::all());
            }
        }
        rules
    }
}

/// Replaces the levels `%u` and `%c`. The latter stays if the client chooses its ID. `None` if the filter matches nothing.
fn substituted(filter: &str, name: Option<&str>, client_id: Option<&str>) -> Option<String> {
    let levels = filter.split('/').map(|level| match level {
        "%u" => name.filter(|it| !it.contains(['+', '#'])),
        "%c" => Some(client_id.unwrap_or(level)).filter(|it| !it.contains(['+', '#']) && !it.contains("${")),
        _ => Some(level),
    });
    Some(levels.collect::<Option<Vec<_>>>()?.join("/"))
}
