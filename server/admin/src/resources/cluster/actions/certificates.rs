//! Warns of certificates that expire or cannot be used.

use std::collections::BTreeMap;

use rookery_query::certificates::CertificateWarnings;

use crate::api::Caller;

/// One warning for each cause, however many nodes report it.
pub(super) async fn warnings(caller: &Caller) -> Vec<String> {
    let mut nodes_by_warning = BTreeMap::<_, Vec<_>>::new();
    for (node, warnings) in caller.queries.ask_all(caller.live_nodes(), CertificateWarnings).await.by_node {
        for warning in warnings {
            nodes_by_warning.entry(warning).or_default().push(caller.node_name(node));
        }
    }
    let texts = nodes_by_warning.into_iter().map(|(warning, nodes)| match &nodes[..] {
        _ if !warning.is_local => warning.text,
        [node] => format!("on node {node}, {}", warning.text),
        _ => format!("on nodes {}, {}", nodes.join(", "), warning.text),
    });
    texts.collect()
}
