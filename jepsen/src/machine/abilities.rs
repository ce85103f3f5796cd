//! Finds out by trying which means of injecting faults this machine and this user have.

use std::fs::{self, File};
use std::io::Write;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use rustix::process::geteuid;

use super::cgroup::{Cgroup, Throttle};
use super::clock::Clock;
use super::disk::Disk;
use super::links::Links;
use super::network::Network;
use super::run;
use super::scratch::Scratch;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ability {
    Network,
    Disk,
    Power,
    Clock,
    Throttle,
}

impl Ability {
    /// Tries it. The error says what is missing.
    pub fn probe(self) -> Result<(), String> {
        let tried = Scratch::create().and_then(|scratch| match self {
            Self::Clock => clock(&scratch),
            _ if !geteuid().is_root() => anyhow::bail!("it needs root"),
            Self::Network => network(&scratch).context("it needs network namespaces, TUN, and iproute2"),
            Self::Disk => disk(&scratch).context("it needs loop devices, and e2fsprogs"),
            Self::Throttle => throttle(&scratch).context("it needs loop devices, and cgroups for CPU, memory and I/O"),
            Self::Power => power(&scratch).context("it needs loop devices, e2fsprogs, and xfs_io of xfsprogs"),
        });
        tried.map_err(|error| format!("{error:#}"))
    }
}

fn network(scratch: &Scratch) -> Result<()> {
    let network = Network::create(scratch.name(), 1, Links::new(1, 0))?;
    run(&mut network.command(1, "true".as_ref())).map(drop)
}

fn disk(scratch: &Scratch) -> Result<()> {
    let disk = Disk::create(scratch.path().join("disk"))?;
    disk.freeze()?;
    disk.thaw()
}

fn throttle(scratch: &Scratch) -> Result<()> {
    Disk::create(scratch.path().join("disk"))?;
    let cgroup = Cgroup::create(scratch.path(), "disk", 64)?;
    cgroup.throttle(Throttle { cores: Some(0.1), disk_mb: Some(1) })?;
    run(&mut cgroup.around(&Command::new("true"))).map(drop)
}

fn power(scratch: &Scratch) -> Result<()> {
    let folder = scratch.path().join("disk");
    let disk = Disk::create(folder.clone())?;
    let mut file = File::create(folder.join("file"))?;
    file.write_all(b"synced")?;
    file.sync_all()?;
    File::open(&folder)?.sync_all()?;
    file.write_all(b", and not")?;
    disk.power_off()?;
    drop(file);
    disk.power_on()?;
    ensure!(fs::read(folder.join("file"))? == b"synced", "a power failure did not lose exactly what was not synced");
    Ok(())
}

fn clock(scratch: &Scratch) -> Result<()> {
    let clock = Clock::create(scratch.path().join("clock"))?;
    let seconds = || {
        let mut date = Command::new("date");
        clock.give_to(date.arg("+%s"));
        anyhow::Ok(run(&mut date)?.trim().parse::<i64>()?)
    };
    let before = seconds()?;
    clock.set(-3600)?;
    ensure!(seconds()? < before, "libfaketime has no effect");
    Ok(())
}
