//! The commands for one run, and for the machine. Their errors are those of the arguments.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;
use rookery_check::history::{Entry, Event, Setup};
use rookery_check::{Known, Outcome, Verdict, trials};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde::Deserialize;

use crate::machine::abilities::Ability;
use crate::machine::scratch;
use crate::nemesis::{FAULTS, Fault};
use crate::options::{Home, Plan, Programs, RunOptions, quoted};
use crate::recorder::{self, HISTORY, Recorder};
use crate::report;
use crate::report::overload::Curve;
use crate::run::{self, Target};

/// The memory that a node may use without sessions, and for each session of the cluster.
const BASE_MIB: u64 = 320;
const SESSION_KIB: u64 = 32;
/// The files that the suite has open besides the connections of its sessions.
const OTHER_FILES: u64 = 700;

#[derive(Args, Clone, Debug, Default)]
pub struct Judging {
    /// Fail for the violations in jepsen/known.toml too
    #[arg(long)]
    pub strict: bool,
}

impl Judging {
    fn known(&self) -> Vec<Known> {
        if self.strict { Vec::new() } else { known_violations() }
    }
}

pub fn known_violations() -> Vec<Known> {
    #[derive(Deserialize)]
    struct List {
        #[serde(default)]
        violation: Vec<Known>,
    }
    toml::from_str::<List>(include_str!("../known.toml")).expect("a test reads this file").violation
}

/// The name by which the user has started the suite, such as `scripts/chaos` or `rookery-chaos`.
pub fn own_name() -> String {
    std::env::args_os().next().unwrap_or_default().to_string_lossy().into_owned()
}

/// Tries each ability only once.
pub fn abilities() -> impl FnMut(Ability) -> Result<(), String> {
    let mut tried = BTreeMap::new();
    move |ability| tried.entry(ability).or_insert_with(|| ability.probe()).clone()
}

/// Creates `out`, or a new folder in `target/chaos-runs`.
pub fn new_folder(out: Option<PathBuf>, name: &str) -> Result<PathBuf> {
    let mut free =
        (1..).map(|number| PathBuf::from(format!("target/chaos-runs/{name}-{number}"))).filter(|it| !it.exists());
    let folder = out.or_else(|| free.next()).unwrap_or_default();
    fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    ensure!(fs::read_dir(&folder)?.next().is_none(), "{} is not empty; name a new folder with --out", folder.display());
    Ok(folder)
}

/// The whole path of a program, and what it says about its version.
fn program(path: &Path) -> Result<(PathBuf, String)> {
    let whole = path.canonicalize().with_context(|| format!("cannot find the program {}", path.display()))?;
    let said =
        Command::new(&whole).arg("--version").output().with_context(|| format!("cannot run {}", path.display()))?;
    let version = String::from_utf8_lossy(&said.stdout).trim().to_owned();
    ensure!(version.starts_with("rookery "), "{} is not the program rookery", path.display());
    Ok((whole, version))
}

/// The program under test, as in [`program`].
pub fn program_under_test(programs: &Programs) -> Result<(PathBuf, String)> {
    program(
        &programs
            .program
            .clone()
            .map_or_else(|| std::env::current_exe().map(|own| own.with_file_name("rookery")), Ok)?,
    )
}

fn target(
    options: &RunOptions,
    plan: &Plan,
    mut can: impl FnMut(Ability) -> Result<(), String>,
) -> Result<(Target, String)> {
    if !options.foreign.hosts.is_empty() {
        // Wrong addresses and files are wrong arguments, and no run.
        run::block_on(async { run::foreign_hosts(&options.foreign).map(drop) })?;
        return Ok((Target::Foreign(options.foreign.clone()), options.foreign.hosts.join(", ")));
    }
    let (path, mut version) = program_under_test(&options.programs)?;
    let old = options.programs.old_program.as_deref().filter(|_| plan.upgrades()).map(program).transpose()?;
    if let Some((_, old)) = &old {
        version = format!("{old}, then {version}");
    }
    let has_network = plan.wants_switch() && can(Ability::Network).is_ok();
    let has_disks = can(Ability::Disk).is_ok();
    let (old_program, mutant) = (old.map(|(path, _)| path), options.mutant.clone());
    Ok((Target::Own { program: path, old_program, mutant, has_network, has_disks }, version))
}

/// Raises the limit on open files.
pub fn allow_connections(connections: u64) -> Result<()> {
    let most = getrlimit(Resource::Nofile).maximum;
    let needed = connections + OTHER_FILES;
    ensure!(most.is_none_or(|most| most >= needed), "so many sessions need {needed} open files; raise `ulimit -Hn`");
    Ok(setrlimit(Resource::Nofile, Rlimit { current: most.or(Some(needed)), maximum: most })?)
}

pub fn run(options: &RunOptions, judging: &Judging, out: Option<PathBuf>) -> Result<Outcome> {
    let mut can = abilities();
    let plan = options.plan(options.seed.unwrap_or_else(|| rand::random::<u32>().into()), &mut can)?;
    let (target, program) = target(options, &plan, can)?;
    let overloading = if plan.has(Fault::is_overload) { plan.scale.connections() } else { 0 };
    allow_connections(plan.all_sessions() + overloading)?;

    let folder = new_folder(out, "run")?;
    let words = plan.arguments.iter().map(|word| quoted(word)).chain(judging.strict.then(|| "--strict".to_owned()));
    let command = format!("{} run {}", quoted(&own_name()), words.collect::<Vec<_>>().join(" "));
    eprintln!("{command}");
    let history = Recorder::create(&folder.join(HISTORY))?;
    history.record(Event::Begin(Box::new(Setup {
        command,
        program,
        promises: plan.workloads.iter().filter_map(|it| it.promise()).collect::<BTreeSet<_>>().into_iter().collect(),
        skipped: plan.skipped.clone(),
        memory_mib: plan.memory_limit_mib().unwrap_or(BASE_MIB + plan.all_sessions() * SESSION_KIB / 1024),
        home: plan.home_machines(),
        serves_cut_off: plan.home == Some(Home::Serve),
        failover_ms: plan.failover_ms,
    })));
    run::run(&plan, target, &folder, &history);
    Ok(or_harness_failure(history.finish().and_then(|entries| judge(&entries, judging, &folder))))
}

/// The history in a run's folder, or else the path itself.
fn history_at(path: &Path) -> PathBuf {
    if path.is_dir() { path.join(HISTORY) } else { path.to_owned() }
}

pub fn plot(paths: &[PathBuf]) -> Result<Outcome> {
    let mut all = Vec::new();
    for path in paths {
        let entries = recorder::read(&history_at(path))?;
        if let Event::Begin(setup) = &entries[0].event {
            all.extend(trials(&entries).into_iter().map(|trial| (setup.program.clone(), trial)));
        }
    }
    let curves: Vec<_> =
        all.iter().map(|(broker, trial)| Curve { load: &trial.fault, broker, levels: &trial.levels }).collect();
    let svg = report::overload::plot(&curves);
    ensure!(!svg.is_empty(), "none of these runs has measured useful work under a rising load");
    print!("{svg}");
    Ok(Outcome::Ok)
}

pub fn check(path: &Path, judging: &Judging) -> Result<Outcome> {
    let file = history_at(path);
    let entries = recorder::read(&file)?;
    Ok(or_harness_failure(judge(&entries, judging, file.parent().unwrap_or(path))))
}

fn judge(entries: &[Entry], judging: &Judging, folder: &Path) -> Result<Outcome> {
    let verdict = Verdict::of(entries, &judging.known());
    print!("{}", report::write(entries, &verdict, folder)?);
    Ok(verdict.outcome)
}

pub fn or_harness_failure(outcome: Result<Outcome>) -> Outcome {
    outcome.unwrap_or_else(|error| {
        eprintln!("chaos: {error:#}");
        Outcome::HarnessFailure
    })
}

pub fn doctor() -> Outcome {
    let mut can = abilities();
    for fault in FAULTS {
        match fault.needs().map_or(Ok(()), &mut can) {
            Ok(()) if fault.name == "upgrade" => println!("{:20}yes, with --old-program", fault.name),
            Ok(()) => println!("{:20}yes", fault.name),
            Err(why) => println!("{:20}skipped: {why}", fault.name),
        }
    }
    println!(
        "{:20}{}",
        "regions",
        can(Ability::Network).map_or_else(|why| format!("skipped: {why}"), |()| "yes".to_owned())
    );
    Outcome::Ok
}

pub fn clean() -> Outcome {
    or_harness_failure(scratch::clean().map(|removed| {
        removed
            .iter()
            .for_each(|folder| println!("removed {}, with its nodes, disks and namespaces", folder.display()));
        if removed.is_empty() {
            println!("no run has left anything");
        }
        Outcome::Ok
    }))
}
