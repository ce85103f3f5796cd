//! The options of a run, and the choices that its seed makes for those that are left out.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use clap::{Args, Parser, ValueEnum, value_parser};
use rookery_check::family;
use rookery_check::history::Node;

use crate::cluster::MAX_NODES;
use crate::dice::Dice;
use crate::machine::abilities::Ability;
use crate::machine::links::{HOME, region};
use crate::nemesis::{Action, Choice, Fault, Procedure};
use crate::overload::Scale;
use crate::workloads::Workload;

/// A debug build of the suite usually tests debug nodes, which the full load would overwhelm.
const LIGHT_LOAD: bool = cfg!(debug_assertions);
/// The numbers of sessions that the seed chooses from.
const SESSIONS: [u32; 4] = if LIGHT_LOAD { [10, 20, 50, 100] } else { [10, 100, 1000, 5000] };
/// The messages a second of all workloads together, unless `--rate` says otherwise, and the most for one.
const TOTAL_RATE: u64 = if LIGHT_LOAD { 50 } else { 400 };
const MOST_RATE: u64 = if LIGHT_LOAD { 25 } else { 200 };
/// The most for one workload on throttled nodes, which need their capacity for the overload.
const THROTTLED_RATE: u64 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Start {
    /// all nodes join one right after the other
    Formed,
    /// the cluster settles with three nodes, and again after each further one
    Grown,
}

/// How the brokers use the region of the first node as their home.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Home {
    /// only its nodes serve them, and stop when they are cut off
    Stop,
    /// only its nodes serve them, also when they are cut off
    Serve,
    /// they survive its loss
    Survive,
}

impl Home {
    /// Its value of `--survive`.
    pub fn survive(self) -> &'static str {
        if self == Self::Survive { "region" } else { "zone" }
    }

    /// Its value of `--cut-off`.
    pub fn cut_off(self) -> &'static str {
        if self == Self::Serve { "serve" } else { "stop" }
    }

    /// The fewest nodes that give the home enough of them.
    fn least_nodes(self, regions: u32) -> u32 {
        if self == Self::Survive { 3 } else { 2 * regions + 1 }
    }
}

/// The programs under test.
#[derive(Args, Clone, Debug, Default)]
pub struct Programs {
    /// The program `rookery` [default: the one beside this program]
    #[arg(long, value_name = "PATH")]
    pub program: Option<PathBuf>,
    /// The last release, with which the nodes begin if there is the fault `upgrade`
    #[arg(long, value_name = "PATH", env = "CHAOS_OLD_PROGRAM")]
    pub old_program: Option<PathBuf>,
}

/// A cluster that somebody else runs and breaks.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "On your own cluster")]
pub struct Foreign {
    /// The MQTT address of each node, such as mqtts://a.example.com:8883
    #[arg(long, value_name = "URLS", value_delimiter = ',', requires_all = ["api", "api_token_file"])]
    #[arg(conflicts_with_all = ["faults", "nodes", "regions", "home", "shards", "start", "hold", "mutant", "program"])]
    pub hosts: Vec<String>,
    /// The gRPC address of each node, or one for all, such as https://a.example.com:7947
    #[arg(long, value_name = "URLS", value_delimiter = ',', requires = "hosts")]
    pub api: Vec<String>,
    /// A file with an API token for the whole cluster. The run creates a namespace, and deletes it again
    #[arg(long, value_name = "FILE", requires = "hosts")]
    pub api_token_file: Option<PathBuf>,
    /// A PEM file with the authority of the nodes' certificates
    #[arg(long, value_name = "FILE", requires = "hosts")]
    pub ca: Option<PathBuf>,
    /// The monitoring address of each node, to check `/readyz`
    #[arg(long, value_name = "URLS", value_delimiter = ',', requires = "hosts")]
    pub monitor: Vec<String>,
    /// The REST address of each node, or one for all, for the workload `ingest`
    #[arg(long, value_name = "URLS", value_delimiter = ',', requires = "hosts")]
    pub rest: Vec<String>,
    /// This machine's address, for `hook`, `push` and `ingest`. It must be in the nodes' `outbound.allow`
    #[arg(long, value_name = "IP", requires = "hosts")]
    pub callback: Option<std::net::IpAddr>,
}

/// What to run. The seed chooses the shape of the cluster where no option does.
#[derive(Parser, Clone, Debug)]
pub struct RunOptions {
    /// The workloads, with commas
    #[arg(long, value_name = "NAMES", value_delimiter = ',', ignore_case = true, default_value = "all")]
    pub workload: Vec<Workload>,
    /// The workloads share one broker, except those that need their own settings
    #[arg(long)]
    pub one_broker: bool,
    /// Faults or their families, with commas, or `all` or `none`; `doctor` lists them. `A+B` begins B while A lasts [default: kill,partition]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub faults: Vec<Choice>,
    /// The number of nodes at the start
    #[arg(long, value_parser = value_parser!(u32).range(1..=i64::from(MAX_NODES)))]
    pub nodes: Option<u32>,
    /// The number of regions, with round trips of 80 to 150 ms between them
    #[arg(long, value_parser = value_parser!(u32).range(1..=3))]
    pub regions: Option<u32>,
    /// Gives the brokers the home `eu`
    #[arg(long)]
    pub home: Option<Home>,
    /// The session shards of the cluster [default: 16]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub shards: Option<u32>,
    /// How the cluster gets its nodes
    #[arg(long)]
    pub start: Option<Start>,
    /// The number of persistent sessions. For `hubs`, the number of idle reliable connections
    #[arg(long, value_parser = value_parser!(u32).range(1..=50_000))]
    pub sessions: Option<u32>,
    /// Seconds of faults. The last fault is finished, and each word of --faults has a turn
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u64).range(1..=3600))]
    pub time: u64,
    /// Seconds that each fault lasts [default: 0.3 to 24, by the seed; 20 for the highest load of an overload]
    #[arg(long, value_parser = value_parser!(u64).range(0..=3600))]
    pub hold: Option<u64>,
    /// After `kill-one`, no client of another node may wait longer than this for an answer
    #[arg(long, value_name = "MS")]
    pub failover_ms: Option<u64>,
    /// Messages a second for each workload [default: 400 for all together, at most 200 each; 1 with overload]
    #[arg(long, value_parser = value_parser!(u64).range(1..=10_000))]
    pub rate: Option<u64>,
    /// Chooses the shape, the faults and their times [default: a random one]
    #[arg(long)]
    pub seed: Option<u64>,
    /// Makes the nodes break a promise on purpose. The program must have the feature `mutants`
    #[arg(long, value_name = "NAME")]
    pub mutant: Option<String>,
    #[command(flatten)]
    pub programs: Programs,
    #[command(flatten)]
    pub scale: Scale,
    #[command(flatten)]
    pub foreign: Foreign,
}

/// A run in which everything is decided.
#[derive(Debug)]
pub struct Plan {
    pub workloads: Vec<Workload>,
    pub has_one_broker: bool,
    /// The faults that will be injected, and those that this machine cannot inject, with the reason.
    pub faults: Vec<Choice>,
    pub skipped: Vec<(String, String)>,
    pub nodes: u32,
    pub regions: u32,
    pub home: Option<Home>,
    pub shards: u32,
    pub start: Start,
    pub sessions: u32,
    pub time: Duration,
    pub hold: Option<Duration>,
    pub failover_ms: Option<u64>,
    pub rate: u64,
    pub seed: u64,
    pub scale: Scale,
    /// The arguments that repeat the run.
    pub arguments: Vec<String>,
}

impl Plan {
    pub fn has(&self, is: impl Fn(Fault) -> bool) -> bool {
        self.faults.iter().flat_map(|choice| &choice.faults).copied().any(is)
    }

    /// The machines whose nodes serve the brokers. Empty if all do.
    pub fn home_machines(&self) -> Vec<Node> {
        let has_cell = matches!(self.home, Some(Home::Stop | Home::Serve));
        (1..=MAX_NODES).filter(|node| has_cell && region(*node, self.regions) == HOME).collect()
    }

    /// The sessions of all fleets together.
    pub fn all_sessions(&self) -> u64 {
        let fleets = self.workloads.iter().filter(|it| matches!(it, Workload::Queue | Workload::Hubs)).count();
        u64::from(self.sessions) * fleets.max(1) as u64
    }

    /// The memory limit of the nodes. Only runs with overload have one.
    pub fn memory_limit_mib(&self) -> Option<u64> {
        self.has(Fault::is_overload).then(|| self.scale.memory_mib())
    }

    /// Whether the nodes are joined by the switch. An overload avoids it if it can, because it costs much CPU time.
    pub fn wants_switch(&self) -> bool {
        self.regions > 1
            || !self.has(Fault::is_overload)
            || self.has(|fault| matches!(fault.needs(), Some(Ability::Network | Ability::Power)))
    }

    pub fn upgrades(&self) -> bool {
        self.has(is_upgrade)
    }
}

fn is_upgrade(fault: Fault) -> bool {
    fault.action == Action::Procedure(Procedure::Upgrade)
}

impl RunOptions {
    /// Decides what the options leave open. `can` says why the machine lacks an ability, if it does.
    pub fn plan(&self, seed: u64, mut can: impl FnMut(Ability) -> Result<(), String>) -> Result<Plan> {
        let mut faults = match (self.faults.is_empty(), self.foreign.hosts.is_empty()) {
            (true, true) => ["kill", "partition"].iter().flat_map(|word| word.parse()).collect(),
            _ => self.faults.clone(),
        };
        let overloads = faults.iter().flat_map(|choice| &choice.faults).any(|fault| fault.is_overload());
        ensure!(
            overloads || self.scale == Scale::default(),
            "--cores, --disk-mb, --memory-mib, --devices and --tls need a fault of the family overload"
        );
        let asked: Vec<&str> = faults.iter().map(|choice| choice.word.as_str()).collect();
        let asked = asked.join(",");
        let (nodes, mut regions, start, sessions) = self.shape(&faults, seed);
        let mut skipped = Vec::new();
        if regions > 1
            && let Err(why) = can(Ability::Network)
        {
            skipped.extend(self.regions.map(|_| ("the delay between regions".to_owned(), why)));
            regions = self.regions.unwrap_or(1);
        }
        for choice in faults.iter_mut().filter(|choice| !choice.faults.is_empty()) {
            let least = if choice.is_pair { 2 } else { 1 };
            choice.faults.retain(|fault| fault.least_nodes() <= nodes && (regions > 1 || !fault.needs_regions()));
            ensure!(choice.faults.len() >= least, "the fault {} needs more nodes or regions", choice.word);
            choice.faults.retain(|fault| {
                let has_release = !is_upgrade(*fault) || self.programs.old_program.is_some();
                let able = if has_release {
                    fault.needs().map_or(Ok(()), &mut can)
                } else {
                    Err("it needs --old-program".to_owned())
                };
                able.map_err(|why| skipped.push((fault.name.to_owned(), why))).is_ok()
            });
        }
        let (time, hold) = (Duration::from_secs(self.time), self.hold.map(Duration::from_secs));
        let (workloads, arguments) = Default::default();
        let mut plan = Plan {
            workloads,
            has_one_broker: self.one_broker,
            faults,
            skipped,
            nodes,
            regions,
            home: self.home,
            shards: self.shards.unwrap_or(16),
            start,
            sessions,
            time,
            hold,
            failover_ms: self.failover_ms,
            rate: 0,
            scale: self.scale,
            seed,
            arguments,
        };
        if let Some(home) = self.home {
            let least = home.least_nodes(regions);
            ensure!(nodes >= least, "with {regions} region(s), this home needs {least} nodes");
            ensure!(home != Home::Survive || regions == 3, "a broker survives its region only if there are three");
        }
        plan.workloads = self.workloads(&plan)?;
        let most_rate = if overloads { THROTTLED_RATE } else { MOST_RATE };
        plan.rate = self.rate.unwrap_or((TOTAL_RATE / plan.workloads.len() as u64).min(most_rate));
        plan.arguments = self.arguments(&plan, &asked);
        Ok(plan)
    }

    /// Nodes, regions, start and sessions. Each is drawn whether or not an option overrides it, so the others stay.
    fn shape(&self, faults: &[Choice], seed: u64) -> (u32, u32, Start, u32) {
        let dice = Dice::new(seed, "shape");
        let least =
            faults.iter().filter_map(|choice| choice.faults.iter().map(|fault| fault.least_nodes()).min()).max();
        let needs_regions =
            faults.iter().any(|it| !it.faults.is_empty() && it.faults.iter().all(|it| it.needs_regions()));
        let nodes = dice.choose(&[1, 2, 3, 3, 3, 4, 5, 5, 5, 5, 5, 6, 7]).max(least.unwrap_or(1));
        let nodes = self.nodes.unwrap_or(if needs_regions { nodes.max(3) } else { nodes });
        let regions = if (dice.one_in(2) || needs_regions) && nodes >= 3 { 3 } else { 1 };
        let (start, sessions) = (dice.choose(&[Start::Formed, Start::Grown]), dice.choose(&SESSIONS));
        let regions = if self.foreign.hosts.is_empty() { self.regions.unwrap_or(regions) } else { 1 };
        let (nodes, regions) = self.home.map_or((nodes, regions), |home| {
            let regions = self.regions.unwrap_or(3);
            (self.nodes.unwrap_or(nodes.max(home.least_nodes(regions))), regions)
        });
        (nodes, regions, self.start.unwrap_or(start), self.sessions.unwrap_or(sessions))
    }

    fn workloads(&self, plan: &Plan) -> Result<Vec<Workload>> {
        let Foreign { hosts, callback, rest, .. } = &self.foreign;
        let obstacle = |workload: Workload| match workload {
            Workload::Ingest if plan.has(Fault::damages_data) => {
                Some("promises nothing if a disk loses what was synced")
            }
            Workload::Jobs if plan.upgrades() => Some("needs queue options that the last release lacks"),
            Workload::Usage if plan.upgrades() => Some("needs totals that the last release lacks"),
            Workload::Postgres if plan.upgrades() => Some("needs a destination that the last release lacks"),
            Workload::Restore if plan.upgrades() => Some("needs commands that the last release lacks"),
            _ if hosts.is_empty() => None,
            Workload::Backup | Workload::Hubs | Workload::Postgres | Workload::Restore => {
                Some("needs the suite's own cluster")
            }
            Workload::Ingest if rest.is_empty() => Some("needs --rest"),
            _ if workload.has_server() && callback.is_none() => Some("needs --callback"),
            _ => None,
        };
        if let Some((workload, why)) = self.workload.iter().find_map(|it| Some((it, obstacle(*it)?))) {
            bail!("the workload {} {why}", workload.name());
        }
        let is_asked = |it: &Workload| self.workload.contains(it) || self.workload.contains(&Workload::All);
        let mut workloads: Vec<Workload> =
            Workload::each().filter(|it| is_asked(it) && obstacle(*it).is_none()).collect();
        let only_by_name = [Workload::Hubs, Workload::Postgres, Workload::Restore, Workload::Usage];
        workloads.extend(only_by_name.into_iter().filter(|it| self.workload.contains(it)));
        if self.workload.contains(&Workload::Quiet) || plan.has(Fault::is_overload) {
            workloads.push(Workload::Quiet);
        }
        let only_servers = |choice: &Choice| family(&choice.word) == "server";
        ensure!(
            workloads.iter().any(|workload| workload.has_server()) || !plan.faults.iter().any(only_servers),
            "faults of servers need the workload hook, push, postgres or ingest"
        );
        Ok(workloads)
    }

    fn arguments(&self, plan: &Plan, faults: &str) -> Vec<String> {
        let Foreign { hosts, api, api_token_file, ca, monitor, rest, callback } = &self.foreign;
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let list = |list: &[String]| (!list.is_empty()).then(|| list.join(","));
        let own = |value: String| hosts.is_empty().then_some(value);
        let options = [
            ("workload", list(&self.workload.iter().map(|workload| workload.name()).collect::<Vec<_>>())),
            ("faults", own(faults.to_owned())),
            ("nodes", own(plan.nodes.to_string())),
            ("regions", own(plan.regions.to_string())),
            ("home", self.home.map(|home| format!("{home:?}").to_lowercase())),
            ("shards", self.shards.map(|it| it.to_string())),
            ("start", own(format!("{:?}", plan.start).to_lowercase())),
            ("sessions", Some(plan.sessions.to_string())),
            ("time", Some(self.time.to_string())),
            ("hold", self.hold.map(|hold| hold.to_string())),
            ("failover-ms", self.failover_ms.map(|ms| ms.to_string())),
            ("rate", self.rate.map(|rate| rate.to_string())),
            ("seed", Some(plan.seed.to_string())),
            ("mutant", self.mutant.clone()),
            ("program", path(&self.programs.program)),
            ("old-program", path(&self.programs.old_program).filter(|_| plan.upgrades())),
            ("hosts", list(hosts)),
            ("api", list(api)),
            ("api-token-file", path(api_token_file)),
            ("ca", path(ca)),
            ("monitor", list(monitor)),
            ("rest", list(rest)),
            ("callback", callback.map(|ip| ip.to_string())),
        ];
        let words = options.into_iter().filter_map(|(name, value)| Some([format!("--{name}"), value?])).flatten();
        words.chain(self.one_broker.then(|| "--one-broker".to_owned())).chain(self.scale.arguments()).collect()
    }
}

/// A word as a shell reads it.
pub fn quoted(word: &str) -> String {
    let is_plain = !word.is_empty() && word.chars().all(|it| it.is_ascii_alphanumeric() || "-_./,:=@+".contains(it));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(arguments: &str, seed: u64, is_root: bool) -> Result<Plan> {
        let can = |ability| if is_root || ability == Ability::Clock { Ok(()) } else { Err("it needs root".to_owned()) };
        RunOptions::try_parse_from(["run"].into_iter().chain(arguments.split_whitespace()))?.plan(seed, can)
    }

    #[test]
    fn the_printed_command_makes_the_same_plan() {
        let mut nodes = std::collections::BTreeSet::new();
        for seed in 0..100 {
            let first = plan("--faults kill,disk --one-broker", seed, true).unwrap();
            let again = plan(&first.arguments.join(" "), seed, true).unwrap();
            assert_eq!(format!("{first:?}"), format!("{again:?}"));
            nodes.insert(first.nodes);
        }
        assert_eq!(nodes, (1..=7).collect());
    }

    #[test]
    fn overload_brings_a_quiet_tenant_and_a_memory_limit() {
        let first = plan("--workload live --faults overload-storm+kill-one --memory-mib 512", 1, true).unwrap();
        let again = plan(&first.arguments.join(" "), 1, true).unwrap();
        assert_eq!(again.workloads, [Workload::Live, Workload::Quiet]);
        assert_eq!(again.memory_limit_mib(), Some(512));
        assert_eq!(plan("--faults all", 1, true).unwrap().memory_limit_mib(), None);
    }

    #[test]
    fn what_the_machine_cannot_do_is_listed_as_skipped() {
        let plan = plan("--faults kill-one,power-all,upgrade --regions 3 --nodes 3", 1, false).unwrap();
        let skipped: Vec<&str> = plan.skipped.iter().map(|(fault, _)| fault.as_str()).collect();
        assert_eq!(skipped, ["the delay between regions", "power-all", "upgrade"]);
        assert!(plan.has(|fault| fault.name == "kill-one") && !plan.has(|fault| fault.name != "kill-one"));
    }

    #[test]
    fn a_run_that_could_not_do_what_was_asked_is_refused() {
        for (arguments, error) in [
            ("--faults kill-minority --nodes 2", "needs more nodes"),
            ("--faults server --workload queue", "need the workload hook"),
            ("--faults disk --workload ingest --nodes 3", "promises nothing"),
            ("--faults upgrade --old-program old --workload jobs --nodes 3", "the last release lacks"),
            ("--home serve --nodes 6", "needs 7 nodes"),
            ("--faults all --cores 1", "need a fault of the family overload"),
            ("--faults overload --cores NaN", "from 0.01 to 64"),
            ("--faults kill-one+overload-storm", "cannot begin"),
            ("--faults kil", "no such fault"),
            ("--hosts mqtt://a --api http://a --api-token-file t --workload push", "needs --callback"),
            ("--hosts mqtt://a --api http://a --api-token-file t --faults kill", "cannot be used with"),
        ] {
            let said = plan(arguments, 1, true).unwrap_err().to_string();
            assert!(said.contains(error), "{said}");
        }
    }

    #[test]
    fn a_shell_reads_a_quoted_word_as_it_is() {
        assert_eq!(quoted("target/a,b"), "target/a,b");
        assert_eq!(quoted("it's $HOME"), r"'it'\''s $HOME'");
    }
}
