//! What workers know of hubs: the user properties that only a hub may set, and the topics that stand for groups.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;
use rookery_base::limits::USUAL_PACKET_BYTES;
use rookery_base::topics::matches;

use crate::mqtt::codec::PublishProperties;

/// The names of a hub's own user properties begin with this. One of them names the sender.
pub const PROPERTY_PREFIX: &str = "$wps-";
/// Largest packet of a hub, bytes: a payload of 1 MiB with its group, sender and metadata.
pub const PACKET_BYTES: usize = USUAL_PACKET_BYTES + (64 << 10);

/// Which user properties of a publisher reach the subscribers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forwarded {
    /// All.
    All,
    /// All but those with [`PROPERTY_PREFIX`].
    Unreserved,
    /// None.
    Nothing,
}

impl Forwarded {
    /// Whether the user property with this name does.
    pub fn has(self, name: &str) -> bool {
        self == Self::All || self == Self::Unreserved && !name.starts_with(PROPERTY_PREFIX)
    }

    /// The properties to forward; `None` if nothing is to be removed.
    #[inline(always)]
    pub fn of(self, properties: &PublishProperties<'_>) -> Option<Vec<u8>> {
        if self == Self::All { None } else { properties.with_user_properties(|name| self.has(name)) }
    }
}

/// Whether `topic` is one of a hub's own, and a filter matches what it stands for. A group whose name is no topic has such
/// a topic. Wildcards also match a leading `$` here, because clients choose the names of groups.
pub(super) fn is_selected(filters: &[String], topic: &str) -> bool {
    let Some(rest) = topic.strip_prefix("$webpubsub/") else { return false };
    let name = rest.strip_prefix("groups/").map_or(Cow::from(topic), |it| percent_decode_str(it).decode_utf8_lossy());
    let name = format!("/{name}");
    filters.iter().any(|filter| matches(&format!("/{filter}"), &name))
}

#[cfg(test)]
mod tests {
    use crate::mqtt::session::HookTopics;

    #[test]
    fn the_filters_of_a_hook_match_the_names_of_groups() {
        for (filter, topic, is_selected) in [
            ("chat/#", "$webpubsub/groups/chat%2Fc%2B%2B", true),
            ("é/+", "$webpubsub/groups/%C3%A9%2F%23", true),
            ("+/a", "$webpubsub/groups/$x%2Fa", true),
            ("$x/#", "$webpubsub/groups/$x", true),
            ("#", "$webpubsub/server/messages", true),
            ("chat/#", "$webpubsub/server/messages", false),
            ("chat/a", "$webpubsub/groups/chat%2F%2B", false),
            ("#", "$other", false),
        ] {
            let hook = |of_hub| HookTopics { filters: vec![filter.into()], of_hub, ..HookTopics::default() };
            assert_eq!([true, false].map(|it| hook(it).selects(topic)), [is_selected, false], "{filter} {topic}");
        }
    }
}
