//! The commands of the Helm chart as plain processes, with a mock of the Kubernetes API. `scripts/kubernetes/run` tests
//! the chart itself.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use parking_lot::Mutex;
use rookery_broker::mqtt::codec::QoS;
use rookery_edge::client::{Client, Options};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::process::{Child, Command};
use tokio::task::JoinSet;

use crate::dev::until;
use crate::features::ingest::post;
use crate::harness::{PROGRAM, Talker, folder, free_address, next_message, output, run, turn};

const PODS: usize = 4;
const PORTS: [&str; 5] = ["LISTENERS_MQTT", "API_REST", "CLUSTER_LISTEN", "API_GRPC", "API_HTTP"];

#[derive(Default)]
struct Objects {
    /// `None`: the API is unavailable.
    replicas: Option<u32>,
    reads: usize,
    secret: Value,
}

type Shared = Arc<Mutex<Objects>>;

async fn stateful_set(State(objects): State<Shared>) -> Result<Json<Value>, StatusCode> {
    let mut objects = objects.lock();
    objects.reads += 1;
    Ok(Json(json!({"spec": {"replicas": objects.replicas.ok_or(StatusCode::SERVICE_UNAVAILABLE)?}})))
}

async fn secret(State(objects): State<Shared>, patch: String) -> Json<Value> {
    let mut objects = objects.lock();
    if !patch.is_empty() {
        objects.secret = serde_json::from_str(&patch).expect("JSON");
    }
    Json(objects.secret.clone())
}

struct Release {
    objects: Shared,
    api: SocketAddr,
    _server: JoinSet<std::io::Result<()>>,
    folder: PathBuf,
    addresses: [[SocketAddr; PORTS.len()]; PODS],
}

impl Release {
    async fn install() -> Self {
        let objects = Shared::default();
        let routes = Router::new()
            .route("/apis/apps/v1/namespaces/test/statefulsets/mqtt", get(stateful_set))
            .route("/api/v1/namespaces/test/secrets/mqtt-cluster", get(secret).patch(secret));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
        let api = listener.local_addr().expect("is bound");
        let mut server = JoinSet::new();
        server.spawn(axum::serve(listener, routes.with_state(objects.clone())).into_future());
        let folder = folder();
        fs::create_dir_all(&folder).expect("is made");
        for file in ["token", "namespace", "ca.crt"] {
            fs::write(folder.join(file), "test").expect("is written");
        }
        Self { objects, api, _server: server, folder, addresses: [(); PODS].map(|()| PORTS.map(|_| free_address())) }
    }

    fn scale(&self, replicas: Option<u32>) {
        self.objects.lock().replicas = replicas;
    }

    fn volume(&self, pod: usize) -> PathBuf {
        self.folder.join(format!("data-{pod}"))
    }

    fn command(&self, pod: usize, step: &str) -> Command {
        let mut command = Command::new(PROGRAM);
        command.args(["kubernetes", "--api-server", &format!("http://{}", self.api), "--service-account"]);
        command.arg(&self.folder).args(step.split(' ')).env_clear().kill_on_drop(true);
        command.env("ROOKERY_NODE_NAME", format!("mqtt-{pod}")).env("ROOKERY_NODE_DATA_DIR", self.volume(pod));
        command.envs([("ROOKERY_LISTENERS_MQTTS", "off"), ("ROOKERY_LISTENERS_WSS", "off")]);
        command.envs([("ROOKERY_CLUSTER_SHARDS", "2"), ("ROOKERY_LISTENERS_DEFAULT_BROKER", "main.prod")]);
        command
            .envs(PORTS.iter().zip(self.addresses[pod]).map(|(name, at)| (format!("ROOKERY_{name}"), at.to_string())));
        command
    }

    async fn start(&self, pod: usize) -> Child {
        output(&mut self.command(pod, "prepare")).await;
        let log = File::options().append(true).create(true).open(self.folder.join("log")).expect("opens");
        self.command(pod, "serve").stderr(log).spawn().expect("starts")
    }

    fn pre_stop(&self, pod: usize) -> Command {
        self.command(pod, "stop --grace-period 1h --ready-pods 127.0.0.1")
    }

    fn admin(&self, words: &str) -> Command {
        let mut command = Command::new(PROGRAM);
        command.args(words.split(' ')).args(["--output=json", "--data-dir"]).arg(self.volume(1));
        command
    }

    /// Waits for a healthy cluster of this size, and returns the numbers of its nodes.
    async fn healthy(&self, size: usize) -> Vec<u64> {
        let mut status = Value::Null;
        let is_healthy = async || {
            status = serde_json::from_slice(&run(&mut self.admin("cluster status")).await.stdout).unwrap_or_default();
            status["problems"] == json!([]) && status["leases"].as_array().is_some_and(|it| it.len() == size)
        };
        until("the cluster is healthy", is_healthy).await.unwrap_or_else(|error| panic!("{error}: {status}"));
        (0..size).filter_map(|at| status["leases"][at]["node"].as_u64()).collect()
    }

    async fn session(&self, pod: usize, client: &str) -> Client {
        let options = Options {
            client_id: client.to_owned(),
            user_name: Some("app".to_owned()),
            password: Some("secret".to_owned()),
            clean_start: false,
            session_expiry: Some(3600),
            ..Options::new(format!("mqtt://{}", self.addresses[pod][0]).parse().expect("a URL"))
        };
        let mut connected = None;
        let is_admitted = async || {
            connected = Client::connect(&options).await.ok();
            connected.is_some()
        };
        until("the client is admitted", is_admitted).await.expect("in time");
        connected.expect("is connected").0
    }
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn members_follow_the_replicas_and_a_restart_is_no_shrink() {
    let _turn = turn(PODS as u64).await;
    let release = Release::install().await;
    release.scale(Some(4));
    let mut pods = futures_util::future::join_all((0..PODS).map(|pod| release.start(pod))).await;
    assert_eq!(release.healthy(4).await, [1, 2, 3, 4]);
    for words in [
        "namespace create prod",
        "broker create main",
        "user create app --broker main --password secret --publish # --subscribe #",
    ] {
        output(&mut release.admin(words)).await;
    }
    release.session(3, "reader").await.subscribe(&[("news", QoS::AtLeastOnce)]).await.unwrap();
    release.session(3, "writer").await.publish("news", "queued", QoS::AtLeastOnce, false).await.unwrap();

    // Neither a restart nor a scale to zero removes a member.
    output(&mut release.pre_stop(3)).await;
    output(&mut release.admin("cluster drain mqtt-0 --until-restart")).await;
    Talker::start_reading_errors(&mut release.pre_stop(3)).line("node mqtt-0 restarts first").await;
    output(&mut release.admin("cluster undrain mqtt-0")).await;
    pods[3].kill().await.unwrap();
    Talker::start_reading_errors(&mut release.pre_stop(2)).line("keeps running: node mqtt-3").await;
    release.scale(None);
    Talker::start_reading_errors(&mut release.pre_stop(2)).line("keeps running: Kubernetes responded with 503").await;
    release.scale(Some(0));
    output(&mut release.pre_stop(2)).await;
    let reads = release.objects.lock().reads;
    until("the controller has seen it", async || release.objects.lock().reads > reads).await.unwrap();
    release.scale(Some(4));
    pods[3] = release.start(3).await;
    assert_eq!(release.healthy(4).await, [1, 2, 3, 4]);

    // The first pod must not initialize a second cluster.
    pods[0].kill().await.unwrap();
    fs::remove_dir_all(release.volume(0)).unwrap();
    pods[0] = release.start(0).await;
    assert_eq!(release.healthy(4).await, [2, 3, 4, 5]);

    // A file in place of its destination keeps an ingest's frame on the third pod.
    let lake = release.folder.join("lake");
    fs::write(&lake, "").unwrap();
    let ingest = output(release.admin("ingest create readings --broker main").arg("--destination").arg(&lake)).await;
    let ingest: Value = serde_json::from_str(&ingest).unwrap();
    assert_eq!(post(&release.addresses[2][1].to_string(), ingest["api_key"].as_str().unwrap(), "frame").await, 202);

    // One surplus pod has crashed, and one runs.
    pods[2].kill().await.unwrap();
    release.scale(Some(2));
    Talker::start_reading_errors(&mut release.pre_stop(3)).line("it is being removed").await;
    release.healthy(2).await;
    assert_eq!(pods[3].wait().await.unwrap().code(), Some(5));

    // The crashed pod learns of its removal at its next start.
    release.scale(Some(3));
    assert_eq!(run(&mut release.command(2, "serve")).await.status.code(), Some(5));
    fs::remove_file(&lake).unwrap();
    pods[2] = release.start(2).await;
    assert_eq!(release.healthy(3).await[1..], [5, 6]);
    until("the frame is delivered", async || lake.is_dir()).await.unwrap();
    assert_eq!(next_message(&mut release.session(2, "reader").await).await, ("news".into(), "queued".into()));
    for pod in &mut pods[..3] {
        pod.kill().await.unwrap();
    }
    assert!(!fs::read_to_string(release.folder.join("log")).unwrap().contains("panic"));
    fs::remove_dir_all(&release.folder).unwrap();
}
