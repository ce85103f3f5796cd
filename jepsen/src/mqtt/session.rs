//! A client's side of its session: unfinished handshakes in both directions.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use rookery_check::history::Message;

use super::wire::{Packet, Publish};

/// What the hook appends to a payload.
pub const HOOK_MARK: &str = " hooked";

/// A payload of at least `bytes` bytes that names the message.
pub fn payload(message: Message, bytes: usize) -> Bytes {
    let mut payload = message.to_string().into_bytes();
    payload.resize(payload.len().max(bytes), b' ');
    payload.into()
}

/// The message that a payload names, or 0, and whether it has the hook's mark.
pub fn parse_payload(payload: &[u8]) -> (Message, bool) {
    let text = str::from_utf8(payload).unwrap_or_default();
    let unmarked = text.strip_suffix(HOOK_MARK);
    (unmarked.unwrap_or(text).trim_end().parse().unwrap_or(0), unmarked.is_some())
}

struct Outgoing {
    message: Message,
    packet: Publish,
    /// It had its PUBREC, and waits for PUBCOMP.
    released: bool,
}

/// What a packet from the server means.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Reaction {
    pub answer: Option<Packet>,
    /// A message for the application.
    pub delivered: Option<Publish>,
    /// A message of ours, and the reason code of its PUBACK or PUBREC.
    pub acknowledged: Option<(Message, u8)>,
}

#[derive(Default)]
pub struct Session {
    last_id: u16,
    outgoing: VecDeque<Outgoing>,
    /// The identifiers of QoS 2 messages that the server has not released.
    received: BTreeSet<u16>,
}

impl Session {
    pub fn in_flight(&self) -> usize {
        self.outgoing.len()
    }

    pub fn next_id(&mut self) -> u16 {
        loop {
            self.last_id = self.last_id % u16::MAX + 1;
            if self.outgoing.iter().all(|outgoing| outgoing.packet.id != self.last_id) {
                return self.last_id;
            }
        }
    }

    /// Gives the message its identifier, and keeps it until its handshake ends.
    pub fn publish(&mut self, message: Message, mut packet: Publish) -> Packet {
        if packet.qos > 0 {
            packet.id = self.next_id();
            self.outgoing.push_back(Outgoing { message, packet: packet.clone(), released: false });
        }
        Packet::Publish(packet)
    }

    /// The packets to send again after a CONNACK. If the server has no session, the client forgets its own.
    pub fn resume(&mut self, session_present: bool) -> Vec<(Message, Packet)> {
        if !session_present {
            self.outgoing.clear();
            self.received.clear();
        }
        let again = |it: &Outgoing| match it.released {
            true => Packet::Pubrel(it.packet.id),
            false => Packet::Publish(Publish { dup: true, ..it.packet.clone() }),
        };
        self.outgoing.iter().map(|outgoing| (outgoing.message, again(outgoing))).collect()
    }

    pub fn react(&mut self, packet: Packet) -> Reaction {
        let mut reaction = Reaction::default();
        match packet {
            Packet::Publish(it) => {
                reaction.answer =
                    [None, Some(Packet::Puback(it.id, 0)), Some(Packet::Pubrec(it.id, 0))][it.qos as usize].take();
                reaction.delivered = (it.qos < 2 || self.received.insert(it.id)).then_some(it);
            }
            Packet::Pubrel(id) => {
                self.received.remove(&id);
                reaction.answer = Some(Packet::Pubcomp(id));
            }
            Packet::Pubrec(id, code) if code < 0x80 => {
                if let Some(outgoing) = self.outgoing.iter_mut().find(|it| it.packet.id == id && !it.released) {
                    outgoing.released = true;
                    reaction.acknowledged = Some((outgoing.message, code));
                }
                reaction.answer = Some(Packet::Pubrel(id));
            }
            Packet::Puback(id, code) | Packet::Pubrec(id, code) => {
                reaction.acknowledged = self.finish(id).map(|message| (message, code));
            }
            Packet::Pubcomp(id) => _ = self.finish(id),
            _ => {}
        }
        reaction
    }

    fn finish(&mut self, id: u16) -> Option<Message> {
        let place = self.outgoing.iter().position(|outgoing| outgoing.packet.id == id)?;
        self.outgoing.remove(place).map(|outgoing| outgoing.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn qos2(id: u16) -> Publish {
        Publish { id, topic: "t".into(), payload: payload(7, 10), qos: 2, retain: false, dup: false, expiry: None }
    }

    #[test]
    fn a_qos_2_message_is_new_again_only_after_its_release() {
        let mut session = Session::default();
        let mut is_new = |packet| session.react(packet).delivered.is_some();
        assert!(is_new(Packet::Publish(qos2(1))) && !is_new(Packet::Publish(qos2(1))));
        assert!(!is_new(Packet::Pubrel(1)) && is_new(Packet::Publish(qos2(1))));
    }

    #[test]
    fn a_resumed_session_repeats_each_handshake_where_it_stood() {
        let mut session = Session::default();
        [7, 8, 9].into_iter().for_each(|message| _ = session.publish(message, qos2(0)));
        assert_eq!(session.react(Packet::Pubrec(1, 0)).acknowledged, Some((7, 0)));
        assert_eq!(session.react(Packet::Pubrec(2, 0x80)).acknowledged, Some((8, 0x80)));
        let again = Packet::Publish(Publish { dup: true, ..qos2(3) });
        assert_eq!(session.resume(true), [(7, Packet::Pubrel(1)), (9, again)]);
        assert_eq!(session.resume(false), []);
    }

    #[test]
    fn payloads_name_their_messages() {
        assert_eq!(parse_payload(&payload(42, 100)), (42, false));
        assert_eq!(parse_payload(&[&payload(42, 100), HOOK_MARK.as_bytes()].concat()), (42, true));
        assert_eq!(parse_payload(b"42 and more"), (0, false));
    }
}
