//! Finds the files that a mosquitto.conf names. The setup is usually a copy, and this machine may have other files at the
//! original paths.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::conf::Files;
use crate::cli::table::decode;

/// A configuration in one of these directories belongs to this machine.
const INSTALLED: [&str; 4] =
    ["/etc/mosquitto", "/usr/local/etc/mosquitto", "/opt/homebrew/etc/mosquitto", "/mosquitto/config"];

/// The files of one mosquitto.
pub struct Setup {
    /// The directory of its mosquitto.conf.
    folder: PathBuf,
    /// The directory that corresponds to `/` on its machine, if that is known.
    root: Option<PathBuf>,
    /// Each path that was read, and its name in the configuration.
    read: RefCell<BTreeMap<PathBuf, String>>,
}

impl Setup {
    pub fn new(conf: &Path, root: Option<PathBuf>) -> Result<Self, String> {
        let folder = conf.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let folder = folder.canonicalize().map_err(|why| format!("cannot read {}: {why}", conf.display()))?;
        let is_installed = INSTALLED.iter().any(|it| Path::new(it).canonicalize().is_ok_and(|it| it == folder));
        let root = root.or_else(|| is_installed.then(|| "/".into()));
        Ok(Self { folder, root, read: RefCell::default() })
    }

    /// The files and directories that were read, for people.
    pub fn read(&self) -> Vec<String> {
        self.read.borrow().keys().map(|path| path.display().to_string()).collect()
    }

    /// Where a file of this name may be, best place first.
    fn candidates(&self, name: &str) -> Vec<PathBuf> {
        let given = Path::new(name);
        let parts = Vec::from_iter(name.split(['/', '\\']).filter(|part| !part.is_empty()));
        let mut found = Vec::new();
        if !given.is_absolute() {
            found.push(self.folder.join(name));
        } else if let Some(root) = &self.root {
            found.push(root.join(parts.join("/")));
        } else if given.canonicalize().is_ok_and(|it| it.starts_with(&self.folder)) {
            found.push(given.to_owned());
        }
        for from in 0..parts.len() {
            let rest = parts[from..].join("/");
            found.push(self.folder.join(&rest));
            // A container's volumes `config` and `data` are usually siblings.
            if let Some(parent) = self.folder.parent()
                && self.folder.ends_with("config")
                && from + 1 < parts.len()
                && parent.join(&rest) != given
            {
                found.push(parent.join(&rest));
            }
        }
        found
    }

    fn find(&self, name: &str) -> Result<PathBuf, String> {
        let Some(path) = self.candidates(name).iter().find_map(|it| it.canonicalize().ok()) else {
            let hint = if self.root.is_none() && Path::new(name).is_absolute() {
                ": copy it there, or add `--root /` if the files of this machine are meant"
            } else {
                ""
            };
            return Err(format!("cannot find {name} in {}{hint}", self.folder.display()));
        };
        let mut read = self.read.borrow_mut();
        let first = read.entry(path.clone()).or_insert_with(|| name.to_owned());
        let is_guessed = |name: &str| {
            let exact = match name.strip_prefix('/') {
                Some(rest) => self.root.as_deref().unwrap_or(Path::new("/")).join(rest),
                None => self.folder.join(name),
            };
            exact.canonicalize().ok().as_ref() != Some(&path)
        };
        if Path::new(first) != Path::new(name) && is_guessed(first) && is_guessed(name) {
            return Err(format!(
                "{} may be {first} or {name}: copy both with their directories, and add --root DIR",
                path.display()
            ));
        }
        Ok(path)
    }
}

impl Files for Setup {
    fn text(&self, name: &str) -> Result<String, String> {
        let path = self.find(name)?;
        let text = std::fs::read(&path).map_err(|error| error.to_string()).and_then(|bytes| decode(&bytes));
        text.map_err(|why| format!("cannot read {}: {why}", path.display()))
    }

    fn list(&self, folder: &str) -> Result<Vec<String>, String> {
        let path = self.find(folder)?;
        let names = std::fs::read_dir(&path)
            .and_then(|all| all.map(|it| Ok(it?.file_name().to_string_lossy().into_owned())).collect());
        names.map_err(|why| format!("cannot read the directory {}: {why}", path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_never_gets_the_files_of_this_machine() {
        let top = tempfile::tempdir().unwrap();
        for name in ["etc/acl", "etc/passwd", "copy/config/acl", "copy/data/users.json"] {
            let path = top.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, name).unwrap();
        }
        let conf = top.path().join("copy/config/mosquitto.conf");
        let here = |name: &str| top.path().join(name).display().to_string();

        let copy = Setup::new(&conf, None).unwrap();
        assert_eq!(copy.text(&here("etc/acl")).unwrap(), "copy/config/acl");
        assert_eq!(copy.text("/mosquitto/data/users.json").unwrap(), "copy/data/users.json");
        assert!(copy.text(&here("etc/passwd")).unwrap_err().contains("--root"));
        assert!(copy.text("/other/acl").unwrap_err().contains("may be"));

        let rooted = Setup::new(&conf, Some(top.path().to_owned())).unwrap();
        assert_eq!(rooted.text("/etc/acl").unwrap(), "etc/acl");
    }
}
