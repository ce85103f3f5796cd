//! A `rookery setup` that does not finish leaves nothing behind.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Command;

use crate::dev::{DEADLINE, until};
use crate::harness::{PROGRAM, folder, free_address, output, run};

const CONFIG: &str = "[node]\ndata_dir = 'data'\n[cluster]\nshards = 4\n";

fn machine() -> (PathBuf, Command) {
    let machine = folder();
    fs::create_dir_all(&machine).expect("is made");
    fs::write(machine.join("rookery.toml"), CONFIG).expect("is written");
    let mut setup = Command::new(PROGRAM);
    setup.args(["setup", "mqtt.example.com", "--config=rookery.toml"]).current_dir(&machine);
    for setting in ["CLUSTER_LISTEN", "LISTENERS_MQTTS", "LISTENERS_WSS", "API_GRPC", "API_HTTP", "API_REST"] {
        setup.env(format!("ROOKERY_{setting}"), free_address().to_string());
    }
    (machine, setup)
}

fn assert_undone(machine: &Path, ended: &Output, reason: &str) {
    assert!(!ended.status.success() && String::from_utf8_lossy(&ended.stderr).contains(reason), "{ended:?}");
    assert_eq!(fs::read_to_string(machine.join("rookery.toml")).expect("reads"), CONFIG);
    assert!(!machine.join("data/node.json").exists());
}

#[tokio::test]
async fn a_certificate_for_another_host_is_refused() {
    let (machine, mut setup) = machine();
    let issued = rcgen::generate_simple_self_signed(["example.com".to_owned()]).unwrap();
    fs::write(machine.join("tls.crt"), issued.cert.pem()).unwrap();
    fs::write(machine.join("tls.key"), issued.signing_key.serialize_pem()).unwrap();
    let ended = run(setup.args(["--tls-cert=tls.crt", "--tls-key=tls.key"])).await;
    assert_undone(&machine, &ended, "tls.crt does not cover mqtt.example.com");
    fs::remove_dir_all(machine).unwrap();
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn an_interrupted_setup_can_be_repeated() {
    let (machine, mut setup) = machine();
    for (signal, file) in [(Signal::INT, "data/node.json"), (Signal::TERM, "data/metadata")] {
        let child = setup.process_group(0).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        until("the setup has written data", async || machine.join(file).exists()).await.unwrap();
        kill_process_group(Pid::from_raw(child.id().unwrap().try_into().unwrap()).unwrap(), signal).unwrap();
        let ended = tokio::time::timeout(DEADLINE, child.wait_with_output()).await.unwrap().unwrap();
        assert_undone(&machine, &ended, "interrupted");
    }
    assert!(output(&mut setup).await.contains("API token"));
    fs::remove_dir_all(machine).unwrap();
}
