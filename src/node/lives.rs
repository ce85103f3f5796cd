//! `lives.json`: the newest life for which this data folder has asked the cluster. The cluster also remembers the
//! newest life of each node. If it knows a newer one, the folder was restored from an older copy.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rookery_cluster::disk::write_atomic;
use rookery_cluster::ids::Incarnation;
use serde::{Deserialize, Serialize};

const FORMAT: u32 = 1;
const LIVES: &str = "lives.json";

#[derive(Serialize, Deserialize)]
struct LivesJson {
    format: u32,
    newest: u64,
}

/// The file and its content.
pub(super) struct Lives {
    path: PathBuf,
    newest: Mutex<Option<Incarnation>>,
}

impl Lives {
    /// Reads the file. `applied` is the newest life in the folder's metadata. It may be newer than the file's, because
    /// version 0.0.1 does not write the file.
    ///
    /// # Errors
    /// The file cannot be read, or a newer program wrote it.
    pub(super) fn load(data: &Path, applied: Incarnation) -> io::Result<Lives> {
        let path = data.join(LIVES);
        let bad = |why: String| io::Error::new(io::ErrorKind::InvalidData, format!("{LIVES}: {why}"));
        let newest = match fs::read(&path) {
            Ok(json) => {
                let lives: LivesJson = serde_json::from_slice(&json).map_err(|e| bad(e.to_string()))?;
                if lives.format != FORMAT {
                    return Err(bad(format!(
                        "the file has format {}, but this program knows only {FORMAT}: use the version of Rookery that wrote it",
                        lives.format
                    )));
                }
                Some(applied.max(Incarnation(lives.newest)))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        Ok(Lives { path, newest: Mutex::new(newest) })
    }

    /// The newest life that was asked for. `None` if there is no file: version 0.0.1 used the folder last, or the
    /// operator deleted the file to continue with an older copy.
    pub(super) fn newest(&self) -> Option<Incarnation> {
        *self.newest.lock()
    }

    /// Saves that this node is about to ask for `life`. It is on disk when this returns.
    pub(super) fn begin(&self, life: Incarnation) -> io::Result<()> {
        let mut newest = self.newest.lock();
        if newest.is_none_or(|newest| newest < life) {
            let json = serde_json::to_vec(&LivesJson { format: FORMAT, newest: life.0 }).map_err(io::Error::other)?;
            write_atomic(&self.path, &json)?;
            *newest = Some(life);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_life_is_remembered() {
        let data = std::env::temp_dir().join(format!("rookery-lives-{}", std::process::id()));
        let _ = fs::remove_dir_all(&data);
        let load = |applied| Lives::load(&data, Incarnation(applied));
        let newest = || load(0).unwrap().newest();
        assert_eq!(newest(), None);
        for (life, expected) in [(3, 3), (2, 3), (4, 4)] {
            load(0).unwrap().begin(Incarnation(life)).unwrap();
            assert_eq!(newest(), Some(Incarnation(expected)));
        }
        assert_eq!(load(9).unwrap().newest(), Some(Incarnation(9)));
        fs::write(data.join(LIVES), r#"{"format":2,"newest":1}"#).unwrap();
        assert!(load(0).is_err());
        fs::remove_dir_all(&data).unwrap();
    }
}
