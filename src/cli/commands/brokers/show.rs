//! Prints brokers.

use rookery_admin::api::view::View as _;
use rookery_admin::resources::brokers::actions::limits::preset_limits;
use rookery_admin::resources::brokers::actions::moves::phase_of;
use rookery_admin::resources::brokers::api;
use rookery_metadata::MovePhase;
use rookery_proto::admin::{Broker, BrokerMove, BrokerUsage};
use serde_json::{Value, json};

use crate::cli::commands::keys::summed_up;
use crate::cli::output::{self, Output};

/// The fields that people see, in this order.
const FIELDS: &[&str] = &[
    "id",
    "name",
    "former_names",
    "namespace",
    "description",
    "auth_type",
    "client_id_from",
    "expiration",
    "preset",
    "limits",
    "endpoint",
    "domains",
    "on_publish_url",
    "on_publish_topics",
    "on_publish_failure",
    "on_publish_headers",
    "keys",
    "created_on",
    "modified_on",
];

/// Those that follow for a broker with a home.
const HOME_FIELDS: &[&str] = &["home", "survive", "cut_off", "cut_off_limit", "costs", "bears"];

pub fn show(output: Output, broker: &Broker) {
    let mut object = object(broker);
    let mut fields = [FIELDS, if broker.home.is_empty() { &[] } else { HOME_FIELDS }].concat();
    if output == Output::Table {
        object["limits"] = own_limits(broker).into();
        object["keys"] = summed_up(&broker.keys).into();
        if let Some(moving) = &broker.last_move {
            object["last_move"] = move_line(moving).into();
            fields.push("last_move");
        }
    }
    output::object(output, &fields, &object);
}

/// A broker's `home` and `survive` in words.
pub fn place(home: &str, survive: &str) -> String {
    match home {
        "" => "no home".to_owned(),
        _ if survive.eq_ignore_ascii_case("region") => format!("the home {home} (--survive region)"),
        _ => format!("the home {home}"),
    }
}

pub fn move_line(moving: &BrokerMove) -> String {
    let from = place(&moving.from_home, &moving.from_survive);
    let to = place(&moving.to_home, &moving.to_survive);
    if from == to {
        return format!("from a backup; {}", progress(moving, None));
    }
    format!("from {from} to {to}; {}", progress(moving, None))
}

/// The phase of a move in words, with its obstacle.
pub fn progress(moving: &BrokerMove, totals: Option<&BrokerUsage>) -> String {
    let count = |copied: u64, total: fn(&BrokerUsage) -> u64| match totals {
        // Clients may have consumed messages since they were copied.
        Some(totals) => format!("{copied} of {}", total(totals).max(copied)),
        None => copied.to_string(),
    };
    let detail = match phase_of(moving) {
        Some(MovePhase::Copying) => format!(
            "{} sessions, {} queued messages, {} retained messages",
            count(moving.sessions, |it| it.sessions),
            count(moving.queued_messages, |it| it.queued_messages),
            count(moving.retained_messages, |it| it.retained_messages),
        ),
        Some(MovePhase::Pausing) => "clients wait while the last changes are copied".to_owned(),
        Some(MovePhase::Switching) => "clients wait for the new copy to open".to_owned(),
        Some(MovePhase::Reverting) => "clients wait for the old copy to open again".to_owned(),
        Some(MovePhase::Cleaning) => "clients are served, and the old copy is being deleted".to_owned(),
        Some(MovePhase::Discarding) => "the new copy is being deleted".to_owned(),
        Some(MovePhase::Restoring) => "clients wait for `rookery broker restore` to finish".to_owned(),
        Some(MovePhase::Cancelled) => moving.cancelled_because.clone(),
        Some(MovePhase::Done) | None => moving.phase_started_on.clone(),
    };
    match moving.obstacle.as_str() {
        "" => format!("{}: {detail}", moving.phase),
        obstacle => format!("{}: {detail}; delayed: {obstacle}", moving.phase),
    }
}

fn own_limits(broker: &Broker) -> String {
    if preset_limits(&broker.preset).is_none() {
        return String::new();
    }
    let own: Vec<String> = api::own_limits(broker).into_iter().map(|(key, value)| format!("{key}={value}")).collect();
    if own.is_empty() {
        "those of the preset".to_owned()
    } else {
        format!("{}; else those of the preset", own.join(", "))
    }
}

/// Unlike the REST API, the command line has always printed all limits, and an empty text for no authority.
pub fn object(broker: &Broker) -> Value {
    let mut shown = broker.value();
    (shown["limits"], shown["client_ca"]) = (json!(broker.limits), json!(broker.client_ca));
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_that_are_not_the_presets_are_shown() {
        let limits = preset_limits("beta").unwrap().into_iter().map(|(key, value)| (key.to_owned(), value));
        let mut broker = Broker { preset: "beta".into(), limits: limits.collect(), ..Broker::default() };
        assert_eq!(own_limits(&broker), "those of the preset");
        broker.limits.insert("retain".into(), "on".into());
        broker.limits.insert("max_qos".into(), "1".into());
        assert_eq!(own_limits(&broker), "max_qos=1, retain=on; else those of the preset");
    }
}
