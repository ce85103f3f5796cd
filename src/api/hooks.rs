//! The rules of a broker's on-publish hook, as callers see and change them. (Its URL is one of the broker's settings.)

use rookery_cluster::metadata::HookRules;

use super::client_auth::word;
use super::error::ApiError;
use super::filters::check_hooked;

/// What happens to messages when the hook fails, by the names that callers use: whether they are delivered.
pub const ON_FAILURE: &[(&str, bool)] = &[("drop", false), ("deliver", true)];

/// The filter that selects all messages.
const ALL: &str = "#";

/// Changes of the rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HookChange {
    /// The filters of the topics whose messages go to the hook; empty: all topics.
    pub topics: Option<Vec<String>>,
    /// Whether messages are delivered when the hook fails.
    pub deliver_on_failure: Option<bool>,
}

impl HookChange {
    /// Whether nothing is to be changed.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The changed rules.
    pub(super) fn of(self, rules: HookRules) -> HookRules {
        HookRules {
            topics: self.topics.unwrap_or(rules.topics),
            deliver_on_failure: self.deliver_on_failure.unwrap_or(rules.deliver_on_failure),
        }
    }
}

/// Parses changes. An empty list or text changes nothing.
pub(super) fn hook_change(topics: Vec<String>, failure: &str) -> Result<HookChange, ApiError> {
    topics.iter().try_for_each(|filter| check_hooked(filter))?;
    let topics = match topics.iter().any(|topic| topic == ALL) {
        true => Some(Vec::new()),
        false => Some(topics).filter(|topics| !topics.is_empty()),
    };
    Ok(HookChange { topics, deliver_on_failure: word("on_publish_failure", failure, ON_FAILURE)? })
}
