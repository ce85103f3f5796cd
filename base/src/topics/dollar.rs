//! `$#`, the ACL filter for applications' topics that begin with `$`. No MQTT filter can name them all.

use super::cover::intersection;
use super::grammar::matches;

/// In an ACL, this allows all topics that begin with `$`, except the server's own.
pub const DOLLAR_TOPICS: &str = "$#";
/// The first levels of the server's own topics. Shards evaluate `$#`, so a change of this list needs a new level.
const RESERVED: [&str; 9] =
    ["$SYS", "$share", "$events", "$dropped", "$queue", "$replay", "$ingest", "$webpubsub", "$link"];

/// Whether [`DOLLAR_TOPICS`] covers this topic name or filter.
pub(super) fn is_dollar_topic(text: &str) -> bool {
    text.starts_with('$') && !RESERVED.contains(&text.split('/').next().unwrap_or(text))
}

/// Whether a filter of an ACL matches a valid topic name.
pub(super) fn rule_matches(rule: &str, topic: &str) -> bool {
    if rule == DOLLAR_TOPICS { is_dollar_topic(topic) } else { matches(rule, topic) }
}

/// The filter for the topics that match both of these filters of an ACL. `None` if they do not overlap.
pub fn rule_intersection(one: &str, other: &str) -> Option<String> {
    match (one, other) {
        (DOLLAR_TOPICS, filter) | (filter, DOLLAR_TOPICS) => is_dollar_topic(filter).then(|| filter.to_owned()),
        _ => intersection(one, other),
    }
}
