//! A command that cannot start says why in one line, fails, and changes nothing.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;

use crate::dev::{signal, until};
use rustix::process::Signal;
use tokio::process::Command;

use crate::harness::{PROGRAM, folder, free_address, get, output, run};

async fn complaint(arguments: &[&str]) -> String {
    let output = run(Command::new(PROGRAM).args(arguments)).await;
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success(), "{arguments:?} succeeded");
    assert_eq!(said.trim_end().lines().count(), 1, "one line: {said}");
    assert!(output.stdout.is_empty());
    said
}

#[tokio::test]
async fn a_mistake_in_the_settings_is_one_line_that_names_it() {
    let folder = folder();
    fs::create_dir_all(&folder).unwrap();
    let file = folder.join("rookery.toml");
    let data = folder.join("data");
    fs::write(&file, format!("[node]\ndata_dir = {:?}\n\n[listeners]\nmqts = \"off\"\n", data.display().to_string()))
        .unwrap();
    for command in [&["serve", "--config"][..], &["config", "check"]] {
        let said = complaint(&[command, &[file.to_str().unwrap()]].concat()).await;
        assert!(said.contains("listeners.mqts") && said.contains("rookery.toml:5"), "{said}");
    }
    assert!(!data.exists(), "nothing is made");
    let said = complaint(&["serve", "--config", folder.join("none.toml").to_str().unwrap()]).await;
    assert!(said.contains("none.toml"), "{said}");
    fs::remove_dir_all(&folder).unwrap();
}

/// Writes the settings of a node with its data in `folder`. Returns the settings file.
pub fn settings(folder: &Path, mqtt: &str, http: &str) -> String {
    let settings = format!(
        "[node]\ndata_dir = {:?}\n[cluster]\nlisten = \"{}\"\n[listeners]\nmqtt = \"{mqtt}\"\nmqtts = \"off\"\n\
         ws = \"off\"\nwss = \"off\"\n[api]\ngrpc = \"{}\"\nhttp = \"{http}\"\n[log]\nlevel = \"off\"\n",
        folder.join("data").display().to_string(),
        free_address(),
        free_address(),
    );
    let file = folder.join("rookery.toml").display().to_string();
    fs::write(&file, settings).expect("is written");
    file
}

/// Creates a cluster of one node in `folder`. Returns the settings file.
async fn founded(folder: &Path, mqtt: &str, http: &str) -> String {
    let file = settings(folder, mqtt, http);
    output(Command::new(PROGRAM).args(["cluster", "init", "--config", &file])).await;
    file
}

#[tokio::test]
async fn a_port_in_use_ends_the_node_with_a_line_that_names_it() {
    let folder = folder();
    fs::create_dir_all(&folder).unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let file = founded(&folder, &address, "off").await;
    let said = complaint(&["serve", "--config", &file]).await;
    assert!(said.contains("listeners.mqtt") && said.contains(&address), "{said}");
    assert!(said.contains(&format!("(pid {})", std::process::id())), "it names who has the port: {said}");
    drop(taken);
    fs::remove_dir_all(&folder).unwrap();
}

/// Finds mistakes that depend on the machine, not only on the file.
#[tokio::test]
async fn config_check_finds_what_would_keep_a_node_from_serving() {
    let folder = folder();
    fs::create_dir_all(&folder).unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    let file = folder.join("rookery.toml").display().to_string();
    let data = folder.join("data").display().to_string();
    let write = |mqtt: SocketAddr, more: &str| {
        let [listen, grpc] = [free_address(), free_address()];
        let text = format!(
            "\u{FEFF}[cluster]\nlisten = \"{listen}\"\n[api]\ngrpc = \"{grpc}\"\nhttp = \"off\"\n[listeners]\n\
             mqtt = \"{mqtt}\"\nmqtts = \"off\"\nwss = \"off\"\n{more}[node]\ndata_dir = {data:?}\n"
        );
        fs::write(&file, text).unwrap();
    };
    write(address, "");
    let said = complaint(&["config", "check", &file]).await;
    assert!(said.contains(&format!("port {} is in use (listeners.mqtt)", address.port())), "{said}");
    let pem = folder.join("none.pem").display().to_string();
    write(free_address(), &format!("tls_cert = {pem:?}\ntls_key = {pem:?}\n"));
    let said = complaint(&["config", "check", &file]).await;
    assert!(said.contains("none.pem: No such file"), "{said}");
    let at = free_address();
    write(at, "");
    let said = output(Command::new(PROGRAM).args(["config", "check", &file])).await;
    assert!(said.starts_with(&format!("{file}: good\n")), "{said}");
    assert!(said.contains(&format!("  listeners.mqtt = \"{at}\"  ({file}:7)\n")), "{said}");
    assert!(!said.contains("limits."), "what is as by default is not listed: {said}");
    fs::remove_dir_all(&folder).unwrap();
}

/// A prepared image may start long after its cluster was created. Only the first join token has expired then.
#[tokio::test]
async fn a_cluster_starts_however_long_after_it_was_founded() {
    let folder = folder();
    fs::create_dir_all(&folder).unwrap();
    let http = free_address();
    let file = founded(&folder, &free_address().to_string(), &http.to_string()).await;
    let founding = folder.join("data/founding.json");
    let text = fs::read_to_string(&founding).unwrap();
    let (before, after) = text.split_once("\"join_expires\":").unwrap();
    let after = after.trim_start_matches(|c: char| c.is_ascii_digit());
    fs::write(&founding, format!("{before}\"join_expires\":1{after}")).unwrap();
    let mut node = Command::new(PROGRAM).args(["serve", "--config", &file]).kill_on_drop(true).spawn().unwrap();
    until("it serves", async || is_ready(http).await).await.unwrap_or_else(|error| panic!("{error}"));
    assert!(!founding.exists());
    // SIGHUP asks for changed certificate files. Without such files it does nothing, and must not end the node.
    let process = node.id().expect("it runs") as i32;
    signal(process, Signal::HUP);
    signal(process, Signal::TERM);
    let ended = node.wait().await.expect("ends");
    assert!(ended.success(), "only the second signal ends it: {ended}");
    fs::remove_dir_all(&folder).unwrap();
}

/// The log is written to a full disk.
#[tokio::test]
async fn a_node_serves_although_its_log_cannot_be_written() {
    let folder = folder();
    fs::create_dir_all(&folder).unwrap();
    let http = free_address();
    let file = founded(&folder, &free_address().to_string(), &http.to_string()).await;
    let full = fs::File::options().write(true).open("/dev/full").unwrap();
    let mut serve = Command::new(PROGRAM);
    serve.args(["serve", "--config", &file]).env("ROOKERY_LOG_LEVEL", "info").stderr(full).kill_on_drop(true);
    let mut node = serve.spawn().unwrap();
    until("it serves", async || is_ready(http).await).await.unwrap_or_else(|error| panic!("{error}"));
    let lost = get(&http.to_string(), "/metrics").await.and_then(|page| {
        let line = page.lines().find(|line| line.starts_with("rookery_log_lines_lost_total{reason=\"refused\"}"));
        line?.split(' ').next_back()?.parse::<u64>().ok()
    });
    assert!(lost.is_some_and(|lost| lost > 0), "{lost:?}");
    node.kill().await.unwrap();
    fs::remove_dir_all(&folder).unwrap();
}

async fn is_ready(http: SocketAddr) -> bool {
    get(&http.to_string(), "/readyz").await.is_some_and(|said| said.starts_with("HTTP/1.1 200"))
}

#[tokio::test]
async fn config_check_fails_if_the_node_cannot_read_its_data_folder() {
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
    const NOBODY: u32 = 65534;
    // Root may read everything, so root runs the program as another user, from a folder which that user can enter.
    let folder = std::env::temp_dir().join(format!("rookery-unreadable-{}", std::process::id()));
    fs::create_dir_all(&folder).unwrap();
    let user = Some(fs::metadata(&folder).unwrap().uid()).filter(|user| *user != 0).unwrap_or(NOBODY);
    chown(&folder, Some(user), None).unwrap();
    let (program, file) = (folder.join("rookery"), settings(&folder, "off", "off"));
    if fs::hard_link(PROGRAM, &program).is_err() {
        output(Command::new("cp").arg(PROGRAM).arg(&program)).await;
    }
    let command = |arguments: &[&str]| {
        let mut command = Command::new(&program);
        command.args(arguments).arg(&file).uid(user).current_dir(&folder);
        command
    };
    output(&mut command(&["cluster", "init", "--config"])).await;
    output(&mut command(&["config", "check"])).await;
    for path in ["data/secrets/cluster.key", "data"].map(|path| folder.join(path)) {
        let before = fs::metadata(&path).unwrap().permissions();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o000)).unwrap();
        let checked = run(&mut command(&["config", "check"])).await;
        fs::set_permissions(&path, before).unwrap();
        let said = String::from_utf8_lossy(&checked.stderr);
        assert!(!checked.status.success() && said.contains(&format!("may not use {}:", path.display())), "{checked:?}");
    }
    fs::remove_dir_all(&folder).unwrap();
}
