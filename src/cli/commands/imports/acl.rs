//! mosquitto's ACL file.

use std::collections::BTreeMap;

use rookery_admin::api::filters::topic_rules;
use rookery_proto::admin::Topics;

use super::conf::{Line, first_word};

/// The rights in such a file.
#[derive(Debug, Default)]
pub struct Rights {
    /// The topics above the first user, and the patterns that need no user name.
    pub anonymous: Topics,
    pub patterns: Topics,
    pub users: BTreeMap<String, Topics>,
}

impl Rights {
    /// Without an ACL file, everybody may do everything.
    pub fn all() -> Self {
        let all = Topics { publish: vec!["#".into()], subscribe: vec!["#".into(), "$SYS/#".into()], deny: Vec::new() };
        Self { anonymous: all.clone(), patterns: all, users: BTreeMap::new() }
    }

    /// A right that Rookery cannot give is added to `left_out`. A denial that it cannot make is an error.
    pub fn read(lines: &[Line], is_id_the_name: bool, left_out: &mut Vec<String>) -> Result<Self, String> {
        let (mut rights, mut user) = (Self::default(), None);
        for line in lines {
            match (line.key(), user) {
                (_, _) if line.value().is_empty() => return Err(line.says("a user name or a topic is missing")),
                ("user", _) => user = Some(line.value()),
                ("topic", None) => add(&mut rights.anonymous, rule(line, left_out)?),
                ("topic", Some(user)) => add(rights.users.entry(user.to_owned()).or_default(), rule(line, left_out)?),
                ("pattern", _) => {
                    // Rookery does not replace the client ID, so that would be the client's choice.
                    let pinned = Line { text: line.text.replace("%c", "%u"), ..line.clone() };
                    let rule = rule(if is_id_the_name { &pinned } else { line }, left_out)?;
                    if !line.value().contains("%u") {
                        add(&mut rights.anonymous, rule.clone());
                    }
                    add(&mut rights.patterns, rule);
                }
                _ => return Err(line.says("a line of an ACL file begins with user, topic or pattern")),
            }
        }
        Ok(rights)
    }
}

fn rule(line: &Line, left_out: &mut Vec<String>) -> Result<Topics, String> {
    let (access, topic) = match first_word(line.value()) {
        (topic, "") => ("readwrite", topic),
        both @ ("read" | "write" | "readwrite" | "deny", _) => both,
        _ => return Err(line.says("the access must be read, write, readwrite or deny")),
    };
    let filter = if line.key() == "pattern" {
        topic.replace("%u", "${username}").replace("%c", "${clientid}")
    } else {
        topic.to_owned()
    };
    // mosquitto, too, lets clients publish only the state of a bridge below $SYS.
    let is_writable = !topic.starts_with("$SYS/") || topic.starts_with("$SYS/broker/connection/");
    let [publish, subscribe, deny] =
        [access.contains("write") && is_writable, access.contains("read"), access == "deny"]
            .map(|has| Vec::from_iter(has.then(|| filter.clone())));
    let rule = Topics { publish, subscribe, deny };
    let fault = match topic_rules(rule.clone()) {
        _ if topic.contains("${") => "Rookery would take ${ for a variable".to_owned(),
        Ok(_) => return Ok(rule),
        Err(why) => why.to_string(),
    };
    if access == "deny" {
        return Err(line.says(fault));
    }
    left_out.push(line.says(fault));
    Ok(Topics::default())
}

fn add(to: &mut Topics, Topics { publish, subscribe, deny }: Topics) {
    to.publish.extend(publish);
    to.subscribe.extend(subscribe);
    to.deny.extend(deny);
}
