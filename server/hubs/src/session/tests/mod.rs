mod json;
mod mqtt;
mod queue;
mod streams;

use rookery_broker::mqtt::codec::{
    Ack, Disconnect, Publish, QoS, ReasonCode, RetainHandling, Suback, Subscribe, SubscribeFilter, Unsubscribe, decode,
};

use super::*;

/// What a step has put out. A list has the packets for the worker first, then those for the client, then the effects.
#[derive(Debug, PartialEq)]
enum Out {
    Worker(Packet),
    Client(Packet),
    Do(Effect),
}

/// Stands in for the driver, of the user `ann`.
struct Driver {
    now: Moment,
    profile: Profile,
    limits: (u32, u32),
    version: Version,
}

impl Driver {
    fn new() -> Self {
        let mut profile = Profile { user: Some("ann".to_owned()), ..Profile::default() };
        profile.set_roles(["webpubsub.joinLeaveGroup.g", "webpubsub.sendToGroup.g"].map(str::to_owned).into());
        Self { now: at(0), profile, limits: (0, 0), version: Version::V5 }
    }

    fn step<T>(&mut self, run: impl FnOnce(&mut Step<'_>) -> T) -> (T, Vec<Out>) {
        let (mut to_worker, mut to_client, mut effects) = Default::default();
        let (now, profile, limits) = (self.now, &self.profile, self.limits);
        let result = run(&mut Step {
            now,
            profile,
            limits,
            to_worker: &mut to_worker,
            to_client: &mut to_client,
            effects: &mut effects,
        });
        for effect in &effects {
            match effect {
                Effect::Group(group, Some(qos)) => _ = self.profile.groups.insert(group.clone(), *qos),
                Effect::Group(group, None) => _ = self.profile.groups.remove(group),
                _ => {}
            }
        }
        let worker = packets(to_worker, Version::V5, Sender::Client).map(Out::Worker);
        let client = packets(to_client, self.version, Sender::Server).map(Out::Client);
        (result, worker.chain(client).chain(effects.into_iter().map(Out::Do)).collect())
    }
}

fn packets(mut bytes: BytesMut, version: Version, sender: Sender) -> impl Iterator<Item = Packet> {
    std::iter::from_fn(move || {
        let frame = split(&bytes, MAX_PACKET).unwrap()?;
        let packet = bytes.split_to(frame.total);
        Some(decode(Some(version), sender, frame.first_byte, frame.body(&packet)).unwrap())
    })
}

fn at(ms: u64) -> Moment {
    Moment(Duration::from_secs(100) + Duration::from_millis(ms))
}

fn id(number: u16) -> PacketId {
    PacketId::new(number).unwrap()
}

fn encoded(packet: &Packet, version: Version) -> BytesMut {
    let mut bytes = BytesMut::new();
    encode(packet, version, &mut bytes).unwrap();
    bytes
}

/// A message with the text `hi`. With a packet identifier above 0, it has QoS 1.
fn message(topic: &str, number: u16, user_properties: &[(&str, &str)]) -> Packet {
    let (packet_id, qos) = (PacketId::new(number), if number == 0 { QoS::AtMostOnce } else { QoS::AtLeastOnce });
    let mut publish = Publish { topic: topic.to_owned(), qos, packet_id, payload: "hi".into(), ..Publish::default() };
    publish.properties.content_type = Some("text/plain".to_owned());
    publish.properties.user_properties =
        user_properties.iter().map(|&(name, value)| (name.into(), value.into())).collect();
    Packet::Publish(Box::new(publish))
}

fn from_worker(publish: &Packet) -> Input {
    Input::Publishes(encoded(publish, Version::V5))
}

/// A SUBSCRIBE with the options of groups.
fn subscribe(number: u16, filter: &str, qos: QoS) -> Packet {
    let filters = vec![SubscribeFilter { retain_handling: RetainHandling::IfNew, ..SubscribeFilter::new(filter, qos) }];
    Packet::Subscribe(Subscribe { packet_id: id(number), filters, subscription_id: None, user_properties: Vec::new() })
}

fn unsubscribe(number: u16, filter: &str) -> Packet {
    Packet::Unsubscribe(Unsubscribe {
        packet_id: id(number),
        filters: vec![filter.into()],
        user_properties: Vec::new(),
    })
}

fn suback(number: u16, reasons: &[ReasonCode]) -> Packet {
    Packet::Suback(Suback { packet_id: id(number), reasons: reasons.to_vec(), properties: Default::default() })
}

fn puback(number: u16, reason: ReasonCode) -> Packet {
    Packet::Puback(Ack::new(id(number), reason))
}

fn group(name: &str, qos: Option<u8>) -> Out {
    Out::Do(Effect::Group(name.to_owned(), qos))
}
