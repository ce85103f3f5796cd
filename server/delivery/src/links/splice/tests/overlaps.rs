//! Incoming rules that overlap in part, at servers without Subscription Identifiers.

use super::*;

const RULES: [&str; 2] = ["a/+/c in 0", "a/b/+ in 0"];

fn live(topic: &str, payload: u8) -> Packet {
    Packet::Publish(Box::new(Publish { topic: topic.into(), payload: vec![payload].into(), ..<_>::default() }))
}

/// What passes from a server that refuses the wider filter. Each letter is a message, and each dot a second.
fn passed(arriving: &str) -> String {
    let (topics, mut history) = (topics(&RULES), History::default());
    let mut link = begin_with(&topics, &mut history, Terms { has_subscription_ids: false, ..terms("b") }, &[]);
    let reasons = vec![ReasonCode::NOT_AUTHORIZED];
    gets(&mut link, Remote, Packet::Suback(Suback { packet_id: PacketId::MAX, reasons, properties: <_>::default() }));
    let passes = |letter: &u8| match letter {
        b'.' => subscribes(&mut link).is_empty(),
        _ => !gets(&mut link, Remote, live("a/b/c", *letter))[0].is_empty(),
    };
    arriving.bytes().filter(passes).map(char::from).collect()
}

#[test]
fn the_copies_of_a_server_that_doubles_each_message_are_left_out() {
    // NATS sends the messages of each subscription at their own pace.
    assert_eq!(passed("aabbcc...ddddefeefe.g.g"), "aabbcc...ddefe.g.");
}

#[test]
fn a_server_that_sends_one_copy_loses_no_repeated_message() {
    for arriving in ["aa...aa", "a...bbccdd...ee", "aabbccd...ee", "abc.abc...abc.abc", "aabbcc.aabbcc.aabbcc...aa"] {
        assert_eq!(passed(arriving), arriving);
    }
    assert_eq!(passed("aabbcc...d...ee"), "aabbcc...d...ee", "one single message corrects the link");
}

#[test]
fn a_server_with_the_bridge_bit_has_the_wider_filter_until_that_brings_mostly_other_messages() {
    let (topics, mut history) = (topics(&RULES), History::default());
    let server = Terms { version: Version::V311, has_bridge_bit: true, has_subscription_ids: false, ..terms("b") };
    let mut link = begin_with(&topics, &mut history, server.clone(), &[]);
    assert_eq!(link.subscriptions[1].matching("a/b/c"), 1);
    for (arriving, end) in [(["a/x/x", "a/b/c"], Ok(())), (["a/x/x"; 2], Err(End::Restart))] {
        for topic in arriving.repeat(1000) {
            gets(&mut link, Remote, live(topic, 0));
        }
        assert_eq!(link.tick(false, &mut [BytesMut::new(), BytesMut::new()].each_mut()), end);
    }
    let mut link = begin_with(&topics, &mut history, server, &[]);
    assert_eq!(link.subscriptions[1].matching("a/b/c"), 2);
    gets(&mut link, Remote, live("a/x/x", 0));
    assert_eq!(history.counts[1].refused, 0, "the server may have queued it for the wider filter");
}
