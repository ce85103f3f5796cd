//! What a random program can do.

use proptest::prelude::*;
use proptest::sample::select;
use rookery_base::limits::WhenFull;
use rookery_base::topics::QueueOptions;
use rookery_shard::BrokerFill;

use crate::mqtt::codec::QoS;

/// The number of clients that subscribe.
pub const CLIENTS: usize = 3;
/// The number of topics in each [`Kind`]. A deny rule can hide the last one.
pub const TOPICS: u8 = 3;

/// Who is owed the messages of a topic. Each kind has its own topics, so a topic says which queue a message comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Each subscribed session.
    Sessions,
    /// One member of a shared subscription.
    Group,
    /// One consumer of a named queue.
    Jobs,
}

impl Kind {
    pub const ALL: [Self; 3] = [Self::Sessions, Self::Group, Self::Jobs];

    pub fn topic(self, number: u8) -> String {
        format!("{}/{number}", ["s", "g", "j"][self as usize])
    }

    pub fn filter(self) -> &'static str {
        ["s/#", "$share/g/g/#", "$queue/jobs"][self as usize]
    }
}

#[derive(Clone, Debug)]
pub struct Program {
    pub setup: Setup,
    pub steps: Vec<Step>,
}

#[derive(Clone, Copy, Debug)]
pub struct Setup {
    pub partitions: u16,
    pub hashes_topics: bool,
    pub has_hook: bool,
    pub options: QueueOptions,
    /// The clients begin connected with these terms, and subscribed to every kind with this QoS.
    pub clients: [(Terms, QoS); CLIENTS],
}

/// How a client connects.
#[derive(Clone, Copy, Debug, Default)]
pub struct Terms {
    pub is_temporary: bool,
    pub starts_clean: bool,
    pub has_small_window: bool,
    pub has_small_packets: bool,
    pub is_denied_last_topic: bool,
    pub has_will: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct Post {
    pub kind: Kind,
    pub topic: u8,
    pub qos: QoS,
    pub is_large: bool,
    /// Whether its Message Expiry Interval is 10 seconds.
    pub expires: bool,
    pub by_link: bool,
    /// Only for [`Kind::Sessions`].
    pub is_retained: bool,
}

/// A step for a client that is not connected does nothing.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    Connect(usize, Terms),
    Disconnect(usize),
    Vanish(usize),
    Subscribe(usize, Kind, QoS),
    Unsubscribe(usize, Kind),
    Publish(Post, u8),
    /// The client answers one of its unanswered messages, counted from the oldest.
    Answer {
        client: usize,
        which: usize,
        is_error: bool,
    },
    AnswerAll(usize),
    Wait {
        seconds: u8,
    },
    Replay,
    UpdateQueue(QueueOptions),
    SendDeadLettersBack,
    /// Each queue may hold two messages.
    TightenQueues(WhenFull),
    LoosenQueues,
    FillBroker(BrokerFill),
    /// `queue_age_s` becomes 20.
    LowerAge,
    /// The worker's wall clock is set to be wrong by so many seconds.
    SetClock(i64),
    /// The worker's node dies.
    FailOver,
    /// The cluster is lost, and restored from a backup.
    Restore,
}

fn seldom() -> impl Strategy<Value = bool> {
    proptest::bool::weighted(0.2)
}

fn kind() -> impl Strategy<Value = Kind> {
    select(&[Kind::Jobs, Kind::Jobs, Kind::Group, Kind::Sessions][..])
}

fn qos() -> impl Strategy<Value = QoS> {
    select(&[QoS::AtLeastOnce, QoS::AtLeastOnce, QoS::ExactlyOnce][..])
}

fn terms() -> impl Strategy<Value = Terms> {
    (seldom(), seldom(), seldom(), seldom(), seldom(), seldom()).prop_map(|all| Terms {
        is_temporary: all.0,
        starts_clean: all.1,
        has_small_window: all.2,
        has_small_packets: all.3,
        is_denied_last_topic: all.4,
        has_will: all.5,
    })
}

fn options() -> impl Strategy<Value = QueueOptions> {
    let some =
        (select(&[0, 5][..]), 0..4_u32, any::<bool>()).prop_map(|(ack_timeout_s, max_deliveries, retries_on_error)| {
            QueueOptions { ack_timeout_s, max_deliveries, retries_on_error, ..QueueOptions::default() }
        });
    prop_oneof![Just(QueueOptions::default()), some]
}

fn post() -> impl Strategy<Value = Post> {
    (kind(), 0..TOPICS, qos(), seldom(), seldom(), seldom(), any::<bool>()).prop_map(
        |(kind, topic, qos, is_large, expires, by_link, is_retained)| {
            let is_retained = is_retained && kind == Kind::Sessions;
            Post { kind, topic, qos, is_large, expires, by_link, is_retained }
        },
    )
}

fn step_of_client() -> impl Strategy<Value = Step> {
    let any_qos = prop_oneof![5 => qos(), 1 => Just(QoS::AtMostOnce)];
    prop_oneof![
        5 => (0..CLIENTS, terms()).prop_map(|(client, terms)| Step::Connect(client, terms)),
        1 => (0..CLIENTS).prop_map(Step::Disconnect),
        2 => (0..CLIENTS).prop_map(Step::Vanish),
        4 => (0..CLIENTS, kind(), any_qos).prop_map(|(client, kind, qos)| Step::Subscribe(client, kind, qos)),
        2 => (0..CLIENTS, kind()).prop_map(|(client, kind)| Step::Unsubscribe(client, kind)),
        5 => (0..CLIENTS, 0..3_usize, seldom()).prop_map(|(client, which, is_error)| Step::Answer { client, which, is_error }),
        2 => (0..CLIENTS).prop_map(Step::AnswerAll),
    ]
}

fn step_of_operator() -> impl Strategy<Value = Step> {
    prop_oneof![
        Just(Step::Replay),
        options().prop_map(Step::UpdateQueue),
        Just(Step::SendDeadLettersBack),
        select(&[WhenFull::DropNewest, WhenFull::DropOldest, WhenFull::Refuse][..]).prop_map(Step::TightenQueues),
        Just(Step::LoosenQueues),
        select(&[BrokerFill::Room, BrokerFill::Full, BrokerFill::Overfull][..]).prop_map(Step::FillBroker),
        Just(Step::LowerAge),
        select(&[-900, 0, 86_400][..]).prop_map(Step::SetClock),
        Just(Step::FailOver),
        Just(Step::Restore),
    ]
}

pub fn programs() -> impl Strategy<Value = Program> {
    let step = prop_oneof![
        6 => (post(), 1..5_u8).prop_map(|(post, count)| Step::Publish(post, count)),
        12 => step_of_client(),
        2 => (1..13_u8).prop_map(|seconds| Step::Wait { seconds }),
        2 => step_of_operator(),
    ];
    let setup = (1..3_u16, any::<bool>(), seldom(), options(), proptest::array::uniform((terms(), qos()))).prop_map(
        |(partitions, hashes_topics, has_hook, options, clients)| Setup {
            partitions,
            hashes_topics,
            has_hook,
            options,
            clients,
        },
    );
    (setup, proptest::collection::vec(step, 0..50)).prop_map(|(setup, steps)| Program { setup, steps })
}
