//! `rookery cluster recover-shards`, and the warning and the question of `recover`.

use rookery_base::plain::plain;
use rookery_node::lifecycle::recover::Survey;
use rookery_proto::admin::RecoverShardsRequest;
use rookery_proto::admin::cluster_client::ClusterClient;
use rookery_telemetry::tell;

use crate::cli::Failure;
use crate::cli::connect::{Api, ApiOptions, call, request_id};
use crate::cli::output::{self, Output};

pub fn shards(options: &ApiOptions, lost: Vec<String>, force: bool) -> Result<(), Failure> {
    let message = RecoverShardsRequest { lost, force, request_id: request_id() };
    let reply = call!(Api::find(options)?, ClusterClient.recover_shards(message))?;
    match options.output {
        Output::Json => output::json(&reply),
        Output::Table => {
            output::list(Output::Table, &["group", "home", "source"], &reply.shards);
            let go_on = if reply.done { "now continue" } else { "would continue" };
            output::print(&format!("These groups {go_on} from the replica on their source node."));
            output::print(&format!("May be missing: {}.", plain(&reply.may_be_missing)));
        }
    }
    let hint = "if the nodes can never be started again, add --force; clients must then connect again once";
    if reply.done { Ok(()) } else { Err(Failure::usage("nothing was changed").hint(hint)) }
}

/// Refuses to recover without --force.
pub fn check_force(force: bool) -> Result<(), Failure> {
    if force {
        return Ok(());
    }
    Err(Failure::usage("this gives up the old cluster, and all data that is not on this node is lost").hint(
        "if a majority of its nodes can still be started, start them instead; if they are permanently lost, add --force",
    ))
}

/// Prints what may be missing, and asks for confirmation.
pub fn confirmed(survey: &Survey) -> bool {
    tell(&warning(survey));
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).is_ok() && answer.trim().eq_ignore_ascii_case("yes")
}

fn warning(survey: &Survey) -> String {
    let Survey { cluster, name, others, shards, missing } = survey;
    let others = if others.is_empty() { "no other node".to_owned() } else { others.join(", ") };
    let sessions = match missing {
        0 => format!("sessions, queues and wills of all {shards} shards, as this node last had them"),
        _ => format!(
            "sessions, queues and wills of {} of {shards} shards; clients of the others subscribe anew",
            shards - missing
        ),
    };
    plain_lines(&[
        format!("Cluster {cluster} is given up. Besides this node, {name}, it had: {others}."),
        "The new cluster gets the data of this node:".to_owned(),
        "- accounts, brokers, API tokens and revocations. Changes that did not reach this node are lost, so repeat"
            .to_owned(),
        "  recent revocations. Some changes that were reported as failed may be there.".to_owned(),
        "- retained messages, as this node last had them".to_owned(),
        format!("- {sessions}"),
        "- from a data directory of 0.1.0: only the messages queued on this node, and only if it was stopped properly"
            .to_owned(),
        "The other nodes cannot be used as they are: empty their data directories, then let them join the new cluster."
            .to_owned(),
        "Type yes to continue:".to_owned(),
    ])
}

/// The names come from the operators of the old cluster, so control characters in them are escaped.
fn plain_lines(lines: &[String]) -> String {
    lines.iter().map(|line| plain(line).into_owned()).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_names_the_nodes_and_what_is_missing() {
        let survey = |others: &[&str], missing| Survey {
            cluster: Default::default(),
            name: "a".into(),
            others: others.iter().map(|name| (*name).to_owned()).collect(),
            shards: 16,
            missing,
        };
        let said = warning(&survey(&["b", "c\u{1b}[2J"], 4));
        assert!(said.contains("Besides this node, a, it had: b, c\\u{1b}[2J."), "{said}");
        assert!(said.contains("of 12 of 16 shards; clients of the others subscribe anew"), "{said}");
        let said = warning(&survey(&[], 0));
        assert!(said.contains("no other node") && said.contains("of all 16 shards"), "{said}");
        assert!(check_force(true).is_ok() && check_force(false).is_err());
    }
}
