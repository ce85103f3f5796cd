use super::CaChange::{Cancel, Confirm, Finish, Revert, Start, Switch};
use super::CommandBody::Ca;
use super::*;

fn start(old_key: &'static str) -> CommandBody {
    Ca(Start { pem: "B".into(), sealed_key: "b".into(), old_sealed_key: old_key.into() })
}

/// Two nodes, whose CA `A` with the key `a` is being replaced by `B`.
fn started() -> Log {
    let mut log = Log::default();
    log.done(CommandBody::InitCluster {
        id: rookery_base::ids::ClusterId(1),
        ca_pem: "A".into(),
        sealed_ca_key: "a".into(),
        sealed_secrets: Vec::new(),
        shards: 1,
    });
    log.done(CommandBody::RaiseLevel { to: Level::LATEST });
    log.created(add_node(1));
    log.created(add_node(2));
    log.refused(start("encrypted with an earlier master key"));
    log.done(start("a"));
    log
}

fn confirm(log: &mut Log, nodes: &[u64]) {
    for node in nodes {
        log.done(Ca(Confirm { node: NodeId(*node), step: log.state.ca_step() }));
    }
    log.state = State::from_snapshot(&log.state.snapshot()).unwrap();
}

/// The signing CA, its key, and the trusted CAs.
fn authorities(log: &Log) -> String {
    let cluster = log.state.cluster().unwrap();
    format!("{} {} {}", cluster.ca_pem, cluster.sealed_ca_key.escape_ascii(), cluster.ca_bundle())
}

#[test]
fn each_step_waits_for_the_nodes_that_it_would_lock_out() {
    let mut log = started();
    confirm(&mut log, &[1]);
    for early in [Ca(Switch), Ca(Finish), Ca(Revert), start("a")] {
        log.refused(early);
    }
    assert_eq!(authorities(&log), "A a AB");
    confirm(&mut log, &[2]);
    log.done(Ca(Switch));
    assert_eq!(authorities(&log), "B b AB");
    confirm(&mut log, &[1]);
    log.refused(Ca(Finish));
    confirm(&mut log, &[2]);
    log.refused(Ca(Cancel));
    log.done(Ca(Finish));
    assert_eq!(authorities(&log), "B b B");
}

#[test]
fn a_rotation_can_be_undone_while_a_node_is_down() {
    let mut log = started();
    log.done(Ca(Cancel));
    confirm(&mut log, &[1, 2]);
    log.done(start("a"));
    log.refused(Ca(Switch));
    confirm(&mut log, &[1, 2]);
    log.done(Ca(Switch));
    log.done(Ca(Revert));
    assert_eq!(authorities(&log), "A a AB");
    // A node may have stored a certificate from B without confirming it.
    log.refused(Ca(Cancel));
    confirm(&mut log, &[1, 2]);
    log.done(Ca(Cancel));
    assert_eq!(authorities(&log), "A a A");
}

#[test]
fn the_master_key_stays_during_a_rotation() {
    let to = SealingKeyId([1; 8]);
    let reseal = TrustCommand::Reseal { to, authority: "x".into(), signing: Vec::new(), clients: Vec::new() };
    let mut log = started();
    log.refused(CommandBody::Trust(reseal.clone()));
    log.done(Ca(Cancel));
    log.done(CommandBody::Trust(reseal));
}
