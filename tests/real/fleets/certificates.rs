//! Certificates and revocation lists that OpenSSL has made, and clients with small TLS stacks.

use super::*;
use crate::harness::{Talker, credentials, free_address, listening, reconfigure, run, split, start};

/// `lamp` and `stolen` have the same serial number from different issuers. `old` has X.509 version 1.
const FACTORY: &str = r#"
key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
openssl req -x509 $key -keyout root.key -out root.crt -subj /CN=root
sign() {
    echo "basicConstraints=CA:$4" > ext
    openssl req $key -keyout $1.key -subj /CN=$1 | openssl x509 -req -CA $2.crt -CAkey $2.key -set_serial $3 -extfile ext > $1.crt
    cat $1.crt $2.crt $1.key > $1.pem
}
sign plant root 1 TRUE; sign lamp plant 200 FALSE; sign stolen root 200 FALSE; sign fan plant 3 FALSE
openssl req -newkey rsa:2048 -nodes -keyout old.pem -subj /CN=old -out old.csr
by='-in old.csr -CA root.crt -CAkey root.key -set_serial 3'
openssl req -x509v1 $by >> old.pem || openssl x509 -req $by >> old.pem
printf '[own]\ndatabase=index\ndefault_md=sha256\ndefault_crl_days=7\ncertificate=root.crt\nprivate_key=root.key\n' > ca.cnf
ca='openssl ca -config ca.cnf -name own'
touch index
$ca -revoke stolen.crt; $ca -gencrl | cat root.crt - > with-list.pem
$ca -revoke plant.crt; $ca -gencrl | openssl crl -outform der > later.crl
"#;

/// mosquitto_sub with the certificate `name`.
fn device(cluster: &Cluster, name: &str, more: &str) -> Command {
    let (port, ca) = (split(&cluster.info().node(1).mqtts).1, cluster.info().ca.display());
    let tls = format!("--cafile {ca} --cert {name}.pem --key {name}.pem");
    command(cluster, &format!("stdbuf -oL mosquitto_sub -d -V 5 -h 127.0.0.1 -p {port} {tls} {more}"))
}

async fn is_served(cluster: &Cluster, name: &str, more: &str) -> bool {
    String::from_utf8_lossy(&run(device(cluster, name, more).arg("-E")).await.stdout).contains("(mid: 1): 0")
}

/// Connects with TLS 1.2 and only an RSA suite. Returns what OpenSSL says.
async fn small_stack(cluster: &Cluster, more: &str) -> String {
    let (at, ca) = (&cluster.info().node(1).mqtts, cluster.info().ca.display());
    let tls = "-tls1_2 -cipher ECDHE-RSA-AES128-GCM-SHA256 -maxfraglen 512 -msg";
    output(&mut command(cluster, &format!("openssl s_client -connect {at} -CAfile {ca} {tls} {more}"))).await
}

#[tokio::test]
#[ignore = "interop: needs HAProxy, mosquitto and OpenSSL"]
async fn the_certificates_of_a_factory_are_admitted_until_they_are_revoked() {
    let mut cluster = start(1).await;
    shell(&cluster, FACTORY).await;
    broker(&cluster, "update", "--auth-type MTLS_OR_TOKEN").await;
    let issued = broker(&cluster, "issue", "--type MTLS --client-id own --subscribe to/${cert} --subscribe all").await;
    write(&cluster, "own.pem", issued["own"].as_str().expect("PEM"));
    assert!(is_served(&cluster, "own", "-t all").await && !is_served(&cluster, "own", "-t to/lamp").await);
    broker(&cluster, "certificates", "--subscribe to/${cert}/#").await;
    assert!(is_served(&cluster, "own", "-t to/own").await && !is_served(&cluster, "own", "-t all").await);
    let (id, token) = &credentials(&cluster)[0];
    Client::connect(&cluster.info().options(1, Scheme::Mqtts, id, token)).await.expect("a token is enough too");

    broker(&cluster, "update", &format!("--client-ca {}", path(&cluster, "with-list.pem"))).await;
    assert!(is_served(&cluster, "lamp", "-t to/lamp").await && !is_served(&cluster, "stolen", "-t to/stolen").await);
    assert!(
        !is_served(&cluster, "old", "-i old -t to/old").await
            && refusals_of(&cluster, "old").await.contains("--version-1")
    );
    assert!(!is_served(&cluster, "lamp", "-i any -t to/lamp").await);
    broker(&cluster, "certificates", "--version-1 --as-users").await;
    broker(&cluster, "revoke", "serial:03@plant").await;
    assert!(is_served(&cluster, "old", "-t to/old").await && !is_served(&cluster, "fan", "-t to/fan").await);

    let mut lamp = Talker::start(&mut device(&cluster, "lamp", "-i any -t to/lamp"));
    lamp.line("(mid: 1): 0").await;
    assert_eq!(broker(&cluster, "crl", &format!("--add {}", path(&cluster, "later.crl"))).await[0]["revoked"], 2);
    lamp.line("DISCONNECT (135)").await;
    assert!(!is_served(&cluster, "lamp", "-t to/lamp").await, "its intermediate is revoked");

    let said = small_stack(&cluster, "-verify_return_error -cert old.pem").await;
    let headers = said
        .split("<<< ")
        .filter(|it| it.contains("RecordHeader [length 0005]\n    16"))
        .filter_map(|it| it.lines().nth(1));
    let lengths = headers.filter_map(|it| usize::from_str_radix(it.replace(' ', "").strip_prefix("160303")?, 16).ok());
    assert!(lengths.max().is_some_and(|most| (400..=512).contains(&most)), "{said}");
    behind_haproxy(&mut cluster).await;
}

async fn behind_haproxy(cluster: &mut Cluster) {
    let ([behind, haproxy], mqtt) = ([(); 2].map(|()| free_address()), cluster.info().node(1).mqtt.clone());
    shell(cluster, "openssl req -x509 -key old.pem -subj /CN=pinned -out rsa.crt").await;
    let rsa = format!("tls_rsa_cert = '{}'\ntls_rsa_key = '{}'", path(cluster, "rsa.crt"), path(cluster, "old.pem"));
    let listeners = format!(
        "mqtt = '{mqtt}, {behind}'\nproxy = '{behind}'\nproxy_from = '127.0.0.0/8'\ndefault_broker = 'hello.demo'\n{rsa}"
    );
    reconfigure(cluster, |text| text.replace(&format!("mqtt = {mqtt:?}"), &listeners)).await;
    assert!(small_stack(cluster, "").await.contains("pinned"));

    let bind = format!("bind {haproxy} ssl crt stolen.pem ca-file root.crt verify required");
    write(
        cluster,
        "haproxy.cfg",
        &format!("global\n maxconn 20\nlisten mqtt\n {bind}\n server a {behind} send-proxy-v2-ssl-cn\n"),
    );
    let _haproxy = Talker::start(&mut command(cluster, "haproxy -f haproxy.cfg"));
    listening(haproxy).await;
    let through = |topic| format!("-p {} --cafile root.crt --insecure -t {topic}", haproxy.port());
    assert!(!is_served(cluster, "old", &through("to/old")).await);
    broker(cluster, "certificates", "--from-proxy").await;
    assert!(
        is_served(cluster, "old", &through("to/old")).await && !is_served(cluster, "old", &through("to/fan")).await
    );
}
