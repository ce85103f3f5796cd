//! Loads of many connections: devices that come online, and slow readers of one large message.

use std::cell::Cell;
use std::io;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use rookery_check::history::Time;
use rookery_check::history::overload::Measurement;
use tokio::time::{sleep, timeout};

use super::connection::{Connection, Profile, Target};
use super::demand::{Demand, Pace};
use super::{CALIBRATION, Experiment, PATIENT, back_off, noise, prepare, probe_during, with_clients};
use crate::mqtt::wire::Packet;
use crate::recorder::now;

/// How long an impatient device waits for its CONNACK, and then again for its SUBACK and PUBACK.
const IMPATIENT: Duration = Duration::from_secs(5);
/// How many devices come online at a time when they take turns.
const IN_TURNS: usize = 128;
/// The most time that a patient fleet gets to return. An impatient one gets twice what the patient one took.
const LONGEST_RETURN: Duration = Duration::from_mins(3);
/// Just below the default of `packet_bytes`.
const LARGE_BYTES: usize = 1_000_000;

impl Target {
    /// What a device does when it comes online: it connects to any node, subscribes, and publishes its state.
    pub(super) async fn come_online(&self, client: &str, patience: Duration) -> io::Result<Connection> {
        let place = rand::random_range(0..self.nodes.len());
        let mut connection = timeout(patience, self.connect(place, client, Profile::Device)).await??;
        connection.send(Packet::Subscribe(1, format!("commands/{client}/#"), 1));
        connection.publish(2, format!("state/{client}"), Bytes::from_static(b"online"), true);
        let both = async {
            connection.confirmed().await?;
            connection.confirmed().await
        };
        timeout(patience, both).await??;
        Ok(connection)
    }

    /// Connects a client now and then while `work` runs. Also returns the longest wait for a CONNACK. That includes
    /// retries, each at the next node.
    pub async fn probe_during<T>(&self, work: impl Future<Output = T>) -> (T, Duration) {
        probe_during(async |probe, place| self.connect(place, &name(probe), Profile::Clean).await.is_ok(), work).await
    }

    /// Comes online whenever it is this device's turn, and hangs up at once.
    async fn visit(&self, device: usize, demand: &Demand, patience: Duration) {
        loop {
            let operation = demand.next().await;
            if self.come_online(&name(device), patience).await.is_ok() {
                operation.succeed();
            } else {
                back_off().await;
            }
        }
    }

    async fn stay_online(&self, device: usize, patience: Duration, online: &Cell<usize>) {
        loop {
            if let Ok(mut connection) = self.come_online(&name(device), patience).await {
                online.update(|count| count + 1);
                while connection.receive().await.is_ok() {}
                online.update(|count| count - 1);
            }
            back_off().await;
        }
    }
}

fn name(device: usize) -> String {
    format!("device-{device}")
}

/// Waits until so many devices are online, but no longer than `limit`. Returns how long it has waited.
async fn wait_for(devices: usize, online: &Cell<usize>, limit: Duration) -> Duration {
    let began = now();
    while online.get() < devices && began.elapsed() < limit {
        sleep(Duration::from_millis(100)).await;
    }
    began.elapsed()
}

impl Experiment<'_> {
    pub(super) async fn connects(&self) -> Result<()> {
        let devices = self.scale.devices();
        let visit = async |device| self.target.come_online(&name(device), PATIENT).await.map(drop);
        prepare("a fleet gets its sessions", devices, visit).await?;
        let usual = self.throttle().await?;
        let demand = Demand::none();
        let clients = (0..devices).map(|device| self.target.visit(device, &demand, IMPATIENT));
        with_clients(clients, self.ramp(&demand, IN_TURNS)).await;
        self.recover(usual).await
    }

    /// A whole fleet loses its connections, and returns at once: first patiently, and then with short timeouts.
    pub(super) async fn storm(&self) -> Result<()> {
        let devices = self.scale.devices();
        let connect = async |device| self.target.come_online(&name(device), PATIENT).await;
        let mut fleet = prepare("a fleet connects", devices + 2 * IN_TURNS, connect).await?;
        // The further devices show how fast the fleet would return in turns.
        fleet.truncate(devices);
        self.throttle().await?;
        let demand = Demand::none();
        let sample = (devices..devices + 2 * IN_TURNS).map(|device| self.target.visit(device, &demand, PATIENT));
        let rate = with_clients(sample, demand.measure(Pace::InFlight(IN_TURNS), CALIBRATION)).await.useful;
        let in_turns = Duration::from_secs_f64(devices as f64 / rate.max(1.0)).min(LONGEST_RETURN);

        drop(fleet);
        let patiently = async |online: &Cell<usize>| {
            let took = wait_for(devices, online, in_turns).await;
            self.release()?;
            wait_for(devices, online, LONGEST_RETURN).await;
            anyhow::Ok((took, self.throttle().await?))
        };
        let (patient, usual) = self.with_fleet(LONGEST_RETURN, patiently).await?;

        self.peak.notify_one();
        let impatiently = async |online: &Cell<usize>| {
            let took = wait_for(devices, online, 2 * patient).await;
            let [took, patient] = [took, patient].map(|time| time.as_micros() as Time);
            (self.record)(Measurement::Return { devices, served: online.get(), took, patient });
            // A fleet that is still trying is still a load, so there is no recovery to measure.
            if online.get() == devices { self.recover(usual).await } else { self.release() }
        };
        self.with_fleet(IMPATIENT, impatiently).await
    }

    /// Lets all devices come online at once, and cuts them off when `watch` is done. That gets the count of those online.
    async fn with_fleet<T>(&self, patience: Duration, watch: impl AsyncFnOnce(&Cell<usize>) -> T) -> T {
        let online = Cell::new(0);
        let fleet = (0..self.scale.devices()).map(|device| self.target.stay_online(device, patience, &online));
        with_clients(fleet, watch(&online)).await
    }

    /// Clients of one node subscribe to a large retained message, and do not read it. They may be refused.
    pub(super) async fn readers(&self) -> Result<()> {
        let publish = async |_| {
            let mut connection = self.target.connect(0, "vendor", Profile::Clean).await?;
            connection.publish(1, "image".to_owned(), noise(LARGE_BYTES).into(), true);
            connection.confirmed().await
        };
        prepare("a large message is retained", 1, publish).await?;
        let connect = async |reader| self.target.connect(0, &format!("reader-{reader}"), Profile::SlowLine).await;
        let mut readers = prepare("slow readers connect", self.scale.readers(), connect).await?;
        let usual = self.throttle().await?;
        self.peak.notify_one();
        let clients = readers.iter_mut().map(async |reader| {
            reader.send(Packet::Subscribe(1, "image".to_owned(), 1));
            let _ = reader.confirmed().await;
        });
        with_clients(clients, sleep(self.hold)).await;
        drop(readers);
        self.recover(usual).await
    }
}
