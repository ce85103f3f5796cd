//! The core of a worker with everything that it calls, and a client whose messages must always arrive: the canary.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, NodeId};
use rookery_broker::core::{Admitted, ConnKey, Effect, Input, Principal, Retaining, Settings, Unkept};
use rookery_broker::mqtt::codec::{
    Connect, Packet, PacketId, Publish, QoS, Subscribe, SubscribeFilter, Version, encode, split,
};
use rookery_broker::testing::{BROKER, Rig};
use rookery_shard::worker_api::Replicas;
use rookery_storage::retained::{Record, RetainedFull, Source, Stamp, Table, Time};

use super::ensure;

/// The topic that the canary publishes and subscribes to.
const CANARY: &str = "canary/sings";
/// Most rounds of effects and answers that one input may cause. More means an endless loop.
const MAX_ROUNDS: usize = 10_000;

/// The core of a worker, and the rest of a node.
pub struct World {
    rig: Rig,
    canary: ConnKey,
    songs: u64,
    others_got: usize,
    /// The retained messages.
    retained: Table,
    /// Set if the core sent a client something that is not MQTT.
    fault: Option<String>,
}

/// A full store that retains nothing.
#[derive(Debug)]
struct Keeper;

impl Retaining for Keeper {
    fn replicas(&self) -> Arc<Replicas> {
        Arc::default()
    }

    fn time(&self) -> Time {
        Time(9)
    }

    fn admit(&self, _: BrokerId, _: &str, _: Option<&[u8]>) -> Result<(Time, UnixMillis), Unkept> {
        Err(RetainedFull::Limit.into())
    }

    fn record(&self, _: BrokerId, _: &str) -> std::task::Poll<Option<Record>> {
        None.into()
    }
}

/// A packet's bytes.
pub fn bytes_of(packet: &Packet, version: Version) -> Vec<u8> {
    let mut bytes = BytesMut::new();
    encode(packet, version, &mut bytes).expect("a packet of our own encodes");
    bytes.to_vec()
}

/// A CONNECT's bytes.
pub fn connect_bytes(version: Version, client: &str) -> Vec<u8> {
    bytes_of(&Packet::Connect(Box::new(Connect::new(version, client))), version)
}

/// The CONNECT of the client `other` that begins or resumes a persistent session.
pub fn persistent_connect_bytes(version: Version) -> Vec<u8> {
    let mut connect = Connect { clean_start: false, ..Connect::new(version, "other") };
    connect.properties.session_expiry = (version == Version::V5).then_some(3600);
    bytes_of(&Packet::Connect(Box::new(connect)), version)
}

impl World {
    /// A core with the canary connected.
    pub fn new() -> Result<Self, String> {
        let mut rig = Rig::default();
        let canary = rig.open();
        let mut world = Self { rig, canary, songs: 0, others_got: 0, retained: Table::default(), fault: None };
        world.read(world.canary, &connect_bytes(Version::V5, "canary"))?;
        let subscribe = Subscribe {
            packet_id: PacketId::new(1).ok_or("1 is no identifier")?,
            filters: vec![SubscribeFilter::new(CANARY, QoS::AtMostOnce)],
            subscription_id: None,
            user_properties: Vec::new(),
        };
        world.read(world.canary, &bytes_of(&Packet::Subscribe(subscribe), Version::V5))?;
        world.sings()?;
        Ok(world)
    }

    /// Opens a connection.
    pub fn open(&mut self) -> ConnKey {
        self.rig.open()
    }

    /// Imports a session of 0.1.0 for the client `other`. Returns whether its state could be decoded.
    pub fn import(&mut self, state: Bytes) -> bool {
        self.rig.shard.import("other", state, self.rig.view.wall, Duration::ZERO).is_ok()
    }

    /// From now on `message` is retained on the topic `t/1`, in the format of other nodes and of the disk.
    pub fn keeps(&mut self, message: Bytes) -> Result<(), String> {
        self.rig.core.retain(Arc::new(Keeper));
        let stamp = Stamp { time: Time(7), node: NodeId(2) };
        let record = Record { stamp, expires: None, message: Some(message) };
        self.retained.merge(self.rig.now, BROKER, "t/1", record, Source::Copied);
        self.step(Input::RetainedInStep)?;
        self.step(Input::RetainedComplete)
    }

    /// How many messages from others the canary got since it last published.
    #[cfg(test)]
    pub fn overheard(&mut self) -> Result<usize, String> {
        Ok(self.heard()?.len())
    }

    /// How many publishes were sent to other clients than the canary.
    pub fn others_got(&self) -> usize {
        self.others_got
    }

    /// Passes a client's bytes to the core, if it wants to read from this client.
    pub fn read(&mut self, conn: ConnKey, bytes: &[u8]) -> Result<(), String> {
        if self.rig.core.wants_read(conn) {
            self.step(Input::Read { conn, bytes })?;
        }
        Ok(())
    }

    /// Moves the clock forward.
    pub fn wait(&mut self, millis: u64) -> Result<(), String> {
        let effects = self.rig.pass(Duration::from_millis(millis));
        self.settle(effects)
    }

    /// Passes an input to the core, and answers all effects that follow.
    pub fn step(&mut self, input: Input<'_>) -> Result<(), String> {
        let effects = self.rig.step(input);
        self.settle(effects)
    }

    fn settle(&mut self, mut effects: Vec<Effect>) -> Result<(), String> {
        for _ in 0..MAX_ROUNDS {
            let mut next = Vec::new();
            for effect in self.rig.settle(effects) {
                self.answer(effect, &mut next);
            }
            self.write_all(None);
            if next.is_empty() && !self.rig.core.has_batches() {
                return self.fault.take().map_or(Ok(()), Err);
            }
            effects = next;
        }
        Err("effects and answers without end".to_owned())
    }

    fn answer(&mut self, effect: Effect, out: &mut Vec<Effect>) {
        let input = match effect {
            Effect::Authenticate { conn, .. } => {
                let client = if conn == self.canary { "canary" } else { "other" };
                Input::Authenticated { conn, result: Ok(admitted(client)) }
            }
            Effect::ReadRetained { conn, broker, filter, after, most } => {
                let page = self.retained.page(broker, &filter, after, self.rig.view.wall, most);
                out.extend(self.rig.step(Input::Retained { conn, filter: &filter, page }));
                return;
            }
            Effect::CountSubscribers { conn, filters, .. } => {
                Input::Counted { conn, elsewhere: Some(vec![0; filters.len()]) }
            }
            Effect::Send { to, batch } => Input::Accepted { from: to, through: batch.seq },
            Effect::Close { conn } => {
                self.write_all(Some(conn));
                Input::Closed { conn }
            }
            _ => return,
        };
        out.extend(self.rig.step(input));
    }

    /// Takes the bytes for all sockets except the canary's. `closing` is a connection that is being closed.
    fn write_all(&mut self, closing: Option<ConnKey>) {
        let mut dirty = Vec::new();
        self.rig.core.take_dirty(&mut dirty);
        dirty.extend(closing);
        dirty.retain(|conn| *conn != self.canary);
        for conn in dirty {
            while let Some(bytes) = self.rig.core.outbound(conn).map(|out| out.take()).filter(|bytes| !bytes.is_empty())
            {
                self.sent(&bytes);
                self.rig.core.drained(self.rig.now, conn);
            }
        }
    }

    /// Checks that these are whole packets.
    fn sent(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let Ok(Some(frame)) = split(bytes, usize::MAX) else {
                self.fault = Some(format!("sent to a client: {bytes:02x?}"));
                return;
            };
            self.others_got += usize::from(frame.is_publish());
            bytes = &bytes[frame.total..];
        }
    }

    /// The packets that were sent to the canary since the last call.
    fn heard(&mut self) -> Result<Vec<Packet>, String> {
        let mut all = Vec::new();
        loop {
            ensure(!self.rig.core.closing(self.canary), || "the canary is gone".to_owned())?;
            let packets = self.rig.sent_in_full(self.canary, Version::V5);
            if packets.is_empty() {
                return Ok(all);
            }
            all.extend(packets);
            self.rig.core.drained(self.rig.now, self.canary);
        }
    }

    /// The canary publishes a message, which must arrive at the canary.
    ///
    /// # Errors
    /// It does not arrive, or the canary gets something that is not MQTT.
    pub fn sings(&mut self) -> Result<(), String> {
        self.heard()?;
        self.songs += 1;
        let song = format!("song {}", self.songs);
        let publish = Publish { topic: CANARY.into(), payload: song.clone().into(), ..Publish::default() };
        ensure(self.rig.core.wants_read(self.canary), || "the canary is not read from".to_owned())?;
        self.read(self.canary, &bytes_of(&Packet::Publish(Box::new(publish)), Version::V5))?;
        let heard = self.heard()?;
        let own = |packet: &Packet| matches!(packet, Packet::Publish(p) if p.payload == song.as_bytes());
        ensure(heard.iter().any(own), || {
            format!("the canary did not hear {song:?} but {heard:?}, others {}", self.others_got())
        })
    }

    /// Closes a connection. Only the canary's may be left.
    ///
    /// # Errors
    /// Other connections are left.
    pub fn close(&mut self, conn: ConnKey) -> Result<(), String> {
        self.step(Input::Closed { conn })?;
        let left = self.rig.core.connections();
        ensure(left == 1, || format!("{left} connections where only the canary's is open"))
    }
}

fn admitted(client: &str) -> Admitted {
    // A limit above the number of connections, so that subscribers are counted but none is refused.
    let settings = Settings { subscribers_per_filter: 1000, ..Settings::default() };
    Admitted::new(BROKER, client.into(), Principal::Token("k".into()), Arc::new(settings))
}
