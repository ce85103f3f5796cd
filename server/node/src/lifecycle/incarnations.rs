//! `lives.json`: the newest incarnation for which this data folder has asked the cluster. The cluster also remembers the
//! newest incarnation of each node. If it knows a newer one, the folder was restored from an older copy.

use std::path::{Path, PathBuf};
use std::{fs, io};

use parking_lot::Mutex;
use rookery_base::disk::write_atomic;
use rookery_base::ids::IncarnationNumber;
use serde::{Deserialize, Serialize};

const FORMAT: u32 = 1;
const FILE: &str = "lives.json";

#[derive(Serialize, Deserialize)]
struct IncarnationsJson {
    format: u32,
    newest: u64,
}

/// The file and its content.
pub(super) struct Incarnations {
    path: PathBuf,
    newest: Mutex<Option<IncarnationNumber>>,
}

impl Incarnations {
    /// Reads the file. `applied` is the newest incarnation in the folder's metadata. It may be newer than the file's, because
    /// version 0.0.1 does not write the file.
    ///
    /// # Errors
    /// The file cannot be read, or a newer program wrote it.
    pub(super) fn load(data: &Path, applied: IncarnationNumber) -> io::Result<Incarnations> {
        let path = data.join(FILE);
        let bad = |why: String| io::Error::new(io::ErrorKind::InvalidData, format!("{FILE}: {why}"));
        let newest = match fs::read(&path) {
            Ok(json) => {
                let incarnations: IncarnationsJson = serde_json::from_slice(&json).map_err(|e| bad(e.to_string()))?;
                if incarnations.format != FORMAT {
                    return Err(bad(format!(
                        "the file has format {}, but this binary knows only {FORMAT}: use the version of Rookery that wrote it",
                        incarnations.format
                    )));
                }
                Some(applied.max(IncarnationNumber(incarnations.newest)))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        Ok(Incarnations { path, newest: Mutex::new(newest) })
    }

    /// The newest incarnation that was asked for. `None` if there is no file: version 0.0.1 used the folder last, or the
    /// operator deleted the file to continue with an older copy.
    pub(super) fn newest(&self) -> Option<IncarnationNumber> {
        *self.newest.lock()
    }

    /// Saves that this node is about to ask for `incarnation`. It is on disk when this returns.
    pub(super) fn begin(&self, incarnation: IncarnationNumber) -> io::Result<()> {
        let mut newest = self.newest.lock();
        if newest.is_none_or(|newest| newest < incarnation) {
            let json = serde_json::to_vec(&IncarnationsJson { format: FORMAT, newest: incarnation.0 })
                .map_err(io::Error::other)?;
            write_atomic(&self.path, &json)?;
            *newest = Some(incarnation);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_incarnation_is_remembered() {
        let data = std::env::temp_dir().join(format!("rookery-lives-{}", std::process::id()));
        let _ = fs::remove_dir_all(&data);
        let load = |applied| Incarnations::load(&data, IncarnationNumber(applied));
        let newest = || load(0).unwrap().newest();
        assert_eq!(newest(), None);
        for (incarnation, expected) in [(3, 3), (2, 3), (4, 4)] {
            load(0).unwrap().begin(IncarnationNumber(incarnation)).unwrap();
            assert_eq!(newest(), Some(IncarnationNumber(expected)));
        }
        assert_eq!(load(9).unwrap().newest(), Some(IncarnationNumber(9)));
        fs::write(data.join(FILE), r#"{"format":2,"newest":1}"#).unwrap();
        assert!(load(0).is_err());
        fs::remove_dir_all(&data).unwrap();
    }
}
