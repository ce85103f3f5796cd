//! The files of a setup's mosquittos, as names and contents.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ring::{digest, pbkdf2};
use rookery_broker::mqtt::codec::{QoS, Version};

use super::servers::Ports;
use super::setup::*;

pub type Files = Vec<(&'static str, String)>;

pub const CONF: &str = "mosquitto.conf";
const BRIDGE_USER: &str = "bridge";

fn head(port: u16) -> String {
    format!("user root\nset_tcp_nodelay true\nlistener {port} 127.0.0.1\n")
}

/// Has both forms that `mosquitto_passwd` writes.
fn passwords(users: &[&str]) -> String {
    const SALT: &[u8; 12] = b"salt, pepper";
    let line = |(number, user): (usize, &&str)| {
        let password = password(user);
        let mut hash = [0; 64];
        let form = if number.is_multiple_of(2) {
            let rounds = 101.try_into().expect("it is not zero");
            pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA512, rounds, SALT, password.as_bytes(), &mut hash);
            "7$101"
        } else {
            hash.copy_from_slice(digest::digest(&digest::SHA512, &[password.as_bytes(), SALT].concat()).as_ref());
            "6"
        };
        format!("{user}:${form}${}${}\n", BASE64_STANDARD.encode(SALT), BASE64_STANDARD.encode(hash))
    };
    users.iter().enumerate().map(line).collect()
}

pub fn of_server(port: u16) -> Files {
    let conf = head(port) + "password_file passwords\nallow_anonymous true\n";
    vec![(CONF, conf), ("passwords", passwords(&[BRIDGE_USER]))]
}

pub fn of_site(setup: &Setup, ports: &Ports) -> Files {
    let mut files = Files::new();
    let mut conf = head(ports.site.port()) + &limits(&setup.limits);
    conf += &format!("allow_anonymous {}\n", setup.allows_anonymous);
    if setup.has_passwords {
        conf += "password_file passwords\n";
        files.push(("passwords", passwords(&[&USERS[..], &[ADMIN, PROBER]].concat())));
    }
    if let Some(acl) = &setup.acl {
        conf += "acl_file acl\n";
        files.push(("acl", acl.clone()));
    }
    conf.extend((0..setup.bridges.len()).map(|at| bridge(setup, at, ports)));
    files.insert(0, (CONF, conf));
    files
}

fn limits(limits: &Limits) -> String {
    let numbers = [
        ("max_qos", (limits.max_qos != QoS::ExactlyOnce).then_some(limits.max_qos as usize)),
        ("max_packet_size", limits.max_packet_size),
        ("message_size_limit", limits.message_size_limit),
        ("max_queued_messages", limits.max_queued_messages),
        ("max_inflight_messages", limits.max_inflight_messages),
        ("max_keepalive", limits.max_keepalive),
        ("max_topic_alias", limits.max_topic_alias),
        ("max_connections", limits.max_connections),
    ];
    let mut text =
        String::from_iter(numbers.into_iter().filter_map(|(key, value)| Some(format!("{key} {}\n", value?))));
    text.extend((!limits.retains).then_some("retain_available false\n"));
    text.extend(limits.name_is_client_id.then_some("use_username_as_clientid true\n"));
    text
}

fn bridge(setup: &Setup, at: usize, ports: &Ports) -> String {
    let bridge = &setup.bridges[at];
    let relay = ports.relays[at];
    let mut text = format!("connection server-{at}\n");
    text += &match bridge.has_dead_address {
        true => format!("addresses {} {relay}\nround_robin true\n", ports.dead),
        false => format!("address {relay}\n"),
    };
    text += &format!("restart_timeout 1 1\nremote_clientid site-{}-{at}\n", setup.seed);
    text += &format!("remote_username {BRIDGE_USER}\nremote_password {}\n", password(BRIDGE_USER));
    text.extend((bridge.version == Version::V5).then_some("bridge_protocol_version mqttv50\n"));
    text.extend((!bridge.try_private).then_some("try_private false\n"));
    text.extend((!bridge.unsubscribes).then_some("bridge_attempt_unsubscribe false\n"));
    text.extend(bridge.cleansession.then_some("cleansession true\n"));
    text.extend(bridge.local_cleansession.map(|it| format!("local_cleansession {it}\n")));
    text += &match bridge.notifications {
        Notifications::Off => "notifications false\n".to_owned(),
        Notifications::Usual => String::new(),
        Notifications::LocalOnly => "notifications_local_only true\n".to_owned(),
        Notifications::OwnTopic => format!("notification_topic $state/{at}\n"),
    };
    text.extend(bridge.rules.iter().map(rule));
    // These come last, so a marker passes only after all other subscriptions are granted.
    for way in bridge.ways() {
        let qos = bridge.rules_for(way).map(|rule| rule.qos).max().unwrap_or_default();
        text += &format!("topic {}/# {} {}\n", marker_topic(at, way), direction(&[way]), qos as u8);
    }
    text
}

fn direction(ways: &[Way]) -> &'static str {
    match ways {
        [Way::Out] => "out",
        [Way::In] => "in",
        _ => "both",
    }
}

fn rule(Rule { filter, ways, qos, local_prefix, remote_prefix }: &Rule) -> String {
    let [filter, local, remote] =
        [filter, local_prefix, remote_prefix].map(|it| if it.is_empty() { "\"\"" } else { it });
    let prefixes = if local_prefix.is_empty() && remote_prefix.is_empty() { "" } else { &format!(" {local} {remote}") };
    format!("topic {filter} {} {}{prefixes}\n", direction(ways), *qos as u8)
}
