//! The differences that a seed may show. They are the rows of the manual's table that say "yes" in the column Generated.

const MANUAL: &str = include_str!("../../../../docs/guides/mosquitto.md");

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Difference {
    Takeover,
    Defaults,
    MessageSize,
    Echo,
    BridgeQos,
    KeptSession,
    CancelledRule,
    Overlap,
    RaisedQos,
    NewestRetained,
}

impl Difference {
    /// In the order in which they are applied to a message.
    pub const ALL: [Self; 10] = [
        Self::Takeover,
        Self::Defaults,
        Self::MessageSize,
        Self::Echo,
        Self::BridgeQos,
        Self::KeptSession,
        Self::CancelledRule,
        Self::Overlap,
        Self::RaisedQos,
        Self::NewestRetained,
    ];

    /// The first cell of its row.
    fn subject(self) -> &'static str {
        match self {
            Self::Takeover => "The client ID of another user",
            Self::Defaults => "No `max_topic_alias`, `max_inflight_messages` or `max_queued_messages`",
            Self::MessageSize => "A payload above `message_size_limit`",
            Self::Echo => "A message that a bridge would bring back",
            Self::BridgeQos => "`max_qos`",
            Self::KeptSession => "A bridge with MQTT 5, in an outage",
            Self::CancelledRule => "An `out` rule after an incoming one with the same remote filter",
            Self::Overlap => "Overlapping subscriptions or rules",
            Self::RaisedQos => "QoS 1 by an outgoing rule with QoS 2",
            Self::NewestRetained => "A retained topic in both directions, after an outage",
        }
    }
}

#[test]
fn the_allowed_differences_are_those_of_the_manual() {
    let (_, table) = MANUAL.split_once("## Differences").expect("the manual has this section");
    let generated = table.lines().filter(|row| row.ends_with("| yes |"));
    let mut subjects = Vec::from_iter(generated.filter_map(|row| row.split('|').nth(1)).map(str::trim));
    let mut allowed = Difference::ALL.map(Difference::subject);
    subjects.sort_unstable();
    allowed.sort_unstable();
    assert_eq!(subjects, allowed);
}
