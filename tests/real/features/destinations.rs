//! Destinations of ingests: their trial, the nodes' variables, and MinIO as a real store.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rookery_base::rng::{Rng as _, SystemRng};
use tokio::process::{Child, Command};

use super::ingest::{delivered, ingest, is_delivered, key, nodes_die, post, python, status, try_ingest};
use crate::dev::{Cluster, until};
use crate::harness::{PROGRAM, Running, Talker, folder, free_address, get, output, run, start_in, tool, write_script};

/// A node that has these variables, and none of this machine's credentials.
async fn start_with(home: &Path, variables: &str) -> Running {
    let (program, home) = (home.join("rookery"), home.display());
    let script = format!(
        "[ \"$1\" = dev ] || exec '{PROGRAM}' \"$@\"\n\
         exec env -i HOME='{home}' AWS_EC2_METADATA_DISABLED=true {variables} '{PROGRAM}' \"$@\"\n"
    );
    write_script(&program, &script).await;
    start_in(&program, &folder(), 1).await
}

/// What a command that succeeds writes to its standard error. Access keys have a wrong secret.
async fn warnings(cluster: &Cluster, words: &str) -> String {
    let words = format!("ingest {words} --broker hello --namespace demo");
    let mut command = Command::from(cluster.command(1, &Vec::from_iter(words.split(' '))));
    let ended = run(command.env("AWS_SECRET_ACCESS_KEY", "wrong-secret")).await;
    assert!(ended.status.success(), "{ended:?}");
    String::from_utf8_lossy(&ended.stderr).into_owned()
}

/// Starts a store over TLS. Its authority is in the file `NAME.crt`.
async fn strict_store(home: &Path, name: &str) -> (Talker, String) {
    let (new_key, mut authority) = (|| KeyPair::generate().expect("a key"), CertificateParams::default());
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(DnType::CommonName, name);
    let (authority, key) = (CertifiedIssuer::self_signed(authority, new_key()).expect("is made"), new_key());
    let own = CertificateParams::new(["127.0.0.1".to_owned()]).and_then(|it| it.signed_by(&key, &authority));
    fs::write(home.join(name), own.expect("is signed").pem() + &key.serialize_pem()).expect("is written");
    fs::write(home.join(name).with_extension("crt"), authority.pem()).expect("is written");
    let mut server = Talker::start(python("strict.py").arg(home.join(name)));
    let url = server.line("https://").await;
    (server, url)
}

#[tokio::test]
#[ignore = "interop: needs Python"]
async fn a_destination_is_tried_with_the_variables_of_the_node() {
    let home = tempfile::tempdir().expect("a folder");
    let home = home.path();
    let ((_known, url), (_other, other)) = tokio::join!(strict_store(home, "known"), strict_store(home, "other"));
    let variables = format!(
        "AWS_ENDPOINT_URL='{url}\n' AWS_REGION='eu\n' AWS_CA_BUNDLE='{}/known.crt\n' \
         AWS_CONTAINER_CREDENTIALS_FULL_URI={url}/role AWS_CONTAINER_AUTHORIZATION_TOKEN='container-token\n'",
        home.display()
    );
    let cluster = start_with(home, &variables).await;
    let sends = key(&cluster, "create in --destination s3://lake/in --seal-age 100ms --check").await;

    let refused = try_ingest(&cluster, &format!("update in --s3-endpoint {other} --check")).await.expect_err("fails");
    assert!(refused.contains("nothing was changed") && refused.contains("no CA that this node"), "{refused}");
    let said = warnings(&cluster, &format!("update in --s3-endpoint {url} --s3-access-key-id wrong")).await;
    assert!(said.starts_with("warning: ") && said.contains("does not know the access key"), "{said}");
    assert_eq!(ingest(&cluster, "status in").await["state"], "retrying");

    assert_eq!(warnings(&cluster, "update in --s3-access-key-id=").await, "");
    assert_eq!(post(&cluster.info().node(1).rest, &sends, "{}").await, 202);
    status(&cluster, "in", is_delivered).await;

    // A file is in the way of the folder.
    let said = warnings(&cluster, &format!("update in --destination {}/other/in", home.display())).await;
    assert!(said.contains("Not a directory"), "{said}");
    assert_eq!(ingest(&cluster, "status in").await["state"], "retrying");
    fs::remove_file(home.join("other")).expect("is removed");
    status(&cluster, "in", is_delivered).await;
}

#[tokio::test]
#[ignore = "interop: needs Python"]
async fn a_trial_goes_only_where_outbound_allow_permits() {
    let home = tempfile::tempdir().expect("a folder");
    let (_store, url) = strict_store(home.path(), "store").await;
    let cluster = start_with(home.path(), "ROOKERY_OUTBOUND_ALLOW=127.0.0.2/32").await;
    let s3 = format!("--s3-endpoint {} --s3-access-key-id role", url.replace("127.0.0.1", "localhost"));
    let said = warnings(&cluster, &format!("create in --destination s3://lake {s3}")).await;
    assert!(said.contains("localhost has a loopback address"), "{said}");
}

/// Starts MinIO without buckets, and returns its URL too.
async fn minio(home: &Path) -> (Child, String) {
    let (at, mut command) = (free_address().to_string(), Command::new(tool("minio/bin/minio")));
    command.args(["server", "--quiet", "--address", &at]).arg(home.join("objects")).env_clear().env("HOME", home);
    command.envs([("MINIO_ROOT_USER", "test"), ("MINIO_ROOT_PASSWORD", "test-secret")]);
    command.envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")]);
    let server = command.stdout(Stdio::null()).kill_on_drop(true).spawn().expect("starts");
    let is_ready = async || get(&at, "/minio/health/cluster").await.is_some_and(|it| it.starts_with("HTTP/1.1 200"));
    until("MinIO is ready", is_ready).await.expect("it is");
    (server, format!("http://{at}"))
}

#[tokio::test]
#[ignore = "long: needs MinIO"]
async fn minio_gets_what_was_acknowledged_although_nodes_die() {
    let home = tempfile::tempdir().expect("a folder");
    let (_server, url) = minio(home.path()).await;
    nodes_die(url).await;
}

#[tokio::test]
#[ignore = "long: needs MinIO"]
async fn minio_needs_only_the_documented_rights_and_keeps_nothing_of_a_trial() {
    let home = tempfile::tempdir().expect("a folder");
    let (_server, url) = minio(home.path()).await;
    let bucket = async |command| output(python("bucket.py").args([command, url.as_str(), "lake"])).await;
    // MinIO does not ask for checksums, but it verifies them.
    let variables = format!("{} AWS_CHECKSUM_ALGORITHM=sha256", bucket("writer").await);
    let cluster = start_with(home.path(), &variables).await;
    let created = ingest(&cluster, &format!("create in --destination s3://lake/in --s3-endpoint {url}/lake")).await;
    assert!(created["warnings"].to_string().contains("the bucket does not exist"), "{created}");
    assert_eq!(ingest(&cluster, "status in").await["state"], "retrying");
    bucket("lock").await;
    status(&cluster, "in", is_delivered).await;

    for (change, warning) in [
        ("--destination s3://lake/elsewhere", "lack a permission"),
        ("--s3-access-key-id nobody", "does not know the access key"),
        ("--s3-access-key-id test", "the secret of the access key is wrong"),
    ] {
        let said = warnings(&cluster, &format!("update in {change}")).await;
        assert!(said.contains(warning), "{said}");
    }
    ingest(&cluster, "update in --destination s3://lake/in --s3-access-key-id= --seal-size 9MB --check").await;
    for _ in 0..3 {
        let mut noise = vec![b' '; 3 << 20];
        SystemRng.fill(&mut noise[100..]);
        assert_eq!(post(&cluster.info().node(1).rest, created["api_key"].as_str().expect("a key"), noise).await, 202);
    }
    status(&cluster, "in", is_delivered).await;
    assert_eq!(delivered(&[&url, "lake"]).await.len(), 3);
    assert_eq!(bucket("uploads").await, "");
}
