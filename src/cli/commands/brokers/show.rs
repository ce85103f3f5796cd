//! Prints brokers.

use rookery_admin::api::view::View as _;
use rookery_admin::resources::brokers::actions::limits::preset_limits;
use rookery_admin::resources::brokers::api;
use rookery_proto::admin::Broker;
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
    if output == Output::Table {
        object["limits"] = own_limits(broker).into();
        object["keys"] = summed_up(&broker.keys).into();
    }
    output::object(output, &[FIELDS, if broker.home.is_empty() { &[] } else { HOME_FIELDS }].concat(), &object);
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
