//! Workloads for the beginning and the end of connections: P3, P10, P13, P14 and availability.

use rookery_broker::mqtt::codec::QoS::AtLeastOnce;
use rookery_check::history::{Conn, Event, Node};

use super::{PATIENCE, Stage};
use crate::client::{Connection, Terms};
use crate::time::ms;

impl Stage {
    /// Publishes now and then, up to `times`. Each PUBACK shows that the node has served the connection.
    pub(super) async fn be_served(&self, conn: Conn, times: u64) {
        for _ in 0..times {
            let message = self.publish(conn, "nobody", AtLeastOnce);
            if self.acknowledged(conn, message).await.is_none() || !self.stay(conn, 20, 500).await || !self.loads() {
                return;
            }
        }
    }

    /// Connects, publishes to `topic`, stays for a while and leaves, again and again.
    fn come_and_go(&self, client: String, terms: Terms, topic: &'static str) {
        self.act(async move |stage| {
            // The checker of events tells the connections of a client apart by their keep-alives.
            for keep_alive in (terms.keep_alive..).take_while(|_| stage.loads()) {
                if let Some(conn) = stage.try_connect(&client, stage.some_member(), Terms { keep_alive, ..terms }).await
                {
                    stage.acknowledged(conn, stage.publish(conn, topic, AtLeastOnce)).await;
                    stage.stay(conn, 0, 4000).await;
                    stage.leave(conn).await;
                }
                let away = stage.rng().pick(&[20, 1500]);
                stage.pause(away / 4, away).await;
            }
        });
    }
}

/// Three programs use each client ID.
pub fn takeover(stage: &Stage, clients: Vec<String>) {
    for client in clients.into_iter().flat_map(|client| [client.clone(), client.clone(), client]) {
        let terms = stage.any_version(Terms::CLEAN);
        stage.act(async move |stage| {
            while stage.loads() {
                let conn = stage.connected(&client, terms).await;
                let times = stage.rng().pick(&[1, 100, 100]);
                stage.be_served(conn, times).await;
                stage.leave(conn).await;
                stage.pause(0, if times == 1 { 100 } else { 6000 }).await;
            }
        });
    }
}

pub fn wills(stage: &Stage, mut clients: Vec<String>) {
    // The wills are retained, so the subscriber gets the missed ones when it subscribes again.
    stage.subscriber(clients.remove(0), Terms::CLEAN, "will/#", AtLeastOnce, 60_000);
    for client in clients {
        stage.come_and_go(client, stage.any_version(Terms { will: Some(0), ..Terms::CLEAN }), "will/hello");
    }
}

pub fn events(stage: &Stage, clients: Vec<String>) {
    let terms = |place: usize| if place.is_multiple_of(2) { Terms::CLEAN } else { Terms::KEEP };
    let mut clients: Vec<_> = clients.into_iter().enumerate().collect();
    let (devices, keeper) = (clients.split_off(2), clients[1].1.clone());
    for (place, watcher) in clients {
        stage.subscriber(watcher, terms(place), "$events/#", AtLeastOnce, 60_000);
    }
    // No event is due before the watcher with a session has subscribed.
    stage.act(async move |stage| {
        let has_subscribed = |conn: Conn| stage.conn(conn).subacks.values().any(|reason| !reason.is_error());
        while stage.loads() && !stage.connections_of(&keeper).into_iter().any(has_subscribed) {
            stage.pause(50, 50).await;
        }
        devices.into_iter().for_each(|(place, device)| stage.come_and_go(device, terms(place), "nobody"));
    });
}

/// Each probe stays at a node until it is served there, or the node leaves the cluster.
pub fn probes(stage: &Stage, clients: Vec<String>) {
    for client in clients {
        stage.act(async move |stage| {
            let mut node = stage.some_member();
            while stage.loads() {
                let began = stage.now().as_micros() as u64;
                let failure = probe(stage, &client, node).await.err().map(str::to_owned);
                stage.record(Event::Probe { client: client.clone(), node, began, failure: failure.clone() });
                if failure.is_none() || !stage.members().contains(&node) {
                    node = stage.some_member();
                }
                let most = if failure.is_some() { 700 } else { 3000 };
                stage.pause(most / 3, most).await;
            }
        });
    }
    stage.act(async |stage| {
        let mut ready = Vec::new();
        while stage.loads() || !ready.is_empty() {
            let is_ready = |node: &Node| stage.loads() && !stage.machine(*node).is_paused() && stage.is_ready(*node);
            let now: Vec<Node> = stage.members().into_iter().filter(is_ready).collect();
            for node in stage.others(&[]).into_iter().filter(|node| now.contains(node) != ready.contains(node)) {
                stage.record(Event::Ready { node, ready: now.contains(&node), said: String::new() });
            }
            ready = now;
            stage.tasks.sleep(ms(500)).await;
        }
    });
}

async fn probe(stage: &Stage, client: &str, node: Node) -> Result<(), &'static str> {
    let (conn, topic) = (stage.connect(client, node, Terms::CLEAN), format!("probe/{client}"));
    stage.expect(conn, PATIENCE, Connection::is_up).await.ok_or("not admitted")?;
    stage.subscribed(conn, &topic, AtLeastOnce).await.ok_or("not subscribed")?;
    let message = stage.publish(conn, &topic, AtLeastOnce);
    stage.expect(conn, PATIENCE, |it| it.got.contains(&message)).await.ok_or("not delivered")?;
    stage.leave(conn).await;
    Ok(())
}
