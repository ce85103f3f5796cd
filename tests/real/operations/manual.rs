//! Runs the commands on the manual's first pages.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use tokio::process::Command;

use crate::dev::Cluster;
use crate::harness::{PROGRAM, Talker, blocks, folder, free_address, output, split, three, tool};

/// Stand-ins for the programs that need root or a public host name.
const SYSTEM: &str = r#"
systemctl() { rookery serve --config etc/rookery.toml > node.log 2>&1 & trap "kill $!; wait" EXIT; }
certbot() { shift $(($# - 1)); RENEWED_LINEAGE=. sh "$1"; }
"#;

/// A directory that looks like a checkout in which `cargo run -- dev` runs.
fn checkout(cluster: &Cluster) -> PathBuf {
    let checkout = cluster.folder().join("checkout");
    fs::create_dir_all(checkout.join("target/debug")).expect("is made");
    symlink(PROGRAM, checkout.join("target/debug/rookery")).expect("is linked");
    symlink(cluster.folder(), checkout.join("rookery-data")).expect("is linked");
    checkout
}

/// A shell that has the binary on its path, and none of the user's contexts.
fn shell(directory: &Path, script: &str) -> Command {
    let mut shell = Command::new("sh");
    shell.arg("-ec").arg(format!("PATH=${{0%/*}}:$PATH\n{script}")).arg(PROGRAM);
    shell.current_dir(directory).env("XDG_CONFIG_HOME", directory);
    shell
}

#[tokio::test]
async fn the_first_message_of_the_readme_arrives() {
    let page = include_str!("../../../README.md");
    let cluster = three().await;
    let printed = output(&mut shell(&checkout(&cluster), blocks(page, "sh")[1])).await;
    assert_eq!(printed.lines().last(), blocks(page, "text")[0].lines().last());
}

#[tokio::test]
#[ignore = "interop: needs paho-mqtt and curl"]
async fn the_first_program_switches_its_lamp() {
    let page = include_str!("../../../docs/start/first-program.md");
    let [_dev, create, _install, switch_on, switch_off] = blocks(page, "sh")[..] else {
        panic!("the page has other steps")
    };
    let cluster = three().await;
    let node = cluster.info().node(1);
    let checkout = checkout(&cluster);
    let created = output(&mut shell(&checkout, create)).await;
    let tokens: Vec<&str> = created.split_whitespace().filter(|word| word.starts_with("eyJ")).collect();
    let [lamp_token, switch_token] = tokens[..] else { panic!("{created}") };

    // The reader takes a moment to change terminals; the test waits for the subscription instead.
    let source = blocks(page, "python")[0].replace("8883", split(&node.mqtts).1);
    let source = source.replace("client.loop", "client.on_subscribe = lambda *_: print('subscribed')\nclient.loop");
    // A shell starts background jobs with SIGINT ignored, and Python inherits that.
    let source = format!("import signal\nsignal.signal(signal.SIGINT, signal.default_int_handler)\n{source}");
    let mut python = Command::new(tool("venv/bin/python"));
    python.args(["-uc", &source, lamp_token]).current_dir(&checkout);
    let mut lamp = Talker::start(&mut python);
    lamp.line("subscribed").await;
    let state = output(&mut shell(&checkout, &switch_on.replace("SWITCH-TOKEN", switch_token))).await;
    assert_eq!(state.trim(), "lamp/state on");
    lamp.line("the lamp is on").await;
    lamp.interrupt().await;

    output(shell(&checkout, &switch_off.replace("127.0.0.1:7949", &node.rest)).env("ROOKERY_TOKEN", switch_token))
        .await;
    Talker::start(&mut python).line("the lamp is off").await;
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn one_node_in_production_serves_its_user() {
    let page = include_str!("../../../docs/operations/single-node.md");
    let machine = folder();
    fs::create_dir_all(machine.join("etc")).unwrap();
    let issued = rcgen::generate_simple_self_signed(["localhost", "mqtt.example.com"].map(str::to_owned)).unwrap();
    fs::write(machine.join("fullchain.pem"), issued.cert.pem()).unwrap();
    fs::write(machine.join("privkey.pem"), issued.signing_key.serialize_pem()).unwrap();
    let mqtts = free_address();
    let local = |text: &str| text.replace("/etc/rookery", "etc").replace("/var/lib/rookery", "data");
    let hook = include_str!("../../../deploy/debian/copy-certificate").replace("-g rookery", "");
    fs::write(machine.join("copy-certificate"), local(&hook)).unwrap();
    fs::write(machine.join("etc/rookery.toml"), local(include_str!("../../../deploy/debian/rookery.toml"))).unwrap();
    assert_eq!(blocks(page, "sh")[0].lines().count(), 3);
    // The broker refuses this user, so the first setup fails at its last step. It must leave nothing in the way.
    let failing = "rookery setup other.example.com --user '' && exit 1\n";
    let save_password = "awk '$1 == \"password\" { print $2 }' printed > app.password\n";
    let steps = local(&format!("{failing}{}", blocks(page, "sh").join(save_password)))
        .replace("/usr/share/rookery", ".")
        .replace("rookery setup", "rookery setup > printed --config etc/rookery.toml")
        .replace("mqtts://mqtt.example.com", &format!("mqtts://localhost:{} --ca fullchain.pem", mqtts.port()));

    let mut shell = shell(&machine, &format!("{SYSTEM}{steps}"));
    shell.env("ROOKERY_LISTENERS_MQTTS", mqtts.to_string());
    for setting in ["CLUSTER_LISTEN", "LISTENERS_WSS", "API_GRPC", "API_HTTP", "API_REST"] {
        shell.env(format!("ROOKERY_{setting}"), free_address().to_string());
    }
    let printed = output(&mut shell).await;
    assert!(printed.contains(blocks(page, "text")[1].lines().last().unwrap()), "{printed}");
    fs::remove_dir_all(machine).unwrap();
}
