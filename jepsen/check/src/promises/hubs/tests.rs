//! Histories of a hub that keep the promise, and the smallest changes that break it.

use crate::Promise::P15;
use crate::history::hubs::Protocol::{self, *};
use crate::history::hubs::{Action, NOT_FOUND, Order, Permission, Step, Target};
use crate::history::{Effect, Event, Message, Reply, Request, Setup};
use crate::testing::Script;

/// Asserts the kinds of violations after these further steps.
macro_rules! finds {
    ($script:ident $(.$step:ident($($argument:expr),*))* => $($kind:literal),*) => {{
        let expected: &[&str] = &[$($kind),*];
        assert_eq!($script.clone()$(.$step($($argument),*))*.found(P15), expected);
    }};
}

/// The connection `c` of the user `ann`, in the group `a`.
fn begun(protocol: Protocol) -> Script {
    let began = Step::Began { id: "c".into(), protocol, user: "ann".into(), groups: vec!["a".into()] };
    Script::new().and(|script| _ = script.step(Step::Dials { node: 1 }).step(began))
}

fn group(name: &str) -> Target {
    Target::Group(name.into())
}

fn unknown() -> Reply {
    Reply::Unknown(String::new())
}

impl Script {
    fn step(&mut self, step: Step) -> &mut Self {
        self.add(Event::Hub { conn: 1, step })
    }

    fn order(&mut self, order: Order, reply: Reply) -> &mut Self {
        self.call(2, Request::Hub(Box::new(order)), reply);
        self
    }

    fn act(&mut self, action: Action, reply: Reply) -> &mut Self {
        self.order(Order::new(Target::Connection("c".into()), action), reply)
    }

    fn sent(&mut self, message: Message, to: &str) -> &mut Self {
        self.order(Order::new(group(to), Action::Send { caller: 0, message }), Reply::Done)
    }

    fn got(&mut self, message: Message, sequence: u64) -> &mut Self {
        self.step(Step::Got { message, sequence: Some(sequence) })
    }

    fn moves(&mut self) -> &mut Self {
        let heard = self.entries.last().unwrap().at;
        self.step(Step::Dropped { why: String::new(), heard }).step(Step::Dials { node: 3 })
    }

    fn refused(&mut self) -> &mut Self {
        self.step(Step::Refused { why: String::new() }).event(false, "s", 2)
    }

    fn asks(&mut self, permission: Permission, is_allowed: bool) -> &mut Self {
        self.step(Step::Asks { permission }).step(Step::Answered { is_allowed })
    }

    fn event(&mut self, connected: bool, session: &str, id: u64) -> &mut Self {
        let (session, event_id, body) = (session.into(), id.to_string(), String::new());
        self.add(Event::HubEvent { id: "c".into(), session, connected, event_id, body })
    }
}

#[test]
fn successful_sends_arrive_in_order() {
    let s = begun(Mqtt5).and(|s| _ = s.sent(1, "a").sent(2, "a"));
    finds!(s.got(1, 0).got(2, 0).got(1, 0) =>);
    finds!(s.got(1, 0) => "lost");
    finds!(s.got(1, 0).step(Step::Quits).event(false, "s", 2) =>);
    finds!(s.got(2, 0).step(Step::Quits).event(false, "s", 2) => "skipped");
    finds!(s.got(2, 0).got(1, 0) => "reordered");
    finds!(s.got(1, 0).got(2, 0).got(9, 0) => "invented");
    let s = begun(Mqtt5).and(|s| _ = s.act(Action::Send { caller: 0, message: 1 }, unknown()).sent(2, "a"));
    finds!(s.got(2, 0) =>);
    finds!(s.got(2, 0).got(1, 0) =>);
}

#[test]
fn a_send_reaches_only_those_that_it_selects() {
    let s = begun(Reliable);
    let send = |only, except| Order { to: Target::Hub, only, except, action: Action::Send { caller: 0, message: 1 } };
    finds!(s.order(send(Some(group("a")), Some(group("b"))), Reply::Done) => "lost");
    finds!(s.order(send(Some(group("b")), None), Reply::Done).got(1, 1) => "not-selected");
    finds!(s.order(send(None, Some(Target::User("ann".into()))), Reply::Done).got(1, 1) => "not-selected");
}

#[test]
fn changes_of_groups_count_for_later_sends() {
    let (s, set) = (begun(Reliable), |group: &str, is_member| Action::Group { group: group.into(), is_member });
    finds!(s.sent(1, "b").act(set("b", true), Reply::Done) =>);
    finds!(s.act(set("b", true), Reply::Done).sent(1, "b") => "lost");
    finds!(s.act(set("a", false), Reply::Done).sent(1, "a").got(1, 1) => "not-selected");
    finds!(s.act(set("a", false), unknown()).sent(1, "a").got(1, 1).sent(2, "a") =>);
    finds!(s.act(set("b", true), Reply::Refused(NOT_FOUND.into())) => "not-found");
}

#[test]
fn a_sequence_id_rises_and_names_one_message() {
    let s = begun(Reliable).and(|s| _ = s.sent(1, "a").sent(2, "a").got(1, 5));
    finds!(s.got(2, 9).got(1, 5).got(2, 9) =>);
    finds!(s.got(2, 5) => "sequence-reused");
    finds!(s.got(2, 6).got(2, 7) => "sequence-changed");
    finds!(s.got(2, 4) => "sequence-falls");
    finds!(s.got(2, 0) => "sequence-missing");
}

#[test]
fn a_closed_connection_is_over() {
    let closed = |protocol| begun(protocol).and(|s| _ = s.sent(1, "a").act(Action::Close, Reply::Done));
    let (s, mqtt) = (closed(Reliable), closed(Mqtt5));
    finds!(s.got(1, 1).moves().refused() =>);
    finds!(s.sent(2, "a").got(2, 1) => "not-closed");
    finds!(s.moves().moves().step(Step::Recovered) => "not-closed");
    finds!(mqtt.moves().step(Step::Recovered) => "not-closed");
    finds!(mqtt.moves().moves().step(Step::Recovered) =>);
    finds!(mqtt.moves().refused() => "lost-disconnected");
}

#[test]
fn a_client_that_is_back_in_time_recovers() {
    let (s, mqtt) = (begun(Reliable), begun(Mqtt5));
    finds!(s.refused() => "not-recovered");
    finds!(s.moves().wait(20).refused() => "not-recovered");
    finds!(s.moves().wait(31).refused() =>);
    finds!(s.act(Action::Close, unknown()).moves().refused() =>);
    finds!(mqtt.moves().wait(31).refused().event(false, "t", 2) => "session-ended");
    finds!(s.moves().wait(16).moves().moves() => "put-off");
    let s = s.and(|s| _ = s.fault("kill", &[1, 2, 4], Effect::Down));
    finds!(s.moves().wait(16).moves().moves().step(Step::Recovered) =>);
}

#[test]
fn changes_of_permissions_count_for_later_requests() {
    let (s, set) = (begun(Reliable), |permission, is_allowed| Action::Permit { permission, is_allowed });
    let (send, join) = (Permission::Send, Permission::Join);
    finds!(s.asks(send, true).asks(join, false).act(set(send, false), Reply::Done).asks(send, false) =>);
    finds!(s.act(set(send, false), Reply::Done).asks(send, true) => "allowed");
    finds!(s.act(set(join, true), Reply::Done).asks(join, false) => "forbidden");
    finds!(s.act(set(join, true), unknown()).asks(join, false).asks(join, true) =>);
}

#[test]
fn each_connection_has_one_disconnected_after_its_end() {
    let (unseen, s, mqtt) = (Script::new(), begun(Plain), begun(Mqtt5));
    finds!(unseen.event(true, "", 1) => "lost-disconnected");
    finds!(s.step(Step::Quits) => "lost-disconnected");
    finds!(s.event(false, "", 2) => "disconnected-early");
    finds!(s.event(true, "", 1).event(true, "", 2) => "connected-twice");
    finds!(mqtt.event(true, "s", 1).event(true, "t", 1) => "connected-twice");
    let s = s.and(|s| _ = s.event(false, "", 2).step(Step::Quits));
    finds!(s.event(false, "", 2) => "disconnected-twice");
    let s = s.and(|s| _ = s.fault("kill", &[1], Effect::Down));
    finds!(s.event(false, "", 2) =>);
    finds!(s.event(false, "", 3) => "disconnected-twice");
}

#[test]
fn each_part_of_the_promise_must_be_tested() {
    let mut s = begun(Reliable);
    s.entries[0].event = Event::Begin(Box::new(Setup { promises: vec![P15], ..Setup::default() }));
    (1..10).for_each(|message| _ = s.sent(message, "a").got(message, message));
    assert_eq!(s.found(P15), ["untested"; 6]);
}
