//! Puts one node of another MQTT 5 broker under the loads and limits of the overload faults, for comparison.

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::rc::Rc;

use anyhow::{Context, Result, anyhow};
use clap::Args;
use rookery_check::history::overload::FAMILY;
use rookery_check::history::{Effect, Event, Setup};
use rookery_check::{Bar, Outcome, trials};
use tokio::net::TcpStream;
use tokio::sync::Notify;

use crate::cluster::{MQTT_PORT, until};
use crate::commands::{allow_connections, new_folder, or_harness_failure};
use crate::machine::abilities::Ability;
use crate::machine::cgroup::Cgroup;
use crate::machine::disk::Disk;
use crate::machine::network::Network;
use crate::machine::scratch::Scratch;
use crate::overload::{Experiment, HOLD, Load, Scale, Target};
use crate::recorder::{HISTORY, Recorder};
use crate::report::overload::table;
use crate::run::{block_on, unless_interrupted};

#[derive(Args)]
pub struct PeerOptions {
    /// A script that runs the broker without logins. It gets an IP address, a port, a data folder, and its MiB of memory
    script: PathBuf,
    /// The loads, with commas
    #[arg(value_delimiter = ',', default_value = "connects,storm,bulk")]
    loads: Vec<Load>,
    /// The folder for the history and the logs [default: a new one in target/chaos-runs]
    #[arg(long, value_name = "FOLDER")]
    out: Option<PathBuf>,
    #[command(flatten)]
    scale: Scale,
}

/// The outcome says only whether everything was measured: another broker does not promise P16.
pub fn run(options: &PeerOptions) -> Result<Outcome> {
    let PeerOptions { script, loads, out, scale } = options;
    anyhow::ensure!(!scale.tls, "--tls works only with Rookery");
    let script = script.canonicalize().with_context(|| format!("cannot find {}", script.display()))?;
    Ability::Throttle.probe().map_err(|why| anyhow!("cannot throttle a broker: {why}"))?;
    allow_connections(scale.connections())?;
    let folder = new_folder(out.clone(), "peer")?;
    let history = Recorder::create(&folder.join(HISTORY))?;
    let program = script.file_name().unwrap_or_default().display().to_string();
    history.record(Event::Begin(Box::new(Setup { program, ..Setup::default() })));
    let measured = block_on(unless_interrupted(async {
        for load in loads {
            measure(&script, *load, *scale, &folder, &history).await?;
        }
        Ok(Outcome::Ok)
    }));
    let mut trials = trials(&history.finish()?);
    for trial in &mut trials {
        trial.figures.retain(|figure| !matches!(figure.bar, Bar::QuietDisconnects | Bar::QuietLatency));
    }
    println!("{}history and logs: {}", table(&trials), folder.display());
    Ok(or_harness_failure(measured))
}

async fn measure(script: &Path, load: Load, scale: Scale, logs: &Path, history: &Recorder) -> Result<()> {
    let scratch = Scratch::create()?;
    let data = scratch.path().join("peer");
    Disk::create(data.clone())?;
    let cgroup = Rc::new(Cgroup::create(scratch.path(), "peer", scale.memory_mib())?);
    let address = SocketAddr::from((Network::loopback().address(1), MQTT_PORT));
    let log = File::create(logs.join(format!("{}.log", load.name())))?;
    let mut command = tokio::process::Command::from(cgroup.around(&Command::new(script)));
    command.arg(address.ip().to_string()).arg(MQTT_PORT.to_string()).arg(data).arg(scale.memory_mib().to_string());
    let mut broker = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?;
    let connect = async || TcpStream::connect(address).await.map(drop).map_err(|error| error.to_string());
    tokio::select! {
        listens = until("the broker listens", connect) => listens?,
        status = broker.wait() => return Err(anyhow!("the broker did not start ({}); see its log", status?)),
    }

    let fault = history.number();
    let kind = format!("{FAMILY}-{}", load.name());
    eprintln!("{kind}");
    history.record(Event::Fault { fault, kind, nodes: vec![1], effect: Effect::Unreliable, detail: String::new() });
    let experiment = Experiment {
        load,
        scale,
        hold: HOLD,
        target: &Target { nodes: vec![address], password: None, tls: None, http: None },
        cgroups: &[cgroup],
        record: &|measurement| history.record(Event::Measured { fault, measurement }),
        peak: &Notify::new(),
    };
    tokio::select! {
        done = experiment.run() => done?,
        status = broker.wait() => history.record(Event::Exited { node: 1, status: status?.to_string() }),
    }
    history.record(Event::Healed { fault });
    Ok(())
}
