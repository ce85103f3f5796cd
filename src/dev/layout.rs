//! The files of a `rookery dev` cluster, and the settings of its nodes.

use std::fs;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use rookery_base::disk::write_atomic;
use rookery_config::{Config, Flags};

use super::{DevError, DevInfo, LOOPBACK, MAX_NODES, Ports};

/// How many bytes to read from the end of a log to find its last line.
const LAST_WORDS: u64 = 4096;

/// The folder of a `rookery dev` cluster.
#[derive(Clone, Debug)]
pub struct Layout {
    root: PathBuf,
}

impl Layout {
    /// Opens the folder `root`, and creates it if it does not exist.
    ///
    /// # Errors
    /// The folder cannot be created or used.
    pub fn open(root: &Path) -> Result<Self, DevError> {
        use std::os::unix::fs::DirBuilderExt;
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(root);
        let found = made.and_then(|()| root.canonicalize()).map_err(DevError::io(root))?;
        // The settings files are TOML, which can contain only UTF-8.
        if found.to_str().is_none() {
            let error =
                io::Error::new(io::ErrorKind::InvalidInput, "the name of this directory is not UTF-8: choose another");
            return Err(DevError::io(&found)(error));
        }
        Ok(Self { root: found })
    }

    /// The absolute path of the folder.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The running `rookery dev` locks this file, which has its process ID.
    pub fn lock_file(&self) -> PathBuf {
        self.root.join("dev.lock")
    }

    /// The description of the running cluster.
    pub fn info_file(&self) -> PathBuf {
        self.root.join("dev.json")
    }

    /// The names of the regions, if there are any.
    pub fn regions_file(&self) -> PathBuf {
        self.root.join("regions")
    }

    /// Exists while this region is cut off.
    pub fn cut_file(&self, region: &str) -> PathBuf {
        self.root.join(format!("cut-{region}"))
    }

    /// The API token from the creation of the cluster.
    pub fn token_file(&self) -> PathBuf {
        self.root.join("api-token")
    }

    /// The token of a client.
    pub fn credential_file(&self, client: &str) -> PathBuf {
        self.root.join("credentials").join(client)
    }

    /// The certificate of the cluster's authority.
    pub fn ca_file(&self) -> PathBuf {
        self.node(1).join("pki/ca.crt")
    }

    /// A node's data folder.
    pub fn node(&self, id: u64) -> PathBuf {
        self.root.join(format!("node-{id}"))
    }

    /// A node's settings.
    pub fn config_file(&self, id: u64) -> PathBuf {
        self.root.join(format!("node-{id}.toml"))
    }

    /// The log of a node.
    pub fn log_file(&self, id: u64) -> PathBuf {
        self.root.join(format!("node-{id}.log"))
    }

    /// The number of nodes: the highest one that has settings or data.
    pub fn nodes(&self) -> u64 {
        let exists = |id: &u64| self.config_file(*id).exists() || self.node(*id).exists();
        (1..=MAX_NODES).rev().find(exists).unwrap_or(0)
    }

    /// Writes a node's settings.
    pub fn write_config(&self, id: u64, ports: &Ports, region: &str) -> Result<(), DevError> {
        let region =
            if region.is_empty() { String::new() } else { format!("region = {}\n", toml::Value::from(region)) };
        let data = toml::Value::String(self.node(id).display().to_string());
        let ingest = toml::Value::String(self.root.join("ingest").display().to_string());
        let text = format!(
            "# Written by `rookery dev`; edit as you like, it is written once.\n\
             [node]\nname = \"node-{id}\"\ndata_dir = {data}\n{region}\n\
             [cluster]\nlisten = \"127.0.0.1:{}\"\n\n\
             [listeners]\nmqtt = \"127.0.0.1:{}\"\nmqtts = \"127.0.0.1:{}\"\nws = \"127.0.0.1:{}\"\n\
             wss = \"127.0.0.1:{}\"\n\n[api]\ngrpc = \"127.0.0.1:{}\"\nrest = \"127.0.0.1:{}\"\nhttp = \"127.0.0.1:{}\"\n\n\
             [ingest]\nfolder = {ingest}\n\n\
             [outbound]\nallow = \"{LOOPBACK}\"\n",
            ports.cluster, ports.mqtt, ports.mqtts, ports.ws, ports.wss, ports.grpc, ports.rest, ports.http
        );
        self.rewrite_config(id, &text)
    }

    /// Replaces the text of a node's settings.
    pub fn rewrite_config(&self, id: u64, text: &str) -> Result<(), DevError> {
        let path = self.config_file(id);
        write_atomic(&path, text.as_bytes()).map_err(DevError::io(&path))
    }

    /// A node's settings as its process will read them.
    pub fn config(&self, id: u64) -> Result<Config, DevError> {
        let path = self.config_file(id);
        Config::load(Some(&path), [], &Flags::default())
            .map_err(|error| DevError::Settings { node: id, why: error.to_string() })
    }

    /// Writes a file that only its owner reads.
    pub fn write_secret(&self, path: &Path, content: &str) -> Result<(), DevError> {
        use std::os::unix::fs::DirBuilderExt;
        let folder = path.parent().unwrap_or(&self.root);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(folder).map_err(DevError::io(folder))?;
        write_atomic(path, content.as_bytes()).map_err(DevError::io(path))
    }

    /// Why a node's process ended, if the last line of its log has an error.
    pub fn last_words(&self, id: u64) -> Option<String> {
        let mut file = fs::File::open(self.log_file(id)).ok()?;
        let end = file.seek(SeekFrom::End(0)).ok()?;
        file.seek(SeekFrom::Start(end.saturating_sub(LAST_WORDS))).ok()?;
        let mut text = Vec::new();
        file.read_to_end(&mut text).ok()?;
        let text = String::from_utf8_lossy(&text);
        text.trim_end().lines().next_back()?.strip_prefix("rookery: ").map(str::to_owned)
    }

    /// The description that the last run wrote.
    pub fn read_info(&self) -> Option<DevInfo> {
        let text = fs::read_to_string(self.info_file()).ok()?;
        serde_json::from_str(&text).ok()
    }

    /// Writes the description of the running cluster.
    pub fn write_info(&self, info: &DevInfo) -> Result<(), DevError> {
        let path = self.info_file();
        let text = serde_json::to_string(info).map_err(io::Error::other).map_err(DevError::io(&path))?;
        self.write_secret(&path, &text)
    }
}
