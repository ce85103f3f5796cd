//! Writes histories by hand.

use crate::history::{Conn, Effect, End, Entry, Event, Message, Node, Reply, Request, SECOND, Setup, Time};
use crate::{Promise, check};

/// A history of a cluster of five nodes. Each entry takes a millisecond.
#[derive(Clone)]
pub struct Script {
    pub entries: Vec<Entry>,
    now: Time,
    number: u64,
}

impl Script {
    pub fn new() -> Self {
        let mut script = Self { entries: Vec::new(), now: 0, number: 0 };
        script.add(Event::Begin(Box::new(Setup { memory_mib: 100, ..Setup::default() })));
        script.add(Event::Members { nodes: vec![1, 2, 3, 4, 5] });
        script
    }

    pub fn add(&mut self, event: Event) -> &mut Self {
        self.now += 1000;
        self.entries.push(Entry { at: self.now, event });
        self
    }

    /// A copy with more entries.
    pub fn and(&self, more: impl FnOnce(&mut Self)) -> Self {
        let mut copy = self.clone();
        more(&mut copy);
        copy
    }

    pub fn wait(&mut self, seconds: u64) -> &mut Self {
        self.now += seconds * SECOND;
        self
    }

    pub fn number(&mut self) -> u64 {
        self.number += 1;
        self.number
    }

    fn open(&mut self, client: &str, node: Node, persistent: bool, code: u8, session_present: bool) -> Conn {
        let conn = self.number();
        let (client, keep_alive) = (client.to_owned(), conn as u16);
        self.add(Event::Connect { conn, client, node, clean: !persistent, persistent, keep_alive });
        self.add(Event::Connack { conn, code, session_present });
        conn
    }

    pub fn connect(&mut self, client: &str, node: Node) -> Conn {
        self.open(client, node, false, 0, false)
    }

    pub fn refuse(&mut self, client: &str, node: Node) {
        self.open(client, node, false, 0x87, false);
    }

    pub fn resume(&mut self, client: &str, session_present: bool) -> Conn {
        self.open(client, 1, true, 0, session_present)
    }

    pub fn subscribe(&mut self, conn: Conn, filter: &str) -> &mut Self {
        self.add(Event::Suback { conn, filter: filter.to_owned(), code: 2 })
    }

    pub fn send(&mut self, conn: Conn, topic: &str, qos: u8, retain: bool) -> Message {
        let message = self.number();
        self.add(Event::Publish { conn, message, topic: topic.to_owned(), qos, retain });
        message
    }

    /// Sends a message, which is acknowledged.
    pub fn publish(&mut self, conn: Conn, topic: &str, qos: u8, retain: bool) -> Message {
        let message = self.send(conn, topic, qos, retain);
        self.add(Event::Puback { conn, message, code: 0 });
        message
    }

    pub fn receive(&mut self, conn: Conn, message: Message, topic: &str, qos: u8) -> &mut Self {
        let topic = topic.to_owned();
        self.add(Event::Receive { conn, message, topic, qos, dup: false, retained: false, hooked: false })
    }

    pub fn close(&mut self, conn: Conn) -> &mut Self {
        self.add(Event::Closed { conn, end: End::Closed })
    }

    pub fn call(&mut self, node: Node, request: Request, reply: Reply) -> u64 {
        let call = self.number();
        self.add(Event::Call { call, node, request }).add(Event::Answer { call, reply });
        call
    }

    pub fn fault(&mut self, kind: &str, nodes: &[Node], effect: Effect) -> u64 {
        let (fault, detail) = (self.number(), String::new());
        self.add(Event::Fault { fault, kind: kind.to_owned(), nodes: nodes.to_vec(), effect, detail });
        fault
    }

    /// One probe in each of so many seconds.
    pub fn probe(&mut self, node: Node, seconds: u64, served: bool) -> &mut Self {
        for _ in 0..seconds {
            let failure = (!served).then(|| "0x88".to_owned());
            self.add(Event::Probe { client: "probe".to_owned(), node, began: self.now, failure }).wait(1);
        }
        self
    }

    /// The kinds of violations of `promise` if the run ends here.
    pub fn found(&self, promise: Promise) -> Vec<&'static str> {
        let whole = self.and(|script| _ = script.add(Event::Drained));
        let finding = check(&whole.entries).into_iter().find(|finding| finding.promise == promise).unwrap();
        finding.violations.iter().map(|violation| violation.kind).collect()
    }
}
