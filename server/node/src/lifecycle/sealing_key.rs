//! The keys that encrypt the secrets in the metadata: those of the setting `cluster.sealing_key`, then the one in the data
//! folder, which every node got when it joined.

use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use rookery_base::blocking::spawn_blocking;
use rookery_base::ids::NodeId;
use rookery_cluster::join::NodeFiles;
use rookery_config::{Config, KeySource};
use rookery_edge::auth::{KeyFileError, MAX_FILE_BYTES, Sealer};
use rookery_metadata::{CommandBody, Level, Metadata, Outcome, SealingKeyId, State, TrustCommand};
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;

use super::NodeError;

/// How long the program of `command:` may run.
const COMMAND_LIMIT: Duration = Duration::from_secs(10);
/// Pause before the cluster is told again which keys this node has.
const TELL_AGAIN: Duration = Duration::from_secs(10);

/// Encrypts and decrypts with all keys that this node has. Blocks for up to [`COMMAND_LIMIT`].
///
/// # Errors
/// The setting names a source that has no keys.
pub fn sealer(config: &Config, files: &NodeFiles) -> Result<Sealer, NodeError> {
    let own = files.secrets.key_encryption_key;
    let Some(source) = &config.cluster.sealing_key else { return Ok(Sealer::new(own, &[])) };
    let (newest, mut older) = read(source).map_err(NodeError::SealingKey)?;
    older.push(own);
    Ok(Sealer::new(newest, &older))
}

/// Like [`sealer`], without blocking a thread of the caller's runtime.
///
/// # Errors
/// As for [`sealer`].
pub async fn find_sealer(config: &Config, files: &Arc<NodeFiles>) -> Result<Sealer, NodeError> {
    let (config, files) = (config.clone(), files.clone());
    let found = spawn_blocking(move || sealer(&config, &files)).await;
    found.unwrap_or_else(|ended| Err(NodeError::SealingKey(ended.to_string())))
}

/// Why the setting gives no keys, if it does not.
pub fn mistake(config: &Config) -> Option<String> {
    let source = config.cluster.sealing_key.as_ref()?;
    read(source).err().map(|why| NodeError::SealingKey(why).to_string())
}

/// The newest key, and the older ones. An error says what is wrong, and never shows what was read.
pub fn read(source: &KeySource) -> Result<([u8; 32], Vec<[u8; 32]>), String> {
    let (named, found) = match source {
        KeySource::File(path) => (path.display().to_string(), Sealer::read_keys(path)),
        KeySource::Variable(name) => {
            let text = std::env::var(name).map_err(|_| format!("the environment variable {name} is not set"))?;
            (format!("the environment variable {name}"), Sealer::parse_keys(&text))
        }
        KeySource::Command { program, arguments } => {
            let printed = printed(program, arguments).map_err(|why| format!("{program} {why}"))?;
            (format!("the output of {program}"), Sealer::parse_keys(&printed))
        }
    };
    found.map_err(|error: KeyFileError| format!("{named}: {error}"))
}

/// What the program prints. Its errors go to the node's log.
fn printed(program: &str, arguments: &[String]) -> Result<String, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("was not started: {error}"))?;
    let run = async {
        let mut command = Command::new(program);
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().map_err(|error| format!("was not started: {error}"))?;
        let mut text = Vec::new();
        if let Some(output) = child.stdout.take() {
            let read = output.take(MAX_FILE_BYTES + 1).read_to_end(&mut text).await;
            read.map_err(|error| format!("gave no output: {error}"))?;
        }
        if text.len() as u64 > MAX_FILE_BYTES {
            return Err(format!("printed more than {MAX_FILE_BYTES} bytes"));
        }
        match child.wait().await {
            Ok(status) if status.success() => String::from_utf8(text).map_err(|_| "printed no text".to_owned()),
            Ok(status) => Err(format!("failed ({status}); its messages are in the log of this node")),
            Err(error) => Err(format!("failed: {error}")),
        }
    };
    let late = || Err(format!("did not exit within {} s", COMMAND_LIMIT.as_secs()));
    runtime.block_on(async { tokio::time::timeout(COMMAND_LIMIT, run).await.unwrap_or_else(|_| late()) })
}

/// Tells the cluster which keys this node has, once all nodes know how to say that. Secrets are encrypted only with a key
/// that every node has.
pub async fn announce(node: NodeId, keys: Vec<SealingKeyId>, metadata: Metadata) {
    let mut views = metadata.watch();
    let ready = |view: &Arc<State>| view.level() >= Level::ACCESS_CONTROL && view.node(node).is_some();
    loop {
        let Ok(view) = views.wait_for(ready).await.map(|view| view.clone()) else { return };
        if view.sealing_keys(node) == keys {
            return;
        }
        let told = CommandBody::Trust(TrustCommand::HasSealingKeys { node, keys: keys.clone() });
        match metadata.propose(told).await {
            Ok((_, Outcome::Refused(why))) => {
                return tracing::warn!(%why, "the cluster does not know the keys of this node, so `rookery cluster change-key` is refused");
            }
            Ok(_) => return,
            Err(_) => tokio::time::sleep(TELL_AGAIN).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(text: &str) -> KeySource {
        text.parse().unwrap()
    }

    #[test]
    fn a_command_gives_keys_or_a_reason() {
        let key = "ab".repeat(32);
        assert_eq!(read(&command(&format!("command:echo {key}"))), Ok(([0xab; 32], Vec::new())));
        assert_eq!(read(&command(&format!("command:echo {key} {key}"))), Ok(([0xab; 32], vec![[0xab; 32]])));
        for (source, why) in [
            ("command:echo abab", "the output of echo: line 1 is not a key of 64 hexadecimal digits"),
            ("command:true", "the output of true: there is no key in it"),
            ("command:false", "false failed (exit status: 1); its messages are in the log of this node"),
            ("command:no-such-program", "no-such-program was not started: No such file or directory (os error 2)"),
            ("command:yes", "yes printed more than 8192 bytes"),
            ("env:ROOKERY_NO_SUCH_VARIABLE", "the environment variable ROOKERY_NO_SUCH_VARIABLE is not set"),
        ] {
            assert_eq!(read(&command(source)), Err(why.to_owned()), "{source}");
        }
    }
}
