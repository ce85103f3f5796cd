//! What can happen to a machine's disk and clock.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rookery_check::history::Node;
use rustix::process::Signal;

use super::members::is_ready;
use super::{Cluster, until};
use crate::dice::Dice;
use crate::machine::blocking;
use crate::machine::disk::{Disk, copy_folder};

impl Cluster {
    /// Does something to a node's disk.
    pub async fn with_disk(&self, node: Node, work: fn(&Disk) -> Result<()>) -> Result<()> {
        let disk = self.machine(node).disk.clone().context("the node has no disk of its own")?;
        blocking(move || work(&disk)).await
    }

    pub fn set_clock(&self, node: Node, offset: i64) -> Result<()> {
        self.machine(node).clock.as_ref().context("the node has no clock of its own")?.set(offset)
    }

    /// Ends the nodes at the same moment, and loses all that they have not synced.
    pub async fn cut_power(&self, nodes: &[Node]) -> Result<()> {
        // A node that still ran would see the errors of its dead disk.
        nodes.iter().for_each(|node| self.signal(*node, Signal::STOP));
        for node in nodes {
            self.with_disk(*node, Disk::power_off).await?;
        }
        nodes.iter().for_each(|node| self.expect_exit(*node));
        nodes.iter().for_each(|node| self.signal_machine(*node, Signal::KILL));
        self.end(nodes, None).await?;
        for node in nodes {
            self.with_disk(*node, Disk::power_on).await?;
        }
        Ok(())
    }

    /// Copies the data folder of a node that does not run.
    pub async fn copy_data(&self, node: Node) -> Result<PathBuf> {
        let data = self.machine(node).data.clone();
        let copy = self.equipment.scratch.join(format!("copy-{}", self.history.number()));
        blocking(move || copy_folder(&data, &copy).map(|()| copy)).await
    }

    pub async fn put_back(&self, node: Node, copy: PathBuf) -> Result<()> {
        let data = self.machine(node).data.clone();
        let replace = move || {
            fs::remove_dir_all(&data)?;
            copy_folder(&copy, &data)?;
            Ok(fs::remove_dir_all(copy)?)
        };
        blocking(replace).await
    }

    /// Flips one bit in the data of a node that does not run, and says where. Bytes that are zero are mostly unused space,
    /// so each other byte is as likely as the next.
    pub fn flip_bit(&self, node: Node, dice: &Dice) -> Result<String> {
        let data = self.machine(node).data.clone();
        let mut files = Vec::new();
        read_all(&data, &mut files)?;
        let used = || {
            let bytes =
                files.iter().flat_map(|(path, bytes)| (0..).zip(bytes).map(move |(at, byte)| (path, at, *byte)));
            bytes.filter(|(_, _, byte)| *byte != 0)
        };
        let (path, at, byte) = used().nth(dice.number(0..used().count() as u64) as usize).context("no data")?;
        File::options().write(true).open(path)?.write_all_at(&[byte ^ (1 << dice.number(0..8))], at)?;
        Ok(format!("byte {at} of {}", path.strip_prefix(&data)?.display()))
    }

    /// Starts a node, and says whether it became ready. It did not if it ended instead.
    pub async fn try_start(&self, node: Node) -> Result<bool> {
        let (machine, host) = (self.machine(node), self.hosts.get(node).context("no such node")?);
        let exits = machine.exits.get();
        self.start(node)?;
        let started =
            async || if machine.exits.get() > exits { Ok(false) } else { is_ready(&host).await.map(|()| true) };
        until(&format!("node {node} becomes ready, or refuses its data"), started).await
    }
}

fn read_all(folder: &Path, files: &mut Vec<(PathBuf, Vec<u8>)>) -> Result<()> {
    for path in fs::read_dir(folder)?.flatten().map(|entry| entry.path()) {
        if path.is_dir() {
            read_all(&path, files)?;
        } else if path.is_file() {
            files.push((path.clone(), fs::read(path)?));
        }
    }
    Ok(())
}
