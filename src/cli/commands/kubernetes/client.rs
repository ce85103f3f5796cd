//! The few calls of the Kubernetes API that a pod makes.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use reqwest::{Certificate, Client, Method, StatusCode};
use serde_json::Value;

use crate::cli::Failure;
use crate::cli::args::with_port;
use crate::cli::connect::errors::first_cause;
use crate::cli::connect::{block_on, read_file, variable};

const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Args)]
pub struct Kubernetes {
    /// The URL of the Kubernetes API. Default: the one in the pod's environment.
    #[arg(long, value_name = "URL")]
    api_server: Option<String>,
    /// The directory with the service account's `token`, `namespace` and `ca.crt`.
    #[arg(long, value_name = "DIR", default_value = "/var/run/secrets/kubernetes.io/serviceaccount")]
    service_account: PathBuf,
}

pub struct StatefulSet {
    /// 0 while it is being deleted.
    pub replicas: u32,
    /// Whether Kubernetes has acted on that number.
    pub is_observed: bool,
    /// The size to which the volumes should grow.
    pub volume_size: Option<String>,
}

impl StatefulSet {
    /// Whether this pod must leave the cluster. Zero replicas only stop the cluster.
    pub fn is_surplus(&self, ordinal: u32) -> bool {
        self.replicas > 0 && ordinal >= self.replicas
    }
}

impl Kubernetes {
    pub fn stateful_set(&self, name: &str) -> Result<StatefulSet, Failure> {
        let set = self.get(&format!("apis/apps/v1/namespaces/{}/statefulsets/{name}", self.file("namespace")?))?;
        let metadata = &set["metadata"];
        let replicas = set["spec"]["replicas"].as_u64().and_then(|it| it.try_into().ok());
        let replicas =
            replicas.ok_or_else(|| Failure::unreachable("Kubernetes sent a StatefulSet without replicas"))?;
        Ok(StatefulSet {
            replicas: if metadata["deletionTimestamp"].is_null() { replicas } else { 0 },
            is_observed: set["status"]["observedGeneration"] == metadata["generation"],
            volume_size: metadata["annotations"]["rookery/volume-size"].as_str().map(str::to_owned),
        })
    }

    /// The path of an object of the core API in this namespace.
    pub fn path(&self, resource: &str, name: &str) -> Result<String, Failure> {
        Ok(format!("api/v1/namespaces/{}/{resource}/{name}", self.file("namespace")?))
    }

    pub fn get(&self, path: &str) -> Result<Value, Failure> {
        self.send(Method::GET, path, String::new())
    }

    pub fn patch(&self, path: &str, changes: &Value) -> Result<(), Failure> {
        self.send(Method::PATCH, path, changes.to_string()).map(drop)
    }

    /// Reads the file each time, because Kubernetes renews it.
    fn file(&self, name: &str) -> Result<String, Failure> {
        read_file(&self.service_account.join(name))
    }

    fn url(&self) -> Option<String> {
        self.api_server.clone().or_else(|| {
            let port = variable("KUBERNETES_SERVICE_PORT")?.parse().ok()?;
            Some(format!("https://{}", with_port(&variable("KUBERNETES_SERVICE_HOST")?, port)))
        })
    }

    /// [`Failure::may_pass`] tells a missing response from a refusal.
    fn send(&self, method: Method, path: &str, body: String) -> Result<Value, Failure> {
        let url = self.url().ok_or_else(|| Failure::usage("this command runs only in a pod of Kubernetes"))?;
        let trusted = Certificate::from_pem_bundle(self.file("ca.crt")?.as_bytes()).map_err(Failure::usage)?;
        let client = Client::builder().timeout(TIMEOUT).no_proxy().tls_certs_only(trusted).user_agent("rookery");
        let request = client.build().map_err(Failure::usage)?.request(method, format!("{url}/{path}"));
        let request = request.bearer_auth(self.file("token")?).header("content-type", "application/merge-patch+json");
        let silent = |error: reqwest::Error| {
            Failure::unreachable(format!("no response from Kubernetes at {url}: {}", first_cause(&error)))
        };
        block_on(async {
            let response = request.body(body).send().await.map_err(silent)?;
            let status = response.status();
            if status.is_success() {
                return response.json().await.map_err(silent);
            }
            let body: Value = response.json().await.unwrap_or_default();
            let why = format!("Kubernetes responded with {status}: {}", body["message"].as_str().unwrap_or(path));
            let is_refusal = status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS;
            Err(if is_refusal { Failure::refused(why) } else { Failure::unreachable(why) })
        })
    }
}
