//! The error of a command: one line of text, and an exit code for scripts.

use std::fmt;
use std::process::ExitCode;

/// The exit code of a node that is no longer part of its cluster. The systemd unit uses it.
const GONE: u8 = rookery_node::lifecycle::GONE;

/// Why a command failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    kind: Kind,
    /// What happened.
    what: String,
    /// What the user can do.
    hint: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// Exit code 1: the server refused, or something failed on this machine.
    Refused,
    /// Exit code 2: wrong arguments or settings. (clap uses 2 too.)
    Usage,
    /// Exit code 3: no server answered, or none could serve. Nothing was changed.
    Unreachable,
    /// Exit code 4: it is unknown whether the change was made, or not every node has it yet.
    Unknown,
    /// Exit code 5: this node is no longer part of its cluster. Starting it again does not help.
    Gone,
}

impl Failure {
    /// The server refused, or something failed on this machine: exit code 1.
    pub fn refused(what: impl fmt::Display) -> Self {
        Self { kind: Kind::Refused, what: what.to_string(), hint: None }
    }

    /// Wrong arguments or settings: exit code 2.
    pub fn usage(what: impl fmt::Display) -> Self {
        Self { kind: Kind::Usage, what: what.to_string(), hint: None }
    }

    /// No server could serve, and nothing was changed: exit code 3.
    pub fn unreachable(what: impl fmt::Display) -> Self {
        Self { kind: Kind::Unreachable, what: what.to_string(), hint: None }
    }

    /// It is unknown whether the change was made, or not every node has it yet: exit code 4.
    pub fn unknown(what: impl fmt::Display) -> Self {
        Self { kind: Kind::Unknown, what: what.to_string(), hint: None }
    }

    /// This node is no longer part of its cluster: exit code `GONE`.
    pub fn gone(what: impl fmt::Display) -> Self {
        Self { kind: Kind::Gone, what: what.to_string(), hint: None }
    }

    /// Adds what the user can do.
    #[must_use]
    pub fn hint(mut self, hint: impl fmt::Display) -> Self {
        self.hint = Some(hint.to_string());
        self
    }

    /// Whether no server could be reached.
    pub(crate) fn is_refused_connection(&self) -> bool {
        self.kind == Kind::Unreachable && self.what.starts_with("cannot connect")
    }

    /// Whether the same command may succeed later.
    pub(crate) fn may_pass(&self) -> bool {
        matches!(self.kind, Kind::Unreachable | Kind::Unknown)
    }

    /// The same failure, if an earlier try may have made the change.
    pub(crate) fn into_unknown(self) -> Self {
        let hint = "if this command makes a change, it may have been made: check before you repeat it".to_owned();
        match self.kind {
            Kind::Unreachable | Kind::Unknown => Self { kind: Kind::Unknown, hint: Some(hint), ..self },
            Kind::Refused | Kind::Usage | Kind::Gone => self,
        }
    }

    /// The process's exit code.
    pub fn exit_code(&self) -> ExitCode {
        ExitCode::from(match self.kind {
            Kind::Refused => 1,
            Kind::Usage => 2,
            Kind::Unreachable => 3,
            Kind::Unknown => 4,
            Kind::Gone => GONE,
        })
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)?;
        self.hint.as_ref().map_or(Ok(()), |hint| write!(f, "; {hint}"))
    }
}
