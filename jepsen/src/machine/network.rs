//! The network of a run: a namespace for each machine, joined by the switch. Without root it is loopback.

use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use rookery_check::history::Node;

use super::links::{CLIENTS, Links, Trouble};
use super::{run, switch, tool};

/// Where `ip netns` keeps its namespaces.
const NAMESPACES: &str = "/var/run/netns";

pub struct Network {
    /// What the names of the namespaces begin with; `None` on loopback.
    name: Option<String>,
    subnet: [u8; 3],
    links: Arc<Mutex<Links>>,
}

impl Network {
    /// Addresses on loopback that no other run has.
    pub fn loopback() -> Self {
        let [.., high, low] = std::process::id().to_be_bytes();
        Self { name: None, subnet: [127, high | 0x80, low], links: Arc::new(Mutex::new(Links::new(1, 0))) }
    }

    /// Makes the namespaces of the clients and of so many machines. [`remove_namespaces`] removes them.
    pub fn create(name: String, machines: Node, links: Links) -> Result<Self> {
        let network = Self { name: Some(name.clone()), subnet: [10, 77, 0], links: Arc::new(Mutex::new(links)) };
        let mut devices = BTreeMap::new();
        for machine in (1..=machines).chain([CLIENTS]) {
            let name = format!("{name}-{machine}");
            run(&mut tool("ip netns add", &name))?;
            let address = network.address(machine);
            // Only this thread enters the namespace.
            let equip = || enter(&Path::new(NAMESPACES).join(&name)).and_then(|()| equip(address));
            let device = std::thread::scope(|scope| scope.spawn(equip).join());
            devices.insert(machine, device.ok().context("cannot set up a namespace")??);
        }
        let [a, b, _] = network.subnet;
        run(&mut tool(&format!("ip -netns {name}-{CLIENTS} route add local {a}.{b}.128.0/17 dev"), "lo"))?;
        switch::start(devices, &network.links)?;
        Ok(network)
    }

    pub fn address(&self, machine: Node) -> Ipv4Addr {
        let [a, b, c] = self.subnet;
        Ipv4Addr::new(a, b, c, machine as u8)
    }

    /// Further addresses of the clients' machine. The switch goes by their last byte.
    pub fn fleet_addresses(&self) -> Vec<Ipv4Addr> {
        let [a, b, _] = self.subnet;
        (128..=255).map(|c| Ipv4Addr::new(a, b, c, CLIENTS as u8)).collect()
    }

    fn namespace(&self, machine: Node) -> Option<PathBuf> {
        self.name.as_ref().map(|name| Path::new(NAMESPACES).join(format!("{name}-{machine}")))
    }

    /// Moves this thread, and those that it starts later, to the clients' machine.
    pub fn enter_clients(&self) -> Result<()> {
        self.namespace(CLIENTS).map_or(Ok(()), |namespace| enter(&namespace))
    }

    /// A command that runs `program` on a machine.
    pub fn command(&self, machine: Node, program: &Path) -> Command {
        let Some(namespace) = self.namespace(machine) else { return Command::new(program) };
        let mut command = tool("nsenter", format!("--net={}", namespace.display()));
        command.arg(program);
        command
    }

    pub fn trouble(&self, fault: u64, trouble: Trouble) {
        self.links.lock().troubles.insert(fault, trouble);
    }

    pub fn heal(&self, fault: u64) {
        self.links.lock().troubles.remove(&fault);
    }
}

#[cfg(target_os = "linux")]
fn enter(namespace: &Path) -> Result<()> {
    use std::os::fd::AsFd;

    use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

    let namespace = fs::File::open(namespace)?;
    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).context("cannot enter a namespace")
}

/// Gives this thread's namespace a TUN device with this address, and returns its other end.
#[cfg(target_os = "linux")]
fn equip(address: Ipv4Addr) -> Result<OwnedFd> {
    use std::os::fd::AsFd;

    let device = tun_rs::DeviceBuilder::new().name("eth0").build_sync().context("cannot create a TUN device")?;
    device.set_nonblocking(true)?;
    run(&mut tool("ip link set lo", "up"))?;
    run(&mut tool("ip address add dev eth0", format!("{address}/16")))?;
    run(&mut tool("ip link set eth0 mtu 9000 txqueuelen 10000", "up"))?;
    Ok(device.as_fd().try_clone_to_owned()?)
}

#[cfg(not(target_os = "linux"))]
fn enter(_: &Path) -> Result<()> {
    anyhow::bail!("network namespaces need Linux")
}

#[cfg(not(target_os = "linux"))]
fn equip(_: Ipv4Addr) -> Result<OwnedFd> {
    anyhow::bail!("network namespaces need Linux")
}

/// Removes the namespaces of the run with this name.
pub fn remove_namespaces(name: &str) -> Result<()> {
    let all = fs::read_dir(NAMESPACES).into_iter().flatten().flatten().map(|entry| entry.file_name());
    let mut own = all.filter(|it| it.to_string_lossy().strip_prefix(name).is_some_and(|rest| rest.starts_with('-')));
    own.try_for_each(|namespace| run(&mut tool("ip netns delete", namespace)).map(drop))
}
