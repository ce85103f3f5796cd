//! Real mosquittos, and the relays at which an outage cuts a bridge.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::Path;

use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};
use tokio::task::JoinSet;

use super::files::{CONF, Files};
use crate::dev::until;
use crate::harness::free_address;

/// The addresses of a site and its servers.
pub struct Ports {
    pub site: SocketAddr,
    pub servers: [SocketAddr; 2],
    /// Where the bridges connect.
    pub relays: [SocketAddr; 2],
    /// Nothing listens here.
    pub dead: SocketAddr,
}

impl Ports {
    pub fn claim() -> Self {
        let pair = || [free_address(), free_address()];
        Self { site: free_address(), servers: pair(), relays: pair(), dead: free_address() }
    }
}

pub fn write_files(folder: &Path, files: &Files) {
    fs::create_dir_all(folder).expect("is made");
    for (name, content) in files {
        fs::write(folder.join(name), content).expect("is written");
    }
}

/// Starts a mosquitto, and waits until it listens. Its log stays in `folder`.
pub async fn mosquitto(folder: &Path, files: &Files) -> Child {
    write_files(folder, files);
    let log = folder.join("log");
    let mut command = Command::new("mosquitto");
    command
        .args(["-v", "-c", CONF])
        .current_dir(folder)
        .stderr(File::create(&log).expect("is made"))
        .kill_on_drop(true);
    let child = command.spawn().expect("starts; scripts/test installs what the tests need");
    // mosquitto 2.0.11 counts a closed connection twice, so a trial connection would raise its `max_connections`.
    let runs = async || fs::read_to_string(&log).is_ok_and(|text| text.contains(" running\n"));
    until(&format!("{} says that mosquitto runs", log.display()), runs).await.expect("in time");
    child
}

/// Passes connections on to a server.
#[derive(Default)]
pub struct Relay(JoinSet<()>);

impl Relay {
    pub async fn open(&mut self, at: SocketAddr, server: SocketAddr) {
        let listener = TcpListener::bind(at).await.expect("the port is claimed");
        self.0.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((bridge, _)) = listener.accept().await {
                connections.spawn(pass_on(bridge, server));
            }
        });
    }

    /// Ends its connections, and refuses new ones.
    pub async fn close(&mut self) {
        self.0.shutdown().await;
    }
}

async fn pass_on(mut bridge: TcpStream, server: SocketAddr) -> std::io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    bridge.set_nodelay(true)?;
    server.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut bridge, &mut server).await.map(drop)
}
