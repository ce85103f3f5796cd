//! An ACL in the form that administrators and client events show.

use serde::{Deserialize, Serialize};

use super::{Acl, Rights, TopicRules};

/// The quotes and the comma of a filter in JSON.
const FILTER_OVERHEAD: usize = 3;

/// The topics that a client may use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permissions {
    /// The first one that allows or denies a topic decides.
    pub acls: Vec<TopicRules>,
    /// Each of these must allow the topic too.
    pub bounds: Vec<TopicRules>,
    /// Whether filters are left out.
    pub truncated: bool,
}

impl Permissions {
    /// Maximum size of the filters in a row of a list, and in a client event, in bytes.
    pub const BRIEF_BYTES: usize = 512;
}

impl Acl {
    /// Its first filters, up to `max_bytes`. Denials come first, so a truncated ACL allows no more than the whole one.
    pub fn permissions(&self, max_bytes: usize) -> Permissions {
        let mut room = Some(max_bytes);
        let chain = std::iter::successors(Some(self), |acl| acl.exceptions.as_ref()?.fallback.as_ref());
        let acls = chain.map(|acl| acl.rules(&mut room)).collect();
        let bounds = self.exceptions.iter().flat_map(|it| &it.outer).map(|acl| acl.rules(&mut room)).collect();
        Permissions { acls, bounds, truncated: room.is_none() }
    }

    fn rules(&self, room: &mut Option<usize>) -> TopicRules {
        let deny = take(self.exceptions.iter().flat_map(|it| &it.deny).map(|it| &**it), room);
        TopicRules { deny, publish: take(self.publish.iter(), room), subscribe: take(self.subscribe.iter(), room) }
    }
}

impl Rights {
    fn iter(&self) -> impl Iterator<Item = &str> {
        self.all.then_some("#").into_iter().chain(self.filters.iter().map(|it| &**it))
    }
}

/// `room` becomes `None` at the first filter that does not fit.
fn take<'a>(filters: impl Iterator<Item = &'a str>, room: &mut Option<usize>) -> Vec<String> {
    let fits = |filter: &&str| {
        *room = room.and_then(|bytes| bytes.checked_sub(filter.len() + FILTER_OVERHEAD));
        room.is_some()
    };
    filters.take_while(fits).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topics::Variables;

    #[test]
    fn all_layers_are_shown_and_truncation_keeps_denials() {
        let rules = |publish: &str| TopicRules {
            publish: vec![publish.into()],
            subscribe: vec!["#".into()],
            deny: vec!["x".into()],
        };
        let acl = |publish| rules(publish).acl(&Variables::of("c"));
        let whole = acl("a/${clientid}").or(acl("b")).within(acl("d"));
        let shown = Permissions { acls: vec![rules("a/c"), rules("b")], bounds: vec![rules("d")], truncated: false };
        assert_eq!(whole.permissions(usize::MAX), shown);
        let brief = whole.permissions(9);
        assert!(brief.truncated);
        assert!(brief.acls.iter().chain(&brief.bounds).flat_map(TopicRules::filters).eq(["x"]));
    }
}
