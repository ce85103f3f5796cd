//! Section `cluster`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use super::error::ConfigError;
use super::key_source::KeySource;
use super::values::Values;

/// How the node reaches the other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterConfig {
    /// `cluster.listen`: TCP and UDP.
    pub listen: SocketAddr,
    /// `cluster.advertise`, `host:port`. If it is `None`, [`ClusterConfig::advertised`] finds the address.
    pub advertise: Option<String>,
    /// `cluster.seeds`, each `host:port`.
    pub seeds: Vec<String>,
    /// `cluster.shards`; only for a new cluster.
    pub shards: u32,
    /// `cluster.rebalance_rate`, in clients a second.
    pub rebalance_rate: usize,
    /// `cluster.sealing_key`.
    pub sealing_key: Option<KeySource>,
}

impl ClusterConfig {
    pub(super) fn from_values(values: &Values) -> Result<Self, ConfigError> {
        let advertise = values.text("cluster.advertise");
        Ok(Self {
            listen: values.address("cluster.listen")?,
            advertise: (!advertise.is_empty()).then(|| advertise.to_owned()),
            seeds: values.texts("cluster.seeds"),
            shards: values.integer("cluster.shards")? as u32,
            rebalance_rate: values.integer("cluster.rebalance_rate")? as usize,
            sealing_key: values.text("cluster.sealing_key").parse().ok(),
        })
    }

    /// The `host:port` that other nodes use. `bound` is the address on which the node listens, so its port is not 0. A
    /// wildcard address becomes that of the interface with the default route, or loopback if there is none. `[::]`
    /// becomes an IPv4 address if only IPv4 has a default route.
    pub fn advertised(&self, bound: SocketAddr) -> String {
        match &self.advertise {
            Some(given) => given.clone(),
            None if bound.ip().is_unspecified() => {
                SocketAddr::new(outward(bound.ip(), routed), bound.port()).to_string()
            }
            None => bound.to_string(),
        }
    }
}

/// This machine's address for peers, when a socket listens on the wildcard address `any`.
pub fn outward(any: IpAddr, routed: impl Fn(IpAddr) -> Option<IpAddr>) -> IpAddr {
    let v4 = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
    match any {
        IpAddr::V4(_) => routed(any).unwrap_or(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(_) => routed(any).or_else(|| routed(v4)).unwrap_or(Ipv6Addr::LOCALHOST.into()),
    }
}

/// The local address from which this machine sends to the internet, IPv4 or IPv6 as `any`; `None` without a route.
/// Connecting a UDP socket sends nothing.
pub fn routed(any: IpAddr) -> Option<IpAddr> {
    let outside: IpAddr = match any {
        IpAddr::V4(_) => Ipv4Addr::new(192, 0, 2, 1).into(),
        IpAddr::V6(_) => Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into(),
    };
    let found = UdpSocket::bind((any, 0)).and_then(|socket| {
        socket.connect((outside, 9))?;
        socket.local_addr()
    });
    found.ok().map(|address| address.ip()).filter(|ip| !ip.is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_becomes_an_address_with_a_route() {
        let (v4, v6): (IpAddr, IpAddr) = ("192.0.2.7".parse().unwrap(), "2001:db8::7".parse().unwrap());
        let [any4, any6]: [IpAddr; 2] = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
        let both = |any: IpAddr| Some(if any.is_ipv4() { v4 } else { v6 });
        assert_eq!((outward(any4, both), outward(any6, both)), (v4, v6));
        assert_eq!(outward(any6, |any| any.is_ipv4().then_some(v4)), v4, "`[::]` takes IPv4 connections too");
        let alone = |_| None;
        assert!(outward(any4, alone).is_loopback() && outward(any6, alone).is_loopback());
    }
}
