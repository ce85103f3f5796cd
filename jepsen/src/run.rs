//! One run: builds the cluster, drives it under faults, heals it, and waits for what is still on its way.

use std::cell::Cell;
use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use rookery_check::history::{Effect, Event};
use rookery_check::{Finding, RECOVERY, family};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

use crate::cluster::{Cluster, Equipment, MAX_NODES, SPARE, StepFailed};
use crate::hosts::{Addresses, Host, Hosts};
use crate::machine::links::{CLIENTS, Links};
use crate::machine::network::Network;
use crate::machine::scratch::{Scratch, postgres_folder};
use crate::monitor::Monitor;
use crate::nemesis::{Nemesis, steps};
use crate::options::{Foreign, Plan, Start};
use crate::postgres::Postgres;
use crate::recorder::{Recorder, now};
use crate::servers::Servers;
use crate::workloads::{Env, Newcomers, Phase, Stage, Workload, start_bystanders, start_probes};

/// The load goes on for this long after the cluster has recovered, so that each workload meets the healed cluster.
const AFTER_RECOVERY: Duration = Duration::from_secs(2);
/// How long the run waits for a healed cluster to serve a client: twice as long as the cluster may take.
const SERVE_TIMEOUT: Duration = Duration::from_micros(2 * RECOVERY);
/// The time limit for the actors to finish.
const FINISH_TIMEOUT: Duration = Duration::from_secs(90);
/// How long the run waits at its end while nothing more arrives. A node that has restarted runs push subscriptions only
/// after 10 seconds. And nodes wait longer and longer for a server that has failed.
const PATIENCE: Duration = Duration::from_secs(12);
const SERVER_PATIENCE: Duration = Duration::from_secs(40);
/// A good job that was in flight with several crashes waits for its retry, twice as long each time.
const JOB_PATIENCE: Duration = Duration::from_secs(40);
/// A hub waits 30 seconds for a reliable client before it sends `disconnected`.
const HUB_PATIENCE: Duration = Duration::from_secs(45);
/// What a node with a mutant logs when it starts.
const MUTANT_WARNING: &str = "breaks a promise on purpose";

/// The cluster of a run.
pub enum Target {
    Own { program: PathBuf, old_program: Option<PathBuf>, mutant: Option<String>, has_network: bool, has_disks: bool },
    Foreign(Foreign),
}

/// Carries out the plan. Whatever goes wrong is in the history afterwards.
pub fn run(plan: &Plan, target: Target, folder: &Path, history: &Recorder) {
    let outcome = match target {
        Target::Foreign(foreign) => block_on(on_foreign_cluster(plan, &foreign, history)),
        Target::Own { program, old_program, mutant, has_network, has_disks } => Scratch::create().and_then(|scratch| {
            let links = Links::new(plan.regions, plan.seed);
            let network =
                if has_network { Network::create(scratch.name(), SPARE, links)? } else { Network::loopback() };
            network.enter_clients()?;
            let (regions, clocks) = (plan.regions, plan.has(|fault| fault.name == "clock"));
            let (scratch_path, logs) = (scratch.path().to_owned(), folder.to_owned());
            let equipment = Equipment {
                program,
                old_program,
                mutant,
                scratch: scratch_path,
                logs,
                regions,
                home: plan.home_machines(),
                moves_brokers: plan.has(|fault| fault.name == "move"),
                shards: plan.shards,
                disks: has_disks,
                clocks,
                memory_mib: plan.memory_limit_mib(),
                tls: plan.scale.tls,
            };
            let cluster = Rc::new(Cluster::new(network, equipment, history));
            let outcome = block_on(unless_interrupted(on_own_cluster(plan, &cluster, history)));
            cluster.shut_down();
            outcome
        }),
    };
    if let Err(error) = outcome {
        record_failure(history, error);
    }
}

pub fn record_failure(history: &Recorder, error: anyhow::Error) {
    history.record(match error.downcast() {
        Ok(StepFailed { step, error }) => Event::StepFailed { step, error },
        Err(error) => Event::HarnessFailed { error: format!("{error:#}") },
    });
}

/// All clients share one thread, so the order of the history is the true order of their steps.
pub fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    tokio::task::LocalSet::new().block_on(&runtime, work)
}

/// Ends with an error at Ctrl-C or SIGTERM.
pub async fn unless_interrupted<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    tokio::select! {
        done = work => return done,
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    Err(anyhow!("interrupted"))
}

fn env(plan: &Plan, hosts: &Hosts, history: &Recorder) -> Env {
    Env {
        rate: plan.rate,
        sessions: plan.sessions as usize,
        time: plan.time,
        home: plan.home,
        has_one_broker: plan.has_one_broker,
        has_old_nodes: plan.upgrades(),
        ..Env::new(history, hosts, plan.seed)
    }
}

async fn on_own_cluster(plan: &Plan, cluster: &Rc<Cluster>, history: &Recorder) -> Result<()> {
    let supervise = async {
        loop {
            cluster.supervise()?;
            sleep(Duration::from_secs(1)).await;
        }
    };
    let work = async {
        eprintln!("starting {} node(s)", plan.nodes);
        cluster.form(plan.nodes, plan.start == Start::Grown).await?;
        if let Some(mutant) = &cluster.equipment.mutant {
            let has_it = cluster.read_log(1).contains(MUTANT_WARNING);
            ensure!(has_it, "the program has no mutant {mutant}; build it with `--features mutants`");
        }
        let monitor = Monitor::start(&cluster.hosts, MAX_NODES, history);
        let ip = cluster.network.address(CLIENTS).into();
        let mut servers = Servers::start(ip, history).await?;
        if plan.workloads.contains(&Workload::Postgres) {
            let Equipment { scratch, logs, .. } = &cluster.equipment;
            servers.postgres = Some(Postgres::create(postgres_folder(scratch), logs, ip).await?);
        }
        let mut stage = Stage::new(Env {
            servers: Some(servers),
            cluster: Some(cluster.clone()),
            ..env(plan, &cluster.hosts, history)
        });
        let newcomers = Rc::new(Newcomers::default());
        if plan.has(|fault| fault.needs_newcomers()) {
            newcomers.start(&mut stage).await?;
        }
        let failing = prepare(plan, &mut stage, MAX_NODES).await?;
        let servers = stage.env.servers.as_ref().context("no servers")?;
        let nemesis = Nemesis::new(cluster, servers, &monitor, &newcomers, &stage, plan);
        nemesis.run(steps(&plan.faults, plan.hold, plan.seed), plan.time).await?;
        // What the clients still get is worth knowing even if the cluster does not say that it has recovered.
        cluster.settle().await.unwrap_or_else(|error| record_failure(history, error));
        finish(plan, &mut stage, &failing).await
    };
    tokio::select! {
        done = work => done,
        failed = supervise => failed,
    }
}

async fn on_foreign_cluster(plan: &Plan, foreign: &Foreign, history: &Recorder) -> Result<()> {
    let hosts = foreign_hosts(foreign)?;
    let status = hosts.at(0).admin.status().await;
    status.map_err(|error| anyhow!("cannot get the cluster's status from {}: {error}", foreign.api[0]))?;
    let nodes = hosts.nodes();
    history.record(Event::Members { nodes: nodes.clone() });
    let _monitor = Monitor::start(&hosts, nodes.len() as u32, history);
    let servers = match foreign.callback {
        Some(ip) => Some(Servers::start(ip, history).await?),
        None => None,
    };
    let mut stage = Stage::new(Env { servers, ..env(plan, &hosts, history) });
    let work = async {
        let failing = prepare(plan, &mut stage, nodes.len() as u32).await?;
        eprintln!("break the cluster now, and heal it within {} s", plan.time.as_secs());
        let (fault, kind) = (history.number(), "external".to_owned());
        history.record(Event::Fault { fault, kind, nodes, effect: Effect::Failing, detail: String::new() });
        sleep(plan.time).await;
        history.record(Event::Healed { fault });
        finish(plan, &mut stage, &failing).await
    };
    let outcome = unless_interrupted(work).await;
    let cleared = stage.clear_up().await;
    outcome.and(cleared.map_err(|error| anyhow!("the namespace {} is left: {error:#}", stage.env.namespace)))
}

pub fn foreign_hosts(foreign: &Foreign) -> Result<Hosts> {
    let read = |path: &PathBuf| fs::read(path).with_context(|| format!("cannot read {}", path.display()));
    let token = String::from_utf8_lossy(&foreign.api_token_file.as_ref().map(read).transpose()?.unwrap_or_default())
        .into_owned();
    let (token, ca) = (token.trim_start_matches('\u{feff}').trim(), foreign.ca.as_ref().map(read).transpose()?);
    let ca = ca.as_deref().map(|ca| ca.strip_prefix("\u{feff}".as_bytes()).unwrap_or(ca));
    let count = foreign.hosts.len();
    for (option, urls, one_will_do) in
        [("api", &foreign.api, true), ("rest", &foreign.rest, true), ("monitor", &foreign.monitor, false)]
    {
        let fits = urls.is_empty() || urls.len() == count || (one_will_do && urls.len() == 1);
        ensure!(fits, "--{option} has {} addresses, but --hosts has {count}", urls.len());
    }
    let hosts = Hosts::default();
    for (place, mqtt) in foreign.hosts.iter().enumerate() {
        let [api, rest, monitor] = [&foreign.api, &foreign.rest, &foreign.monitor]
            .map(|urls| urls.get(place).or(urls.first()).map(String::as_str));
        hosts.add(Host::new(
            place as u32 + 1,
            &Addresses { mqtt, api: api.unwrap_or_default(), rest, monitor },
            token,
            ca,
        )?);
    }
    Ok(hosts)
}

/// Starts all clients, and begins the load when the subscribers have subscribed. Returns the count of failing probes.
async fn prepare(plan: &Plan, stage: &mut Stage, nodes: u32) -> Result<Rc<Cell<usize>>> {
    eprintln!("preparing the workloads, and {} sessions", plan.sessions);
    let failing = start_probes(stage, nodes).await?;
    for workload in &plan.workloads {
        workload.start(stage).await?;
    }
    if !plan.workloads.contains(&Workload::Queue) && !plan.workloads.contains(&Workload::Hubs) {
        start_bystanders(stage).await?;
    }
    all_subscribers_connect(&stage.env).await;
    stage.env.phase.send_replace(Phase::Load);
    Ok(failing)
}

/// Waits until all subscribers are connected. If for a long time no further one connects, it records that and gives up.
async fn all_subscribers_connect(env: &Env) {
    let (mut most, mut fewest, mut progressed) = (0, 0, now());
    loop {
        // The subscribers must have had a turn to count themselves as missing.
        sleep(Duration::from_millis(100)).await;
        match env.missing.get() {
            0 => return,
            // Clients that come and go make the count waver, which is no progress.
            missing if missing > most || missing < fewest => {
                (most, fewest, progressed) = (most.max(missing), missing, now())
            }
            missing if progressed.elapsed() > SERVE_TIMEOUT => {
                let (step, error) = ("the subscribers connect".to_owned(), format!("no node serves {missing} of them"));
                return env.history.record(Event::StepFailed { step, error });
            }
            _ => {}
        }
    }
}

async fn finish(plan: &Plan, stage: &mut Stage, failing: &Cell<usize>) -> Result<()> {
    eprintln!("waiting for the last messages");
    let env = stage.env.clone();
    // If probes go on failing, the history must show that for longer than the promise allows.
    let served = async {
        while failing.get() > 0 {
            sleep(Duration::from_millis(100)).await;
        }
    };
    let _ = timeout(SERVE_TIMEOUT, served).await;
    sleep(AFTER_RECOVERY).await;
    env.phase.send_replace(Phase::Finish);
    let finished = async {
        while let Some(actor) = stage.actors.join_next().await {
            actor.context("a client of the suite failed")?;
        }
        anyhow::Ok(())
    };
    let unfinished = || StepFailed { step: "the clients finish".to_owned(), error: "some get no answer".to_owned() };
    timeout(FINISH_TIMEOUT, finished).await.unwrap_or_else(|_| Err(unfinished().into()))?;
    env.phase.send_replace(Phase::Drain);
    all_subscribers_connect(&env).await;
    drain(&env, patience(plan)).await;
    if let Some(listener) = stage.listeners.try_join_next() {
        listener.context("a client of the suite failed")?;
    }
    env.history.record(Event::Drained);
    futures_util::future::try_join_all(stage.closers.drain(..)).await.map(drop)
}

fn patience(plan: &Plan) -> Duration {
    if plan.workloads.contains(&Workload::Hubs) {
        HUB_PATIENCE
    } else if plan.workloads.contains(&Workload::Jobs) {
        JOB_PATIENCE
    } else if plan.has(|fault| family(fault.name) == "server") {
        SERVER_PATIENCE
    } else {
        PATIENCE
    }
}

/// Waits until everything has arrived, or nothing has arrived for the time of `patience`.
async fn drain(env: &Env, patience: Duration) {
    let (mut fewest, mut progressed) = (usize::MAX, now());
    loop {
        // Even if nothing is missing, a message may still come twice.
        sleep(Duration::from_secs(1)).await;
        let outstanding =
            env.history.as_if_drained(|it| rookery_check::check(it).iter().map(Finding::outstanding).sum());
        if outstanding < fewest {
            (fewest, progressed) = (outstanding, now());
        }
        if outstanding == 0 || progressed.elapsed() > patience {
            return;
        }
    }
}
