//! Which messages a link carries, and what they are called at the other broker. PURE.

use rookery_base::topics::{matches, overlap};
use rookery_broker::mqtt::codec::{Publish, QoS};
use rookery_broker::mqtt::session::internal::LINK_NOTES;
use rookery_metadata::{Link, LinkRule, Side};

/// A rule, as seen from a broker whose messages it carries.
#[derive(Clone, Debug)]
pub struct Source {
    /// The whole filter at that broker.
    pub filter: String,
    pub qos: QoS,
    rule: LinkRule,
}

/// The topics of a link. Each pair has the local side first.
#[derive(Clone, Debug, Default)]
pub struct Topics {
    sources: [Vec<Source>; 2],
    /// See [`Link::former_filters`].
    pub former: [Vec<String>; 2],
    /// See [`Link::state_topic`].
    pub state: [Option<String>; 2],
    /// The highest QoS of the rules.
    pub qos: QoS,
    /// Whether the link may send a message to the other broker on a topic that it also receives from there.
    pub is_two_way: bool,
    pub copies_retained: bool,
    /// Whether each connection to the other broker begins a new session.
    pub has_clean_session: bool,
    /// See [`notes_of`].
    pub notes: String,
}

/// Begins the topics of the link's notes about [conflicts](super::conflicts).
pub fn notes_of(link: &Link) -> String {
    format!("{LINK_NOTES}{}/", link.id)
}

impl Topics {
    pub fn of(link: &Link) -> Self {
        let former = |side| link.former_filters.iter().filter(move |(at, _)| *at == side).map(|(_, it)| it.clone());
        let topics = Self::of_rules(&Vec::from_iter(link.rules().cloned()));
        Self {
            former: Side::BOTH.map(|side| former(side).collect()),
            state: Side::BOTH.map(|side| link.state_topic(side)),
            copies_retained: link.options.copies_retained,
            has_clean_session: link.options.clean_session.is_at(Side::Remote),
            notes: notes_of(link),
            ..topics
        }
    }

    fn of_rules(rules: &[LinkRule]) -> Self {
        let qos = |rule: &LinkRule| QoS::from_u8(rule.qos).unwrap_or(QoS::ExactlyOnce);
        let source = |side, rule: &LinkRule| {
            Some(Source { filter: rule.source_filter(side)?, qos: qos(rule), rule: rule.clone() })
        };
        let sources = Side::BOTH.map(|side| Vec::from_iter(rules.iter().filter_map(|rule| source(side, rule))));
        let topics = Self { sources, qos: rules.iter().map(qos).max().unwrap_or_default(), ..Self::default() };
        let is_two_way = topics.two_way_filters().next().is_some();
        Self { is_two_way, ..topics }
    }

    /// The filters of the own broker whose messages the link may get back from the other one.
    pub fn two_way_filters(&self) -> impl Iterator<Item = &str> {
        let is_read = |sent: String| self.sources(Side::Remote).iter().any(|it| overlap(&sent, &it.filter));
        let outgoing = self.sources(Side::Local).iter();
        outgoing.filter(move |it| it.rule.destination_filter(Side::Remote).is_some_and(is_read)).map(|it| &*it.filter)
    }

    /// The rules that carry messages from `side`, in their order.
    pub fn sources(&self, side: Side) -> &[Source] {
        &self.sources[side as usize]
    }

    /// Whether the link carries any messages from `side`.
    pub fn reads(&self, side: Side) -> bool {
        !self.sources(side).is_empty()
    }

    /// Whether the link carries messages with this topic from `side`.
    pub fn carries(&self, side: Side, topic: &str) -> bool {
        self.sources(side).iter().any(|it| matches(&it.filter, topic))
    }

    /// What a topic of `from` is called at the other side, and the highest QoS of the rules that match it.
    fn rename(&self, from: Side, topic: &str) -> Option<(String, QoS)> {
        let mut matching = self.sources(from).iter().filter(|it| matches(&it.filter, topic));
        let first = matching.next()?;
        // The link has the right to write its notes, but the other broker's clients have not.
        let name = first.rule.rename(from, topic).filter(|name| !name.starts_with(LINK_NOTES))?;
        Some((name, matching.fold(first.qos, |qos, it| qos.max(it.qos))))
    }

    /// What a topic of `from` is called at the other side.
    pub fn name_there(&self, from: Side, topic: &str) -> Option<String> {
        self.rename(from, topic).map(|(name, _)| name)
    }

    /// What a topic of the own broker is called at the other one, if its messages go both ways.
    pub fn twin(&self, topic: &str) -> Option<String> {
        let (twin, _) = self.rename(Side::Local, topic)?;
        let (back, _) = self.rename(Side::Remote, &twin)?;
        (back == topic).then_some(twin)
    }

    /// Gives a message of `from` its topics and its QoS for the other side. Returns `false` if it has no topic there.
    pub fn translate(&self, from: Side, message: &mut Publish) -> bool {
        let Some((topic, qos)) = self.rename(from, &message.topic) else { return false };
        message.topic = topic;
        message.qos = message.qos.min(qos);
        if let Some(response) = &mut message.properties.response_topic
            && let Some(renamed) = self.response_topic(from, response)
        {
            *response = renamed;
        }
        true
    }

    /// The topic at the other side that this link carries back to `topic` at `from`.
    fn response_topic(&self, from: Side, topic: &str) -> Option<String> {
        let names = self.sources(from.other()).iter().filter_map(|it| it.rule.rename(from, topic));
        names.into_iter().find(|name| self.rename(from.other(), name).is_some_and(|(back, _)| back == topic))
    }
}

#[cfg(test)]
pub mod tests {
    use rookery_metadata::Direction;

    use super::*;

    /// Each rule is written as in mosquitto: the filter, the direction, the QoS and the prefixes. `_` is an empty text.
    pub fn topics(rules: &[&str]) -> Topics {
        let rule = |text: &&str| {
            let mut words = text.split(' ').map(|it| it.replace('_', ""));
            let [filter, direction, qos, local_prefix, remote_prefix] =
                [(); 5].map(|()| words.next().unwrap_or_default());
            let direction = match direction.as_str() {
                "in" => Direction::In,
                "out" => Direction::Out,
                _ => Direction::Both,
            };
            LinkRule { filter, direction, local_prefix, remote_prefix, qos: qos.parse().unwrap() }
        };
        Topics { notes: LINK_NOTES.into(), ..Topics::of_rules(&Vec::from_iter(rules.iter().map(rule))) }
    }

    #[test]
    fn one_prefix_replaces_the_other() {
        for (rule, from, topic, renamed) in [
            ("# both 2 here/ sites/7/", Side::Local, "here/a/b", Some("sites/7/a/b")),
            ("# both 2 here/ sites/7/", Side::Local, "here/", Some("sites/7/")),
            ("# both 2 here/ sites/7/", Side::Local, "here", Some("sites/7")),
            ("# both 2 here/ sites/7/", Side::Local, "herein", None),
            ("# both 2 here/ sites/7/", Side::Remote, "sites/7/a", Some("here/a")),
            ("# out 2 here/", Side::Local, "here", None),
            ("# out 2 here/", Side::Local, "here/", None),
            ("# out 2 here/", Side::Remote, "a", None),
            ("# in 2 _ far/", Side::Remote, "far/$link/conflicts/1/2", None),
            ("/# out 2 a b", Side::Local, "a/x", Some("b/x")),
            ("_ in 2 lamp $aws/things/lamp", Side::Remote, "$aws/things/lamp", Some("lamp")),
        ] {
            assert_eq!(topics(&[rule]).rename(from, topic).map(|it| it.0).as_deref(), renamed, "{rule}: {topic}");
        }
    }

    #[test]
    fn the_first_rule_names_a_message_and_the_highest_qos_holds() {
        let topics = topics(&["a/# out 0 _ first/", "+/b out 1 _ second/"]);
        let renamed = ["a/a", "a/b", "b/b"].map(|topic| topics.rename(Side::Local, topic).unwrap());
        let renamed = renamed.each_ref().map(|(topic, qos)| (topic.as_str(), *qos as u8));
        assert_eq!(renamed, [("first/a/a", 0), ("first/a/b", 1), ("second/b/b", 1)]);
    }

    #[test]
    fn a_response_topic_is_renamed_if_the_response_comes_back_by_the_link() {
        for (rules, response, there) in [
            (&["t/+ both 2 _ far/"][..], "t/r", "far/t/r"),
            (&["t/+ both 2 _ far/"], "r", "r"),
            (&["t/+ out 2 _ far/"], "t/r", "t/r"),
            (&["t/+ out 2 _ far/", "r in 2 _ back/"], "r", "back/r"),
        ] {
            let mut message = Publish { topic: "t/1".into(), ..Publish::default() };
            message.properties.response_topic = Some(response.into());
            assert!(topics(rules).translate(Side::Local, &mut message));
            assert_eq!((&*message.topic, message.properties.response_topic.as_deref()), ("far/t/1", Some(there)));
        }
    }
}
