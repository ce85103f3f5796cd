//! The lines of the manual's page about gRPC, with real tools.

use std::os::unix::fs::symlink;

use tokio::process::Command;

use crate::dev::Cluster;
use crate::harness::{PROGRAM, blocks, output, start, tool};

const PAGE: &str = include_str!("../../../docs/guides/grpc.md");

/// All code in this language below a heading, with the address of node 1.
fn code(cluster: &Cluster, heading: &str, language: &str) -> String {
    let section = PAGE.split("\n## ").find(|it| it.starts_with(heading)).expect("the page has it");
    blocks(section, language).concat().replace("127.0.0.1:7947", &cluster.info().node(1).grpc)
}

async fn shell(cluster: &Cluster, script: &str) -> String {
    let tools = tool("venv").with_file_name("");
    let path = format!("{0}/venv/bin:{0}/grpcurl/bin:{1}", tools.display(), std::env::var("PATH").expect("is set"));
    output(Command::new("bash").args(["-ec", script]).current_dir(cluster.folder()).env("PATH", path)).await
}

#[tokio::test]
#[ignore = "interop: needs grpcurl"]
async fn the_lines_for_grpcurl_work() {
    let cluster = start(1).await;
    symlink(".", cluster.folder().join("rookery-data")).expect("is made");
    let printed = shell(&cluster, &code(&cluster, "With grpcurl", "sh")).await;
    for expected in ["rookery.admin.v1.Changes", "\"SERVING\"", "\"till-1\""] {
        assert!(printed.contains(expected), "{expected}: {printed}");
    }
}

#[tokio::test]
#[ignore = "interop: needs Python and OpenSSL"]
async fn a_generated_client_in_python_works_and_so_does_a_shared_name() {
    let mut cluster = start(1).await;
    symlink(".", cluster.folder().join("rookery-data")).expect("is made");
    let generate = code(&cluster, "With Python", "sh")
        .replace("/usr/share/rookery", concat!(env!("CARGO_MANIFEST_DIR"), "/proto"));
    let standard = "
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase as Reflection
print(next(health_pb2_grpc.HealthStub(channel).Watch(health_pb2.HealthCheckRequest())), end='')
print('rookery.admin.v1.Brokers' in Reflection(channel).get_services())";
    std::fs::write(cluster.folder().join("main.py"), code(&cluster, "With Python", "python") + standard)
        .expect("is written");
    let printed = shell(&cluster, &format!("{generate}python main.py")).await;
    assert_eq!(printed, "broker orders created\nNOT_FOUND\nstatus: SERVING\nTrue\n");

    let (node, ca) = (cluster.info().node(1).clone(), cluster.info().ca.display().to_string());
    cluster.stop().await.expect("stops");
    let flags = "serve --config node-1.toml --api-tls on --api-names api.example.com --limits-buffer-mib 1GiB";
    let _node = Command::new(PROGRAM)
        .args(flags.split(' '))
        .current_dir(cluster.folder())
        .kill_on_drop(true)
        .spawn()
        .expect("starts");
    assert_eq!(output(Command::new(PROGRAM).args(["health", "--wait", &node.http])).await, "ready\n");
    for (name, verdict) in
        [("api.example.com", "0 (ok)"), ("localhost", "0 (ok)"), ("other.example.com", "hostname mismatch")]
    {
        let ask = format!(
            "openssl s_client -connect {} -alpn h2 -CAfile {ca} -servername {name} -verify_hostname {name} | grep -a 'Verify return'",
            node.grpc
        );
        assert!(shell(&cluster, &ask).await.contains(verdict), "{name}");
    }
}
