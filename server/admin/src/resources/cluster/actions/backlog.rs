//! Puts into words what the ingests of a node have not delivered.

use rookery_cluster::join::reach::Report;
use rookery_metadata::{State, Undelivered};

use crate::resources::ingest::actions::HIDDEN_ERROR;

/// For viewers: the error of a store may quote its address.
pub(super) fn hide_errors(report: &mut Report) {
    let backlog = report.remaining.iter_mut().flat_map(|it| &mut it.backlog);
    backlog.filter_map(|it| it.error.as_mut()).for_each(|error| HIDDEN_ERROR.clone_into(error));
}

/// A sentence for each part of a backlog, with what the operator can do.
pub(super) fn in_words(state: &State, backlog: &[Undelivered]) -> Vec<String> {
    backlog.iter().map(|it| sentence(state, it)).collect()
}

fn sentence(state: &State, Undelivered { ingest, bytes, copies_of, error }: &Undelivered) -> String {
    let path = state.ingest(*ingest).and_then(|it| {
        let broker = state.broker(it.broker)?;
        Some(format!("ingest {}/{}/{}", state.namespace(broker.namespace)?.name, broker.name, it.name))
    });
    let other_way = match path {
        Some(_) => "change it with `rookery ingest update`".to_owned(),
        None => format!("give up the data with `rookery ingest discard {ingest}`"),
    };
    let name = path.unwrap_or_else(|| format!("the deleted ingest {ingest}"));
    match (copies_of.and_then(|node| state.node(node)), error) {
        (Some(origin), _) => format!(
            "{name} has {bytes} bytes of copies for node {}, which is down: start that node, or remove it to have them delivered",
            origin.name
        ),
        (None, Some(error)) => {
            format!("{name} cannot deliver {bytes} bytes ({error}): repair the destination, or {other_way}")
        }
        (None, None) => format!("{name} has {bytes} bytes to deliver"),
    }
}
