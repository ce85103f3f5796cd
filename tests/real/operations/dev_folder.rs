//! `rookery dev` with unusual folders: a name with spaces, a second start, a renamed folder, a port that is in use.

use std::fs;
use std::net::TcpListener;
use std::path::Path;

use tokio::process::Command;

use crate::harness::{PROGRAM, Talker, folder, output, run};

fn dev(data: &Path) -> Command {
    let mut command = Command::new(PROGRAM);
    command.args(["dev", "--ports", "auto", "--data-dir"]).arg(data);
    command
}

/// The error of a `rookery dev` that cannot start.
async fn refusal(data: &Path) -> String {
    let ended = run(&mut dev(data)).await;
    assert!(!ended.status.success() && ended.stdout.is_empty(), "{ended:?}");
    String::from_utf8_lossy(&ended.stderr).into_owned()
}

fn shell(line: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", line]);
    command
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn dev_goes_on_in_a_renamed_folder() {
    let base = folder();
    let (old, new) = (base.join("my data"), base.join("it's renamed"));
    let mut first = Talker::start(dev(&old).args(["--nodes", "1"]));
    let subscribe = first.line(" sub --dev-dir ").await;
    let publish = first.line(" pub --dev-dir ").await;
    first.line("Ctrl-C").await;

    let said = refusal(&old).await;
    let pid = fs::read_to_string(old.join("dev.lock")).unwrap();
    assert!(said.contains("already runs") && said.contains(&format!("(pid {})", pid.trim())), "{said}");

    let mut subscriber = Talker::start_reading_errors(&mut shell(&format!("exec {} --count 1", subscribe.trim())));
    subscriber.line("subscribed").await;
    output(&mut shell(&publish)).await;
    assert_eq!(subscriber.rest().await, "hello/world hello from Rookery\n");

    assert!(first.interrupt().await);
    fs::rename(&old, &new).unwrap();
    let info: serde_json::Value = serde_json::from_str(&fs::read_to_string(new.join("dev.json")).unwrap()).unwrap();
    let port = info["nodes"][0]["mqtt"].as_str().expect("an address");
    let taken = TcpListener::bind(port).unwrap();
    let said = refusal(&new).await;
    let number = taken.local_addr().unwrap().port();
    assert!(said.contains(&format!("port {number} is in use (listeners.mqtt)")), "{said}");
    assert!(said.contains("node-1.toml"), "{said}");
    drop(taken);

    let mut second = Talker::start(&mut dev(&new));
    let publish = second.line(" pub --dev-dir ").await;
    second.line("Ctrl-C").await;
    // Uses the credential of the first run, which a new cluster would refuse.
    output(&mut shell(&publish)).await;
    let again: serde_json::Value = serde_json::from_str(&fs::read_to_string(new.join("dev.json")).unwrap()).unwrap();
    assert_eq!(again["credentials"], info["credentials"]);
    assert!(!old.exists(), "nothing is made at the old place");
    assert!(second.interrupt().await);
    fs::remove_dir_all(&base).unwrap();
}

#[tokio::test]
async fn dev_does_not_use_the_data_folder_of_a_real_node() {
    let base = folder();
    let (own, real) = (base.join("dev"), base.join("real"));
    let variables = [("ROOKERY_NODE_DATA_DIR", &real), ("ROOKERY_INGEST_FOLDER", &real)];
    let mut running = Talker::start(dev(&own).args(["--nodes", "1"]).envs(variables));
    running.line("Ctrl-C").await;
    let create = "ingest create readings --broker hello --namespace demo --output json --dev-dir".split(' ');
    let created = output(Command::new(PROGRAM).args(create).arg(&own)).await;
    assert!(created.contains("/dev/ingest/demo/hello/readings"), "{created}");
    assert!(running.interrupt().await);
    assert!(!real.exists());
    fs::remove_dir_all(&base).unwrap();
}

#[tokio::test]
async fn dev_greets_with_one_screen_and_prints_more_examples_on_request() {
    let base = folder();
    fs::create_dir_all(&base).unwrap();
    let mut running = Talker::start(dev(Path::new("my data")).args(["--nodes", "1"]).current_dir(&base));
    let mut screen = vec![running.line("").await];
    while !screen.last().unwrap().contains("Ctrl-C") {
        screen.push(running.line("").await);
    }
    assert!(screen[0].starts_with("Console: http://") && screen.len() <= 15, "{screen:#?}");
    let more = screen.iter().find_map(|line| line.strip_prefix("More examples: ")).expect("a hint");
    assert!(more.ends_with("--dev-dir './my data'"), "{more}");

    let examples = output(shell(more).current_dir(&base)).await;
    for tool in ["mosquitto_sub", "MQTT.js", "wrangler", "dev kill 1"] {
        assert!(examples.contains(tool), "{examples}");
    }
    let list = examples.lines().find(|line| line.contains(" broker list ")).expect("an example");
    assert!(output(&mut shell(list)).await.contains("hello"));

    assert!(running.interrupt().await);
    let refused = run(shell(more).current_dir(&base)).await;
    assert!(String::from_utf8_lossy(&refused.stderr).contains("no `rookery dev` runs"), "{refused:?}");
    fs::remove_dir_all(&base).unwrap();
}
