//! Which broker a host name means.

use rookery_base::ids::BrokerId;
use rookery_metadata::State;

/// What a server name or Host header means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameOf {
    /// It is the name of this broker.
    Broker(BrokerId),
    /// It is inside the domain, but no broker has it.
    Nobody,
    /// It is outside the domain and is no custom domain, so it is ignored.
    Other,
}

/// The broker with the host name `name`, which is a custom domain or has the form `broker.namespace.domain`.
pub fn broker_of_name(state: &State, name: &str, domain: &str) -> NameOf {
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    let Some(inside) = name.strip_suffix(domain).and_then(|rest| rest.strip_suffix('.')) else {
        return state.broker_of_domain(&name).map_or(NameOf::Other, |broker| NameOf::Broker(broker.id));
    };
    let found = inside.split_once('.').and_then(|(broker, namespace)| state.find_broker(namespace, broker));
    found.map_or(NameOf::Nobody, |broker| NameOf::Broker(broker.id))
}
