//! What a client may receive, in the form that the shard of its session stores.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::cover::intersection;
use super::grammar::matches;

/// Bytes that a rule counts besides its filter.
const RULE_BYTES: usize = 32;
/// Bytes that the rights count besides their rules.
const BASE_BYTES: usize = 128;
/// Maximum number of filters into which [`ReadRights::narrow`] splits one.
const NARROWED_FILTERS: usize = 64;
/// Maximum number of intersections that it computes for one list of rules. Every replica does that work while it applies.
const NARROWING_STEPS: usize = 1024;

/// Lists of rules, each of which must allow a topic. In a list, the first matching rule decides.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadRights(pub(super) Box<[Box<[Rule]>]>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Rule {
    pub filter: Box<str>,
    pub allows: bool,
}

impl ReadRights {
    /// Whether the client may receive messages with this valid topic name.
    pub fn allow(&self, topic: &str) -> bool {
        self.0.iter().all(|rules| rules.iter().find(|it| matches(&it.filter, topic)).is_some_and(|it| it.allows))
    }

    /// Filters within `filter` that match all its allowed topics. A filter cannot express an exception, so they may also
    /// match denied topics.
    pub fn narrow(&self, filter: &Arc<str>) -> BTreeSet<Arc<str>> {
        let mut parts = BTreeSet::from([filter.clone()]);
        for rules in &self.0 {
            let allowed = rules.iter().filter(|rule| rule.allows);
            if allowed.clone().count() * parts.len() > NARROWING_STEPS {
                continue;
            }
            let narrowed = allowed.flat_map(|rule| parts.iter().filter_map(|part| intersection(part, &rule.filter)));
            let narrowed = BTreeSet::from_iter(narrowed.map(Arc::from));
            if narrowed.len() <= NARROWED_FILTERS {
                parts = narrowed;
            }
        }
        parts
    }

    /// Approximate memory in bytes. It is the same on every platform, and more than the encoded size.
    pub fn bytes(&self) -> usize {
        BASE_BYTES + self.0.iter().flatten().map(|rule| RULE_BYTES + rule.filter.len()).sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::topics::{Acl, TopicRules, Variables, validate_filter};

    const FILTER: &str = "#|[ab+$](/[ab+]?){0,2}(/#)?";

    fn acl() -> impl Strategy<Value = Acl> {
        (vec(FILTER, 0..4), vec(FILTER, 0..2))
            .prop_map(|(subscribe, deny)| TopicRules { publish: Vec::new(), subscribe, deny }.acl(&Variables::of("c")))
    }

    #[test]
    fn a_list_that_is_too_long_does_not_narrow() {
        let narrowed = |rules: usize| {
            let list = (0..rules).map(|n| Rule { filter: format!("{n}/open").into(), allows: true });
            Vec::from_iter(ReadRights([list.collect()].into()).narrow(&"0/#".into()))
        };
        assert_eq!(narrowed(NARROWING_STEPS), ["0/open".into()]);
        assert_eq!(narrowed(NARROWING_STEPS + 1), ["0/#".into()]);
    }

    proptest! {
        #[test]
        fn they_agree_with_their_acl(
            (own, fallback, outer) in (acl(), acl(), acl()),
            filter in FILTER,
            topics in vec("[ab$](/[ab]?){0,3}", 20),
        ) {
            let acl = own.or(fallback).within(outer);
            let rights = acl.read_rights();
            let parts = rights.narrow(&filter.as_str().into());
            prop_assert!(parts.iter().all(|part| validate_filter(part).is_ok()));
            for topic in &topics {
                prop_assert_eq!(rights.allow(topic), acl.may_receive(topic));
                if rights.allow(topic) || !matches(&filter, topic) {
                    prop_assert_eq!(parts.iter().any(|part| matches(part, topic)), matches(&filter, topic));
                }
            }
        }
    }
}
