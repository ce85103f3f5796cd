//! The chaos suite's ways of running, apart from the usual one: `scripts/test` has that with `chaos quick`.

use std::fs;
use std::path::Path;

use rustix::process::geteuid;
use serde_json::Value;
use tokio::process::Command;

use crate::dev::until;
use crate::harness::{PROGRAM, Talker, folder, output, run, three};

/// A command of the suite whose temporary files are in `scratch`.
fn chaos(before: &[&str], arguments: &str, scratch: &Path) -> Command {
    let program = Path::new(PROGRAM).with_file_name("chaos");
    assert!(program.exists(), "{} is missing: `cargo build` makes it", program.display());
    fs::create_dir_all(scratch).expect("a folder");
    let mut command = Command::new("env");
    command.args(before).arg(program).args(arguments.split(' ')).env("TMPDIR", scratch).current_dir(scratch);
    command
}

fn verdict(out: &Path) -> Value {
    serde_json::from_slice(&fs::read(out.join("verdict.json")).expect("a verdict")).expect("JSON")
}

#[tokio::test]
#[ignore = "interop: needs `unshare` if it runs as root"]
async fn without_root_the_faults_of_processes_run_and_the_others_are_skipped() {
    let scratch = folder();
    // In a user namespace of its own, root is not root.
    let as_user: &[&str] = if geteuid().is_root() { &["unshare", "--user"] } else { &[] };
    let arguments =
        "run --workload live --faults kill-one,power-all --nodes 1 --sessions 5 --time 1 --hold 0 --out out";
    let ended = run(&mut chaos(as_user, arguments, &scratch)).await;
    let verdict = verdict(&scratch.join("out"));
    assert_eq!(ended.status.code(), Some(3), "{verdict}");
    assert_eq!(verdict["reasons"], serde_json::json!(["power-all was skipped: it needs root"]));
    assert_eq!(verdict["faults"], serde_json::json!(["kill-one"]));
    fs::remove_dir_all(scratch).expect("nothing is mounted");
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn clean_removes_what_a_killed_run_has_left_and_nothing_of_one_that_goes_on() {
    let scratch = folder();
    let can_hang = output(&mut chaos(&[], "doctor", &scratch))
        .await
        .lines()
        .any(|it| it.starts_with("disk-hung") && it.ends_with("yes"));
    let fault = if can_hang { "disk-hung" } else { "pause-one" };
    let arguments = format!("run --workload retained --faults {fault} --nodes 1 --sessions 5 --hold 600 --out out");
    let mut suite = Talker::start_reading_errors(&mut chaos(&[], &arguments, &scratch));
    suite.line(&format!("{fault} node 1")).await;
    let names = |folder: &Path| -> Vec<String> {
        fs::read_dir(folder).into_iter().flatten().flatten().map(|it| it.file_name().to_string_lossy().into()).collect()
    };
    let name = names(&scratch).into_iter().find(|name| name.starts_with("rookery-chaos-")).expect("the run's folder");
    let leftovers = || {
        let commands = names(Path::new("/proc"))
            .into_iter()
            .filter_map(|pid| fs::read_to_string(format!("/proc/{pid}/cmdline")).ok());
        let mounts = fs::read_to_string("/proc/mounts").expect("the mounts");
        let all = commands.chain([mounts]).chain(names(Path::new("/var/run/netns"))).chain(names(&scratch));
        all.filter(|it| it.contains(&name)).collect::<Vec<_>>()
    };
    let clean = async || output(&mut chaos(&[], "clean", &scratch)).await;
    assert_eq!(clean().await, "no run has left anything\n");
    assert!(leftovers().len() >= 2, "{:?}", leftovers());

    drop(suite);
    until("the run is gone, and cleaned", async || clean().await.contains(&name)).await.expect("it is");
    assert_eq!(leftovers(), [""; 0]);
    fs::remove_dir_all(scratch).expect("nothing is mounted");
}

#[tokio::test]
#[ignore = "long: slow"]
async fn it_judges_a_cluster_that_somebody_else_breaks_and_leaves_nothing_in_it() {
    let (mut cluster, scratch) = (three().await, folder());
    let info = cluster.info().clone();
    let urls = |url: fn(&crate::dev::Node) -> String| info.nodes.iter().map(url).collect::<Vec<_>>().join(",");
    let arguments = format!(
        "run --workload metadata,live,takeover,hook --sessions 10 --rate 20 --time 10 --out out --callback 127.0.0.1 \
         --hosts {} --api {} --monitor {}",
        urls(|node| format!("mqtts://{}", node.mqtts)),
        urls(|node| format!("http://{}", node.grpc)),
        urls(|node| format!("http://{}", node.http)),
    );
    let mut command = chaos(&[], &arguments, &scratch);
    let mut suite = Talker::start_reading_errors(
        command.arg("--ca").arg(&info.ca).arg("--api-token-file").arg(&info.api_token_file),
    );
    suite.line("break the cluster now").await;
    cluster.kill(2).await.expect("dies");
    cluster.restart(2).await.expect("comes back");
    let said = suite.rest().await;
    assert_eq!(verdict(&scratch.join("out"))["outcome"], "ok", "{said}");
    assert!(!cluster.cli(1, &["namespace", "list"]).await.expect("lists").contains("chaos"));
    fs::remove_dir_all(scratch).expect("it can be removed");
}
