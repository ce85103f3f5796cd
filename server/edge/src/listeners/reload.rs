//! Watches the certificate files while the node runs.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rookery_base::text::tidy_pem;
use rookery_config::TlsFiles;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::pem::binary;

/// Time between two checks for changes.
pub const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Largest file, bytes; a chain of three certificates has about 6 KB.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// A certificate chain, the server's own certificate first, and its private key: PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct Pem {
    /// The chain.
    pub cert: String,
    /// The key.
    pub key: String,
}

/// What tells that the files have changed, without reading them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp(pub [FileStamp; 2]);

/// The state of one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileStamp {
    /// Nanoseconds since 1970.
    pub modified: i128,
    /// Bytes.
    pub length: u64,
    /// It changes when the file is replaced by another one.
    pub inode: u64,
    /// When the file's metadata, such as its permissions, changed; nanoseconds since 1970.
    pub changed: i128,
}

/// The source of the certificate and the key. Its functions may block.
pub trait CertSource: Send + Sync + 'static {
    /// The state of the files.
    fn stamp(&self) -> io::Result<Stamp>;
    /// The content of the files.
    fn read(&self) -> io::Result<Pem>;
}

impl CertSource for TlsFiles {
    fn stamp(&self) -> io::Result<Stamp> {
        Ok(Stamp([stamp(&self.cert)?, stamp(&self.key)?]))
    }

    fn read(&self) -> io::Result<Pem> {
        Ok(Pem { cert: read(&self.cert)?, key: read(&self.key)? })
    }
}

fn stamp(path: &Path) -> io::Result<FileStamp> {
    use std::os::unix::fs::MetadataExt;
    // Follows a symbolic link: containers replace secrets by changing the link.
    let found = std::fs::metadata(path).map_err(|error| named(path, &error))?;
    let at = |seconds: i64, nanos: i64| i128::from(seconds) * 1_000_000_000 + i128::from(nanos);
    let (modified, changed) = (at(found.mtime(), found.mtime_nsec()), at(found.ctime(), found.ctime_nsec()));
    Ok(FileStamp { modified, length: found.len(), inode: found.ino(), changed })
}

fn read(path: &PathBuf) -> io::Result<String> {
    let mut text = String::new();
    let file = std::fs::File::open(path).map_err(|error| named(path, &error))?;
    let count = file.take(MAX_FILE_BYTES + 1).read_to_string(&mut text).map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => io::Error::new(error.kind(), binary(path)),
        _ => named(path, &error),
    })?;
    if count as u64 > MAX_FILE_BYTES {
        return Err(named(path, &io::Error::new(io::ErrorKind::FileTooLarge, "too large for a certificate or key")));
    }
    Ok(tidy_pem(&text))
}

fn named(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Decides when to read the files again. Does no I/O. A stamp is `None` if the files could not be checked.
#[derive(Debug)]
struct Watch {
    /// The state of the files when they were last read, whether or not they were valid.
    tried: Option<Stamp>,
    /// The state of the files at the last check.
    seen: Option<Stamp>,
    /// The files were invalid when they were last read. The reason may have passed.
    refused: bool,
}

impl Watch {
    /// Whether to read the files now. Changed files are read once two checks in a row find the same state, because two
    /// files are not replaced at the same moment. If the operator `asked`, they are read at once.
    fn look(&mut self, stamp: Option<Stamp>, asked: bool) -> bool {
        let settled = asked || stamp == self.seen;
        self.seen = stamp;
        let due = settled && (stamp != self.tried || asked && self.refused);
        if due {
            self.tried = stamp;
        }
        due
    }
}

/// How often changed files were loaded, and how often they were refused.
#[derive(Debug, Default)]
pub struct ReloadStats {
    /// Loaded.
    pub taken: AtomicU64,
    /// Refused because they were invalid.
    pub refused: AtomicU64,
}

/// Watches certificate files.
pub struct Reload {
    source: Arc<dyn CertSource>,
    watch: Watch,
    stats: Arc<ReloadStats>,
}

impl Reload {
    /// Reads the files for the first time.
    ///
    /// # Errors
    /// They cannot be read.
    pub fn begin(source: Arc<dyn CertSource>) -> io::Result<(Self, Pem)> {
        // The state comes first, so a change while the files are read is noticed.
        let stamp = source.stamp()?;
        let pem = source.read()?;
        let watch = Watch { tried: Some(stamp), seen: Some(stamp), refused: false };
        Ok((Self { source, watch, stats: Arc::default() }, pem))
    }

    /// Counts of changed files.
    pub fn stats(&self) -> Arc<ReloadStats> {
        self.stats.clone()
    }

    /// Shares its counts with other files.
    #[must_use]
    pub fn counting_in(self, stats: Arc<ReloadStats>) -> Self {
        Self { stats, ..self }
    }

    /// Passes the files to `take` whenever they change. Checks every `look_every`, and at once when `asked` is
    /// notified. If `take` refuses them, that is logged once and counted. The next change, or the next `asked`, tries
    /// again.
    pub async fn run<E: std::fmt::Display>(
        mut self,
        look_every: Duration,
        asked: Arc<Notify>,
        take: impl Fn(&Pem) -> Result<(), E>,
    ) {
        loop {
            let asked = timeout(look_every, asked.notified()).await.is_ok();
            let source = self.source.clone();
            let Ok(stamp) = blocking(move || Ok(source.stamp().ok())).await else { continue };
            if !self.watch.look(stamp, asked) {
                continue;
            }
            let source = self.source.clone();
            let taken = match blocking(move || source.read()).await {
                Ok(pem) => take(&pem).map_err(|error| error.to_string()),
                Err(error) => Err(error.to_string()),
            };
            self.watch.refused = taken.is_err();
            match taken {
                Ok(()) => {
                    self.stats.taken.fetch_add(1, Ordering::Relaxed);
                    tracing::info!("the changed certificate is in use");
                }
                Err(error) => {
                    self.stats.refused.fetch_add(1, Ordering::Relaxed);
                    tracing::error!(
                        error,
                        "the changed certificate files are invalid; the old certificate stays in use"
                    );
                }
            }
        }
    }
}

/// Runs `call` on another thread, because the disk may be slow and the control plane must not wait for it (R18).
async fn blocking<T: Send + 'static>(call: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(call).await.map_err(io::Error::other)?
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stamp(modified: i128) -> Option<Stamp> {
        Some(Stamp([FileStamp { modified, length: 1, inode: 1, changed: 1 }; 2]))
    }

    #[test]
    fn changed_files_are_read_once_and_when_both_are_there() {
        let mut watch = Watch { tried: stamp(1), seen: stamp(1), refused: false };
        assert!(!watch.look(stamp(1), false));
        assert!(!watch.look(stamp(2), false), "one of the files may still be missing");
        assert!(!watch.look(stamp(3), false));
        assert!(watch.look(stamp(3), false));
        assert!(!watch.look(stamp(3), false), "invalid files are refused only once");
        assert!(watch.look(stamp(4), true), "the operator asked for a reload");
        assert!(!watch.look(stamp(4), true));
        assert!(!watch.look(None, false));
        assert!(watch.look(None, false), "gone");
        assert!(!watch.look(None, false));
        assert!(!watch.look(stamp(4), false));
        assert!(watch.look(stamp(4), false), "back again");
    }

    #[test]
    fn each_of_the_files_has_a_part_in_the_stamp() {
        let folder = std::env::temp_dir().join(format!("rookery-reload-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let files = TlsFiles { cert: folder.join("cert.pem"), key: folder.join("key.pem") };
        assert!(files.stamp().unwrap_err().to_string().contains("cert.pem"));
        std::fs::write(&files.cert, "cert").unwrap();
        std::fs::write(&files.key, "key").unwrap();
        let first = files.stamp().unwrap();
        assert_eq!(files.stamp().unwrap(), first);
        assert!(files.read().unwrap() == Pem { cert: "cert".into(), key: "key".into() });
        std::fs::write(&files.key, "longer").unwrap();
        let second = files.stamp().unwrap();
        assert!(second.0[0] == first.0[0] && second.0[1] != first.0[1]);
        std::fs::write(folder.join("new"), "cert").unwrap();
        std::fs::rename(folder.join("new"), &files.cert).unwrap();
        assert!(files.stamp().unwrap().0[0].inode != second.0[0].inode);
        std::fs::write(&files.cert, vec![b'x'; MAX_FILE_BYTES as usize + 1]).unwrap();
        assert!(files.read().is_err_and(|error| error.to_string().contains("too large")));
        std::fs::remove_dir_all(&folder).unwrap();
    }
}
