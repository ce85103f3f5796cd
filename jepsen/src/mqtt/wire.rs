//! The packets that the client uses, in MQTT 5 and 3.1.1.

use bytes::{Bytes, BytesMut};
use mqttbytes::{Error, QoS, v4, v5};

/// Sessions outlive any run.
const SESSION_EXPIRY_S: u32 = 86_400;
const MAX_PACKET: usize = 2 << 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Version {
    #[default]
    V5,
    V311,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publish {
    pub id: u16,
    pub topic: String,
    pub payload: Bytes,
    pub qos: u8,
    pub retain: bool,
    pub dup: bool,
    /// The Message Expiry Interval, seconds. MQTT 3.1.1 has none.
    pub expiry: Option<u32>,
}

/// A packet other than CONNECT. Reason codes are those of MQTT 5.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Packet {
    Connack { code: u8, session_present: bool, reason: String },
    Publish(Publish),
    Puback(u16, u8),
    Pubrec(u16, u8),
    Pubrel(u16),
    Pubcomp(u16),
    Subscribe(u16, String, u8),
    Suback(u16, u8),
    Unsubscribe(u16, String),
    Unsuback(u16, u8),
    Ping,
    Disconnect(u8),
}

pub struct Connect<'a> {
    pub client: &'a str,
    /// Without one, there is no user name either.
    pub token: Option<&'a str>,
    pub persistent: bool,
    pub keep_alive: u16,
    /// The topic and payload of a retained will of QoS 1.
    pub will: Option<(String, Bytes)>,
}

/// The bytes of a CONNECT.
pub fn connect(version: Version, connect: Connect<'_>) -> Result<BytesMut, Error> {
    // mqttbytes writes the flags at a fixed place, so the buffer must be empty.
    let mut out = BytesMut::new();
    macro_rules! common {
        ($v:ident) => {{
            let mut packet = $v::Connect::new(connect.client);
            (packet.keep_alive, packet.clean_session) = (connect.keep_alive, !connect.persistent);
            packet.login = connect.token.map(|token| $v::Login::new(connect.client, token));
            packet.last_will = connect.will.map(|(topic, will)| $v::LastWill::new(topic, will, QoS::AtLeastOnce, true));
            packet
        }};
    }
    if version == Version::V311 {
        common!(v4).write(&mut out)?;
        return Ok(out);
    }
    let mut packet = common!(v5);
    packet.properties = Some(v5::ConnectProperties {
        session_expiry_interval: connect.persistent.then_some(SESSION_EXPIRY_S),
        receive_maximum: None,
        max_packet_size: None,
        topic_alias_max: None,
        request_response_info: None,
        request_problem_info: None,
        // So the history has the reasons of transient refusals. Clients of MQTT 3.1.1 see only a closed socket.
        user_properties: vec![("rookery-reason-codes".to_owned(), "1".to_owned())],
        authentication_method: None,
        authentication_data: None,
    });
    packet.write(&mut out)?;
    Ok(out)
}

fn expiry_properties(seconds: u32) -> v5::PublishProperties {
    v5::PublishProperties {
        payload_format_indicator: None,
        message_expiry_interval: Some(seconds),
        topic_alias: None,
        response_topic: None,
        correlation_data: None,
        user_properties: Vec::new(),
        subscription_identifiers: Vec::new(),
        content_type: None,
    }
}

/// Appends a packet that a client may send. Any error code of a PUBACK becomes 0x80 (Unspecified error).
pub fn write(version: Version, packet: Packet, out: &mut BytesMut) -> Result<usize, Error> {
    macro_rules! versioned {
        ($v:ident => $write:expr) => {
            match version {
                Version::V5 => {
                    use v5 as $v;
                    $write
                }
                Version::V311 => {
                    use v4 as $v;
                    $write
                }
            }
        };
    }
    // Packets without properties and reason codes are the same in both versions.
    match packet {
        Packet::Publish(Publish { id: pkid, topic, payload, qos, retain, dup, expiry }) => {
            let qos = mqttbytes::qos(qos)?;
            let properties = expiry.map(expiry_properties);
            match version {
                Version::V5 => v5::Publish { dup, qos, retain, topic, pkid, properties, payload }.write(out),
                Version::V311 => v4::Publish { dup, qos, retain, topic, pkid, payload }.write(out),
            }
        }
        Packet::Subscribe(id, filter, qos) => versioned!(v => {
            let mut packet = v::Subscribe::new(filter, mqttbytes::qos(qos)?);
            packet.pkid = id;
            packet.write(out)
        }),
        Packet::Unsubscribe(id, filter) => versioned!(v => {
            let mut packet = v::Unsubscribe::new(filter);
            packet.pkid = id;
            packet.write(out)
        }),
        Packet::Puback(id, 0) => v4::PubAck::new(id).write(out),
        Packet::Puback(id, _) => {
            v5::PubAck { reason: v5::PubAckReason::UnspecifiedError, ..v5::PubAck::new(id) }.write(out)
        }
        Packet::Pubrec(id, _) => v4::PubRec::new(id).write(out),
        Packet::Pubrel(id) => v4::PubRel::new(id).write(out),
        Packet::Pubcomp(id) => v4::PubComp::new(id).write(out),
        Packet::Ping => v4::PingReq.write(out),
        Packet::Disconnect(_) => v4::Disconnect.write(out),
        Packet::Connack { .. } | Packet::Suback(..) | Packet::Unsuback(..) => Err(Error::IncorrectPacketFormat),
    }
}

/// Takes the first packet out of `input`; `None` if it is not complete yet.
pub fn read(version: Version, input: &mut BytesMut) -> Result<Option<Packet>, Error> {
    // `read` of mqttbytes also gives this error for a malformed packet that is complete.
    if let Err(Error::InsufficientBytes(_)) = mqttbytes::check(input.iter(), MAX_PACKET) {
        return Ok(None);
    }
    macro_rules! publish {
        ($it:ident, $expiry:expr) => {{
            let (id, qos, retain, dup) = ($it.pkid, $it.qos as u8, $it.retain, $it.dup);
            Packet::Publish(Publish { id, topic: $it.topic, payload: $it.payload, qos, retain, dup, expiry: $expiry })
        }};
    }
    Ok(Some(match version {
        Version::V5 => match v5::read(input, MAX_PACKET)? {
            v5::Packet::ConnAck(it) => {
                let reason = it.properties.and_then(|properties| properties.reason_string).unwrap_or_default();
                Packet::Connack { code: it.code as u8, session_present: it.session_present, reason }
            }
            v5::Packet::Publish(it) => publish!(it, it.properties.and_then(|it| it.message_expiry_interval)),
            v5::Packet::PubAck(it) => Packet::Puback(it.pkid, it.reason as u8),
            v5::Packet::PubRec(it) => Packet::Pubrec(it.pkid, it.reason as u8),
            v5::Packet::PubRel(it) => Packet::Pubrel(it.pkid),
            v5::Packet::PubComp(it) => Packet::Pubcomp(it.pkid),
            v5::Packet::SubAck(it) if it.return_codes.len() == 1 => Packet::Suback(it.pkid, it.return_codes[0] as u8),
            v5::Packet::UnsubAck(it) if it.reasons.len() == 1 => Packet::Unsuback(it.pkid, it.reasons[0] as u8),
            v5::Packet::PingResp => Packet::Ping,
            v5::Packet::Disconnect(it) => Packet::Disconnect(it.reason_code as u8),
            _ => return Err(Error::IncorrectPacketFormat),
        },
        Version::V311 => match v4::read(input, MAX_PACKET)? {
            v4::Packet::ConnAck(it) => {
                let code = [0, 0x84, 0x85, 0x88, 0x86, 0x87][it.code as usize];
                Packet::Connack { code, session_present: it.session_present, reason: String::new() }
            }
            v4::Packet::Publish(it) => publish!(it, None),
            v4::Packet::PubAck(it) => Packet::Puback(it.pkid, 0),
            v4::Packet::PubRec(it) => Packet::Pubrec(it.pkid, 0),
            v4::Packet::PubRel(it) => Packet::Pubrel(it.pkid),
            v4::Packet::PubComp(it) => Packet::Pubcomp(it.pkid),
            v4::Packet::SubAck(it) => match it.return_codes[..] {
                [v4::SubscribeReasonCode::Success(qos)] => Packet::Suback(it.pkid, qos as u8),
                _ => Packet::Suback(it.pkid, 0x80),
            },
            v4::Packet::UnsubAck(ack) => Packet::Unsuback(ack.pkid, 0),
            v4::Packet::PingResp => Packet::Ping,
            _ => return Err(Error::IncorrectPacketFormat),
        },
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_a_packet_waits_and_a_malformed_one_does_not() {
        let read = |bytes: &[u8]| read(Version::V5, &mut BytesMut::from(bytes));
        assert_eq!(read(&[0x40, 3, 0, 7]), Ok(None));
        assert_eq!(read(&[0x40, 3, 0, 7, 0x10]), Ok(Some(Packet::Puback(7, 0x10))));
        assert!(read(&[0x20, 2, 0, 0]).is_err(), "a CONNACK of version 5 has a property length");
    }
}
