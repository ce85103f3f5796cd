//! mosquitto's ACL file.

use std::collections::{BTreeMap, BTreeSet};

use rookery_admin::api::filters::topic_rules;
use rookery_base::topics::{DOLLAR_TOPICS, rule_intersection};
use rookery_proto::admin::Topics;

use super::conf::{Line, first_word};
use super::rights::{Rule, Rules, topics};

/// Together, these filters match every topic of a mosquitto.
pub const ALL_TOPICS: [&str; 3] = ["#", DOLLAR_TOPICS, "$SYS/#"];
/// mosquitto, too, lets clients publish only these topics below `$SYS`.
const BRIDGE_STATES: &str = "$SYS/broker/connection/+/state";
const CLIENT_ID: &str = "${clientid}";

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
        let publish = ALL_TOPICS.into_iter().filter_map(writable).collect();
        let all = Topics { publish, subscribe: ALL_TOPICS.map(str::to_owned).into(), deny: Vec::new() };
        Self { anonymous: all.clone(), patterns: all, users: BTreeMap::new() }
    }

    /// A right that Rookery cannot give is added to `left_out`. A denial that it cannot make is an error.
    pub fn read(lines: &[Line], is_id_the_name: bool, left_out: &mut Vec<String>) -> Result<Self, String> {
        let (mut rights, mut user) = (Self::default(), None);
        let mut anonymous_patterns = Topics::default();
        for line in lines {
            match (line.key(), user) {
                (_, _) if line.value().is_empty() => return Err(line.says("a user name or a topic is missing")),
                ("user", _) => user = Some(line.value()),
                // mosquitto then refuses the clients without a name, for which these topics are.
                ("topic", None) if is_id_the_name => {}
                ("topic", None) => add(&mut rights.anonymous, rule(line, left_out)?),
                ("topic", Some(user)) => add(rights.users.entry(user.to_owned()).or_default(), rule(line, left_out)?),
                ("pattern", _) if is_id_the_name => {
                    let with = |from, to| Line { text: line.text.replace(from, to), ..line.clone() };
                    // A user's name is proven, even if the broker later lets it choose its ID.
                    add(&mut rights.patterns, rule(&with("%c", "%u"), left_out)?);
                    // The name of an anonymous client is known only as its client ID.
                    add(&mut anonymous_patterns, rule(&with("%u", "%c"), &mut Vec::new())?);
                }
                ("pattern", _) => {
                    let rule = rule(line, left_out)?;
                    if !line.value().contains("%u") {
                        add(&mut anonymous_patterns, rule.clone());
                    }
                    add(&mut rights.patterns, rule);
                }
                _ => return Err(line.says("a line of an ACL file begins with user, topic or pattern")),
            }
        }
        if add_patterns(&mut rights.anonymous, anonymous_patterns) {
            left_out.push(
                "some topics of anonymous clients, because a `pattern deny` holds for their own topics too".to_owned(),
            );
        }
        rights.users.values_mut().chain([&mut rights.anonymous, &mut rights.patterns]).for_each(remove_duplicates);
        Ok(rights)
    }
}

/// In mosquitto, a client's own topics come before the denials of patterns. Anonymous clients have only one ACL, in which
/// denials come first. Returns whether it may allow less.
fn add_patterns(own: &mut Topics, patterns: Topics) -> bool {
    let has_own_topics = !own.publish.is_empty() || !own.subscribe.is_empty();
    let has_conflict = has_own_topics && !patterns.deny.is_empty();
    let pattern_filters = patterns.publish.iter().chain(&patterns.subscribe).chain(&patterns.deny);
    let has_variable_in_level =
        pattern_filters.flat_map(|it| it.split('/')).any(|level| level.contains(CLIENT_ID) && level != CLIENT_ID);
    if !has_conflict || has_variable_in_level {
        add(own, patterns);
        return has_conflict;
    }
    let in_order = |own: &[String], of_patterns: &[String]| {
        let lists = [(own, true), (&patterns.deny[..], false), (of_patterns, true)];
        let rule = |filter: &String, allows| Rule { filter: filter.replace(CLIENT_ID, "%c"), allows };
        lists.into_iter().flat_map(|(filters, allows)| filters.iter().map(move |it| rule(it, allows))).collect()
    };
    let (both, is_narrowed) = topics(&Rules {
        send: in_order(&own.publish, &patterns.publish),
        receive: in_order(&own.subscribe, &patterns.subscribe),
        subscribe: Rule::all().into(),
    });
    own.publish = both.publish;
    own.subscribe = both.subscribe;
    own.deny.extend(both.deny);
    is_narrowed
}

fn rule(line: &Line, left_out: &mut Vec<String>) -> Result<Topics, String> {
    let (access, topic) = match first_word(line.value()) {
        (topic, "") => ("readwrite", topic),
        both @ ("read" | "write" | "readwrite" | "deny", _) => both,
        _ => return Err(line.says("the access must be read, write, readwrite or deny")),
    };
    let filter = if line.key() == "pattern" {
        topic.replace("%u", "${username}").replace("%c", CLIENT_ID)
    } else {
        topic.to_owned()
    };
    let mut rule = Topics::default();
    if access.contains("write") {
        rule.publish.extend(writable(&filter));
    }
    if access.contains("read") {
        rule.subscribe.push(filter);
    } else if access == "deny" {
        rule.deny.push(filter);
    }
    let fault = match topic_rules(rule.clone()) {
        _ if topic.contains("${") => "Rookery would take ${ for a variable".to_owned(),
        _ if topic == DOLLAR_TOPICS => "this is not a topic filter".to_owned(),
        Ok(_) => return Ok(rule),
        Err(why) => why.to_string(),
    };
    if access == "deny" {
        return Err(line.says(fault));
    }
    left_out.push(line.says(fault));
    Ok(Topics::default())
}

/// The part of a filter that clients can publish to.
pub fn writable(filter: &str) -> Option<String> {
    if filter.split('/').next() == Some("$SYS") {
        rule_intersection(filter, BRIDGE_STATES)
    } else {
        Some(filter.to_owned())
    }
}

fn remove_duplicates(topics: &mut Topics) {
    for filters in [&mut topics.publish, &mut topics.subscribe, &mut topics.deny] {
        let mut seen = BTreeSet::new();
        filters.retain(|filter| seen.insert(filter.clone()));
    }
}

fn add(to: &mut Topics, Topics { publish, subscribe, deny }: Topics) {
    to.publish.extend(publish);
    to.subscribe.extend(subscribe);
    to.deny.extend(deny);
}
