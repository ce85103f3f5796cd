//! Requests a backup from the cluster part by part, and stores it.

use std::io::Write;
use std::time::Duration;

use bytes::Bytes;
use rookery_admin::api::{BackupAsked, BackupPart};
use rookery_base::clock::Clock;
use rookery_base::ids::ClusterId;
use rookery_base::rng::Rng;
use rookery_cluster::backup::{About, BackupError, Writer};
use rookery_config::Location;

use super::Storage;
use super::encryption::Encryptor;

/// How long a running backup waits for a cluster that stops answering, and the pause between its tries.
const PATIENCE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_secs(1);
/// How often a backup begins again after the cluster has interrupted it.
const RESTARTS: usize = 2;

/// A finished backup.
pub struct Written {
    pub file: Location,
    pub cluster: ClusterId,
    pub bytes: u64,
}

/// Why a backup has not ended. `E` is the caller's type of errors.
pub enum Stopped<E> {
    /// The same part may succeed later, for example after an election.
    Unavailable(E),
    /// The cluster cannot continue this backup, but a new one may succeed.
    Interrupted(E),
    Failed(E),
    Unwritable(BackupError),
}

impl<E, S: Into<BackupError>> From<S> for Stopped<E> {
    fn from(error: S) -> Self {
        Self::Unwritable(error.into())
    }
}

/// The source and the destination of a backup.
pub struct Fetch<'a, E> {
    pub ask: &'a mut dyn FnMut(BackupAsked) -> Result<BackupPart, Stopped<E>>,
    pub storage: &'a Storage,
    pub clock: &'a dyn Clock,
    pub rng: &'a dyn Rng,
}

impl<E> Fetch<'_, E> {
    /// Writes a backup. The file appears only when it is complete and durable.
    ///
    /// # Errors
    /// That of `ask`, or what `unwritable` makes of an error of the storage.
    pub fn write(mut self, file: &Location, unwritable: fn(String) -> E) -> Result<Written, E> {
        let mut restarts = 0;
        loop {
            match self.attempt(file) {
                Ok(written) => return Ok(written),
                Err(Stopped::Interrupted(_)) if restarts < RESTARTS => restarts += 1,
                Err(Stopped::Unavailable(error) | Stopped::Interrupted(error) | Stopped::Failed(error)) => {
                    return Err(error);
                }
                Err(Stopped::Unwritable(error)) => return Err(unwritable(format!("{file}: {error}"))),
            }
        }
    }

    fn attempt(&mut self, file: &Location) -> Result<Written, Stopped<E>> {
        let keys = self.storage.keys()?;
        let mut seal = [0; 32];
        self.rng.fill(&mut seal);
        let at = self.clock.wall();
        let first = (self.ask)(BackupAsked { seal, after: Bytes::new(), broker: None })?;
        let program = env!("CARGO_PKG_VERSION").to_owned();
        let about = About { cluster: first.cluster, at, shards: first.shards, program, seal };
        let mut out = self.storage.create(file)?;
        if let Some(keys) = keys {
            let mut encrypted = Encryptor::begin(&mut out, about.cluster, &keys, self.rng)?;
            self.copy(&about, first, &mut encrypted)?;
            encrypted.finish()?;
        } else {
            self.copy(&about, first, &mut out)?;
        }
        Ok(Written { file: file.clone(), cluster: about.cluster, bytes: out.commit()? })
    }

    fn copy(&mut self, about: &About, mut part: BackupPart, out: &mut dyn Write) -> Result<(), Stopped<E>> {
        let mut writer = Writer::begin(out, about)?;
        loop {
            for item in &part.items {
                writer.put(item)?;
            }
            if part.next.is_empty() {
                writer.finish()?;
                return Ok(());
            }
            part = self.further_part(about.seal, &part.next)?;
        }
    }

    fn further_part(&mut self, seal: [u8; 32], after: &Bytes) -> Result<BackupPart, Stopped<E>> {
        let begun = self.clock.now();
        loop {
            match (self.ask)(BackupAsked { seal, after: after.clone(), broker: None }) {
                Err(Stopped::Unavailable(_)) if self.clock.now().since(begun) < PATIENCE => std::thread::sleep(PAUSE),
                part => return part,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rookery_base::clock::SystemClock;
    use rookery_base::rng::SystemRng;

    use super::*;

    #[test]
    fn only_an_interrupted_backup_begins_again_and_a_failed_one_leaves_no_file() {
        let folder = std::env::temp_dir().join(format!("rookery-fetch-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let attempts = |stopped: fn(String) -> Stopped<String>| {
            let mut attempts = 0;
            let ask = &mut |asked: BackupAsked| {
                if !asked.after.is_empty() {
                    return Err(stopped("no".to_owned()));
                }
                attempts += 1;
                Ok(BackupPart { cluster: ClusterId(1), shards: 1, items: Vec::new(), next: "more".into() })
            };
            let fetch = Fetch { ask, storage: &Storage::default(), clock: &SystemClock, rng: &SystemRng };
            assert_eq!(fetch.write(&Location::Path(folder.join("file")), String::from).err().unwrap(), "no");
            attempts
        };
        assert_eq!([attempts(Stopped::Failed), attempts(Stopped::Interrupted)], [1, 1 + RESTARTS]);
        std::fs::remove_dir(folder).expect("is empty");
    }
}
