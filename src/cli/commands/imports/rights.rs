//! Turns ordered rules, of which the first match decides, into an ACL. The ACL never allows more than the rules.

use std::collections::BTreeSet;

use rookery_base::topics::rule_intersection;
use rookery_proto::admin::Topics;

use super::acl::{ALL_TOPICS, writable};

/// Its filter may have the level `%c`.
#[derive(Clone, Debug)]
pub struct Rule {
    pub filter: String,
    pub allows: bool,
}

/// A client gets a message if it may both subscribe to the topic and receive it.
#[derive(Debug, Default)]
pub struct Rules {
    pub send: Vec<Rule>,
    pub receive: Vec<Rule>,
    pub subscribe: Vec<Rule>,
}

/// The topics that match `filter`, but none of `exceptions`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Allowed {
    filter: String,
    exceptions: BTreeSet<String>,
}

impl Rule {
    /// Rules that allow every topic.
    pub fn all() -> [Self; 3] {
        ALL_TOPICS.map(|filter| Self { filter: filter.to_owned(), allows: true })
    }
}

impl Allowed {
    /// `None` if nothing is left of `filter`.
    fn new<'a>(filter: String, denied: impl Iterator<Item = &'a String>) -> Option<Self> {
        let mut exceptions = BTreeSet::new();
        for denial in denied {
            if includes(denial, &filter) {
                return None;
            }
            exceptions.extend(denied_part(denial, &filter));
        }
        Some(Self { filter, exceptions })
    }
}

fn includes(outer: &str, inner: &str) -> bool {
    rule_intersection(outer, inner).is_some_and(|both| both == inner)
}

fn with_client_id(filter: &str, value: &str) -> String {
    Vec::from_iter(filter.split('/').map(|level| if level == "%c" { value } else { level })).join("/")
}

/// A filter that includes all topics that match both, whatever the client ID is. `None` if there are none.
fn denied_part(denial: &str, filter: &str) -> Option<String> {
    let widened = with_client_id(denial, "+");
    let both = rule_intersection(&widened, &with_client_id(filter, "+"))?;
    Some(if widened == denial { both } else { denial.to_owned() })
}

fn allowed(rules: &[Rule]) -> Vec<Allowed> {
    let denied_before = |at: usize| rules[..at].iter().filter(|it| !it.allows).map(|it| &it.filter);
    let allowing = rules.iter().enumerate().filter(|(_, rule)| rule.allows);
    allowing.filter_map(|(at, rule)| Allowed::new(rule.filter.clone(), denied_before(at))).collect()
}

/// Removes each part that another part without exceptions includes.
fn simplified(parts: impl Iterator<Item = Allowed>) -> Vec<Allowed> {
    let mut kept = Vec::<Allowed>::new();
    let has = |outer: &Allowed, inner: &Allowed| outer.exceptions.is_empty() && includes(&outer.filter, &inner.filter);
    for part in BTreeSet::from_iter(parts) {
        if !kept.iter().any(|it| has(it, &part)) {
            kept.retain(|it| !has(&part, it));
            kept.push(part);
        }
    }
    kept
}

/// The ACL, and whether it may allow less than the rules.
pub fn topics(rules: &Rules) -> (Topics, bool) {
    let publish = allowed(&rules.send).into_iter();
    let publish = simplified(publish.filter_map(|it| Allowed::new(writable(&it.filter)?, it.exceptions.iter())));
    let received = allowed(&rules.receive);
    let subscriptions = allowed(&rules.subscribe);
    // mosquitto delivers the topics of a denied subscription to a wider one.
    let hides_more = subscriptions.iter().any(|it| !it.exceptions.is_empty());
    let mut read = Vec::new();
    for subscribed in subscriptions {
        read.extend(received.iter().filter_map(|it| {
            let filter = rule_intersection(&subscribed.filter, &it.filter)?;
            Allowed::new(filter, subscribed.exceptions.iter().chain(&it.exceptions))
        }));
    }
    let read = simplified(read.into_iter());

    let deny = BTreeSet::from_iter(publish.iter().chain(&read).flat_map(|it| &it.exceptions));
    let loses = |part: &Allowed, denial: &str| {
        denied_part(denial, &part.filter).is_some_and(|lost| !part.exceptions.iter().any(|it| includes(it, &lost)))
    };
    let is_narrowed =
        hides_more || publish.iter().chain(&read).any(|part| deny.iter().any(|denial| loses(part, denial)));
    let template = |filter: &String| with_client_id(filter, "${clientid}");
    let filters = |parts: &[Allowed]| Vec::from_iter(BTreeSet::from_iter(parts.iter().map(|it| template(&it.filter))));
    let deny = deny.into_iter().map(template).collect();
    (Topics { publish: filters(&publish), subscribe: filters(&read), deny }, is_narrowed)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use rookery_admin::api::filters::topic_rules;
    use rookery_base::topics::{Variables, matches};

    use super::*;

    fn rules() -> impl Strategy<Value = Vec<Rule>> {
        let rule = ("#|(a|b|\\+|%c)(/(a|b|\\+|%c))?(/#)?", any::<bool>());
        vec(rule.prop_map(|(filter, allows)| Rule { filter, allows }), 0..5)
    }

    fn allows(rules: &[Rule], topic: &str) -> bool {
        rules.iter().find(|it| matches(&it.filter.replace("%c", "a"), topic)).is_some_and(|it| it.allows)
    }

    proptest! {
        #[test]
        fn the_acl_allows_no_more_and_reports_when_it_allows_less(
            (send, receive, subscribe) in (rules(), rules(), rules()),
            names in vec("[abc](/[abc]){0,2}", 20),
        ) {
            let rules = Rules { send, receive, subscribe };
            let (found, is_narrowed) = topics(&rules);
            let acl = topic_rules(found).unwrap().acl(&Variables::of("a"));
            let has_variable = rules.receive.iter().chain(&rules.subscribe).any(|it| it.filter.contains("%c"));
            for topic in &names {
                let may_send = allows(&rules.send, topic);
                let may_read = allows(&rules.receive, topic) && allows(&rules.subscribe, topic);
                prop_assert!(may_send || !acl.may_publish(topic));
                prop_assert!(may_read || !acl.may_receive(topic));
                if !is_narrowed && !has_variable && !rules.send.iter().any(|it| it.filter.contains("%c")) {
                    prop_assert_eq!((acl.may_publish(topic), acl.may_receive(topic)), (may_send, may_read));
                }
            }
        }
    }
}
