//! Chooses the ports of a node.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{self as unix, UnixDatagram};
use std::{fs, io};

use rookery_base::rng::{Rng as _, SystemRng};
use serde::{Deserialize, Serialize};

use super::PortChoice;

/// The ports of one node, all on loopback.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ports {
    pub mqtt: u16,
    pub mqtts: u16,
    pub ws: u16,
    pub wss: u16,
    pub cluster: u16,
    pub grpc: u16,
    pub rest: u16,
    pub http: u16,
}

/// The lowest port that is chosen at random.
const LOWEST: u16 = 10_000;
/// The first port of outgoing connections, if the system does not tell.
const USUAL_OUTGOING: u16 = 32_768;
/// How many ports are tried.
const TRIES: u32 = 1000;

const STANDARD: Ports =
    Ports { mqtt: 1883, mqtts: 8883, ws: 8083, wss: 8884, cluster: 7946, grpc: 7947, rest: 7949, http: 7948 };

/// The ports that this process has chosen. A port is unused while its node is down, so the claim keeps any other
/// `rookery dev` from taking it.
#[derive(Debug, Default)]
pub struct PortClaims(BTreeMap<u16, Option<UnixDatagram>>);

impl PortClaims {
    /// Claims `port`. Returns whether nobody had claimed it before.
    pub fn claim(&mut self, port: u16) -> bool {
        if self.0.contains_key(&port) {
            return false;
        }
        // Like a port, a name in the abstract namespace belongs to the network namespace, and ends with its process.
        let name = unix::SocketAddr::from_abstract_name(format!("rookery-dev-port-{port}"));
        let socket = name.and_then(|name| UnixDatagram::bind_addr(&name));
        let is_taken = socket.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse);
        self.0.insert(port, socket.ok());
        !is_taken
    }

    /// Claims any free port.
    ///
    /// # Errors
    /// No port is free.
    pub fn any(&mut self) -> io::Result<u16> {
        let outgoing = first_outgoing();
        let mut tries = (0..TRIES).map(|_| LOWEST + (SystemRng.u128() % u128::from(outgoing - LOWEST)) as u16);
        let none = || io::Error::new(io::ErrorKind::AddrInUse, format!("no port from {LOWEST} to {outgoing} is free"));
        tries.find(|port| self.claim(*port) && is_free(*port)).ok_or_else(none)
    }

    /// Claims the port that node `id` has in place of `standard`, the one of the first node.
    fn pick(&mut self, id: u64, choice: PortChoice, standard: u16) -> io::Result<u16> {
        let wanted = match (choice, id) {
            (PortChoice::Standard, 1) => standard,
            // The ports of a sixth node would exceed 65,535.
            (PortChoice::Standard, 2..=5) => standard + 10_000 * id as u16,
            _ => return self.any(),
        };
        if self.claim(wanted) && is_free(wanted) { Ok(wanted) } else { self.any() }
    }
}

impl Ports {
    /// Chooses a port for the REST API of node `id`, whose other ports are chosen already.
    ///
    /// # Errors
    /// No port is free.
    pub fn choose_rest(id: u64, choice: PortChoice, claims: &mut PortClaims) -> io::Result<u16> {
        claims.pick(id, choice, STANDARD.rest)
    }

    /// Chooses and claims free ports for node `id`.
    ///
    /// # Errors
    /// No port is free.
    pub fn choose(id: u64, choice: PortChoice, claims: &mut PortClaims) -> io::Result<Self> {
        let mut pick = |standard| claims.pick(id, choice, standard);
        Ok(Self {
            mqtt: pick(STANDARD.mqtt)?,
            mqtts: pick(STANDARD.mqtts)?,
            ws: pick(STANDARD.ws)?,
            wss: pick(STANDARD.wss)?,
            cluster: pick(STANDARD.cluster)?,
            grpc: pick(STANDARD.grpc)?,
            rest: pick(STANDARD.rest)?,
            http: pick(STANDARD.http)?,
        })
    }
}

/// The first port that the system gives to outgoing connections. One of those could take the port of a node that is about
/// to start.
fn first_outgoing() -> u16 {
    let range = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    let first = range.split_whitespace().next().and_then(|first| first.parse::<u16>().ok());
    // Some systems give out nearly all ports. Then any free one has to do.
    first.filter(|first| *first >= LOWEST + 1000).unwrap_or(USUAL_OUTGOING)
}

fn at(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Whether the port is free for TCP and UDP.
fn is_free(port: u16) -> bool {
    TcpListener::bind(at(port)).is_ok() && UdpSocket::bind(at(port)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_that_is_claimed_already_is_replaced() {
        let mut claims = PortClaims::default();
        claims.claim(STANDARD.mqtt);
        assert_ne!(Ports::choose(1, PortChoice::Standard, &mut claims).expect("free ports").mqtt, STANDARD.mqtt);
    }

    #[test]
    fn two_clusters_that_start_together_get_different_ports() {
        let mut claims = [(); 2].map(|()| PortClaims::default());
        let mut all = std::collections::BTreeSet::new();
        for id in 1..=super::super::MAX_NODES {
            for claims in &mut claims {
                let Ports { mqtt, mqtts, ws, wss, cluster, grpc, rest, http } =
                    Ports::choose(id, PortChoice::Standard, claims).expect("free ports");
                assert!([mqtt, mqtts, ws, wss, cluster, grpc, rest, http].into_iter().all(|port| all.insert(port)));
            }
        }
    }
}
