//! For each checker, histories that keep its promise, and the smallest changes that break it.

use crate::Promise::{self, *};
use crate::history::{Effect, Event, Placement, Reply, Request, Setup};
use crate::testing::Script;
use crate::{Known, Outcome, Verdict};

const NOTHING: [&str; 0] = [];

/// The violations of `promise` after these further steps.
macro_rules! after {
    ($script:ident, $promise:expr, $($step:expr),+) => {
        $script.and(|$script| { $($step;)+ }).found($promise)
    };
}

fn write(script: &mut Script, key: &str, value: u64, reply: Reply) {
    script.call(1, Request::Write { key: key.into(), value }, reply);
}

fn read(script: &mut Script, value: u64) {
    script.call(2, Request::Read { key: "k".into() }, Reply::Value(value));
}

#[test]
fn watchers_get_the_same_changes_without_a_gap() {
    let change = |after, revision, change: &str| Event::Change { node: 1, after, revision, change: change.into() };
    let mut s = Script::new();
    s.add(change(1, 2, "a"));
    assert_eq!(after!(s, P1, s.add(change(1, 2, "a")), s.add(change(2, 3, "b"))), NOTHING);
    assert_eq!(after!(s, P1, s.add(change(2, 4, "c"))), ["watch-gap"]);
    assert_eq!(after!(s, P1, s.add(change(1, 2, "b"))), ["watch-differs"]);
}

#[test]
fn a_register_never_goes_back() {
    let mut s = Script::new();
    write(&mut s, "k", 1, Reply::Done);
    write(&mut s, "k", 2, Reply::Unknown(String::new()));
    write(&mut s, "k", 3, Reply::Done);
    write(&mut s, "k", 4, Reply::Refused(String::new()));
    assert_eq!(after!(s, P1, read(s, 3), read(s, 2)), NOTHING, "a write without an answer may come late");
    assert_eq!(after!(s, P1, read(s, 3), read(s, 2), read(s, 3)), ["stale"]);
    assert_eq!(after!(s, P1, read(s, 1)), ["stale"]);
    assert_eq!(after!(s, P1, read(s, 0)), ["stale", "stale"]);
    assert_eq!(after!(s, P1, read(s, 4)), ["refused"]);
    assert_eq!(after!(s, P1, read(s, 9)), ["invented"]);
}

#[test]
fn a_revoked_client_is_not_served() {
    let mut s = Script::new();
    let conn = s.connect("a", 1);
    s.publish(conn, "t", 1, false);
    s.call(2, Request::Revoke { client: "a".into() }, Reply::Done);
    assert_eq!(after!(s, P2, s.send(conn, "t", 1, false), s.refuse("a", 3), s.connect("b", 1)), NOTHING);
    assert_eq!(after!(s, P2, s.publish(conn, "t", 1, false)), ["served"]);
    assert_eq!(after!(s, P2, s.connect("a", 3)), ["served"]);
}

#[test]
fn an_older_connection_is_not_served() {
    let mut s = Script::new();
    let old = s.connect("a", 1);
    let message = s.send(old, "t", 1, false);
    let new = s.connect("a", 2);
    let late = Event::Puback { conn: old, message, code: 0 };
    assert_eq!(after!(s, P3, s.add(late), s.publish(new, "t", 1, false)), NOTHING, "its answer was on its way");
    assert_eq!(after!(s, P3, s.publish(old, "t", 1, false)), ["two-connections"]);
    let tried = |is_admitted| Event::Intrusion { client: "a".into(), node: 3, is_admitted };
    assert_eq!(after!(s, P3, s.add(tried(false)), s.add(tried(true))), ["other-owner"]);
}

#[test]
fn a_connection_that_lasts_gets_each_acknowledged_message() {
    for (promise, seconds) in [(P8, 0), (P4, 2)] {
        let mut s = Script::new();
        let (subscriber, publisher) = (s.connect("s", 1), s.connect("p", 2));
        s.publish(publisher, "t/1", 1, false);
        s.subscribe(subscriber, "t/#").wait(seconds);
        s.send(publisher, "t/1", 1, false);
        let [one, two] = [(); 2].map(|()| s.publish(publisher, "t/1", 1, false));
        assert_eq!(after!(s, promise, s.receive(subscriber, one, "t/1", 1).close(subscriber)), NOTHING);
        assert_eq!(after!(s, promise, s.receive(subscriber, one, "t/1", 1)), ["lost"]);
        assert_eq!(after!(s, promise, s.receive(subscriber, two, "t/1", 1).close(subscriber)), ["lost"]);
        assert_eq!(after!(s, P4, s.close(subscriber).receive(subscriber, one, "other", 1)), ["invented"]);
    }
}

#[test]
fn a_session_gets_what_it_missed() {
    let mut s = Script::new();
    let (first, publisher) = (s.resume("s", false), s.connect("p", 2));
    s.subscribe(first, "t").close(first);
    let message = s.publish(publisher, "t", 1, false);
    assert_eq!(after!(s, P5, s.resume("s", true)), ["lost"]);
    assert_eq!(after!(s, P5, s.resume("s", false)), ["session-lost", "lost"]);
    let away = s.and(|s| _ = s.add(Event::Drained));
    assert!(Verdict::of(&away.entries, &[]).reasons.contains(&"P5: 1 cases could not be decided".to_owned()));
    let second = s.resume("s", true);
    assert_eq!(after!(s, P5, s.receive(second, message, "t", 1)), NOTHING);
}

#[test]
fn only_qos_2_must_come_once() {
    for (qos, wanted) in [(1, &NOTHING[..]), (2, &["twice"])] {
        let mut s = Script::new();
        let [first, second, other] = ["s", "s", "other"].map(|client| s.resume(client, true));
        let message = s.publish(other, "t", 2, false);
        s.receive(first, message, "t", qos).receive(other, message, "t", qos);
        assert_eq!(s.found(P6), NOTHING);
        assert_eq!(after!(s, P6, s.receive(second, message, "t", qos)), wanted);
    }
}

#[test]
fn a_new_connection_without_a_session_may_get_a_qos_2_message_that_is_still_on_its_way() {
    let mut s = Script::new();
    let (old, publisher) = (s.connect("s", 1), s.connect("p", 1));
    let (acknowledged, on_its_way) = (s.publish(publisher, "t", 2, false), s.send(publisher, "t", 2, false));
    s.receive(old, acknowledged, "t", 2).receive(old, on_its_way, "t", 2).close(old);
    let (new, kept) = (s.connect("s", 2), s.resume("s", true));
    assert_eq!(s.receive(new, on_its_way, "t", 2).found(P6), NOTHING);
    for (conn, message) in [(new, on_its_way), (new, acknowledged), (kept, on_its_way)] {
        assert_eq!(after!(s, P6, s.receive(conn, message, "t", 2)), ["twice"]);
    }
}

#[test]
fn messages_of_one_publisher_keep_their_order() {
    let mut s = Script::new();
    let (to, old) = (s.connect("s", 1), s.connect("p", 2));
    let [one, two] = [(); 2].map(|()| s.send(old, "t", 0, false));
    let new = s.connect("p", 3);
    let three = s.send(new, "t", 0, false);
    assert_eq!(after!(s, P7, s.receive(to, one, "t", 0).receive(to, two, "t", 0).receive(to, one, "t", 0)), NOTHING);
    assert_eq!(after!(s, P7, s.receive(to, two, "t", 0).receive(to, one, "t", 0)), ["reordered"]);
    let anew = s.connect("s", 1);
    assert_eq!(after!(s, P7, s.receive(to, two, "t", 0).receive(anew, one, "t", 0)), NOTHING);
    s.receive(to, three, "t", 0).receive(to, two, "t", 0);
    assert_eq!(s.found(P7), NOTHING, "the old connection broke");
    assert_eq!(after!(s, P7, s.add(Event::Disconnect { conn: old })), ["overtaken-after-reconnect"]);
    let four = s.send(old, "u", 0, false);
    s.add(Event::Disconnect { conn: old }).fault("kill-one", &[2], Effect::Down);
    let five = s.send(new, "u", 0, false);
    let overtaken = |s: &Script| after!(s, P7, s.receive(to, five, "u", 0).receive(to, four, "u", 0)).len();
    assert_eq!(overtaken(&s), 2);
    s.fault("pause-one", &[1], Effect::Down);
    assert_eq!(overtaken(&s), 1, "both nodes were hit");
}

#[test]
fn a_retained_message_is_never_older_than_the_last_acknowledged_one() {
    let mut s = Script::new();
    let conn = s.connect("p", 1);
    let [old, new] = [(); 2].map(|()| s.publish(conn, "t", 1, true));
    let unsure = s.send(conn, "t", 1, true);
    let read = |s: &mut Script, node, last, value| {
        s.call(node, Request::ReadRetained { topic: "t".into(), last }, Reply::Value(value))
    };
    assert_eq!(after!(s, P9, read(s, 1, false, unsure), read(s, 2, false, new)), NOTHING);
    assert_eq!(after!(s, P9, read(s, 1, true, unsure), read(s, 2, true, new)), ["diverged"]);
    assert_eq!(after!(s, P9, read(s, 1, false, old), read(s, 1, false, 0)), ["stale", "stale"]);
    assert_eq!(after!(s, P9, read(s, 1, false, 99)), ["invented"]);
}

#[test]
fn a_will_comes_once_and_only_for_a_lost_client() {
    let mut s = Script::new();
    let (watcher, conn, will) = (s.connect("w", 1), s.connect("d", 2), s.number());
    s.add(Event::Will { conn, message: will, topic: "w".into() });
    assert_eq!(
        after!(s, P10, s.receive(watcher, will, "w", 1), s.publish(conn, "t", 1, false), s.close(conn)),
        ["early"]
    );
    let left = s.and(|s| _ = s.add(Event::Disconnect { conn }).close(conn));
    assert_eq!(left.found(P10), NOTHING);
    assert_eq!(after!(left, P10, left.receive(watcher, will, "w", 1)), ["after-disconnect"]);
    assert_eq!(
        after!(left, P10, left.fault("kill-one", &[2], Effect::Down), left.receive(watcher, will, "w", 1)),
        NOTHING
    );
    s.close(conn);
    assert_eq!(s.found(P10), ["lost"]);
    let next = s.connect("d", 3);
    let hello = s.publish(next, "t", 1, false);
    assert_eq!(after!(s, P10, s.receive(watcher, will, "w", 1).receive(watcher, hello, "t", 1)), NOTHING);
    assert_eq!(after!(s, P10, s.receive(watcher, hello, "t", 1).receive(watcher, will, "w", 1)), ["late"]);
    assert_eq!(after!(s, P10, s.receive(watcher, will, "w", 1).receive(watcher, will, "w", 1)), ["twice"]);
}

#[test]
fn the_will_of_an_unanswered_connection_may_come_late() {
    let mut s = Script::new();
    let (watcher, conn, will) = (s.connect("w", 1), s.number(), s.number());
    s.add(Event::Connect { conn, client: "d".into(), node: 2, clean: true, persistent: false, keep_alive: 0 });
    s.add(Event::Will { conn, message: will, topic: "w".into() }).close(conn);
    let next = s.connect("d", 3);
    let hello = s.publish(next, "t", 1, false);
    assert_eq!(s.receive(watcher, hello, "t", 1).receive(watcher, will, "w", 1).found(P10), NOTHING);
}

#[test]
fn a_subscriber_gets_only_what_the_hook_returned() {
    let mut s = Script::new();
    s.add(Event::HookSet { filter: "h/#".into() });
    let conn = s.connect("c", 1);
    let message = s.publish(conn, "h/1", 1, false);
    let marked =
        Event::Receive { conn, message, topic: "h/1".into(), qos: 1, dup: false, retained: false, hooked: true };
    assert_eq!(after!(s, P11, s.add(marked.clone())), ["bypassed"]);
    s.add(Event::HookPassed { message });
    assert_eq!(after!(s, P11, s.add(marked)), NOTHING);
    assert_eq!(after!(s, P11, s.receive(conn, message, "h/1", 1)), ["bypassed"]);
}

#[test]
fn nodes_stay_small_and_alive() {
    let s = Script::new();
    assert_eq!(after!(s, P12, s.add(Event::Memory { node: 1, mib: 100 })), NOTHING);
    assert_eq!(after!(s, P12, s.add(Event::Memory { node: 1, mib: 101 })), ["memory"]);
    let exit = |node| Event::Exited { node, status: String::new() };
    assert_eq!(after!(s, Operation, s.fault("disk-full", &[1], Effect::Failing), s.add(exit(1))), NOTHING);
    assert_eq!(after!(s, Operation, s.fault("disk-full", &[1], Effect::Failing), s.add(exit(2))), ["exit"]);
    assert_eq!(after!(s, Operation, s.add(Event::Panicked { node: 1, line: String::new() })), ["panic"]);
}

#[test]
fn a_minority_serves_nobody() {
    for (nodes, effect) in [(&[1, 2][..], Effect::CutOff), (&[3, 4, 5], Effect::Down)] {
        let mut s = Script::new();
        let conn = s.connect("c", 1);
        s.fault("any", nodes, effect);
        s.probe(1, 4, true).wait(3);
        assert_eq!(after!(s, P13, s.close(conn).probe(1, 5, false)), NOTHING);
        assert_eq!(after!(s, P13, s.publish(conn, "t", 1, false)), ["served"]);
        assert_eq!(after!(s, P13, s.probe(1, 5, false)), ["kept-open"]);
    }
}

#[test]
fn one_of_two_nodes_has_the_only_vote() {
    let mut s = Script::new();
    s.add(Event::Members { nodes: vec![1, 2] }).fault("any", &[1], Effect::CutOff);
    assert_eq!(s.probe(1, 10, true).found(P13), NOTHING);
}

#[test]
fn a_majority_serves_everybody() {
    let s = Script::new();
    assert_eq!(after!(s, Availability, s.probe(1, 14, false).probe(1, 1, true).probe(1, 14, false)), NOTHING);
    assert_eq!(after!(s, Availability, s.probe(1, 17, false)), ["refused"]);
    let returns = s.and(|s| {
        let fault = s.fault("kill", &[1], Effect::Down);
        s.probe(1, 30, false).add(Event::Healed { fault }).probe(1, 40, false);
    });
    assert_eq!(returns.found(Availability), NOTHING);
    assert_eq!(after!(returns, Availability, returns.probe(1, 7, false)), ["refused"]);
    for (down, wanted) in
        [(&[2][..], &["refused"][..]), (&[2, 3], &["refused-after-two-failures"]), (&[2, 3, 4], &[]), (&[1], &[])]
    {
        assert_eq!(after!(s, Availability, s.fault("kill", down, Effect::Down), s.probe(1, 17, false)), wanted);
    }
}

#[test]
fn after_a_kill_only_clients_of_the_killed_node_may_wait() {
    let mut s = Script::new();
    s.entries[0].event = Event::Begin(Box::new(Setup { failover_ms: Some(500), ..Setup::default() }));
    let [killed, other] = [1, 2].map(|node| s.connect("ann", node));
    let subscribe = |conn| Event::Subscribe { conn, filter: "t".to_owned() };
    let suback = |conn| Event::Suback { conn, filter: "t".to_owned(), code: 1 };
    s.add(subscribe(killed)).add(subscribe(other)).wait(1).fault("kill-one", &[1], Effect::Down);
    assert_eq!(after!(s, Failover, s.add(suback(other)).wait(5).add(suback(killed))), NOTHING);
    assert_eq!(after!(s, Failover, s.wait(1).add(suback(other))), ["slow"]);
    assert_eq!(after!(s, Failover, s.wait(1).add(Event::Drained)), ["slow"], "it got no answer");
    assert_eq!(after!(s, Failover, s.fault("pause-one", &[3], Effect::Down), s.wait(1).add(suback(other))), NOTHING);
}

#[test]
fn ready_and_healthy_are_true() {
    let s = Script::new();
    let ready = |ready| Event::Ready { node: 1, ready, said: String::new() };
    let healthy = || Event::Status { node: 2, healthy: true, said: String::new(), leader: None, shards: Vec::new() };
    assert_eq!(after!(s, Health, s.add(ready(true)).probe(1, 5, false).add(ready(false)).probe(1, 20, false)), NOTHING);
    assert_eq!(after!(s, Health, s.add(ready(true)).probe(1, 17, false)), ["false-ready"]);
    assert_eq!(after!(s, Health, s.add(healthy()).probe(1, 17, false)), ["false-healthy"]);
    assert_eq!(after!(s, Health, s.add(healthy()), s.fault("kill", &[3], Effect::Down), s.wait(17)), ["false-healthy"]);
}

#[test]
fn each_connection_has_two_events() {
    let mut s = Script::new();
    let (conn, device) = (s.connect("w", 1), s.connect("events-device-1", 2));
    s.close(device);
    let event = |epoch, connected, keep_alive| Event::ClientEvent {
        conn,
        client: "events-device-1".into(),
        epoch,
        connected,
        keep_alive,
        dup: false,
    };
    let [came, went] = [true, false].map(|connected| event(7, connected, device as u16));
    assert_eq!(after!(s, P14, s.add(went.clone()).add(came.clone())), ["reordered"]);
    assert_eq!(s.add(came).found(P14), ["lost"]);
    assert_eq!(s.add(went.clone()).found(P14), NOTHING);
    assert_eq!(after!(s, P14, s.add(went)), ["twice"]);
    assert_eq!(after!(s, P14, s.add(event(8, true, device as u16))), ["two-epochs"]);
    assert_eq!(after!(s, P14, s.add(event(8, true, 99))), ["invented"]);
}

#[test]
fn one_member_of_a_group_gets_each_message() {
    let mut s = Script::new();
    let [a, b] = ["a", "b"].map(|client| s.resume(client, false));
    s.subscribe(a, "$share/g/t").subscribe(b, "$share/g/t");
    let message = s.publish(a, "t", 1, false);
    assert_eq!(s.found(Shared), ["lost"]);
    s.receive(a, message, "t", 1).receive(b, message, "t", 1);
    let later = s.publish(a, "t", 1, false);
    assert_eq!(s.receive(b, later, "t", 1).found(Shared), NOTHING, "the first member may have left");
    let last = s.publish(a, "t", 1, false);
    assert_eq!(s.receive(a, last, "t", 1).found(Shared), ["twice"]);
}

#[test]
fn a_group_may_get_a_message_twice_if_a_node_fails() {
    for (effect, wanted) in [(Effect::None, &["twice"][..]), (Effect::CutOff, &[])] {
        let mut s = Script::new();
        let [a, away] = ["a", "b"].map(|client| s.resume(client, false));
        s.subscribe(a, "$share/g/t").subscribe(away, "$share/g/t").close(away).fault("any", &[2], effect);
        let (message, b) = (s.publish(a, "t", 1, false), s.resume("b", true));
        s.receive(a, message, "t", 1).receive(b, message, "t", 1);
        let [one, two] = [(); 2].map(|()| s.publish(a, "t", 1, false));
        assert_eq!(s.receive(a, one, "t", 1).receive(b, two, "t", 1).found(Shared), wanted);
    }
}

#[test]
fn a_session_gets_what_came_before_it_unsubscribed_and_nothing_later() {
    let mut s = Script::new();
    let (conn, publisher) = (s.resume("c", false), s.connect("p", 1));
    let filter = || "t".to_owned();
    let before = s.subscribe(conn, "t").publish(publisher, "t", 1, false);
    let meanwhile = s.add(Event::Unsubscribe { conn, filter: filter() }).publish(publisher, "t", 1, false);
    let after = s.add(Event::Unsuback { conn, filter: filter() }).publish(publisher, "t", 1, false);
    let racing = s.add(Event::Subscribe { conn, filter: filter() }).publish(publisher, "t", 1, false);
    assert_eq!(s.subscribe(conn, "t").found(P5), ["lost"]);
    assert_eq!(s.receive(conn, before, "t", 1).found(P5), NOTHING);
    assert_eq!(after!(s, P5, s.receive(conn, meanwhile, "t", 1).receive(conn, racing, "t", 1)), NOTHING);
    assert_eq!(after!(s, P5, s.receive(conn, after, "t", 1)), ["unsubscribed"]);
    assert_eq!(after!(s, P5, s.publish(publisher, "t", 1, false)), ["lost"]);
}

#[test]
fn a_message_is_owed_until_it_expires() {
    for (promise, filter, topic) in [(P5, "t", "t"), (Shared, "$share/g/t", "t"), (P17, "x", "jobs/plain/good/1")] {
        let mut s = Script::new();
        let conn = s.resume("c", false);
        let message = s.subscribe(conn, filter).publish(conn, topic, 1, false);
        assert_eq!(s.add(Event::Expires { message, seconds: 60 }).wait(50).found(promise), ["lost"]);
        assert_eq!(s.wait(10).found(promise), NOTHING);
    }
}

#[test]
fn a_message_expires_neither_early_nor_late() {
    let mut s = Script::new();
    let conn = s.connect("c", 1);
    let message = s.publish(conn, "t", 1, false);
    s.add(Event::Expires { message, seconds: 60 }).wait(20);
    let left = |seconds| Event::ExpiryLeft { conn, message, seconds };
    assert_eq!(after!(s, Expiry, s.add(left(39))), NOTHING);
    assert_eq!(after!(s, Expiry, s.add(left(30))), ["early"]);

    let late = s.wait(50).connect("d", 1);
    assert_eq!(after!(s, Expiry, s.receive(conn, message, "t", 1)), NOTHING, "it may have waited in the socket");
    assert_eq!(after!(s, Expiry, s.receive(late, message, "t", 1)), ["late"]);
    let topic = "t".to_owned();
    let again = Event::Receive { conn: late, message, topic, qos: 1, dup: true, retained: false, hooked: false };
    assert_eq!(after!(s, Expiry, s.add(again)), NOTHING, "its delivery had begun");
}

fn jobs_left(waiting: &[u64], dead_letters: &[u64]) -> Event {
    Event::JobsLeft { waiting: waiting.to_vec(), dead_letters: dead_letters.to_vec() }
}

#[test]
fn a_good_job_is_done_and_no_dead_letter() {
    let mut s = Script::new();
    let conn = s.connect("c", 1);
    let message = s.publish(conn, "jobs/strict/good/1", 1, false);
    assert_eq!(s.receive(conn, message, "jobs/strict/good/1", 1).found(P17), ["lost"], "getting it is not doing it");
    assert_eq!(after!(s, P17, s.add(jobs_left(&[message], &[]))), ["stuck"]);
    assert_eq!(after!(s, P17, s.add(jobs_left(&[], &[message]))), ["condemned"]);
    assert_eq!(s.add(Event::JobAnswered { conn, message, code: 0 }).found(P17), NOTHING);
    assert_eq!(after!(s, P17, s.add(jobs_left(&[], &[message]))), ["condemned"]);
}

#[test]
fn only_a_fault_holds_a_good_job_up() {
    let mut s = Script::new();
    let conn = s.connect("c", 1);
    let message = s.publish(conn, "jobs/plain/good/1", 1, false);
    let done = Event::JobAnswered { conn, message, code: 0 };
    assert_eq!(after!(s, P17, s.wait(61).add(done.clone())), ["held-up"]);
    let fault = s.fault("kill-one", &[2], Effect::Down);
    s.wait(30).add(Event::Healed { fault });
    assert_eq!(after!(s, P17, s.wait(59).add(done.clone())), NOTHING);
    assert_eq!(after!(s, P17, s.wait(61).add(done)), ["held-up"]);
}

#[test]
fn a_bad_job_waits_or_is_a_dead_letter() {
    for topic in ["jobs/plain/crash/1", "jobs/strict/crash/1", "jobs/strict/error/1", "jobs/strict/silent/1"] {
        let mut s = Script::new();
        let conn = s.connect("c", 1);
        let message = s.publish(conn, topic, 1, false);
        if topic.contains("error") {
            s.add(Event::JobAnswered { conn, message, code: 0x80 });
        }
        assert_eq!(after!(s, P17, s.add(jobs_left(&[], &[]))), ["vanished"]);
        assert_eq!(after!(s, P17, s.add(jobs_left(&[message], &[]))), NOTHING);
        let condemned = if topic.contains("plain") { &["condemned"][..] } else { &[] };
        assert_eq!(after!(s, P17, s.add(jobs_left(&[], &[message]))), condemned);
    }
}

#[test]
fn by_default_an_error_code_finishes_a_job() {
    let mut s = Script::new();
    let conn = s.connect("c", 1);
    let message = s.publish(conn, "jobs/plain/error/1", 1, false);
    assert_eq!(s.found(P17), ["lost"]);
    assert_eq!(s.add(Event::JobAnswered { conn, message, code: 0x80 }).add(jobs_left(&[], &[])).found(P17), NOTHING);
}

#[test]
fn the_table_has_each_message_once() {
    let mut s = Script::new();
    s.add(Event::TableSet { filter: "t".into() });
    let conn = s.connect("p", 1);
    let [one, two] = [(); 2].map(|()| s.publish(conn, "t", 1, false));
    let read = |messages| Event::TableRead { messages };
    assert_eq!(after!(s, Postgres, s.add(read(vec![one])).add(read(vec![two, one]))), NOTHING);
    assert_eq!(after!(s, Postgres, s.add(read(vec![one, two])).add(read(vec![one]))), ["lost"]);
    assert_eq!(after!(s, Postgres, s.add(read(vec![one, two, one]))), ["twice"]);
    assert_eq!(after!(s, Postgres, s.add(read(vec![one, two, 999]))), ["invented"]);
}

#[test]
fn a_push_subscription_delivers_in_order() {
    let mut s = Script::new();
    s.add(Event::PushSet { filter: "t".into() });
    let conn = s.connect("p", 1);
    let [one, two] = [(); 2].map(|()| Event::Pushed { message: s.publish(conn, "t", 1, false) });
    assert_eq!(after!(s, Push, s.add(one.clone()).add(two.clone()).add(one.clone())), NOTHING);
    assert_eq!(after!(s, Push, s.add(two.clone())), ["lost"]);
    assert_eq!(after!(s, Push, s.add(two).add(one)), ["reordered"]);
}

#[test]
fn an_accepted_record_is_stored_once() {
    let mut s = Script::new();
    s.call(1, Request::Ingest { message: 1 }, Reply::Done);
    s.call(1, Request::Ingest { message: 2 }, Reply::Unknown(String::new()));
    let stored = |marker: &str, messages: &[u64]| Event::Stored { marker: marker.into(), messages: messages.to_vec() };
    assert_eq!(s.add(stored("a", &[1])).found(Ingest), NOTHING);
    assert_eq!(after!(s, Ingest, s.add(stored("a", &[2]))), ["lost"]);
    assert_eq!(after!(s, Ingest, s.add(stored("b", &[1]))), ["twice"]);
    assert_eq!(after!(s, Ingest, s.add(stored("b", &[3]))), ["invented"]);
}

#[test]
fn a_backup_has_what_came_before_it() {
    let mut s = Script::new();
    let conn = s.connect("p", 1);
    let both = [true, false].map(|retain| s.publish(conn, "backup/1", 1, retain));
    [1, 2].into_iter().for_each(|value| write(&mut s, "backup", value, Reply::Done));
    let call = s.call(1, Request::Backup, Reply::Done);
    s.publish(conn, "backup/2", 1, true);
    let restored = |messages: &[u64], value| Event::Restored {
        call,
        messages: messages.to_vec(),
        values: vec![("backup".into(), value)],
    };
    assert_eq!(after!(s, Backup, s.add(restored(&both, 2))), NOTHING);
    assert_eq!(after!(s, Backup, s.add(restored(&[], 1))), ["retained-missing", "queued-missing", "stale"]);
}

#[test]
fn a_restored_broker_has_what_it_had_at_its_backup() {
    let mut s = Script::new();
    let conn = s.connect("p", 1);
    let retained = s.publish(conn, "restore/1", 1, true);
    let queued = s.publish(conn, "restore/queued", 1, false);
    let call = s.call(1, Request::Backup, Reply::Done);
    let late = s.publish(conn, "restore/1", 1, true);
    let restored = |call, messages: &[u64]| Event::BrokerRestored { call, messages: messages.to_vec() };
    let all = ["retained-missing", "queued-missing", "not-backed-up"];
    assert_eq!(after!(s, Restore, s.add(restored(call, &[late]))), all);

    s.add(restored(call, &[retained, queued]));
    let call = s.call(1, Request::Backup, Reply::Done);
    assert_eq!(after!(s, Restore, s.add(restored(call, &[retained]))), NOTHING);
    assert_eq!(after!(s, Restore, s.add(restored(call, &[]))), ["retained-missing"]);
}

#[test]
fn a_moving_broker_is_available_while_its_source_and_its_target_have_majorities() {
    let mut s = Script::new();
    let target = Placement { home: vec![1, 2, 3], serves_cut_off: false };
    s.add(Event::Placed { placements: vec![Placement::default(), target] });
    s.fault("move", &[], Effect::None);
    assert_eq!(after!(s, Availability, s.probe(5, 20, false)), ["refused"]);
    s.fault("kill-minority", &[1, 2], Effect::Down);
    assert_eq!(after!(s, Availability, s.probe(5, 20, false)), NOTHING);
    s.add(Event::Placed { placements: vec![Placement::default()] });
    assert_eq!(after!(s, Availability, s.probe(5, 20, false)), ["refused-after-two-failures"]);
}

/// A run for `promise` in which five messages reach a session.
fn run(promise: Promise, skipped: &[&str]) -> Script {
    let mut s = Script::new();
    let skipped = skipped.iter().map(|fault| ((*fault).to_owned(), String::new())).collect();
    s.entries[0].event = Event::Begin(Box::new(Setup { promises: vec![promise], skipped, ..Setup::default() }));
    let conn = s.resume("s", false);
    s.subscribe(conn, "t").fault("kill-one", &[2], Effect::Down);
    for _ in 0..5 {
        let message = s.publish(conn, "t", 1, false);
        s.receive(conn, message, "t", 1);
    }
    s
}

fn outcome(script: &Script, known: &[Known]) -> Outcome {
    Verdict::of(&script.and(|s| _ = s.add(Event::Drained)).entries, known).outcome
}

#[test]
fn only_a_whole_run_that_tested_something_is_ok() {
    assert_eq!(outcome(&run(P5, &[]), &[]), Outcome::Ok);
    assert_eq!(outcome(&run(P6, &[]), &[]), Outcome::Failed, "no message had QoS 2");
    assert_eq!(outcome(&run(P5, &["power"]), &[]), Outcome::Unknown);
    assert_eq!(Verdict::of(&run(P5, &[]).entries, &[]).outcome, Outcome::Unknown, "it was cut short");
    let stalled = run(P5, &[]).and(|s| _ = s.fault("pause-one", &[1], Effect::Down));
    assert_eq!(outcome(&stalled, &[]), Outcome::Failed, "nothing succeeded after the last fault");
    let broken = run(P5, &[]).and(|s| _ = s.add(Event::HarnessFailed { error: String::new() }));
    assert_eq!(outcome(&broken, &[]), Outcome::HarnessFailure);
}

#[test]
fn a_known_violation_excuses_only_its_own_kind_under_its_own_faults() {
    let lost = run(P5, &[]).and(|s| _ = s.publish(1, "t", 1, false));
    let known = |promise, kind: &str, during: &str| {
        [Known { breaks: vec![(promise, kind.into())], during: vec![during.into()], ..Known::default() }]
    };
    assert_eq!(outcome(&lost, &known(P5, "lost", "kill")), Outcome::Ok);
    assert_eq!(outcome(&lost, &known(P5, "lost", "kill-one")), Outcome::Ok);
    for other in [known(P5, "lost", "kill-all"), known(P5, "twice", "kill"), known(P4, "lost", "kill")] {
        assert_eq!(outcome(&lost, &other), Outcome::Failed);
    }
    let mut external = lost;
    for entry in &mut external.entries {
        if let Event::Fault { kind, .. } = &mut entry.event {
            *kind = "external".to_owned();
        }
    }
    assert_eq!(outcome(&external, &known(P5, "lost", "pause")), Outcome::Ok);
}
