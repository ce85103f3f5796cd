//! The last values of topics after an outage, or after the link has moved to another node.

use super::*;

/// The retained messages that these packets leave at a broker.
fn stored(packets: &[Packet]) -> Vec<(u64, Publish)> {
    let by_topic = BTreeMap::from_iter(packets.iter().cloned().map(message).map(|it| (it.topic.clone(), it)));
    by_topic.into_values().filter(|it| !it.payload.is_empty()).map(|it| (0, it)).collect()
}

#[test]
fn the_next_node_repairs_a_conflict_whose_messages_have_both_passed() {
    let topics = topics(&["t both 1"]);
    for (order, theirs) in [([Local, Remote], "theirs"), ([Remote, Local], "theirs"), ([Local, Remote], "")] {
        let [mut first, mut next] = <[History; 2]>::default();
        let mut link = begin_with(&topics, &mut first, terms("b"), &[]);
        let mut here = Vec::new();
        for from in order {
            here.append(&mut gets(&mut link, from, retained("t", ["ours", theirs][from as usize]))[0]);
        }
        let mut link = begin_with(&topics, &mut next, terms("b"), &stored(&here));
        (0..3).for_each(|_| assert_eq!(subscribes(&mut link), []));
        assert_eq!(link.take_conflicts(), ["t"]);
        let [_, mut sent] = written(|out| link.repair(vec![message(retained("t", theirs))], out)).1;
        assert_eq!(message(sent.remove(0)).payload, theirs);
        here.append(&mut written(|out| link.tick(false, out)).1[0]);
        assert!(stored(&here).iter().all(|(_, it)| it.topic == "t"), "nothing else stays retained");
    }
}

/// The topics that the link writes at a server without a session, which has the retained messages `there`. Each letter is
/// a topic. The server's clients have written the capitals, and `n` is newer than the last connection.
fn sent_back(history: &mut History, server: Terms, there: &[(&str, &'static str)]) -> String {
    let mut topics = topics(&["# both 0"]);
    topics.copies_retained = true;
    let own = [(1, "a"), (1, "b"), (9, "n")].map(|(at, it)| (at, message(retained(it, "1"))));
    let own = [own, ["A", "B", "C"].map(|it| (1, brought("b", it, "1")))].concat();
    history.carried_until = UnixMillis(5);
    history.on_new_session(Remote);
    let mut link = begin_with(&topics, history, Terms { had_session: false, ..server }, &own);
    assert_eq!(subscribes(&mut link), [(Remote, true)]);
    for (topic, payload) in there {
        gets(&mut link, Remote, retained(topic, payload));
    }
    assert!((0..3).any(|_| subscribes(&mut link).contains(&(Local, false))));
    let sent = own.into_iter().filter_map(|(_, it)| gets(&mut link, Local, Packet::Publish(Box::new(it)))[1].pop());
    let sent = sent.map(|it| message(it).topic).collect();
    assert_eq!(gets(&mut link, Local, retained("b", "1"))[1].len(), 1, "a new publish passes");
    sent
}

#[test]
fn a_server_without_a_session_gets_each_value_that_it_lacks() {
    for (there, expected) in [
        (&[][..], "abnABC"),
        (&[("A", "1")], "abnBC"),
        (&[("A", "1"), ("B", "1")], "abnC"),
        (&[("a", "1"), ("A", "1"), ("B", "1")], "abnC"),
        (&[("a", "0")], "abnABC"),
    ] {
        for is_rookery in [false, true] {
            let server = Terms { is_rookery, ..terms("b") };
            assert_eq!(sent_back(&mut History::new(true), server, there), expected, "{there:?}");
        }
    }
}

/// What a server gets of the messages 1 and 2 of one topic. It closes the connection at each probe, and at message 1
/// until message 2 has come; or always, if message 1 `is_bad`.
fn received(is_bad: bool) -> Vec<u16> {
    let (topics, mut history) = (topics(&["t out 1"]), History::default());
    let (mut queue, mut received) = (Vec::from_iter((1..=2).filter_map(PacketId::new)), Vec::new());
    for _ in 0..100 {
        let mut link = begin_with(&topics, &mut history, terms("b"), &[]);
        let mut serve = || {
            for id in queue.clone() {
                let [mut back, sent] = gets(&mut link, Local, publish(id, b"1"));
                let fails = !sent.is_empty() && id == ID && (is_bad || received.is_empty());
                if fails || link.history.trial.is_probing() {
                    return Err(End::Suspicious(Remote, String::new()));
                }
                let mut result = Ok(());
                if !sent.is_empty() {
                    received.push(id.get());
                    (result, [back, _]) = written(|out| handles(&mut link, Remote, &Packet::Puback(ack(id)), out));
                }
                if !back.is_empty() || link.letters.pop().is_some() {
                    queue.retain(|it| *it != id);
                }
                result?;
            }
            (0..100).try_for_each(|_| written(|out| link.tick(false, out)).0)
        };
        let Err(end) = serve() else { break };
        link.end(&end);
    }
    assert_eq!(queue, []);
    received
}

#[test]
fn a_topic_ends_with_its_newest_message_if_an_outage_ends_just_before_the_witness() {
    assert_eq!(received(true), [2]);
    assert_eq!(received(false), [2, 1, 2]);
}

#[test]
fn no_rule_carries_a_note() {
    let (topics, mut history) = (topics(&["$link/# out 0 _ far/"]), History::default());
    let mut link = begin_with(&topics, &mut history, terms("b"), &[]);
    assert_eq!(gets(&mut link, Local, retained("$link/conflicts/1/2", "1 2 t")), [vec![], vec![]]);
    assert_eq!(history.counts[0].refused, 0);
}
