//! `rookery export`, `diff` and `apply`.

mod round_trip;
mod safeguards;

use std::path::Path;

use ring::digest::{SHA512, digest};
use rookery_broker::mqtt::codec::QoS;
use rookery_edge::auth::hash_text;
use rookery_edge::client::{Client, ClientError, Options, Scheme};
use serde_json::{Value, json};

use crate::dev::Cluster;
use crate::harness::{PROGRAM, blocks, ended, folder_with_few_shards, free_address, json_of, output, run, start, turn};

fn write(cluster: &Cluster, name: &str, text: &str) {
    std::fs::write(cluster.folder().join(name), text).expect("is written");
}

fn command(cluster: &Cluster, line: &str) -> tokio::process::Command {
    cluster.command(1, &Vec::from_iter(line.split_whitespace())).into()
}

async fn cli(cluster: &Cluster, line: &str) -> String {
    output(&mut command(cluster, line)).await
}

/// The standard error of a command that must end with this exit code.
async fn failure(cluster: &Cluster, line: &str, code: i32) -> String {
    let ended = run(&mut command(cluster, line)).await;
    let errors = String::from_utf8_lossy(&ended.stderr).into_owned();
    assert_eq!(ended.status.code(), Some(code), "{line}: {errors}");
    errors
}

async fn assert_unchanged(cluster: &Cluster, arguments: &str) {
    let before = cli(cluster, "audit --output json").await;
    assert_eq!(json_of(cluster, &format!("apply {arguments}")).await["changes"], json!([]));
    assert_eq!(cli(cluster, "audit --output json").await, before);
}

async fn log_in(cluster: &Cluster, user: &str, password: &str) -> Result<Client, ClientError> {
    let options = Options { user_name: Some(user.into()), ..cluster.info().options(1, Scheme::Mqtt, user, password) };
    Client::connect(&options).await.map(|(client, _)| client)
}

/// A file in which these lines, from line 5 on, belong to the demo broker.
fn of_demo_broker(lines: &[&str]) -> String {
    format!("namespaces:\n- name: demo\n  brokers:\n  - name: hello\n    {}\n", lines.join("\n    "))
}

#[tokio::test]
async fn a_second_apply_disconnects_nobody_and_a_changed_secret_is_applied() {
    let cluster = start(1).await;
    let push = format!("push: [{{name: p, filter: p, url: 'http://{}', headers: {{file: headers}}}}]", free_address());
    let file = of_demo_broker(&[
        "limits: {packet_bytes: 64KiB}",
        "access: {user_topics: {subscribe: ['#']}}",
        "users: [{name: alice, password: {file: alice}}, {name: bob, password: {file: bob}}]",
        &push,
    ]);
    for (name, text) in [("f.yaml", &*file), ("alice", "one\n"), ("bob", "two\n"), ("headers", "X-Key: one")] {
        write(&cluster, name, text);
    }
    failure(&cluster, "diff f.yaml --exit-code", 1).await;
    assert!(log_in(&cluster, "alice", "one").await.is_err(), "diff changes nothing");
    cli(&cluster, "apply f.yaml").await;
    let mut alice = log_in(&cluster, "alice", "one").await.expect("is admitted");
    let mut bob = log_in(&cluster, "bob", "two").await.expect("is admitted");
    assert_unchanged(&cluster, "f.yaml --prune").await;
    bob.subscribe(&[("a", QoS::AtMostOnce)]).await.expect("is still connected");

    write(&cluster, "bob", "three");
    write(&cluster, "headers", "X-Key: three");
    let changes = json!([
        {"action": "update", "kind": "user", "path": ["demo", "hello", "bob"], "settings": [{"name": "hash"}]},
        {"action": "update", "kind": "push", "path": ["demo", "hello", "p"], "settings": [{"name": "headers"}]},
    ]);
    assert_eq!(json_of(&cluster, "apply f.yaml").await["changes"], changes);
    ended(&mut bob).await;
    log_in(&cluster, "bob", "three").await.expect("the new password works");
    alice.subscribe(&[("a", QoS::AtMostOnce)]).await.expect("is still connected");
    cli(&cluster, "diff f.yaml --exit-code").await;
}

#[tokio::test]
#[ignore = "cluster: a further cluster for definitions"]
async fn a_new_paused_bridge_or_subscription_does_not_contact_its_server() {
    let cluster = start(1).await;
    let server = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    server.set_nonblocking(true).expect("is a socket");
    let address = server.local_addr().expect("is bound");
    let link = format!("links: [{{name: copy, url: 'mqtt://{address}', rules: [{{filter: a}}], paused: true}}]");
    write(&cluster, "f.yaml", &of_demo_broker(&[&link]));
    cli(&cluster, "apply f.yaml").await;
    assert_unchanged(&cluster, "f.yaml").await;
    for create in
        [format!("link create second --to mqtt://{address}"), format!("push create hook --url http://{address}")]
    {
        let line = format!("{create} --namespace demo --broker hello --filter b --paused");
        assert_eq!(json_of(&cluster, &line).await["state"], "paused");
    }
    assert_eq!(cli(&cluster, "audit --output json").await.matches("paused=true").count(), 3);
    assert_eq!(server.accept().expect_err("nobody has connected").kind(), std::io::ErrorKind::WouldBlock);
}

#[tokio::test]
#[ignore = "cluster: a further cluster for definitions"]
async fn a_refused_file_changes_nothing_and_only_prune_deletes() {
    let cluster = start(1).await;
    let login = |path: &str, headers: &str| {
        format!("login: {{url: 'http://{}/{path}', headers: {headers}}}", cluster.info().node(1).http)
    };
    write(&cluster, "headers", "X-Key: one");
    write(&cluster, "f.yaml", &of_demo_broker(&["queues: [{name: jobs, filter: a}]", &login("a", "{file: headers}")]));
    cli(&cluster, "apply f.yaml").await;
    cli(&cluster, "broker create former --namespace demo").await;
    cli(&cluster, "broker rename former other --namespace demo").await;
    let before = cli(&cluster, "audit --output json").await;
    for (lines, error) in [
        ("queues:\n    - name: jobs\n      filter: b", "f.yaml:8: queue demo/hello/jobs: filter is fixed"),
        ("home: eu", "run `rookery broker move` first"),
        ("queues: [{name: q, filter: a, replay_only: true}]", "f.yaml:6: queue demo/hello/q: "),
        ("queues: [{name: q, filter: a}, {name: Q, filter: a}]", "defined twice"),
        ("access:\n      user_topics:\n        deny:\n        - a\n        - a/#/b", "f.yaml:10: access demo/hello: "),
        ("client_ca: {file: /dev/zero}", "larger than 256 MiB"),
        (&login("a", "{file: headers}, publish: []"), "allows every topic"),
        ("users: [{name: u, hash: {keep: true}}]", "no such secret to keep"),
        (&login("b", "{keep: true}"), "requires the secret again"),
        ("links: [{name: l, to_broker: other, rules: [{filter: a}]}]", "it needs broker demo/other"),
        ("push: [{name: p, filter: a, url: 'ingest:absent'}]", "no ingest absent"),
        ("\n  - name: former", "f.yaml:7: broker demo/former: "),
    ] {
        write(&cluster, "f.yaml", &of_demo_broker(&["description: a valid change", lines]));
        let errors = failure(&cluster, "apply f.yaml --prune", 2).await;
        assert!(errors.contains(error), "{lines}: {errors}");
    }
    assert_eq!(cli(&cluster, "audit --output json").await, before);

    cli(&cluster, "export --broker hello --to one.yaml").await;
    assert_unchanged(&cluster, "one.yaml --prune").await;
    write(&cluster, "f.yaml", &of_demo_broker(&[]));
    assert_unchanged(&cluster, "f.yaml").await;
    cli(&cluster, "apply f.yaml --prune").await;
    assert_eq!(
        json_of(&cluster, "export").await["namespaces"],
        json!([{"name": "demo", "brokers": [{"name": "hello"}]}])
    );
}

#[tokio::test]
#[ignore = "cluster: a further cluster for definitions"]
async fn a_tenant_exports_and_applies_only_what_its_token_covers() {
    let cluster = start(1).await;
    let brokers = "[{name: a, limits: {packet_bytes: 2MiB}, domains: [a.example.org]}, {name: b}]";
    write(
        &cluster,
        "all.yaml",
        &format!("namespaces: [{{name: shop, ceilings: {{sessions: 9}}, brokers: {brokers}}}]"),
    );
    cli(&cluster, "apply all.yaml").await;
    let token = json_of(&cluster, "token create team --role user --namespace shop --broker a").await;
    let as_tenant = |line: &str| format!("{line} --api-token {}", token["token"].as_str().expect("is shown"));
    let mut file = json_of(&cluster, &as_tenant("export")).await;
    let own = json!({"name": "a", "limits": {"packet_bytes": "2MiB"}, "domains": ["a.example.org"]});
    assert_eq!(file, json!({"namespaces": [{"name": "shop", "partial": true, "brokers": [own]}]}));
    file["namespaces"][0]["partial"] = false.into();
    file["namespaces"][0]["brokers"][0]["limits"]["max_qos"] = 1.into();
    write(&cluster, "own.json", &file.to_string());
    let plan = cli(&cluster, &as_tenant("apply own.json --prune")).await;
    assert!(plan.contains("0 to create, 1 to update, 0 to delete"), "{plan}");
    assert!(failure(&cluster, &as_tenant("apply all.yaml"), 2).await.contains("covers one broker"));
    failure(&cluster, &as_tenant("export --secrets secrets.yaml"), 1).await;
}

#[tokio::test]
#[ignore = "cluster: a further cluster for definitions"]
async fn dev_starts_from_the_file_of_an_imported_mosquitto() {
    let _turn = turn(1).await;
    let folder = folder_with_few_shards();
    let hash = hash_text("6", b"twelve bytes", digest(&SHA512, b"secrettwelve bytes").as_ref());
    // More than fit into one request.
    let passwords = String::from_iter((0..600).map(|number| format!("user-{number}:{hash}\n")));
    let conf = "listener 1883\npassword_file passwords\nacl_file acl\nmax_keepalive 120\n";
    for (name, text) in
        [("mosquitto.conf", conf), ("passwords", &passwords), ("acl", "pattern read %u/#\nuser user-1\ntopic a\n")]
    {
        std::fs::write(folder.join(name), text).expect("is written");
    }
    let import = "import mosquitto mosquitto.conf --namespace demo --broker";
    let offline = format!("{import} hello --to f.yaml --secrets secrets.yaml");
    output(tokio::process::Command::new(PROGRAM).args(offline.split(' ')).current_dir(&folder)).await;
    let file = folder.join("f.yaml").display().to_string();
    let cluster = Cluster::start_with(Path::new(PROGRAM), &folder, 1, &["--apply", &file]).await.expect("comes up");
    log_in(&cluster, "user-599", "secret").await.expect("is admitted");

    cli(&cluster, "broker create direct --namespace demo").await;
    cli(&cluster, &format!("{import} direct")).await;
    let direct = cli(&cluster, "export --broker direct").await;
    assert_eq!(cli(&cluster, "export --broker hello").await, direct.replace("name: direct", "name: hello"));

    write(&cluster, "guide.yaml", blocks(include_str!("../../../docs/guides/apply.md"), "yaml")[0]);
    let plan = output(command(&cluster, "apply guide.yaml --output json").env("BACKEND_PASSWORD", "secret")).await;
    assert_eq!(plan.parse::<Value>().expect("JSON")["changes"][0]["path"], json!(["shop"]));
}
