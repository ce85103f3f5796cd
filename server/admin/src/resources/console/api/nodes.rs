//! The addresses that a page may connect to.

use std::collections::BTreeSet;

use rookery_net::membership::CONSOLE;
use serde::Serialize;

use crate::api::Service;

/// Trusted Types make the browser refuse every way of turning text into markup or code.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; base-uri 'none'; \
    form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'; connect-src 'self'";

/// The answer to `/console/nodes`.
#[derive(Default, Serialize)]
pub struct Directory {
    /// A page sends its API token only to addresses that answer with the same ID.
    cluster: String,
    /// `node.domain`.
    domain: String,
    /// Whether the answering node serves clients.
    ready: bool,
    /// The answering node comes first.
    nodes: Vec<Node>,
}

#[derive(Serialize)]
struct Node {
    name: String,
    console: Option<String>,
    ws: Option<String>,
    wss: Option<String>,
}

impl Directory {
    pub fn of(service: &Service) -> Self {
        let (state, tools) = (service.view(), service.tools());
        let (members, mut records) = (tools.cluster.members(), Vec::from_iter(state.nodes()));
        records.sort_by_key(|node| node.id != tools.cluster.me());
        let nodes = records.into_iter().map(|node| {
            let mut cards =
                members.iter().filter(|it| it.incarnation.node == node.id).filter_map(|it| it.card.as_ref());
            let origin = |scheme, at: &str| (!at.is_empty()).then(|| format!("{scheme}://{at}"));
            Node {
                name: node.name.clone(),
                console: cards.find_map(|card| card.addresses.get(CONSOLE).cloned()),
                ws: origin("ws", &node.card.addresses.ws),
                wss: origin("wss", &node.card.addresses.wss),
            }
        });
        let cluster = state.cluster().map(|it| it.id.to_string()).unwrap_or_default();
        Self {
            cluster,
            ready: tools.cluster.ready().is_ok(),
            domain: tools.endpoint.domain.clone(),
            nodes: nodes.collect(),
        }
    }

    /// The content security policy of a page that was loaded from `host`.
    pub fn policy(self, host: &str) -> String {
        let named =
            [host, &format!("*.{}", self.domain)].map(|host| ["ws", "wss"].map(|it| format!("{it}://{host}:*")));
        let nodes = self.nodes.into_iter().flat_map(|node| [node.console, node.ws, node.wss]).flatten();
        let sources: BTreeSet<_> = nodes.chain(named.into_iter().flatten()).filter_map(source).collect();
        sources.iter().fold(POLICY.to_owned(), |policy, source| policy + " " + source)
    }
}

/// An origin as a policy names it. The grammar has neither IPv6 addresses nor underscores, so those allow any host.
fn source(origin: String) -> Option<String> {
    let (scheme, rest) = origin.split_once("://")?;
    let (host, port) = rest.rsplit_once(':')?;
    let origin = if host.contains(['[', '_']) { format!("{scheme}://*:{port}") } else { origin };
    origin.chars().all(|c| c.is_ascii_alphanumeric() || ".-:/*".contains(c)).then_some(origin)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_policy_names_the_nodes_and_takes_no_directive_from_a_host_name() {
        let (console, ws) = (Some("https://n2:7949".into()), Some("ws://[fd00::2]:8083".into()));
        let nodes = vec![Node { name: "n2".into(), console, ws, wss: None }];
        let policy = Directory { domain: "test".into(), nodes, ..Directory::default() }.policy("x;sandbox");
        assert_eq!(policy, format!("{POLICY} https://n2:7949 ws://*.test:* ws://*:8083 wss://*.test:*"));
    }
}
