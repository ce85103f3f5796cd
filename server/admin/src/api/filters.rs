//! Refuses topic filters that are valid, but cannot do what their author means. Only new filters are checked: stored
//! ones and those in issued tokens keep their literal meaning.

use rookery_base::topics::{TopicRules, VARIABLES, bridge_of_state_topic, validate_filter};
use rookery_edge::auth::{Rights, TopicAcl};
use rookery_proto::admin;

use super::error::ApiError;

/// Variables of other brokers, and misspellings of `${clientid}`. Here they would match only themselves.
const PLACEHOLDERS: [&str; 6] = ["%u", "%c", "{clientid}", "{username}", "$clientid", "$username"];

/// The first placeholder in the filter. With a letter or digit behind it, it is none: `%c3` is percent-encoding.
fn placeholder(filter: &str) -> Option<&'static str> {
    let is_variable = |before: &str, found: &str| before.ends_with('$') && found.starts_with('{');
    PLACEHOLDERS.into_iter().find(|placeholder| {
        filter.match_indices(placeholder).any(|(at, found)| {
            !is_variable(&filter[..at], found) && !filter[at + found.len()..].starts_with(char::is_alphanumeric)
        })
    })
}

fn refuse(filter: &str, why: &str) -> Result<(), ApiError> {
    Err(ApiError::invalid(format!("filter {filter:?} would have no effect: {why}")))
}

/// Checks a filter for messages that clients publish.
fn check_published(filter: &str) -> Result<(), ApiError> {
    match filter.split('/').next() {
        Some("$SYS") if bridge_of_state_topic(filter).is_none() => {
            refuse(filter, "only the broker publishes below $SYS")
        }
        _ => Ok(()),
    }
}

/// Checks the filters of a credential.
pub(crate) fn check_rights(publish: &[String], subscribe: &[String]) -> Result<(), ApiError> {
    for filter in publish.iter().chain(subscribe) {
        if let Some(found) = placeholder(filter) {
            return refuse(filter, &format!("{found} is not replaced; the variables are {VARIABLES}"));
        }
    }
    publish.iter().try_for_each(|filter| check_published(filter))
}

/// Longest filter with `+` for a list, bytes. A search copies it at each step.
const MAX_SEARCH_BYTES: usize = 1024;

/// Refuses what is no topic filter, and a shared subscription.
pub(crate) fn check_plain(filter: &str) -> Result<(), ApiError> {
    let wrong = |why: &dyn std::fmt::Display| ApiError::invalid(format!("filter {filter:?}: {why}"));
    validate_filter(filter).map_err(|why| wrong(&why))?;
    if filter.len() > MAX_SEARCH_BYTES && filter.contains('+') {
        return Err(ApiError::invalid(format!("a filter with + must have at most {MAX_SEARCH_BYTES} bytes")));
    }
    if filter.starts_with("$share/") { Err(wrong(&"it cannot be a shared subscription")) } else { Ok(()) }
}

/// Parses the topics of users, anonymous clients or certificates.
pub fn topic_rules(admin::Topics { publish, subscribe, deny }: admin::Topics) -> Result<TopicRules, ApiError> {
    check_rights(&publish, &subscribe).and_then(|()| check_rights(&[], &deny))?;
    let rules = TopicRules { publish, subscribe, deny };
    rules.check().map_err(|why| ApiError::invalid(why.to_string()))?;
    rules
        .filters()
        .filter(|it| it.contains("${claim."))
        .try_for_each(|it| refuse(it, "only tokens of another issuer have claims"))?;
    Ok(rules)
}

/// Parses a change of such topics: `Some(None)` removes them.
pub(crate) fn topics_change(new: Option<admin::Topics>, removes: bool) -> Result<Option<Option<TopicRules>>, ApiError> {
    match new {
        Some(_) if removes => Err(ApiError::invalid("topics cannot be set and removed at once")),
        Some(topics) => topic_rules(topics).map(|rules| Some(Some(rules))),
        None => Ok(removes.then_some(None)),
    }
}

/// Reverses [`topic_rules`].
pub(crate) fn topics_message(rules: &TopicRules) -> admin::Topics {
    let TopicRules { publish, subscribe, deny } = rules.clone();
    admin::Topics { publish, subscribe, deny }
}

/// The topics that credentials allow: one filter for publishing and subscribing, or filters for each.
pub(crate) fn topic_acl(both: String, publish: Vec<String>, subscribe: Vec<String>) -> Result<TopicAcl, ApiError> {
    check_rights(&publish, &subscribe)?;
    // For both rights, a filter below `$SYS` still allows subscribing.
    check_rights(&[], std::slice::from_ref(&both))?;
    match (both.is_empty(), publish.is_empty() && subscribe.is_empty()) {
        (true, true) => Ok(TopicAcl::all()),
        (false, true) => Ok(TopicAcl::Both(both)),
        (true, false) => Ok(TopicAcl::Apart(Rights { publish, subscribe })),
        (false, false) => Err(ApiError::invalid(
            "topic_acl already covers publishing and subscribing: leave it out, or leave publish and subscribe out",
        )),
    }
}

/// Checks the filter of a push subscription or a hook, which belong to no client.
pub(crate) fn check_selection(filter: &str) -> Result<(), ApiError> {
    match placeholder(filter).or_else(|| filter.contains("${").then_some("${...}")) {
        Some(found) => refuse(filter, &format!("it can have no variables such as {found}; + stands for any level")),
        None => Ok(()),
    }
}

/// Checks the filter of a named queue.
pub(crate) fn check_queued(filter: &str) -> Result<(), ApiError> {
    if filter.split('/').next() == Some("$SYS") {
        return refuse(filter, "the figures below $SYS are not queued");
    }
    check_selection(filter)
}

/// Checks a filter of an on-publish hook.
pub(crate) fn check_hooked(filter: &str) -> Result<(), ApiError> {
    if filter.starts_with("$share/") {
        return refuse(filter, "a hook is no shared subscription; name the filter alone");
    }
    check_selection(filter).and_then(|()| check_published(filter))
}
