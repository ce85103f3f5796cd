//! The machines, and the process of the node on each.

use std::cell::{Cell, RefCell};
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result};
use rookery_check::history::{Event, Node};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use super::{Cluster, MQTT_PORT, StepFailed, TLS_PORT, WEBSOCKET_PORT, until};
use crate::machine::cgroup::Cgroup;
use crate::machine::clock::Clock;
use crate::machine::disk::Disk;
use crate::machine::links::{self, CLIENTS};
use crate::machine::{blocking, memory_mib};

/// The variable that chooses the mutant of a program that was built with the feature `mutants`.
const MUTANT: &str = "CHAOS_MUTANT";
/// The time limit for a command, such as `cluster join`.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);

pub(super) struct Machine {
    pub data: PathBuf,
    pub config: PathBuf,
    pub disk: Option<Disk>,
    pub clock: Option<Clock>,
    cgroup: Option<Rc<Cgroup>>,
    pub program: RefCell<PathBuf>,
    process: RefCell<Option<Child>>,
    /// Whether the node should run. If it ends then, that is recorded, and it is started again.
    is_wanted: Cell<bool>,
    /// How often the node has ended by itself.
    pub exits: Cell<u32>,
}

impl Cluster {
    /// Gives a machine its settings and an empty data folder.
    pub(super) async fn install(&self, node: Node) -> Result<Rc<Machine>> {
        let known = self.machines.borrow().get(&node).cloned();
        let machine = match known {
            Some(machine) => machine,
            None => self.equip(node).await?,
        };
        if machine.data.exists() {
            fs::remove_dir_all(&machine.data)?;
        }
        machine.program.replace(self.release.borrow().clone());
        fs::write(&machine.config, self.settings(node, &machine.data))?;
        Ok(machine)
    }

    async fn equip(&self, node: Node) -> Result<Rc<Machine>> {
        let name = format!("node-{node}");
        let folder = self.equipment.scratch.join(&name);
        fs::create_dir_all(&folder)?;
        let cgroup = self.equipment.memory_mib.map(|mib| Cgroup::create(&self.equipment.scratch, &name, mib));
        let mount = folder.clone();
        let machine = Rc::new(Machine {
            data: folder.join("data"),
            config: folder.with_extension("toml"),
            disk: if self.equipment.disks { Some(blocking(|| Disk::create(mount)).await?) } else { None },
            clock: self.equipment.clocks.then(|| Clock::create(folder.with_extension("clock"))).transpose()?,
            cgroup: cgroup.transpose()?.map(Rc::new),
            program: RefCell::default(),
            process: RefCell::default(),
            is_wanted: Cell::new(false),
            exits: Cell::new(0),
        });
        self.machines.borrow_mut().insert(node, machine.clone());
        Ok(machine)
    }

    fn settings(&self, node: Node, data: &Path) -> String {
        let at = |port: u16| format!("{}:{port}", self.network.address(node));
        let (name, data) = (format!("n{node}"), data.display().to_string());
        let region = links::region(node, self.equipment.regions);
        let (peers, mqtt, grpc, http, rest) = (at(7946), at(MQTT_PORT), at(7947), at(7948), at(7949));
        let servers = format!("{}/32", self.network.address(CLIENTS));
        let mqtts = if self.equipment.tls { at(TLS_PORT) } else { "off".to_owned() };
        let mut settings = toml::toml! {
            [node]
            name = (name.clone())
            data_dir = data
            workers = 2
            region = region
            zone = name
            [cluster]
            listen = peers
            shards = (self.equipment.shards)
            [listeners]
            mqtt = mqtt
            mqtts = mqtts
            ws = (at(WEBSOCKET_PORT))
            wss = "off"
            [api]
            grpc = grpc
            http = http
            rest = rest
            tls = "off"
            [limits]
            buffer_mib = 128
            [outbound]
            allow = [servers]
        };
        if self.equipment.memory_mib.is_some() {
            settings.remove("limits");
        }
        settings.to_string()
    }

    pub(super) fn machine(&self, node: Node) -> Rc<Machine> {
        self.machines.borrow()[&node].clone()
    }

    /// The certificate of the cluster's CA, as a member has it.
    pub fn ca(&self, node: Node) -> Result<Vec<u8>> {
        fs::read(self.machine(node).data.join("pki/ca.crt")).context("cannot read the certificate of the cluster's CA")
    }

    /// The cgroups of the members.
    pub fn cgroups(&self) -> Vec<Rc<Cgroup>> {
        self.hosts.nodes().into_iter().filter_map(|node| self.machine(node).cgroup.clone()).collect()
    }

    /// A command for the program of a machine, without the user's own settings.
    pub(super) fn command(&self, node: Node, arguments: &[&str]) -> Command {
        let mut command = self.network.command(node, &self.machine(node).program.borrow());
        if let Some(cgroup) = &self.machine(node).cgroup {
            command = cgroup.around(&command);
        }
        for (name, _) in std::env::vars_os() {
            let text = name.to_string_lossy();
            if text == MUTANT || (text.starts_with("ROOKERY_") && text != "ROOKERY_LOG_LEVEL") {
                command.env_remove(name);
            }
        }
        // In a group of its own, the process does not get the Ctrl-C that is meant for the suite.
        command.args(arguments).stdin(Stdio::null()).process_group(0);
        command
    }

    /// Runs a command to its end, and returns its output.
    pub(super) async fn finish(&self, step: &str, command: Command) -> Result<Vec<u8>> {
        let output = tokio::process::Command::from(command).kill_on_drop(true).output();
        let error = match tokio::time::timeout(COMMAND_TIMEOUT, output).await {
            Ok(output) => match output.with_context(|| format!("{step}: cannot run the program"))? {
                output if output.status.success() => return Ok(output.stdout),
                output => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
            },
            Err(_) => "the command does not end".to_owned(),
        };
        Err(StepFailed { step: step.to_owned(), error }.into())
    }

    fn log(&self, node: Node) -> PathBuf {
        self.equipment.logs.join(format!("node-{node}.log"))
    }

    pub fn start(&self, node: Node) -> Result<()> {
        let machine = self.machine(node);
        let log = File::options().append(true).create(true).open(self.log(node))?;
        let mut command = self.command(node, &["serve", "--config"]);
        command.arg(&machine.config).stdout(log.try_clone()?).stderr(log);
        command.envs(self.equipment.mutant.iter().map(|mutant| (MUTANT, mutant)));
        if let Some(clock) = &machine.clock {
            clock.give_to(&mut command);
        }
        machine.process.replace(Some(command.spawn().context("cannot start a node")?));
        machine.is_wanted.set(true);
        Ok(())
    }

    pub fn signal(&self, node: Node, signal: Signal) {
        if let Some(process) = &*self.machine(node).process.borrow() {
            // It fails only if the process has ended.
            let _ = kill_process(Pid::from_child(process), signal);
        }
    }

    /// Sends the signal to the node's watchdog too, as a failure of its machine would.
    pub fn signal_machine(&self, node: Node, signal: Signal) {
        if let Some(process) = &*self.machine(node).process.borrow() {
            // It fails only if both processes have ended.
            let _ = kill_process_group(Pid::from_child(process), signal);
        }
    }

    /// Sends the nodes the signal, if there is one, and waits until they have ended.
    pub async fn end(&self, nodes: &[Node], signal: Option<Signal>) -> Result<()> {
        for node in nodes {
            self.expect_exit(*node);
            signal.into_iter().for_each(|signal| self.signal(*node, signal));
        }
        for node in nodes {
            let machine = self.machine(*node);
            let has_ended = async || {
                let mut process = machine.process.borrow_mut();
                process.take_if(|process| !matches!(process.try_wait(), Ok(None)));
                if process.is_none() { Ok(()) } else { Err("it still runs".to_owned()) }
            };
            until(&format!("node {node} ends"), has_ended).await?;
        }
        Ok(())
    }

    pub(super) fn expect_exit(&self, node: Node) {
        self.machine(node).is_wanted.set(false);
    }

    /// Does what systemd would: starts the nodes that have ended by themselves. Also records the memory of the others.
    pub fn supervise(&self) -> Result<()> {
        let machines = self.machines.borrow().clone();
        for (node, machine) in machines.into_iter().filter(|(_, machine)| machine.is_wanted.get()) {
            let state = machine.process.borrow_mut().as_mut().map(|process| (process.id(), process.try_wait()));
            match state {
                Some((_, Ok(Some(status)))) => {
                    let said = self.read_log(node).lines().last().unwrap_or_default().to_owned();
                    self.history.record(Event::Exited { node, status: format!("{status}; {said}") });
                    machine.exits.set(machine.exits.get() + 1);
                    self.start(node)?;
                }
                Some((pid, _)) => {
                    memory_mib(pid).into_iter().for_each(|mib| self.history.record(Event::Memory { node, mib }))
                }
                None => {}
            }
        }
        Ok(())
    }

    pub fn read_log(&self, node: Node) -> String {
        String::from_utf8_lossy(&fs::read(self.log(node)).unwrap_or_default()).into_owned()
    }

    /// Kills all nodes, and records the panics in their logs.
    pub fn shut_down(&self) {
        for node in self.machines.borrow().keys().copied() {
            self.expect_exit(node);
            self.signal_machine(node, Signal::KILL);
            for line in self.read_log(node).lines().filter(|line| line.contains("panicked at")) {
                self.history.record(Event::Panicked { node, line: line.to_owned() });
            }
        }
    }
}
