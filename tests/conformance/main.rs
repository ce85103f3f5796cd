//! Checks each statement of MQTT 5.0 and MQTT 3.1.1 against Rookery. The cases are data files (`cases/README.md`). A
//! client with its own codec runs them over raw sockets against real processes: over TCP and WebSocket, with packets
//! sent whole, byte by byte, and several at once. All cases run on one node. Cases with several clients also run on
//! three nodes, with each client on another one: in the first of these ways, and with `CONFORMANCE_ALL=1` in all.
//!
//! `CONFORMANCE=part-of-a-name` runs only the matching cases. `CONFORMANCE_BLESS=1` writes
//! docs/reference/conformance.md.

mod clusters;
mod decode;
#[path = "../real/dev/mod.rs"]
#[expect(dead_code, reason = "these tests only start clusters")]
mod dev;
mod encode;
mod peer;
mod play;
mod props;
mod script;
mod socket;
mod statements;
mod wire;

use std::path::Path;

use futures_util::StreamExt;

use clusters::{Stand, VARIANTS, Variant};
use script::Case;
use socket::Pieces;
use statements::{Remarks, cases, disagreements, page, statements};

/// Most cases that run at the same time.
const AT_ONCE: usize = 48;

/// Each test with a cluster keeps two cores busy.
static ONE_AT_A_TIME: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

#[test]
fn every_statement_has_a_test_or_a_reason() {
    let wrong = disagreements(&statements(), &cases(), &Remarks::read());
    assert!(wrong.is_empty(), "statements and tests do not agree:\n{}", wrong.join("\n"));
}

#[test]
fn the_check_finds_what_is_missing() {
    let mut all = cases();
    let (known, remarks) = (statements(), Remarks::read());
    let only = |case: &Case| case.ids == ["v5/MQTT-3.12.4-1", "v3/MQTT-3.12.4-1"];
    let at = all.iter().position(only).expect("there is a case about PINGREQ alone");
    all[at].ids = vec!["v5/MQTT-9.9.9-9".into()];
    let wrong = disagreements(&known, &all, &remarks).join("\n");
    assert!(wrong.contains("v5/MQTT-9.9.9-9, which is no statement"), "{wrong}");
    assert!(wrong.contains("v5/MQTT-3.12.4-1 has neither"), "{wrong}");
}

#[test]
fn the_page_is_what_the_cases_say() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/conformance.md");
    let wanted = page(&statements(), &cases(), &Remarks::read());
    if std::env::var_os("CONFORMANCE_BLESS").is_some() {
        std::fs::write(&path, &wanted).expect("the page is written");
    }
    let found = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        found == wanted,
        "docs/reference/conformance.md is out of date: CONFORMANCE_BLESS=1 cargo test --test conformance page"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_one_node() {
    conforms(1, |how| how.pieces == Pieces::Whole).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "cluster: plays every case four more times"]
async fn on_one_node_with_split_and_coalesced_packets() {
    conforms(1, |how| how.pieces != Pieces::Whole).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "cluster: starts real nodes"]
async fn on_three_nodes() {
    conforms(3, |_| true).await;
}

async fn conforms(nodes: u64, is_wanted: fn(&Variant) -> bool) {
    let wanted = std::env::var("CONFORMANCE").unwrap_or_default();
    let mut cases: Vec<Case> = cases().into_iter().filter(|case| case.name.contains(&wanted)).collect();
    assert!(!cases.is_empty(), "no case has {wanted:?} in its name");
    cases.retain(|case| nodes == 1 || letters(case) > 1);
    let variants: Vec<Variant> = VARIANTS.iter().copied().filter(is_wanted).collect();
    let _turn = ONE_AT_A_TIME.lock().await;
    let mut failures = Vec::new();
    let mut passed_in_vain: Vec<&str> =
        cases.iter().filter(|case| case.pending.is_some()).map(|case| case.name.as_str()).collect();
    let mut plays = 0;
    let stand = Stand::start(Path::new(env!("CARGO_BIN_EXE_rookery")), &folder(), nodes).await;
    // How a client's bytes arrive matters only to its own node.
    let ways = if nodes == 1 || std::env::var_os("CONFORMANCE_ALL").is_some() { VARIANTS.len() } else { 1 };
    let chains: Vec<Chain<'_>> = cases.iter().flat_map(|case| chains(case, &variants, ways)).collect();
    let outcomes: Vec<(&Case, usize, Vec<String>)> =
        futures_util::stream::iter(chains).map(|chain| run(&stand, chain)).buffer_unordered(AT_ONCE).collect().await;
    for (case, played, why) in outcomes {
        plays += played;
        match &case.pending {
            None => failures.extend(why),
            Some(feature) if !why.is_empty() => {
                passed_in_vain.retain(|name| *name != case.name);
                println!("pending {feature}: {}", why[0]);
            }
            Some(_) => {}
        }
    }
    println!("{nodes} node(s): {plays} plays");
    failures.sort();
    let vain: Vec<String> =
        passed_in_vain.iter().map(|name| format!("{name} passes: its mark `pending` must go")).collect();
    let all = [failures, vain].concat();
    assert!(all.is_empty(), "{} of {plays} plays:\n{}", all.len(), all.join("\n"));
}

/// Where another server differs, the case may be wrong. `CONFORMANCE_OTHER=host:port,host:port` names its TCP and WebSocket
/// ports.
#[tokio::test]
#[ignore = "manual: looks at another server, for whoever writes cases"]
async fn other_server() {
    let at = std::env::var("CONFORMANCE_OTHER").expect("CONFORMANCE_OTHER=host:port,host:port");
    let (tcp, ws) = at.split_once(',').expect("two addresses");
    let stand = Stand::other(tcp.into(), ws.into());
    let wanted = std::env::var("CONFORMANCE").unwrap_or_default();
    let mut cases: Vec<Case> = cases().into_iter().filter(|case| case.name.contains(&wanted)).collect();
    // With a pending reason, each case runs only once and with a short time limit.
    cases.iter_mut().for_each(|case| case.pending = Some("it is another server".into()));
    let chains = cases.iter().flat_map(|case| chains(case, VARIANTS, VARIANTS.len()));
    let outcomes = futures_util::stream::iter(chains.collect::<Vec<_>>()).map(|chain| run(&stand, chain));
    let outcomes: Vec<_> = outcomes.buffer_unordered(AT_ONCE).collect().await;
    outcomes.iter().flat_map(|(_, _, why)| why).for_each(|why| println!("{why}"));
}

fn letters(case: &Case) -> usize {
    let mut all: Vec<&str> =
        case.connections().iter().map(|conn| conn.trim_end_matches(|c: char| c.is_ascii_digit())).collect();
    all.dedup();
    // The second connection of a client may be on another node too.
    all.len().max(case.connections().len())
}

/// Runs of one case that must not overlap.
struct Chain<'a> {
    case: &'a Case,
    plays: Vec<(u8, Variant)>,
}

/// How a case runs: in each version, and in up to `most` of the ways that it is meant for. Runs may overlap, unless they
/// share a client ID or the first failure is enough.
fn chains<'a>(case: &'a Case, variants: &[Variant], most: usize) -> Vec<Chain<'a>> {
    let ways = || variants.iter().filter(|how| is_for(case, how)).take(most).copied();
    let plays: Vec<(u8, Variant)> =
        case.versions().into_iter().flat_map(|version| ways().map(move |how| (version, how))).collect();
    if case.pending.is_some() || !case.named.is_empty() {
        return vec![Chain { case, plays }];
    }
    plays.into_iter().map(|play| Chain { case, plays: vec![play] }).collect()
}

/// The number of runs, and the failures. A pending case stops at its first failure.
async fn run<'a>(stand: &Stand, chain: Chain<'a>) -> (&'a Case, usize, Vec<String>) {
    let (case, mut plays, mut failed) = (chain.case, 0, Vec::new());
    for (version, how) in chain.plays {
        let rows = match &case.table {
            Some(table) => wire::rows(case, table, version),
            None => vec![case.clone()],
        };
        for row in &rows {
            plays += 1;
            let Err(why) = stand.play(row, version, how).await else { continue };
            let nodes = stand.size();
            failed.push(format!("{} ({}) [mqtt {version}, {}, {nodes} node(s)]: {why}", row.name, case.at, how.name));
            if case.pending.is_some() {
                return (case, plays, failed);
            }
        }
    }
    (case, plays, failed)
}

fn is_for(case: &Case, how: &Variant) -> bool {
    match case.only.as_deref() {
        Some("ws") => how.carrier == socket::Carrier::WebSocket,
        Some("tcp") => how.carrier == socket::Carrier::Tcp,
        _ => true,
    }
}

fn folder() -> std::path::PathBuf {
    let thread = std::thread::current();
    let test = thread.name().expect("a test's thread has its name");
    Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("conformance-{}-{test}", std::process::id()))
}
