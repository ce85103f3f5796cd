//! The manual's recipe for Let's Encrypt, with pebble in its place.

use std::fs;
use std::path::Path;

use rookery_net::pki::install_crypto;
use rookery_net::pki::testing::{CLUSTER, ca, now};
use serde_json::json;
use tokio::process::Command;

use super::{configure, trusting, verified, write_pair};
use crate::dev::until;
use crate::harness::{Talker, blocks, free_address, listening, output, start, write_script};

/// An ACME server, and the DNS server in which every name means loopback.
struct Pebble {
    /// A shell function `lego`, which points the real one at these servers.
    lego: String,
    /// The CA of the issued certificates, PEM.
    root: String,
    _servers: [Talker; 2],
}

async fn pebble(folder: &Path) -> Pebble {
    let [acme, management, dns, records, challenge] = [(); 5].map(|()| free_address());
    let own_ca = ca(CLUSTER);
    write_pair(&folder.join("pebble"), &own_ca, &["127.0.0.1"], now());
    let config = json!({"pebble": {
        "listenAddress": acme, "managementListenAddress": management, "httpPort": challenge.port(),
        "certificate": "pebble.crt", "privateKey": "pebble.key",
    }});
    fs::write(folder.join("pebble.json"), config.to_string()).expect("is written");
    let servers = [
        format!("pebble-challtestsrv -dns01 {dns} -management {records} -http01= -https01= -tlsalpn01= -defaultIPv6="),
        format!("env PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 pebble -config pebble.json -dnsserver {dns}"),
    ];
    let servers =
        servers.map(|line| Talker::start(Command::new("sh").args(["-c", &format!("exec {line}")]).current_dir(folder)));
    for address in [acme, management, dns, records] {
        listening(address).await;
    }
    let set_record =
        format!(r#"curl -sf --noproxy '*' -d "{{\"host\": \"$2\", \"value\": \"$3\"}}" {records}/set-txt"#);
    write_script(&folder.join("set-record"), &set_record).await;
    let http = reqwest::Client::builder().no_proxy().tls_backend_preconfigured(trusting(own_ca.cert_pem()));
    let root = http.build().expect("a client").get(format!("https://{management}/roots/0")).send().await;
    let lego = format!(
        "export LEGO_CA_CERTIFICATES=pebble.crt EXEC_PATH=./set-record EXEC_POLLING_INTERVAL=0 EXEC_SEQUENCE_INTERVAL=0
         lego() {{ command lego --server https://{acme}/dir --http.port {challenge} --dns.resolvers {dns} --dns.disable-cp \"$@\"; }}"
    );
    Pebble { lego, root: root.expect("responds").text().await.expect("PEM"), _servers: servers }
}

#[tokio::test]
#[ignore = "interop: needs lego, pebble and curl"]
async fn a_running_node_serves_what_lego_obtains_and_renews() {
    install_crypto();
    let page = include_str!("../../../../docs/operations/lets-encrypt.md");
    let mut cluster = start(1).await;
    let folder = cluster.folder().to_owned();
    let page = page
        .replace("/etc/rookery", &folder.display().to_string())
        .replace("/var/lib/lego", "lego")
        .replace("-g rookery", "")
        .replace("--dns PROVIDER", "--dns exec")
        .replace("--days 30", "--days 9999 --no-random-sleep");
    let [prepare, obtain, renew, wildcard] = blocks(&page, "sh")[..] else { panic!("the page has other steps") };
    let pebble = pebble(&folder).await;
    let run = async |step| {
        output(Command::new("sh").arg("-ec").arg(format!("{}\n{step}", pebble.lego)).current_dir(&folder)).await
    };
    run(prepare).await;
    let setting = blocks(&page, "toml")[0].strip_prefix("[listeners]").unwrap();
    configure(&mut cluster, &[("listeners", setting), ("api", "tls = 'on'")]).await;
    let node = cluster.info().node(1);

    let mut previous = None;
    for (step, name) in
        [(obtain, "mqtt.example.com"), (renew, "mqtt.example.com"), (wildcard, "main.prod.mqtt.example.com")]
    {
        run(step).await;
        let served = async |port| verified(port, name, &pebble.root).await;
        until(step, async || served(&node.mqtts).await.is_some_and(|it| Some(it) != previous)).await.unwrap();
        previous = served(&node.mqtts).await;
        assert_eq!(served(&node.rest).await, previous);
    }
}
