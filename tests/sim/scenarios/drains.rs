//! Nodes that are drained.

use tonic::Code;

use super::scene::CLIENTS;
use super::*;

impl Scene {
    fn drains(&self, node: Node, rate: u32, until_restart: bool) -> Result<(), Code> {
        let answer = self.run_task(async move |world| world.drain(A, node, rate, until_restart).await);
        answer.expect("an answer").map_err(|status| status.code())
    }

    #[track_caller]
    fn must_be_refused(&self, client: &str, node: Node) {
        let conn = self.connect(client, node, Terms::CLEAN);
        self.must("refused", 1000, || self.phase(conn) == Phase::Refused(ReasonCode::USE_ANOTHER_SERVER));
    }

    fn restarts(&self, node: Node) {
        self.machine(node).stop();
        self.must("it stops", 10_000, || !self.machine(node).runs());
        self.start(node);
        let is_open = || self.machine(node).administration().is_some_and(|it| !(it.accepting)().is_empty());
        self.must("its ports are open", 10_000, is_open);
    }
}

#[test]
#[ignore = "long: a slow scenario"]
fn a_drained_node_sends_its_clients_away_at_its_rate_and_nobody_else_waits() {
    scene(|s| {
        let clients: Vec<&str> = CLIENTS.split(' ').skip(1).collect();
        let there: Vec<Conn> = clients.iter().map(|id| s.subscribes(s.kept(id, C), "t", ExactlyOnce)).collect();
        let (publisher, mut messages) = (s.kept("ann", A), Vec::new());
        let mut publish_for = |millis| {
            let end = s.now() + ms(millis);
            while s.now() < end {
                messages.push(s.publish(publisher, "t", ExactlyOnce));
                s.must("the publisher does not wait", 300, || s.accepted(&messages));
                s.run(50);
            }
        };
        assert_eq!(s.drains(C, 2, false), Ok(()));
        assert_eq!(s.readiness(C), Err("this node is drained".to_owned()));
        publish_for(2000);
        let (connected, progress) = (there.iter().filter(|conn| s.is_up(**conn)).count(), s.cluster_status(A).drains);
        assert!((3..=6).contains(&connected), "{connected} of 10 are left after two seconds");
        assert!(matches!(&progress[..], [it] if !it.done && it.clients >= Some(3)), "{progress:?}");
        publish_for(3000);
        assert!(s.cluster_status(A).drains[0].done);
        assert!(!there.iter().any(|conn| s.is_up(*conn)));
        assert!(s.groups().all(|group| s.leader(group) != Some(C) && s.status(A, group).voters.len() == 3));
        s.must_be_refused("bob", C);

        s.machine(C).stop();
        publish_for(1000);
        assert!(clients.iter().all(|id| s.present(s.kept(id, B))));
        s.must("nothing is lost", 3000, || clients.iter().all(|id| s.got_by(id) == messages));
        assert!(matches!(s.run_task(async |world| world.undrain(A, C).await), Some(Ok(()))));
        s.end();
    });
}

#[test]
#[ignore = "cluster: a further scenario"]
fn a_drain_outlasts_a_restart_unless_it_was_made_for_one() {
    scene(|s| {
        assert_eq!([s.drains(C, 0, false), s.drains(C, 0, true), s.drains(B, 0, true)], [Ok(()); 3]);
        assert_eq!(s.drains(A, 0, false), Err(Code::FailedPrecondition), "it is the last one");
        s.ended(A);
        assert_eq!(s.cluster_status(B).drains[0].obstacle, "no other node could lead group 0");
        s.start(A);
        s.must("A is ready", 10_000, || s.is_ready(A));
        s.restarts(B);
        s.must("B is ready", 5000, || s.is_ready(B));
        s.restarts(C);
        s.must_be_refused("bob", C);
        // B had only just started, so C may have stopped without handing its shard over.
        let is_only_drain =
            |problems: &[String]| matches!(problems, [it] if it.ends_with("takes no clients until you undrain it"));
        s.must("the drain is the only problem", 10_000, || is_only_drain(&s.cluster_status(C).problems));
        assert!(matches!(s.run_task(async |world| world.undrain(A, C).await), Some(Ok(()))));
        s.up("bob", C);
        s.must("C leads its shard again", 20_000, || s.leader(SHARD) == Some(C));
        s.end();
    });
}
