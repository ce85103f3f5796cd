//! Publishers and subscribers that most workloads use.

use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use rookery_check::history::Message;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::stage::Broker;
use super::{Env, Phase, Stage};
use crate::mqtt::{Client, Options};
use crate::recorder::now;

/// The most unacknowledged messages of a publisher.
const WINDOW: usize = 32;
/// A client's pause after a failed attempt to connect. Further ones double it, up to the longest.
const FIRST_PAUSE_MS: u64 = 100;
const LONGEST_PAUSE_MS: u64 = 3200;
/// The Message Expiry Intervals of a publisher whose messages expire, seconds. One ends while many messages still wait. The
/// other outlasts a short run, so its messages must arrive.
const EXPIRIES: [Option<u32>; 8] = [Some(2), Some(240), None, None, None, None, None, None];

pub fn clean() -> Options {
    Options::default()
}

pub fn persistent() -> Options {
    Options { persistent: true, ..Options::default() }
}

pub fn unrecorded() -> Options {
    Options { recorded: false, ..Options::default() }
}

/// Connects at the node in this place of the list, or else at any other.
pub async fn connect(env: &Env, client: &mut Client, place: Option<usize>) {
    let (mut host, mut pause) = (place.map_or_else(|| env.any_host(), |place| env.hosts.at(place)), FIRST_PAUSE_MS);
    loop {
        // A fleet must not start all its handshakes at once. Few clients never wait for it.
        let is_fleet = client.options.ping_after > clean().ping_after;
        let turn = if is_fleet { env.connecting.acquire().await.ok() } else { None };
        if client.connect(&host).await.is_ok() {
            return;
        }
        drop(turn);
        sleep(env.dice.millis(pause / 2..pause)).await;
        (host, pause) = (env.any_host(), (pause * 2).min(if is_fleet { LONGEST_PAUSE_MS } else { 4 * FIRST_PAUSE_MS }));
    }
}

/// Leaves messages unacknowledged for a moment, and then unsubscribes.
pub async fn shut_down(env: &Env, client: &mut Client) {
    client.ignore_messages();
    client.serve_for(env.dice.millis(200..1000)).await;
    let _ = client.unsubscribe().await;
}

/// When a subscriber is connected during the load. Times are milliseconds.
#[derive(Clone)]
pub enum Presence {
    Always,
    Never,
    /// It comes and goes, each time at any node. With a session, it may repeat its SUBSCRIBE before it leaves.
    Roams {
        stays: Range<u64>,
        away: Range<u64>,
    },
}

/// Counts a subscriber as missing while it lives.
pub struct Missing<'a>(&'a Env);

impl<'a> Missing<'a> {
    pub fn new(env: &'a Env) -> Self {
        env.missing.set(env.missing.get() + 1);
        Self(env)
    }
}

impl Drop for Missing<'_> {
    fn drop(&mut self) {
        self.0.missing.set(self.0.missing.get() - 1);
    }
}

impl Stage {
    /// Starts subscribers, spread evenly over the nodes. All are connected at the end.
    pub fn subscribers(&mut self, clients: Vec<Client>, presence: impl Fn(usize) -> Presence) {
        for (place, client) in clients.into_iter().enumerate() {
            let presence = presence(place);
            self.listen(async move |env| subscribe(env, client, place, presence).await);
        }
    }

    /// With `--one-broker`, a session gets the workload's messages too, so that one publish goes into several kinds of queue.
    pub async fn audit(&mut self, broker: &Broker) -> Result<()> {
        if self.env.has_one_broker {
            let filter = format!("{}/#", broker.name);
            let auditors = broker.clients("auditor", 1, |_| persistent().subscribed(&filter, 1)).await?;
            self.subscribers(auditors, |_| Presence::Roams { stays: 1000..6000, away: 0..2000 });
        }
        Ok(())
    }

    /// Starts publishers, spread evenly over the nodes.
    pub fn publishers(&mut self, clients: Vec<Client>, plan: impl Fn(usize) -> Publishing) {
        for (place, client) in clients.into_iter().enumerate() {
            let plan = plan(place);
            self.act(async move |env| publish(env, client, place, plan).await);
        }
    }
}

pub async fn subscribe(env: &Env, mut client: Client, place: usize, presence: Presence) {
    let come = async |client: &mut Client, place| {
        let _missing = Missing::new(env);
        connect(env, client, place).await;
    };
    come(&mut client, Some(place)).await;
    while !env.has_reached(Phase::Drain) {
        let away = match presence.clone() {
            Presence::Always => {
                tokio::select! {
                    () = client.serve() => Duration::ZERO,
                    () = env.reach(Phase::Drain) => break,
                }
            }
            Presence::Never => {
                client.disconnect().await;
                Duration::from_secs(u32::MAX.into())
            }
            Presence::Roams { stays, away } => {
                client.serve_during(env.reach(Phase::Load)).await;
                client.serve_for(env.dice.millis(stays)).await;
                if let Some((filter, qos)) = client.options.filter.clone()
                    && client.options.persistent
                    && env.dice.one_in(3)
                {
                    // If this fails, the earlier subscription must go on.
                    let _ = client.subscribe(&filter, qos).await;
                }
                if env.has_reached(Phase::Drain) {
                    break;
                }
                if client.options.unsubscribes && env.is_loading() && env.dice.one_in(3) {
                    shut_down(env, &mut client).await;
                }
                if env.dice.one_in(2) {
                    client.disconnect().await
                } else {
                    client.hang_up()
                }
                env.dice.millis(away)
            }
        };
        let _ = timeout(away, env.reach(Phase::Drain)).await;
        come(&mut client, None).await;
    }
    // Its connection may be to a machine that has lost it.
    client.ping();
    loop {
        client.serve().await;
        come(&mut client, None).await;
    }
}

type Topic = dyn Fn(&Env, Message) -> String;

/// What a publisher sends.
pub struct Publishing {
    /// The topic of a message.
    pub topic: Box<Topic>,
    pub qos: u8,
    pub retain: bool,
    /// Whether some messages have a Message Expiry Interval.
    pub expires: bool,
    /// The time between two bursts, and the messages of each.
    pub pace: Duration,
    pub burst: usize,
    /// For how many milliseconds it stays at a node. It then hangs up, whatever is in flight.
    pub stays: Range<u64>,
    /// It returns to its node, even if it has to wait for it.
    pub is_loyal: bool,
}

impl Publishing {
    /// QoS 1 from a publisher that moves only if it has to.
    pub fn new(pace: Duration, topic: impl Fn(&Env, Message) -> String + 'static) -> Self {
        let forever = u64::from(u32::MAX);
        Self {
            topic: Box::new(topic),
            qos: 1,
            retain: false,
            expires: false,
            pace,
            burst: 1,
            stays: forever..forever + 1,
            is_loyal: false,
        }
    }

    pub fn expiring(self) -> Self {
        Self { expires: true, ..self }
    }
}

async fn publish(env: &Env, mut client: Client, place: usize, plan: Publishing) {
    let mut first = Some(place);
    let mut pace = interval(plan.pace);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Only a session can finish the handshakes of an earlier connection.
    while env.is_loading() || (client.options.persistent && client.in_flight() > 0) {
        if !plan.is_loyal {
            connect(env, &mut client, first.take()).await;
        } else if client.connect(&env.hosts.at(place)).await.is_err() {
            sleep(Duration::from_millis(FIRST_PAUSE_MS)).await;
        }
        let leave = now() + env.dice.millis(plan.stays.clone());
        while client.node().is_some() {
            let has_room = client.in_flight() + plan.burst <= WINDOW;
            tokio::select! {
                _ = client.next() => {}
                _ = pace.tick() => {
                    if !env.is_loading() && client.in_flight() == 0 {
                        client.disconnect().await;
                    } else if env.is_loading() && now() > leave {
                        client.hang_up();
                    } else if env.is_loading() && has_room {
                        for _ in 0..plan.burst {
                            let expiry = if plan.expires { env.dice.choose(&EXPIRIES) } else { None };
                            client.publish_expiring(|id| (plan.topic)(env, id), plan.qos, plan.retain, expiry);
                        }
                    }
                }
            }
        }
    }
}
