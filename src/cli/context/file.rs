//! The file with the contexts: `rookery/contexts.toml` in the user's configuration folder.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Once;

use rookery_base::disk::{Disk as _, SystemDisk, folder_of, replace};
use rookery_telemetry::tell;
use serde::{Deserialize, Serialize};

use crate::cli::Failure;
use crate::cli::connect::read_file;

/// A command may read the file several times, but warns once.
static WARNING: Once = Once::new();

/// The first line of the file.
const HEAD: &str = "# `rookery context` writes this file. It may have API tokens, so keep it secret.\n";

/// All contexts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::cli) struct Contexts {
    /// The name of the context that commands use.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current: Option<String>,
    /// By name.
    #[serde(default)]
    pub context: BTreeMap<String, Context>,
}

/// How to administer one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::cli) struct Context {
    /// Addresses of the administration API. They are tried in this order.
    pub endpoints: Vec<String>,
    /// A PEM file with the certificate authority to trust.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca: Option<PathBuf>,
    /// The API token. Secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// A file with the API token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
    /// The namespace for commands that are given none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The API token from `rookery login`. It is used instead of the other two. Secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
}

/// Where the file is; `None` if the user has no home folder. `env` reads a variable.
pub(super) fn place(env: impl Fn(&str) -> Option<String>) -> Option<PathBuf> {
    // The XDG specification has programs ignore a path that is not absolute.
    let own = env("XDG_CONFIG_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let folder = own.or_else(|| env("HOME").map(|home| Path::new(&home).join(".config")))?;
    Some(folder.join("rookery/contexts.toml"))
}

/// Whether this user may not enter the folder of the file, or it is no folder, as with `HOME=/dev/null`.
pub(super) fn is_out_of_reach(file: &Path) -> bool {
    let kind = fs::metadata(file).err().map(|error| error.kind());
    matches!(kind, Some(io::ErrorKind::PermissionDenied | io::ErrorKind::NotADirectory))
}

impl Contexts {
    /// Reads the file. Without a file there are no contexts.
    ///
    /// # Errors
    /// The file cannot be read, or somebody has made a mistake in it. The error names the line.
    pub fn load(file: &Path) -> Result<Self, Failure> {
        let mode = match fs::metadata(file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            Err(error) => return Err(Failure::usage(format!("{}: {error}", file.display()))),
            Ok(metadata) => metadata.permissions().mode(),
        };
        let text = read_file(file)?;
        let contexts = Self::parse(&text).map_err(|(line, why)| {
            Failure::usage(format!("{}:{line}: {why}", file.display())).hint("correct the file, or remove it")
        })?;
        if mode & 0o077 != 0
            && contexts.context.values().any(|context| context.token.is_some() || context.session.is_some())
        {
            let file = file.display();
            WARNING.call_once(|| {
                tell(&format!("warning: other users can read the API tokens in {file}: chmod 600 {file}"))
            });
        }
        Ok(contexts)
    }

    /// Reads the text of the file.
    ///
    /// # Errors
    /// The number of the line, and what is wrong there.
    pub fn parse(text: &str) -> Result<Self, (usize, String)> {
        let line = |at: usize| text.as_bytes()[..at.min(text.len())].iter().filter(|byte| **byte == b'\n').count() + 1;
        let contexts: Self = toml::from_str(text).map_err(|error| {
            let why = error.message().lines().next().unwrap_or_default().to_owned();
            (line(error.span().map_or(0, |span| span.start)), why)
        })?;
        // The parser does not say where a value was that it has accepted.
        let find = |word: &str| line(text.find(word).unwrap_or_default());
        if let Some(current) = contexts.current.as_ref().filter(|current| !contexts.context.contains_key(*current)) {
            return Err((find("current"), format!("current is {current:?}, but there is no such context")));
        }
        match contexts.context.iter().find(|(_, context)| context.endpoints.is_empty()) {
            Some((name, _)) => Err((find(name), format!("context {name:?} has no endpoints"))),
            None => Ok(contexts),
        }
    }

    /// Replaces the file, which only its owner can read. Another process sees the old content or the new one, and nothing
    /// in between.
    ///
    /// # Errors
    /// The old file is unchanged.
    pub fn save(&self, file: &Path) -> Result<(), Failure> {
        // The file may be a link to a folder with the user's settings.
        let file = fs::canonicalize(file).unwrap_or_else(|_| file.to_owned());
        let text = toml::to_string(self).map_err(Failure::refused)?;
        self.write(&file, &text).map_err(|error| Failure::refused(format!("cannot write {}: {error}", file.display())))
    }

    fn write(&self, file: &Path, text: &str) -> io::Result<()> {
        let folder = folder_of(file);
        SystemDisk.create_dir_all(folder)?;
        let new = folder.join(format!(".contexts.toml.{}", std::process::id()));
        let _ = fs::remove_file(&new);
        let out = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&new)?;
        replace(&SystemDisk, &out, &new, file, [HEAD.as_bytes(), text.as_bytes()])
    }

    /// The names, for an error.
    pub fn names(&self) -> String {
        match self.context.is_empty() {
            true => "there are none".to_owned(),
            false => format!("there are {}", self.context.keys().cloned().collect::<Vec<_>>().join(", ")),
        }
    }
}
