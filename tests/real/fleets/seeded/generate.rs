//! Makes a setup from a seed.
//!
//! A topic is `PREFIX/AREA/NAME/LAST`. Each level has few values, so that filters often match and overlap.

use rookery_base::topics::mix;
use rookery_broker::mqtt::codec::{QoS, Version};

use super::setup::*;

const ALL_QOS: [QoS; 3] = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];
const VERSIONS: [Version; 2] = [Version::V311, Version::V5];
const AREAS: [&str; 3] = ["a", "b", "c"];
const NAMES: [&str; 4] = ["ann", "bob", "dev-1", "dev-2"];
const LOCAL_PREFIXES: [&str; 5] = ["", "", "", "home/", "$app/"];
const REMOTE_PREFIXES: [&str; 5] = ["", "", "site/", "site/", "$aws/"];
const RULE_FILTERS: [&str; 9] = ["#", "a/#", "a/#", "b/#", "c/#", "c/+/+", "+/ann/#", "b/+/t", "a/bob/t"];
const CLIENT_FILTERS: [&str; 8] = ["#", "#", "#", "a/#", "+/ann/#", "b/+/t", "home/#", "$app/#"];
const ACL_TOPICS: [&str; 9] = ["#", "#", "a/#", "b/#", "+/ann/#", "b/+/t", "c/bob/+", "home/#", "$app/#"];
const ACL_PATTERNS: [&str; 7] = ["+/%u/#", "a/%u/+", "+/%c/#", "c/%c/t", "home/+/%u/#", "$app/+/%c/#", "c/#"];
const ACCESS: [&str; 6] = ["", "readwrite ", "read ", "read ", "write ", "deny "];
/// These match every generated topic.
pub const ALL_TOPICS: [&str; 3] = ["#", "$app/#", "$aws/#"];
const MESSAGES_IN_ROUND: usize = 12;

/// Its numbers do not depend on the version of a library, so a seed keeps its meaning.
struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        (mix(self.0) % bound as u64) as usize
    }

    fn one_in(&mut self, times: usize) -> bool {
        self.below(times) == 0
    }

    fn pick<T: Clone>(&mut self, values: &[T]) -> T {
        values[self.below(values.len())].clone()
    }

    fn sometimes(&mut self, values: &[usize]) -> Option<usize> {
        self.one_in(4).then(|| self.pick(values))
    }
}

pub fn setup(seed: u64) -> Setup {
    let dice = &mut Dice(mix(seed));
    let has_passwords = !dice.one_in(8);
    let limits = limits(dice);
    let bridge_count = dice.pick(&[0, 1, 1, 1, 1, 1, 1, 1, 2, 2]);
    let mut setup = Setup {
        seed,
        has_passwords,
        allows_anonymous: !has_passwords || dice.one_in(2),
        acl: (has_passwords && !dice.one_in(5)).then(|| acl(dice)),
        bridges: (0..bridge_count).map(|_| bridge(dice, &limits)).collect(),
        limits,
        outage: dice.pick(&[Outage::Partition, Outage::Partition, Outage::Restart]),
        clients: Vec::new(),
        messages: Vec::new(),
    };
    add_clients(dice, &mut setup);
    add_messages(dice, &mut setup);
    setup
}

fn limits(dice: &mut Dice) -> Limits {
    Limits {
        max_qos: if dice.one_in(5) { dice.pick(&ALL_QOS) } else { QoS::ExactlyOnce },
        retains: !dice.one_in(10),
        name_is_client_id: dice.one_in(8),
        max_packet_size: dice.sometimes(&[10_000, 60_000]),
        message_size_limit: dice.sometimes(&[0, 9000]),
        // Lower limits would drop markers. With 0, mosquitto 2.0.11 disconnects at a refusal, and its bridges fail.
        max_queued_messages: dice.sometimes(&[50, 60]),
        max_inflight_messages: dice.sometimes(&[5, 40]),
        max_keepalive: dice.sometimes(&[300, 1000]),
        max_topic_alias: dice.sometimes(&[0, 3, 100]),
        max_connections: dice.sometimes(&[12, 14]),
    }
}

fn acl(dice: &mut Dice) -> String {
    let mut lines = |kind: &str, filters: &[&str]| -> String {
        (0..dice.below(5)).map(|_| format!("{kind} {}{}\n", dice.pick(&ACCESS), dice.pick(filters))).collect()
    };
    let anonymous = lines("topic", &ACL_TOPICS);
    let mut text = anonymous.clone();
    for user in USERS {
        text += &format!("user {user}\n{}", lines("topic", &ACL_TOPICS));
    }
    let patterns = lines("pattern", &ACL_PATTERNS);
    // The import may narrow the topics of anonymous clients if patterns also allow and deny them something.
    let for_anonymous = |line: &&str| !line.contains("%u");
    let has_denial = patterns.lines().filter(for_anonymous).any(|line| line.contains("deny"));
    let is_too_much =
        |line: &&str| !anonymous.is_empty() && has_denial && for_anonymous(line) && !line.contains("deny");
    text.extend(patterns.split_inclusive('\n').filter(|line| !is_too_much(line)));
    text += &format!("user {ADMIN}\ntopic #\ntopic $app/#\ntopic read $SYS/#\ntopic read $state/#\n");
    text + "pattern $mark/#\npattern $probe/#\n"
}

fn bridge(dice: &mut Dice, limits: &Limits) -> Bridge {
    // Most real bridges have the same prefixes in all rules.
    let usual = [dice.pick(&LOCAL_PREFIXES), dice.pick(&REMOTE_PREFIXES)];
    // A bridge with QoS 2 costs a second of CPU time for each session that it finds missing.
    let max_qos = if dice.one_in(5) { QoS::ExactlyOnce } else { QoS::AtLeastOnce };
    let notifications = [Notifications::Off, Notifications::Usual, Notifications::LocalOnly, Notifications::OwnTopic];
    Bridge {
        version: dice.pick(&VERSIONS),
        try_private: !dice.one_in(5),
        unsubscribes: dice.one_in(2),
        cleansession: dice.one_in(4),
        local_cleansession: dice.one_in(6).then(|| dice.one_in(2)),
        has_dead_address: dice.one_in(8),
        notifications: if limits.retains { dice.pick(&notifications) } else { Notifications::Off },
        rules: (0..=dice.below(5)).map(|_| rule(dice, usual, max_qos)).collect(),
    }
}

fn rule(dice: &mut Dice, usual: [&str; 2], max_qos: QoS) -> Rule {
    let prefixes = if dice.one_in(4) { [dice.pick(&LOCAL_PREFIXES), dice.pick(&REMOTE_PREFIXES)] } else { usual };
    let [mut local_prefix, mut remote_prefix] = prefixes.map(str::to_owned);
    let mut filter = dice.pick(&RULE_FILTERS).to_owned();
    if dice.one_in(10) {
        filter.clear();
        local_prefix += "b/ann/t";
        remote_prefix += "c/bob/t";
    } else if filter.starts_with(char::is_alphabetic) && dice.one_in(10) {
        remote_prefix += "x-";
    }
    let ways = dice.pick::<&[Way]>(&[&[Way::Out], &[Way::In], &[Way::Out, Way::In]]);
    Rule { filter, ways, qos: dice.pick(&ALL_QOS).min(max_qos), local_prefix, remote_prefix }
}

fn add_clients(dice: &mut Dice, setup: &mut Setup) {
    let observer = |place, user| Device {
        place,
        id: "observer".to_owned(),
        user,
        version: Version::V5,
        is_persistent: false,
        sleeps: false,
        filters: ALL_TOPICS.map(|filter| (filter.to_owned(), QoS::ExactlyOnce)).into(),
    };
    setup.clients.push(observer(Place::Site, Some(ADMIN)));
    setup.clients.extend((0..setup.bridges.len()).map(|bridge| observer(Place::Server(bridge), None)));
    for (number, user) in USERS.into_iter().enumerate() {
        let is_anonymous = setup.allows_anonymous && !setup.limits.name_is_client_id && dice.one_in(3);
        let is_persistent = dice.one_in(2);
        let mut filters = Vec::from_iter((0..=dice.below(2)).map(|_| dice.pick(&CLIENT_FILTERS)));
        filters.dedup();
        setup.clients.push(Device {
            place: Place::Site,
            id: format!("dev-{number}"),
            user: (!is_anonymous).then_some(user),
            version: dice.pick(&VERSIONS),
            is_persistent,
            sleeps: is_persistent && dice.one_in(2),
            filters: filters.into_iter().map(|filter| (filter.to_owned(), dice.pick(&ALL_QOS))).collect(),
        });
    }
}

/// A topic at `place`, which often begins like those of a rule.
fn topic(dice: &mut Dice, setup: &Setup, place: Place, last: &str) -> String {
    let mut filters = vec!["#".to_owned()];
    for (at, bridge) in setup.bridges.iter().enumerate() {
        let way = if place == Place::Site { Way::Out } else { Way::In };
        if place == Place::Site || place == Place::Server(at) {
            filters.extend(bridge.rules.iter().map(|rule| rule.source_filter(way)));
        }
    }
    if place == Place::Site {
        filters.push(format!("{}#", dice.pick(&LOCAL_PREFIXES)));
    }
    let filter = dice.pick(&filters);
    let mut levels = Vec::from_iter(filter.split('/'));
    let has_prefix = ["home", "site", "$app", "$aws"].contains(&levels[0]);
    let mut topic = if has_prefix { vec![levels.remove(0)] } else { Vec::new() };
    for (at, random) in [dice.pick(&AREAS), dice.pick(&NAMES)].into_iter().enumerate() {
        topic.push(levels.get(at).copied().filter(|level| !["+", "#"].contains(level)).unwrap_or(random));
    }
    topic.push(last);
    topic.join("/")
}

/// Half of the messages come from observers, which no ACL restricts.
fn publisher(dice: &mut Dice, setup: &Setup) -> usize {
    if dice.one_in(2) { dice.below(1 + setup.bridges.len()) } else { dice.below(setup.clients.len()) }
}

fn add_messages(dice: &mut Dice, setup: &mut Setup) {
    let mut retained = Vec::new();
    // Without retained messages, mosquitto drops its bridge at the first one that comes in.
    for number in 0..if setup.limits.retains { 5 } else { 0 } {
        let from = publisher(dice, setup);
        retained.push((from, topic(dice, setup, setup.clients[from].place, &format!("r{number}"))));
    }
    let last_server = setup.bridges.len().checked_sub(1).map(Place::Server);
    for (from, topic) in &retained {
        if Some(setup.clients[*from].place) == last_server {
            add_message(dice, setup, Round::Early, *from, Some(topic));
        }
    }
    add_message(dice, setup, Round::Will, setup.clients.len() - 1, None);
    for round in [Round::Connected, Round::Outage, Round::Recovered] {
        for _ in 0..MESSAGES_IN_ROUND {
            if !retained.is_empty() && dice.one_in(3) {
                let (from, topic) = dice.pick(&retained);
                add_message(dice, setup, round, from, Some(&topic));
            } else {
                let from = publisher(dice, setup);
                add_message(dice, setup, round, from, None);
            }
        }
    }
}

fn add_message(dice: &mut Dice, setup: &mut Setup, round: Round, from: usize, retained: Option<&str>) {
    let Device { place, sleeps, .. } = setup.clients[from];
    // MQTT does not order messages of different QoS, so a retained topic is written once in a round.
    let is_written = setup.messages.iter().any(|it| it.round == round && Some(&*it.topic) == retained);
    if is_written || sleeps && round == Round::Outage {
        return;
    }
    let max_qos = if place == Place::Site { setup.limits.max_qos } else { QoS::ExactlyOnce };
    let message = Message {
        round,
        from,
        topic: retained.map_or_else(|| topic(dice, setup, place, "t"), str::to_owned),
        qos: dice.pick(&ALL_QOS).min(max_qos),
        retain: retained.is_some(),
        deletes: retained.is_some() && round > Round::Connected && dice.one_in(4),
    };
    setup.messages.push(message);
}
