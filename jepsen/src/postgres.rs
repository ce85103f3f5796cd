//! A real PostgreSQL on the clients' machine, which the fault `server-down` crashes.

use std::cell::RefCell;
use std::fs::{self, DirBuilder, File};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::{DirBuilderExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, anyhow};
use rustix::process::{Pid, Signal, geteuid, kill_process};

use crate::cluster::until;
use crate::machine::{blocking, run};

/// PostgreSQL does not run as root.
const NOBODY: u32 = 65_534;
/// Each run has its own IP address. Outgoing connections do not take this port while the server is down.
const PORT: u16 = 15_432;

pub struct Postgres {
    programs: PathBuf,
    folder: PathBuf,
    log: File,
    address: SocketAddr,
    password: String,
    process: RefCell<Option<Child>>,
}

impl Postgres {
    /// Creates a database in the new directory `folder`, and starts its server.
    pub async fn create(folder: PathBuf, logs: &Path, ip: IpAddr) -> Result<Self> {
        let programs =
            programs().context("the workload postgres needs PostgreSQL; on Debian: apt install postgresql")?;
        DirBuilder::new().mode(0o700).create(&folder)?;
        if geteuid().is_root() {
            chown(&folder, Some(NOBODY), Some(NOBODY))?;
        }
        let server = Self {
            programs,
            folder,
            log: File::create(logs.join("postgres.log"))?,
            address: SocketAddr::new(ip, PORT),
            password: format!("{:032x}", rand::random::<u128>()),
            process: RefCell::default(),
        };
        let mut initdb = server.command("initdb");
        initdb.args(["--no-sync", "--no-locale", "--encoding=UTF8", "--username=postgres", "data"]);
        blocking(move || run(&mut initdb)).await?;
        fs::write(server.folder.join("data/pg_hba.conf"), "local all all trust\nhost all all all scram-sha-256\n")?;
        server.start().await?;
        server
            .query(&format!("SET synchronous_commit = on; ALTER USER postgres PASSWORD '{}'", server.password))
            .await?;
        Ok(server)
    }

    pub fn url(&self) -> String {
        format!("postgres://postgres:{}@{}/postgres?sslmode=disable", self.password, self.address)
    }

    /// The process also ends if the suite is killed.
    fn command(&self, program: &str) -> Command {
        let mut command = Command::new("setpriv");
        if geteuid().is_root() {
            command.args([format!("--reuid={NOBODY}"), format!("--regid={NOBODY}")]).arg("--clear-groups");
        }
        command.arg("--pdeathsig=QUIT").arg(self.programs.join(program));
        command.env("PGPORT", PORT.to_string()).current_dir(&self.folder).stdin(Stdio::null());
        command
    }

    pub async fn start(&self) -> Result<()> {
        let mut command = self.command("postgres");
        command.args(["-D", "data", "-h", &self.address.ip().to_string(), "-k"]).arg(&self.folder);
        // With these settings, a crash loses the commits of a client that does not ask for more.
        command.args(["--synchronous_commit=off", "--wal_writer_delay=10s"]);
        self.process.replace(Some(command.stderr(self.log.try_clone()?).spawn()?));
        let ready = until("PostgreSQL starts", async || self.query("SELECT").await.map_err(|error| error.to_string()));
        // This is a failure of the suite, and not a failed step of the cluster.
        ready.await.map(drop).map_err(|error| anyhow!("{error}"))
    }

    /// Ends all its processes without a checkpoint.
    pub fn crash(&self) -> Result<()> {
        if let Some(mut process) = self.process.take() {
            kill_process(Pid::from_child(&process), Signal::QUIT)?;
            process.wait()?;
        }
        Ok(())
    }

    /// Returns a line for each row.
    pub async fn query(&self, statement: &str) -> Result<String> {
        let mut psql = self.command("psql");
        psql.args(["-XAt", "-U", "postgres", "-d", "postgres", "-c", statement, "-h"]).arg(&self.folder);
        blocking(move || run(&mut psql)).await
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        let _ = self.crash();
    }
}

/// The directory of PostgreSQL's programs. Debian keeps it off the path.
fn programs() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let debian = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten().map(|it| it.path().join("bin"));
    std::env::split_paths(&path)
        .chain(debian)
        .find(|folder| ["initdb", "postgres", "psql"].iter().all(|name| folder.join(name).exists()))
}
