//! Watches the certificate files while the node runs.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rookery_base::clock::UnixMillis;
use rookery_config::{ListenersConfig, TlsFiles};
use rookery_net::pki::ServerCertificate;

use super::pem::{self, Setting};

/// Time between two checks for changes.
pub const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The state of a certificate's file and of its key's. It shows changes without reading them.
type Stamp = [Option<FileStamp>; 2];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FileStamp {
    modified: (i64, i64),
    length: u64,
    /// It changes when the file is replaced by another one.
    inode: u64,
    /// When the file's metadata, such as its permissions, changed.
    changed: (i64, i64),
}

fn stamp(files: &TlsFiles) -> Stamp {
    [&files.cert, &files.key].map(|path| {
        // Follows a symbolic link: containers replace secrets by changing the link.
        let found = fs::metadata(path).ok()?;
        Some(FileStamp {
            modified: (found.mtime(), found.mtime_nsec()),
            length: found.len(),
            inode: found.ino(),
            changed: (found.ctime(), found.ctime_nsec()),
        })
    })
}

/// Decides when to read a pair of files again.
#[derive(Default)]
struct Watch {
    /// The state of the files when they were last read, whether or not they were valid.
    tried: Option<Stamp>,
    /// The state of the files at the last check.
    seen: Option<Stamp>,
}

impl Watch {
    /// Whether to read the files now. Changed files are read once two checks in a row find the same state, because two
    /// files are not replaced at the same moment. If the operator `asked`, they are read at once.
    fn look(&mut self, stamp: Stamp, asked: bool) -> bool {
        let is_settled = self.seen.replace(stamp) == Some(stamp);
        (is_settled || asked) && self.tried.replace(stamp) != Some(stamp)
    }
}

#[derive(Default)]
struct Pair {
    watch: Watch,
    in_use: Option<ServerCertificate>,
    /// Why the files were refused when they were last read.
    problem: Option<String>,
    /// When a refused certificate becomes valid.
    retry_at: Option<UnixMillis>,
}

impl Pair {
    /// An expired certificate replaces no other. As the first one it is used, because some devices check no dates.
    fn take(&mut self, files: &TlsFiles, read: Result<ServerCertificate, String>, now: UnixMillis) {
        self.retry_at = None;
        self.problem = match read {
            Ok(new) if now < new.validity.from && self.in_use.as_ref().is_some_and(|it| it.validity.contains(now)) => {
                self.retry_at = Some(new.validity.from);
                Some(pem::not_valid_yet(files))
            }
            Ok(new) if new.validity.until < now && self.in_use.is_some() => Some(pem::expired(files)),
            Ok(new) => {
                self.in_use = Some(new);
                None
            }
            Err(problem) => Some(problem),
        };
    }
}

/// What a check has found.
#[derive(Debug, PartialEq, Eq)]
pub enum Change {
    /// The certificate in this file is in use.
    Taken(PathBuf),
    /// This file and its key have left the directory.
    Removed(PathBuf),
    /// Files are invalid for this reason. Their old certificate stays in use.
    Refused(String),
}

/// The operator's certificate files. Reading them blocks.
pub struct CertificateFiles {
    directory: Option<PathBuf>,
    directory_problem: Option<String>,
    pairs: BTreeMap<(Setting, TlsFiles), Pair>,
}

impl CertificateFiles {
    /// Reads the files for the first time. `None` if no setting names any.
    ///
    /// # Errors
    /// A file or directory that a setting names is unusable. A bad pair inside the directory is only one of the
    /// [`problems`](Self::problems), because one tenant's certificate must not keep a node from starting.
    pub fn load(config: &ListenersConfig, now: UnixMillis) -> Result<Option<Self>, String> {
        let pairs: BTreeMap<_, _> = named_pairs(config).map(|pair| (pair, Pair::default())).collect();
        if pairs.is_empty() && config.tls_dir.is_none() {
            return Ok(None);
        }
        let mut files = Self { directory: config.tls_dir.clone(), directory_problem: None, pairs };
        files.refresh(true, now);
        let mut named = files.pairs.iter().filter(|((setting, _), _)| *setting != Setting::Directory);
        match named.find_map(|(_, pair)| pair.problem.clone()).or_else(|| files.directory_problem.clone()) {
            Some(problem) => Err(problem),
            None => Ok(Some(files)),
        }
    }

    /// Reads the files that have changed. If the operator `asked`, refused ones are tried again too.
    pub fn refresh(&mut self, asked: bool, now: UnixMillis) -> Vec<Change> {
        let mut changes = Vec::new();
        let listed = self.directory.as_deref().map(pairs_in).transpose();
        let problem = listed.as_ref().err().cloned();
        if problem != self.directory_problem {
            changes.extend(problem.clone().map(Change::Refused));
            self.directory_problem = problem;
        }
        let listed = listed.ok().flatten();
        for files in listed.iter().flatten() {
            self.pairs.entry((Setting::Directory, files.clone())).or_default();
        }
        self.pairs.retain(|(setting, files), pair| {
            let is_gone = match (setting, &listed) {
                (Setting::Directory, None) => return true,
                (Setting::Directory, Some(listed)) => !listed.contains(files),
                _ => false,
            };
            // The stamp comes first, so a change while the files are read is noticed.
            let is_due = pair.watch.look(stamp(files), asked);
            if is_gone && (is_due || pair.problem.is_some()) {
                changes.push(Change::Removed(files.cert.clone()));
                return false;
            }
            if is_due || asked && pair.problem.is_some() || pair.retry_at.is_some_and(|at| at <= now) {
                pair.take(files, pem::load(*setting, files), now);
                changes.push(pair.problem.clone().map_or_else(|| Change::Taken(files.cert.clone()), Change::Refused));
            }
            true
        });
        changes
    }

    /// The certificates to serve, each with its file.
    pub fn in_use(&self) -> impl Iterator<Item = (Setting, &Path, &ServerCertificate)> {
        self.pairs.iter().filter_map(|((setting, files), pair)| Some((*setting, &*files.cert, pair.in_use.as_ref()?)))
    }

    /// Why files are not in use.
    pub fn problems(&self) -> impl Iterator<Item = &String> {
        self.directory_problem.iter().chain(self.pairs.values().filter_map(|pair| pair.problem.as_ref()))
    }
}

/// Everything that is wrong with the certificate files at `now`.
pub fn mistakes(config: &ListenersConfig, now: UnixMillis) -> Vec<String> {
    let mut pairs: Vec<_> = named_pairs(config).collect();
    let mut found = Vec::new();
    match config.tls_dir.as_deref().map(pairs_in) {
        Some(Ok(listed)) => pairs.extend(listed.into_iter().map(|files| (Setting::Directory, files))),
        Some(Err(problem)) => found.push(problem),
        None => {}
    }
    found.extend(pairs.iter().filter_map(|(setting, files)| pem::check(*setting, files, now).err()));
    found
}

fn named_pairs(config: &ListenersConfig) -> impl Iterator<Item = (Setting, TlsFiles)> {
    let both = [(Setting::Default, &config.tls), (Setting::Rsa, &config.tls_rsa)];
    both.into_iter().filter_map(|(setting, files)| Some((setting, files.clone()?)))
}

/// The pairs of which `directory` has at least one file.
fn pairs_in(directory: &Path) -> Result<BTreeSet<TlsFiles>, String> {
    let unreadable = |error| format!("{}: {error} (listeners.tls_dir)", directory.display());
    let mut pairs = BTreeSet::new();
    for entry in fs::read_dir(directory).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // cert-manager and lego store the issuer's certificate beside a pair.
        let is_issuer = name == "ca.crt" || name.ends_with(".issuer.crt");
        if (name.ends_with(".crt") || name.ends_with(".key")) && !is_issuer && !name.starts_with('.') {
            pairs.insert(TlsFiles { cert: path.with_extension("crt"), key: path.with_extension("key") });
        }
    }
    Ok(pairs)
}
