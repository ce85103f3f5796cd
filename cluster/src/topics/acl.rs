//! Which topics a client may publish and subscribe to.

use serde::{Deserialize, Serialize};

use super::cover::covers;
use super::grammar::{ParsedFilter, TopicError, matches, validate_filter};

/// Most filters to publish to, and as many to subscribe to: each publish may have to be matched against all of them.
pub const MAX_ACL_FILTERS: usize = 64;
/// Stands for the client ID in a filter of an ACL.
pub const CLIENT_ID_VARIABLE: &str = "${clientid}";
/// Begins every variable. [`CLIENT_ID_VARIABLE`] is the only one.
const VARIABLE: &str = "${";
/// Topics of the server itself. An ACL can allow publishing only the states of bridges there (MQTT 5 §4.7.2).
const SYSTEM: &str = "$SYS";

/// The client ID in the topic on which a mosquitto bridge reports whether it is connected.
pub fn bridge_of_state_topic(topic: &str) -> Option<&str> {
    topic.strip_prefix("$SYS/broker/connection/")?.strip_suffix("/state")
}

/// One client's rights. A filter covers topics that begin with `$` only if the filter itself begins with `$`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acl {
    publish: Rights,
    subscribe: Rights,
}

/// The filters of one kind of right.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Rights {
    /// `#` is among the filters. This is the usual case, and the cheapest to check.
    all: bool,
    filters: Box<[Box<str>]>,
}

/// Why filters do not make an ACL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadAcl {
    /// More than [`MAX_ACL_FILTERS`].
    #[error("an acl has at most {MAX_ACL_FILTERS} filters to publish to and as many to subscribe to")]
    TooMany,
    /// Not a topic filter.
    #[error("{0:?} in an acl is not a topic filter: {1}")]
    Filter(String, TopicError),
    /// `$share/...`. A right to a filter also allows shared subscriptions to it.
    #[error("{0:?} in an acl is a shared subscription; name the filter alone")]
    Shared(String),
    /// A variable that does not exist.
    #[error("{0:?} in an acl has an unknown variable; the only one is {CLIENT_ID_VARIABLE}")]
    Variable(String),
    /// The client ID would fill more than a part of one level, or make a `$`-topic. That would grant more than the
    /// filter's author meant.
    #[error("{0:?} in an acl refuses client ids that contain /, + or #, or begin with $")]
    ClientId(String),
}

impl Acl {
    /// Allows all topics that do not begin with `$`, as the filter `#` does.
    pub fn all() -> Self {
        let all = Rights { all: true, ..Rights::default() };
        Self { publish: all.clone(), subscribe: all }
    }

    /// The rights of `client`, whose ID replaces [`CLIENT_ID_VARIABLE`] in the filters.
    ///
    /// # Errors
    /// Names the filter that is not valid.
    pub fn new(publish: &[String], subscribe: &[String], client: &str) -> Result<Self, BadAcl> {
        Ok(Self { publish: Rights::new(publish, client)?, subscribe: Rights::new(subscribe, client)? })
    }

    /// Approximate memory of its filters, bytes.
    pub fn bytes(&self) -> usize {
        let of =
            |rights: &Rights| rights.filters.iter().map(|filter| size_of::<Box<str>>() + filter.len()).sum::<usize>();
        of(&self.publish) + of(&self.subscribe)
    }

    /// Whether the client may publish to this valid topic name. Allocates nothing.
    #[inline]
    pub fn may_publish(&self, topic: &str) -> bool {
        if topic.starts_with('$') {
            let system = topic.strip_prefix(SYSTEM).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
            let counts = |filter: &str| !system || bridge_of_state_topic(filter).is_some();
            return self.publish.filters.iter().any(|filter| counts(filter) && matches(filter, topic));
        }
        self.publish.all || self.publish.filters.iter().any(|filter| matches(filter, topic))
    }

    /// Whether the client may receive messages with this valid topic name. Allocates nothing.
    pub fn may_receive(&self, topic: &str) -> bool {
        let all = self.subscribe.all && !topic.starts_with('$');
        all || self.subscribe.filters.iter().any(|filter| matches(filter, topic))
    }

    /// Whether the client may subscribe to this filter: one filter of the ACL must cover it completely.
    pub fn may_subscribe(&self, filter: &ParsedFilter<'_>) -> bool {
        let all = self.subscribe.all && !filter.filter.starts_with('$');
        all || self.subscribe.filters.iter().any(|allowed| covers(allowed, filter))
    }
}

impl Rights {
    fn new(filters: &[String], client: &str) -> Result<Self, BadAcl> {
        if filters.len() > MAX_ACL_FILTERS {
            return Err(BadAcl::TooMany);
        }
        let all = filters.iter().any(|filter| filter == "#");
        let others = filters.iter().filter(|filter| *filter != "#");
        Ok(Self { all, filters: others.map(|filter| resolve(filter, client)).collect::<Result<_, _>>()? })
    }
}

fn resolve(template: &str, client: &str) -> Result<Box<str>, BadAcl> {
    check(template)?;
    if !template.contains(CLIENT_ID_VARIABLE) {
        return Ok(template.into());
    }
    let unfit = BadAcl::ClientId(template.to_owned());
    if client.contains(['/', '+', '#']) || client.starts_with('$') {
        return Err(unfit);
    }
    let filter = template.replace(CLIENT_ID_VARIABLE, client);
    match validate_filter(&filter) {
        Ok(ParsedFilter { share: None, .. }) => Ok(filter.into()),
        _ => Err(unfit),
    }
}

fn check(template: &str) -> Result<(), BadAcl> {
    let parsed = validate_filter(template).map_err(|why| BadAcl::Filter(template.to_owned(), why))?;
    if parsed.share.is_some() {
        return Err(BadAcl::Shared(template.to_owned()));
    }
    if template.replace(CLIENT_ID_VARIABLE, "").contains(VARIABLE) {
        return Err(BadAcl::Variable(template.to_owned()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acl(publish: &[&str], subscribe: &[&str], client: &str) -> Result<Acl, BadAcl> {
        let owned = |list: &[&str]| list.iter().map(ToString::to_string).collect::<Vec<_>>();
        Acl::new(&owned(publish), &owned(subscribe), client)
    }

    fn may_subscribe(acl: &Acl, filter: &str) -> bool {
        acl.may_subscribe(&validate_filter(filter).unwrap())
    }

    #[test]
    fn rights_are_apart() {
        let acl = acl(&["up/${clientid}/#"], &["down/${clientid}/+", "all/#"], "dev-7").unwrap();
        assert!(acl.may_publish("up/dev-7/x/y") && acl.may_publish("up/dev-7"));
        assert!(!acl.may_publish("up/dev-70/x") && !acl.may_publish("down/dev-7/x"));
        assert!(may_subscribe(&acl, "down/dev-7/+") && may_subscribe(&acl, "$share/g/down/dev-7/x"));
        assert!(may_subscribe(&acl, "all/+/x"));
        assert!(!may_subscribe(&acl, "down/+/x") && !may_subscribe(&acl, "#") && !may_subscribe(&acl, "up/dev-7"));
    }

    #[test]
    fn nothing_listed_is_nothing_allowed() {
        let none = acl(&[], &[], "c").unwrap();
        assert!(!none.may_publish("a") && !may_subscribe(&none, "a"));
    }

    #[test]
    fn topics_of_the_server_must_be_named() {
        let all = Acl::all();
        assert!(all.may_publish("a") && may_subscribe(&all, "#") && may_subscribe(&all, "+/a"));
        assert!(!may_subscribe(&all, "$SYS/#") && !may_subscribe(&all, "$share/g/$SYS/#"));
        assert!(!all.may_publish("$SYS/x") && !all.may_publish("$other"));
        let named = acl(&["$SYS/#", "$other/#", "#"], &["#", "$SYS/broker/#"], "c").unwrap();
        assert!(may_subscribe(&named, "$SYS/broker/+") && !may_subscribe(&named, "$SYS/#"));
        assert!(named.may_publish("$other/x") && !named.may_publish("$SYS/x") && !named.may_publish("$SYS"));
        assert_eq!(acl(&["#"], &["#"], "c"), Ok(Acl::all()));
    }

    #[test]
    fn a_client_id_is_never_more_than_a_part_of_a_level() {
        for client in ["a/b", "+", "#", "x#", "$SYS"] {
            let refused = acl(&[], &["${clientid}/#"], client);
            assert_eq!(refused, Err(BadAcl::ClientId("${clientid}/#".into())), "{client}");
            assert!(acl(&[], &["x/#"], client).is_ok(), "{client}");
        }
        let within = acl(&["a/dev-${clientid}-x"], &[], "1").unwrap();
        assert!(within.may_publish("a/dev-1-x") && !within.may_publish("a/dev-2-x"));
    }

    #[test]
    fn what_is_no_acl_is_refused() {
        assert_eq!(acl(&["a#"], &[], "c"), Err(BadAcl::Filter("a#".into(), TopicError::MisplacedWildcard)));
        assert_eq!(acl(&[""], &[], "c"), Err(BadAcl::Filter(String::new(), TopicError::Empty)));
        assert_eq!(acl(&[], &["$share/g/a"], "c"), Err(BadAcl::Shared("$share/g/a".into())));
        assert_eq!(acl(&[], &["${username}/a"], "c"), Err(BadAcl::Variable("${username}/a".into())));
        assert_eq!(acl(&["a"; MAX_ACL_FILTERS + 1], &[], "c"), Err(BadAcl::TooMany));
        assert!(acl(&["a"; MAX_ACL_FILTERS], &[], "c").is_ok());
    }
}
