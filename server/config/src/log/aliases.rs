//! Module names that `log.level` accepted in earlier releases.

/// A released name, and a module that it selects. Submodules keep their names.
const ALIASES: &[(&str, &str)] = &[
    ("rookery::admission", "rookery_edge::admission"),
    ("rookery::api", "rookery_admin::api"),
    ("rookery::auth", "rookery_edge::auth"),
    ("rookery::broker", "rookery_broker"),
    ("rookery::cli::serve", "rookery::cli::commands::serve"),
    ("rookery::client", "rookery_edge::client"),
    ("rookery::client_tls", "rookery_node::client_tls"),
    ("rookery::config", "rookery_config"),
    ("rookery::features", "rookery_admin::resources"),
    ("rookery::features::access::lists", "rookery_edge::revocation_lists"),
    ("rookery::features::hooks", "rookery_delivery::hooks"),
    ("rookery::features::hubs", "rookery_hubs"),
    ("rookery::features::ingest", "rookery_delivery::ingest"),
    ("rookery::features::links", "rookery_delivery::links"),
    ("rookery::features::logins", "rookery_edge::logins"),
    ("rookery::features::push", "rookery_delivery::push"),
    ("rookery::homes", "rookery_node::homes"),
    ("rookery::housekeeping", "rookery_node::housekeeping"),
    ("rookery::lifecycle", "rookery_node::lifecycle"),
    ("rookery::listeners", "rookery_edge::listeners"),
    ("rookery::local", "rookery_edge::local"),
    ("rookery::metrics", "rookery_node::metrics"),
    ("rookery::mqtt", "rookery_broker::mqtt"),
    ("rookery::node", "rookery_node::node"),
    ("rookery::outbound", "rookery_edge::outbound"),
    ("rookery::peers", "rookery_node::peers"),
    ("rookery::refusals", "rookery_edge::refusals"),
    ("rookery::replicas", "rookery_node::replicas"),
    ("rookery::telemetry", "rookery_telemetry"),
    ("rookery_cluster", "rookery_base"),
    ("rookery_cluster::log", "rookery_storage::log"),
    ("rookery_cluster::membership", "rookery_net::membership"),
    ("rookery_cluster::metadata", "rookery_metadata"),
    ("rookery_cluster::net", "rookery_net"),
    ("rookery_cluster::pki", "rookery_net::pki"),
    ("rookery_cluster::queues", "rookery_cluster::message_stores"),
    ("rookery_cluster::queues", "rookery_storage::messages"),
    ("rookery_cluster::retained", "rookery_storage::retained"),
    ("rookery_cluster::sessions", "rookery_shard"),
    ("rookery_cluster::swim", "rookery_net::swim"),
];

/// Adds a directive for each module that `directives` select by a released name.
pub(super) fn expand(directives: &str) -> String {
    // A directive is `TARGET[SPAN]=LEVEL`, and each of its parts is optional.
    let mut given: Vec<(&str, &str)> =
        directives.split(',').map(|part| part.split_at(part.find(['[', '=']).unwrap_or(part.len()))).collect();
    // Of two directives for one target, the later one wins. So the more specific name must come later.
    given.sort_by_key(|(target, _)| target.len());
    let mut expanded = Vec::new();
    for (target, rest) in given {
        for (alias, module) in ALIASES {
            if let Some(submodule) = target.strip_prefix(alias) {
                expanded.push(format!("{module}{submodule}{rest}"));
            } else if alias.starts_with(target) && !module.starts_with(target) {
                expanded.push(format!("{module}{rest}"));
            }
        }
    }
    expanded.push(directives.to_owned());
    expanded.join(",")
}

#[cfg(test)]
mod tests {
    use tracing::Level;
    use tracing_subscriber::filter::Targets;

    fn logs_debug(directives: &str, module: &str) -> bool {
        super::expand(directives).parse::<Targets>().unwrap().would_enable(module, &Level::DEBUG)
    }

    #[test]
    fn released_names_select_the_same_code() {
        for (released, module) in [
            ("rookery::broker::worker", "rookery_broker::worker"),
            ("rookery::mqtt", "rookery_broker::mqtt::session"),
            ("rookery::features", "rookery_hubs::serve"),
            ("rookery::features::push::send", "rookery_delivery::push::send"),
            ("rookery_cluster", "rookery_storage::log::segment"),
            ("rookery_cluster", "rookery_cluster::claims"),
            ("rookery_cluster::net", "rookery_net::dial"),
        ] {
            let directives = format!("rookery=info,{released}=debug");
            assert!(logs_debug(&directives, module), "{released}");
            assert!(!logs_debug(&directives, "rookery_node::node"), "{released}");
        }
    }

    #[test]
    fn the_more_specific_name_wins() {
        assert!(logs_debug("rookery_cluster::net=debug,rookery_cluster=warn", "rookery_net::dial"));
        assert!(logs_debug("rookery_net=debug,rookery_cluster=warn", "rookery_net::dial"));
        assert!(!logs_debug("rookery_cluster::net=warn,rookery_cluster=debug", "rookery_net::dial"));
    }
}
