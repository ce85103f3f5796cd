//! How commands such as `rookery dev kill` reach the running `rookery dev`: JSON over a Unix socket.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;

use super::{DevError, DevNode};

/// The most bytes of an order or an answer.
const MAX_BYTES: u64 = 64 << 10;
/// How long a command may take to send its order.
const SENT_WITHIN: Duration = Duration::from_secs(2);

/// A change of the running cluster.
#[derive(Clone, Debug, Serialize, Deserialize, clap::Subcommand)]
pub enum Order {
    /// Simulate a network partition between a region and the others. Clients still reach its nodes.
    Cut {
        /// One of --regions.
        region: String,
    },
    /// Heal all network partitions.
    Heal,
    /// Kill a node's process, as `kill -9` does.
    Kill {
        /// Its number or its name, such as 2 or node-2.
        node: String,
    },
    /// Start a stopped node.
    Start {
        /// Its number or its name, such as 2 or node-2.
        node: String,
    },
    /// Add a node.
    Add {
        /// Its region. [default: round-robin]
        #[arg(long)]
        region: Option<String>,
    },
}

/// The answer to an order that was carried out.
#[derive(Debug, Serialize, Deserialize)]
pub struct Done {
    /// What was done, in words.
    pub text: String,
    /// The node that was started or added.
    pub node: Option<DevNode>,
}

/// A name in the abstract namespace: the folder's path may be too long for a socket, and nothing is left behind.
fn address(folder: &Path) -> io::Result<String> {
    let found = folder.metadata()?;
    Ok(format!("\0rookery-dev-{}-{}", found.dev(), found.ino()))
}

async fn send(stream: &mut UnixStream, message: &impl Serialize) -> io::Result<()> {
    stream.write_all(&serde_json::to_vec(message)?).await?;
    stream.shutdown().await
}

async fn receive<T: DeserializeOwned>(stream: &mut UnixStream) -> io::Result<T> {
    let mut bytes = Vec::new();
    stream.take(MAX_BYTES).read_to_end(&mut bytes).await?;
    Ok(serde_json::from_slice(&bytes)?)
}

/// Connects to the `rookery dev` that runs in `folder`.
pub(super) async fn connect(folder: &Path) -> Result<UnixStream, DevError> {
    let connected = async { UnixStream::connect(address(folder)?).await };
    connected.await.map_err(|_| DevError::NotRunning(folder.to_owned()))
}

/// Gives an order to the `rookery dev` that runs in `folder`, and waits until it is carried out.
///
/// # Errors
/// None runs there, or it says why it has not done it.
pub async fn order(folder: &Path, order: &Order) -> Result<Done, DevError> {
    let mut stream = connect(folder).await?;
    let answer = async {
        send(&mut stream, order).await?;
        receive::<Result<Done, String>>(&mut stream).await
    };
    let ended = |_| Err("`rookery dev` has exited without a response, or belongs to another user".to_owned());
    answer.await.unwrap_or_else(ended).map_err(DevError::Refused)
}

/// The socket of the running `rookery dev`.
pub(super) struct Orders(UnixListener);

/// A command that waits for its answer.
pub(super) struct Caller(UnixStream);

impl Orders {
    pub fn open(folder: &Path) -> Result<Self, DevError> {
        address(folder).and_then(UnixListener::bind).map(Self).map_err(DevError::io(folder))
    }

    /// The next command of this user or of root. An abstract socket has no permissions.
    pub async fn next(&self) -> io::Result<Caller> {
        loop {
            let (stream, _) = self.0.accept().await?;
            if [0, rustix::process::geteuid().as_raw()].contains(&stream.peer_cred()?.uid()) {
                return Ok(Caller(stream));
            }
        }
    }
}

impl Caller {
    /// Reads the order, has it carried out, and answers.
    pub async fn serve(mut self, carry_out: impl AsyncFnOnce(Order) -> Result<Done, DevError>) {
        let answer = match timeout(SENT_WITHIN, receive(&mut self.0)).await {
            Ok(Ok(order)) => carry_out(order).await.map_err(|error| error.to_string()),
            _ => Err("the running `rookery dev` does not understand this command".to_owned()),
        };
        let _may_have_left = send(&mut self.0, &answer).await;
    }
}
