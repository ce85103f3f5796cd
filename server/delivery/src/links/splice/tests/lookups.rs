//! A server that has kept the link's session, but not all of its retained messages.

use super::*;
use crate::links::subscriptions::LOOKUP_ID;

fn copying(rules: &[&str]) -> Topics {
    let mut topics = topics(rules);
    topics.copies_retained = true;
    topics
}

/// Lets time pass until the link asks the server for its retained messages.
fn reach_copy(link: &mut Splice<'_>) {
    assert!((0..9).any(|_| subscribes(link) == [(Remote, true)]));
    let granted = Suback { packet_id: PacketId::MAX, reasons: vec![ReasonCode::SUCCESS], properties: <_>::default() };
    gets(link, Remote, Packet::Suback(granted));
}

/// The next packets for the server.
fn requests(link: &mut Splice<'_>) -> Vec<Packet> {
    let mut ticks = (0..9).map(|_| written(|out| link.tick(false, out)).1);
    ticks.find_map(|[_, sent]| (!sent.is_empty()).then_some(sent)).unwrap_or_default()
}

#[test]
fn only_a_topic_that_its_lookup_does_not_bring_is_restored() {
    let (topics, mut history) = (copying(&["# both 0"]), History::new(true));
    let own = ["copied", "dropped", "forbidden", "large", "lost", "overwritten"].map(|it| (1, brought("b", it, "1")));
    let mut link = begin_with(&topics, &mut history, terms("b"), &own);
    reach_copy(&mut link);
    gets(&mut link, Remote, retained("copied", "1"));
    gets(&mut link, Remote, Packet::Publish(Box::new(brought("a", "overwritten", "0"))));
    link.on_cut_frame(Remote, 0x31, b"\0\x05large").unwrap();
    let mut asked = Vec::new();
    for pair in requests(&mut link).chunks(2) {
        let [Packet::Subscribe(begin), Packet::Unsubscribe(end)] = pair else { panic!("{pair:?}") };
        let reason = if end.filters == ["forbidden"] { ReasonCode::NOT_AUTHORIZED } else { ReasonCode::SUCCESS };
        let answer = Suback { packet_id: begin.packet_id, reasons: vec![reason], properties: <_>::default() };
        gets(&mut link, Remote, Packet::Suback(answer));
        asked.extend(end.filters.clone());
    }
    assert_eq!(asked, ["dropped", "forbidden", "lost", "overwritten"]);
    for retain in [false, true] {
        let found = Publish { retain, subscription_ids: vec![LOOKUP_ID], ..message(retained("dropped", "2")) };
        assert_eq!(gets(&mut link, Remote, Packet::Publish(Box::new(found)))[0].len(), usize::from(retain));
    }
    assert_eq!(requests(&mut link), []);
    assert_eq!(link.history.conflicts.take_due(9), ["lost", "overwritten"]);
}

#[test]
fn a_lookup_does_not_end_the_subscription_of_a_rule() {
    let (topics, mut history) = (copying(&["t both 0"]), History::new(true));
    let mut link = begin_with(&topics, &mut history, terms("b"), &[(1, brought("b", "t", "1"))]);
    reach_copy(&mut link);
    let sent = requests(&mut link);
    assert!(matches!(&sent[..], [Packet::Subscribe(it)] if it.filters[0].retain_as_published), "{sent:?}");
}

#[test]
fn a_value_that_was_deleted_here_is_deleted_there_again() {
    let (topics, mut history) = (copying(&["# both 0"]), History::new(true));
    let mut link = begin_with(&topics, &mut history, terms("b"), &[]);
    let there = ["deleted", "kept", "never stored"].map(|it| gets(&mut link, Local, retained(it, "1"))[1].remove(0));
    gets(&mut link, Local, retained("deleted", ""));
    let mut link = begin_with(&topics, &mut history, terms("b"), &[(1, message(retained("kept", "1")))]);
    reach_copy(&mut link);
    for stored in there {
        assert_eq!(gets(&mut link, Remote, stored), [vec![], vec![]]);
    }
    assert_eq!(requests(&mut link), []);
    assert_eq!(link.history.conflicts.take_due(9), ["deleted"]);
}

#[test]
fn the_next_connection_ends_an_interrupted_lookup() {
    let (topics, mut history) = (copying(&["# both 0"]), History::new(true));
    let mut link = begin_with(&topics, &mut history, terms("b"), &[(1, brought("b", "t", "1"))]);
    reach_copy(&mut link);
    let end = requests(&mut link).remove(1);
    let [_, sent] = written(|out| Splice::begin(&topics, with_server(terms("b")), &mut history, out)).1;
    assert!(sent.contains(&end), "{sent:?}");
}
