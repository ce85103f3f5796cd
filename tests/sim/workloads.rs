//! What clients and administrators do in a random run. Each workload tests a few promises.

mod admin;
mod connections;
mod messages;
mod retained;

use std::cell::Cell;
use std::ops::Deref;
use std::rc::Rc;
use std::time::Duration;

use rookery_broker::mqtt::codec::{QoS, Version};
use rookery_check::history::{Conn, Message, Node};

use crate::client::{Connection, Terms};
use crate::operator::SETTLES;
use crate::time::ms;
use crate::world::World;

/// How long a client waits for an answer. A node gives up sooner.
const PATIENCE: Duration = ms(13_000);

pub struct Workload {
    pub name: &'static str,
    /// Its client IDs are each of these prefixes with each number below its count.
    clients: &'static [(&'static str, usize)],
    start: fn(&Stage, Vec<String>),
}

pub const WORKLOADS: [Workload; 9] = [
    Workload { name: "stream", clients: &[("stream", 4)], start: messages::stream },
    Workload { name: "queue", clients: &[("queue", 5)], start: messages::queue },
    Workload { name: "shared", clients: &[("shared", 4)], start: messages::shared },
    Workload { name: "takeover", clients: &[("takeover", 2)], start: connections::takeover },
    Workload { name: "will", clients: &[("will", 4)], start: connections::wills },
    Workload { name: "events", clients: &[("events-watcher", 2), ("events-device", 3)], start: connections::events },
    Workload { name: "retained", clients: &[("retained", 4)], start: retained::retained },
    Workload { name: "register", clients: &[], start: admin::register },
    Workload { name: "revoke", clients: &[("revoke", 6)], start: admin::revoke },
];

/// Only runs with moves have a named queue.
const NAMED: Workload = Workload { name: "named", clients: &[("named", 3)], start: messages::named };

/// Every run has these clients, which try to be served.
const PROBES: Workload = Workload { name: "probe", clients: &[("probe", 2)], start: connections::probes };

impl Workload {
    /// The workloads with these names, and the probes.
    pub fn named(names: &[&str]) -> Vec<Self> {
        WORKLOADS.into_iter().chain([NAMED]).filter(|it| names.contains(&it.name)).chain([PROBES]).collect()
    }

    pub fn clients(&self) -> Vec<String> {
        self.clients
            .iter()
            .flat_map(|(prefix, count)| (0..*count).map(move |number| format!("{prefix}-{number}")))
            .collect()
    }

    pub fn start(&self, stage: &Stage) {
        (self.start)(stage, self.clients());
    }
}

/// The world, as workloads see it.
#[derive(Clone)]
pub struct Stage {
    world: World,
    /// Clients go on with new work. Afterwards, subscribers stay connected.
    pub is_loading: Rc<Cell<bool>>,
    /// The tasks that must end before the history is judged.
    pub busy: Rc<Cell<usize>>,
}

impl Deref for Stage {
    type Target = World;

    fn deref(&self) -> &World {
        &self.world
    }
}

impl Stage {
    pub fn new(world: &World) -> Self {
        Self { world: world.clone(), is_loading: Rc::new(Cell::new(true)), busy: Rc::default() }
    }

    /// After the faults: ends the load, and waits for the last messages.
    pub fn finish(&self) -> Result<(), String> {
        let world = &self.world;
        let successes = |world: &World| world.history.borrow().iter().filter(|entry| entry.event.is_success()).count();
        let before = successes(world);
        world.run_while(SETTLES, |world| successes(world) < before + 10);
        self.is_loading.set(false);
        world.run_while(SETTLES, |_| self.busy.get() > 0).then_some(()).ok_or("some clients are never served")?;
        world.settle()?;
        world.run(ms(500));
        for _ in (0..15).take_while(|_| world.outstanding() > 0) {
            world.run(ms(1000));
        }
        Ok(())
    }

    fn loads(&self) -> bool {
        self.is_loading.get()
    }

    /// Starts a task that ends after the load has.
    fn act(&self, task: impl AsyncFnOnce(&Stage) + 'static) {
        let stage = self.clone();
        self.busy.set(self.busy.get() + 1);
        self.tasks.spawn(async move {
            task(&stage).await;
            stage.busy.set(stage.busy.get() - 1);
        });
    }

    /// MQTT 3.1.1 for one client in four.
    fn any_version(&self, terms: Terms) -> Terms {
        Terms { version: if self.rng().percent(25) { Version::V311 } else { Version::V5 }, ..terms }
    }

    /// Connects at one node.
    async fn try_connect(&self, client: &str, node: Node, terms: Terms) -> Option<Conn> {
        let conn = self.connect(client, node, terms);
        let patience = if self.rng().percent(5) { self.rng().millis(1, 300) } else { PATIENCE };
        self.expect(conn, patience, Connection::is_up).await
    }

    /// Waits for an answer, and hangs up if it does not come.
    async fn expect(&self, conn: Conn, patience: Duration, done: impl Fn(&Connection) -> bool) -> Option<Conn> {
        if self.wait_on(conn, patience, done).await {
            return Some(conn);
        }
        self.hang_up(conn);
        None
    }

    /// Connects at any node, and tries until it is admitted.
    async fn connected(&self, client: &str, terms: Terms) -> Conn {
        loop {
            if let Some(conn) = self.try_connect(client, self.some_member(), terms).await {
                return conn;
            }
            self.pause(100, 600).await;
        }
    }

    async fn subscribed(&self, conn: Conn, filter: &str, qos: QoS) -> Option<Conn> {
        self.subscribe(conn, filter, qos);
        self.expect(conn, PATIENCE, |it| it.subacks.contains_key(filter)).await?;
        self.expect(conn, ms(0), |it| !it.subacks[filter].is_error()).await
    }

    async fn acknowledged(&self, conn: Conn, message: Message) -> Option<Conn> {
        self.expect(conn, PATIENCE, |_| self.answer(message).is_some()).await
    }

    /// Stays connected for a random time between so many milliseconds. Returns whether the connection has lasted.
    async fn stay(&self, conn: Conn, least: u64, most: u64) -> bool {
        let time = self.rng().millis(least, most);
        !self.wait_on(conn, time, |it| !it.is_up()).await
    }

    /// Ends a connection, with or without a DISCONNECT.
    async fn leave(&self, conn: Conn) {
        if self.rng().percent(50) {
            self.disconnect(conn);
            self.wait_on(conn, ms(2000), |it| !it.is_up()).await;
        }
        self.hang_up(conn);
    }

    /// A subscriber that stays at a node for up to `stays` milliseconds, and is then away for a while. After the load,
    /// it stays. One with a session may repeat its SUBSCRIBE before it leaves, which must do no harm if it fails.
    fn subscriber(&self, client: String, terms: Terms, filter: &'static str, qos: QoS, stays: u64) {
        let stage = self.clone();
        self.tasks.spawn(async move {
            let mut has_subscribed = false;
            loop {
                let conn = stage.connected(&client, terms).await;
                if !has_subscribed || !stage.conn(conn).session_present {
                    has_subscribed = stage.subscribed(conn, filter, qos).await.is_some();
                }
                while stage.stay(conn, stays / 10, stays).await && !stage.loads() {}
                if terms.expiry > 0 && stage.conn(conn).is_up() && stage.rng().percent(40) {
                    stage.subscribed(conn, filter, qos).await;
                }
                if terms.expiry > 0 && stage.rng().percent(20) {
                    stage.vanish(conn);
                    continue;
                }
                stage.leave(conn).await;
                let away = if stage.loads() && stage.rng().percent(50) { stays.min(6000) / 2 } else { 50 };
                stage.pause(1, away).await;
            }
        });
    }

    /// A publisher that sends bursts without waiting for answers, and changes its node now and then.
    fn publisher(&self, client: String, terms: Terms, publish: impl Fn(&Stage, Conn) + 'static) {
        self.act(async move |stage| {
            while stage.loads() {
                let conn = stage.connected(&client, terms).await;
                while stage.loads() && stage.conn(conn).is_up() && !stage.rng().percent(6) {
                    let (burst, waiting) =
                        (stage.rng().range(1, 3), stage.conn(conn).session.borrow().unfinished.len());
                    (0..burst).filter(|_| waiting < 20).for_each(|_| publish(stage, conn));
                    let most = if stage.rng().percent(30) { 5 } else { 700 };
                    stage.pause(0, most).await;
                }
                stage.leave(conn).await;
            }
        });
    }
}
