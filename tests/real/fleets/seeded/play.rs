//! Plays the clients and the outage of a setup, and records what the clients see.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use rookery_broker::mqtt::codec::{Publish, QoS, Will};
use rookery_edge::client::{ClientError, Options};
use tokio::process::Child;
use tokio::time::timeout;

use super::generate::ALL_TOPICS;
use super::member::{Member, options, text};
use super::probes::{Probe, Prober, full_listener};
use super::servers::{Ports, Relay, mosquitto, write_files};
use super::setup::*;
use super::{Outcome, files};
use crate::dev::{Cluster, DEADLINE};
use crate::fleets::will;

const STATE_TOPICS: [&str; 2] = ["$SYS/broker/connection/#", "$state/#"];

/// The broker under test.
#[derive(Clone, Copy)]
pub enum Site<'a> {
    Mosquitto,
    Rookery { cluster: &'a Cluster, broker: &'a str },
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Arrival {
    pub topic: String,
    pub qos: u8,
}

#[derive(Default)]
pub struct Record {
    /// The answers to subscriptions and publishes.
    pub answers: BTreeMap<String, String>,
    pub probes: BTreeMap<Probe, String>,
    /// By the indexes of the message and its receiver.
    pub arrivals: BTreeMap<(usize, usize), Vec<Arrival>>,
    /// The payload of each retained message that a client gets in the end, by the client's index and the topic.
    pub retained: BTreeMap<(usize, String), String>,
}

struct Play<'a> {
    setup: &'a Setup,
    site: Site<'a>,
    ports: &'a Ports,
    folder: PathBuf,
    /// The servers, and then the site if it is a mosquitto.
    processes: Vec<Child>,
    relays: [Relay; 2],
    /// The connected ones of the setup's clients, by index.
    members: BTreeMap<usize, Member>,
    /// Makes the names of markers unique.
    step: u32,
    /// For the error when the time is up.
    doing: String,
    record: Record,
    /// The arrivals that `record` had when the outage began.
    before_outage: BTreeMap<(usize, usize), Vec<Arrival>>,
}

pub async fn play(setup: &Setup, site: Site<'_>, ports: &Ports, folder: PathBuf) -> Outcome<Record> {
    let mut play = Play {
        setup,
        site,
        ports,
        folder,
        processes: Vec::new(),
        relays: <_>::default(),
        members: BTreeMap::new(),
        step: 0,
        doing: String::new(),
        record: Record::default(),
        before_outage: BTreeMap::new(),
    };
    let result = timeout(DEADLINE, play.run()).await.unwrap_or_else(|_| Err("the time is up".to_owned()));
    for relay in &mut play.relays {
        relay.close().await;
    }
    for process in &mut play.processes {
        process.kill().await.map_err(text)?;
    }
    result.map_err(|why| format!("{}: {why}", play.doing))?;
    Ok(play.record)
}

/// The indexes of the observers at which a bridge's messages begin and end.
fn observers(bridge: usize, way: Way) -> [usize; 2] {
    if way == Way::Out { [0, bridge + 1] } else { [bridge + 1, 0] }
}

impl Play<'_> {
    async fn run(&mut self) -> Outcome<()> {
        self.start().await?;
        self.begin("filling the listener");
        self.record.probes.extend(full_listener(self.setup, self.ports.site).await?);
        self.join_devices().await?;
        self.publish(Round::Connected).await?;
        self.settle_bridges().await?;
        self.go_through_outage().await?;
        self.publish(Round::Recovered).await?;
        self.settle_bridges().await?;
        self.read_retained().await?;
        self.begin("probing the limits");
        self.record.probes.extend(Prober::new(self.setup, self.ports.site).run().await?);
        Ok(())
    }

    /// Begins a step, and returns its unique name.
    fn begin(&mut self, what: &str) -> String {
        self.step += 1;
        self.doing = format!("step {}, {what}", self.step);
        self.doing.clone()
    }

    fn member(&mut self, client: usize) -> &mut Member {
        self.members.get_mut(&client).expect("it is connected")
    }

    /// The connected clients.
    fn at(&self, place: Place) -> Vec<usize> {
        self.members.keys().copied().filter(|client| self.setup.clients[*client].place == place).collect()
    }

    fn max_qos(&self, client: usize) -> QoS {
        if self.setup.clients[client].place == Place::Site { self.setup.limits.max_qos } else { QoS::ExactlyOnce }
    }

    async fn start(&mut self) -> Outcome<()> {
        let setup = self.setup;
        self.begin("starting");
        for bridge in 0..setup.bridges.len() {
            let server = self.start_server(bridge).await;
            self.processes.push(server);
            self.join(bridge + 1).await?;
            self.relays[bridge].open(self.ports.relays[bridge], self.ports.servers[bridge]).await;
        }
        self.publish(Round::Early).await?;
        let mut kept = Vec::new();
        for bridge in 0..setup.bridges.len() {
            kept.extend(self.retain_marker(bridge, Way::In).await?);
        }
        let files = files::of_site(setup, self.ports);
        let folder = self.folder.join("site");
        match self.site {
            Site::Mosquitto => self.processes.push(mosquitto(&folder, &files).await),
            Site::Rookery { cluster, broker } => {
                write_files(&folder, &files);
                let conf = folder.join(files::CONF).display().to_string();
                let words = ["import", "mosquitto", &conf, "--anonymous", "--broker", broker, "--namespace", "demo"];
                cluster.cli(1, &words).await.map_err(text)?;
            }
        }
        self.join(0).await?;
        for bridge in 0..setup.bridges.len() {
            self.wait_until_connected(bridge).await?;
        }
        self.wait_for_copies(kept).await
    }

    async fn start_server(&self, bridge: usize) -> Child {
        let at = self.ports.servers[bridge];
        mosquitto(&self.folder.join(format!("server-{bridge}")), &files::of_server(at.port())).await
    }

    fn options(&self, client: usize) -> Options {
        let Device { place, id, user, version, is_persistent, .. } = &self.setup.clients[client];
        let at = match place {
            Place::Site => self.ports.site,
            Place::Server(bridge) => self.ports.servers[*bridge],
        };
        let session_expiry = is_persistent.then_some(600);
        Options { clean_start: !is_persistent, session_expiry, ..options(at, id, *user, *version) }
    }

    async fn connect(&mut self, client: usize) -> Outcome<()> {
        let member = Member::connect(&self.options(client)).await.map_err(|why| format!("client {client}: {why}"))?;
        self.members.insert(client, member);
        Ok(())
    }

    async fn join(&mut self, client: usize) -> Outcome<()> {
        self.connect(client).await?;
        self.member(client).subscribe("$mark/#", QoS::ExactlyOnce).await?;
        self.subscribe(client).await
    }

    async fn subscribe(&mut self, client: usize) -> Outcome<()> {
        for (filter, qos) in &self.setup.clients[client].filters {
            let answer = self.member(client).subscribe(filter, *qos).await?;
            self.record.answers.insert(format!("client {client} subscribes to {filter} with {qos:?}"), answer);
        }
        Ok(())
    }

    /// The last device takes over a connection that has a will.
    async fn join_devices(&mut self) -> Outcome<()> {
        let setup = self.setup;
        self.begin("connecting the devices");
        let (number, message) =
            setup.messages.iter().enumerate().find(|(_, it)| it.round == Round::Will).expect("a will");
        for client in setup.bridges.len() + 1..message.from {
            self.join(client).await?;
        }
        let will = Will { qos: message.qos, payload: number.to_string().into(), ..will(&message.topic) };
        let first = Options { will: Some(will), clean_start: true, session_expiry: None, ..self.options(message.from) };
        let _taken_over = Member::connect(&first).await.map_err(text)?;
        self.connect(message.from).await?;
        self.member(message.from).subscribe("$mark/#", QoS::ExactlyOnce).await?;
        self.settle(Round::Will).await?;
        self.settle_bridges().await?;
        self.subscribe(message.from).await
    }

    /// Returns when each broker has delivered these messages to its own clients.
    async fn publish(&mut self, round: Round) -> Outcome<()> {
        let setup = self.setup;
        self.begin(&format!("publishing in the round {round:?}"));
        for (number, message) in setup.messages.iter().enumerate().filter(|(_, it)| it.round == round) {
            let payload = if message.deletes { String::new() } else { number.to_string() };
            let client = &mut self.member(message.from).client;
            let answer = match client.publish(&message.topic, payload, message.qos, message.retain).await {
                Ok(_) => "accepted".to_owned(),
                Err(ClientError::Failed { reason, .. }) => reason.to_string(),
                Err(why) => return Err(format!("{message:?}: {why}")),
            };
            self.record.answers.insert(format!("message {number}, {message:?}"), answer);
        }
        self.settle(round).await
    }

    /// Follows the messages of a round with markers of the same publishers and QoS, and waits for these.
    async fn settle(&mut self, round: Round) -> Outcome<()> {
        let messages = self.setup.messages.iter().filter(|it| it.round == round);
        for (client, qos) in BTreeSet::from_iter(messages.map(|it| (it.from, it.qos))) {
            let step = self.begin(&format!("marker of client {client} with {qos:?}"));
            self.member(client).mark("$mark/here", &step, qos, false).await?;
            self.wait_at(self.setup.clients[client].place, &[step]).await?;
        }
        Ok(())
    }

    async fn wait_at(&mut self, place: Place, markers: &[String]) -> Outcome<()> {
        for client in self.at(place) {
            self.member(client).wait_for(markers).await?;
        }
        Ok(())
    }

    /// Returns when the bridges have delivered everything, also from one server to the other, and back to its origin.
    async fn settle_bridges(&mut self) -> Outcome<()> {
        let setup = self.setup;
        for way in [Way::Out, Way::In, Way::Out, Way::In].into_iter().take(2 * setup.bridges.len()) {
            for bridge in (0..setup.bridges.len()).filter(|at| setup.bridges[*at].ways().contains(&way)) {
                let step = self.begin(&format!("markers {way:?} over bridge {bridge}"));
                let [from, to] = observers(bridge, way);
                let max_qos = self.max_qos(from);
                let markers = self.member(from).mark_all(&marker_topic(bridge, way), &step, max_qos).await?;
                self.wait_at(setup.clients[to].place, &markers).await?;
            }
        }
        Ok(())
    }

    async fn wait_until_connected(&mut self, bridge: usize) -> Outcome<()> {
        for way in self.setup.bridges[bridge].ways() {
            let step = self.begin(&format!("connecting bridge {bridge}, {way:?}"));
            let [from, to] = observers(bridge, way);
            while !self.member(to).gets(&step).await? {
                self.member(from).mark(&marker_topic(bridge, way), &step, QoS::AtMostOnce, false).await?;
            }
        }
        Ok(())
    }

    /// Leaves a marker that a disconnected bridge brings only when it copies retained messages. Returns its receiver and
    /// its name.
    async fn retain_marker(&mut self, bridge: usize, way: Way) -> Outcome<Option<(usize, String)>> {
        if !self.setup.limits.retains || !self.setup.bridges[bridge].ways().contains(&way) {
            return Ok(None);
        }
        let step = self.begin(&format!("retained marker {way:?} over bridge {bridge}"));
        let [from, to] = observers(bridge, way);
        let member = self.member(from);
        member.mark(&format!("{}/retained", marker_topic(bridge, way)), &step, QoS::AtMostOnce, true).await?;
        member.wait_for(std::slice::from_ref(&step)).await?;
        Ok(Some((to, step)))
    }

    async fn wait_for_copies(&mut self, markers: Vec<(usize, String)>) -> Outcome<()> {
        for (receiver, marker) in markers {
            self.begin(&format!("waiting for {marker}"));
            self.member(receiver).wait_for(&[marker]).await?;
        }
        Ok(())
    }

    async fn go_through_outage(&mut self) -> Outcome<()> {
        let setup = self.setup;
        self.note_arrivals();
        self.before_outage = self.record.arrivals.clone();
        self.begin("beginning the outage");
        self.relays[0].close().await;
        if !setup.bridges.is_empty() && setup.outage == Outage::Restart {
            self.processes[0].kill().await.map_err(text)?;
            self.processes[0] = self.start_server(0).await;
            self.join(1).await?;
        }
        let sleepers = Vec::from_iter((0..setup.clients.len()).filter(|client| setup.clients[*client].sleeps));
        for client in &sleepers {
            self.members.remove(client).expect("it is connected").leave().await?;
        }
        // The broker reads this ping no earlier than the DISCONNECTs.
        self.member(0).client.settle(DEADLINE).await.map_err(text)?;
        self.publish(Round::Outage).await?;
        for client in sleepers {
            self.connect(client).await?;
        }
        let step = self.begin("waking the clients");
        let markers = self.member(0).mark_all("$mark/here", &step, setup.limits.max_qos).await?;
        self.wait_at(Place::Site, &markers).await?;
        if setup.bridges.is_empty() {
            return Ok(());
        }
        let mut kept = Vec::new();
        for way in [Way::Out, Way::In] {
            kept.extend(self.retain_marker(0, way).await?);
        }
        self.relays[0].open(self.ports.relays[0], self.ports.servers[0]).await;
        self.wait_until_connected(0).await?;
        self.wait_for_copies(kept).await?;
        self.settle_bridges().await
    }

    fn note_arrivals(&mut self) {
        for (client, member) in &mut self.members {
            for Publish { topic, qos, payload, .. } in member.received.drain(..) {
                // A deletion has no number. The retained messages in the end show whether it has arrived.
                let Ok(number) = String::from_utf8_lossy(&payload).parse() else { continue };
                // The outage may have cut off the acknowledgement of an earlier message, which then comes again.
                let earlier = self.before_outage.get(&(number, *client));
                if earlier.is_none_or(|all| all.iter().all(|it| it.topic != topic)) {
                    self.record.arrivals.entry((number, *client)).or_default().push(Arrival { topic, qos: qos as u8 });
                }
            }
        }
    }

    /// Each client subscribes to everything. Observers also read the states of the bridges.
    async fn read_retained(&mut self) -> Outcome<()> {
        self.note_arrivals();
        for client in 0..self.setup.clients.len() {
            let step = self.begin(&format!("client {client} reads retained messages"));
            let states = if client <= self.setup.bridges.len() { &STATE_TOPICS[..] } else { &[] };
            let max_qos = self.max_qos(client).min(QoS::AtLeastOnce);
            let member = self.member(client);
            for filter in ALL_TOPICS.iter().chain(states) {
                member.subscribe(filter, max_qos).await?;
            }
            let markers = member.mark_all("$mark/here", &step, max_qos).await?;
            member.wait_for(&markers).await?;
            for message in std::mem::take(&mut member.received).into_iter().filter(|it| it.retain) {
                let payload = String::from_utf8_lossy(&message.payload).into_owned();
                self.record.retained.insert((client, message.topic), payload);
            }
        }
        Ok(())
    }
}
