//! A thread that carries IP packets between the TUN devices of the machines.
//!
//! The kernel's own delay and loss (netem) are missing from many kernels, and this needs only TUN.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_check::history::Node;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::links::Links;
use crate::recorder::now;

/// How often an idle switch looks whether the run is over.
const IDLE: Duration = Duration::from_millis(200);
/// The most bytes on their way. More are lost, as in a router.
const MAX_DELAYED_BYTES: usize = 256 << 20;
/// How many packets one device may send before the next one has its turn.
const BURST: usize = 64;

/// Starts the switch. It ends when `links` is dropped. The devices must not block.
pub fn start(devices: BTreeMap<Node, OwnedFd>, links: &Arc<Mutex<Links>>) -> io::Result<()> {
    let links = Arc::downgrade(links);
    std::thread::Builder::new().name("switch".to_owned()).spawn(move || carry(&devices, &links)).map(drop)
}

fn carry(devices: &BTreeMap<Node, OwnedFd>, links: &Weak<Mutex<Links>>) {
    let began = now();
    let mut delayed: BTreeMap<(Duration, u64), (&OwnedFd, Vec<u8>)> = BTreeMap::new();
    let (mut packets, mut delayed_bytes, mut buffer) = (0, 0, vec![0; 1 << 16]);
    let mut waiting: Vec<PollFd<'_>> = devices.values().map(|device| PollFd::new(device, PollFlags::IN)).collect();
    while let Some(links) = links.upgrade() {
        let wait = delayed.keys().next().map_or(IDLE, |(due, _)| due.saturating_sub(began.elapsed()));
        if poll(&mut waiting, Timespec::try_from(wait).ok().as_ref()).is_err() {
            continue;
        }
        for ((from, device), _) in devices.iter().zip(&waiting).filter(|(_, it)| it.revents().contains(PollFlags::IN)) {
            for _ in 0..BURST {
                let Ok(length) = rustix::io::read(device, &mut buffer[..]) else { break };
                let Some((to, target)) = destination(&buffer[..length]).and_then(|to| devices.get_key_value(&to))
                else {
                    continue;
                };
                let arrival = links.lock().arrival(*from, *to, began.elapsed());
                if let Some(arrival) = arrival.filter(|_| delayed_bytes < MAX_DELAYED_BYTES) {
                    (packets, delayed_bytes) = (packets + 1, delayed_bytes + length);
                    delayed.insert((arrival, packets), (target, buffer[..length].to_vec()));
                }
            }
        }
        while let Some(first) = delayed.first_entry().filter(|first| first.key().0 <= began.elapsed()) {
            let (target, packet) = first.remove();
            delayed_bytes -= packet.len();
            let _ = rustix::io::write(target, &packet);
        }
    }
}

/// The machine that an IPv4 packet is for: the last byte of its destination address.
fn destination(packet: &[u8]) -> Option<Node> {
    packet.get(19).filter(|_| packet[0] >> 4 == 4).map(|last| Node::from(*last))
}
