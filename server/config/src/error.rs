//! Why settings were refused. Nothing was changed then.

use std::path::PathBuf;

use super::source::Source;

/// Why settings were refused, in one line for the person who wrote them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("{}: {error}", file.display())]
    Unreadable {
        /// The file.
        file: PathBuf,
        /// The system's error message.
        error: String,
    },
    /// The file is not TOML.
    #[error("{}:{line}: {problem}", file.display())]
    Syntax {
        /// The file.
        file: PathBuf,
        /// The line, from 1.
        line: usize,
        /// What is wrong with it.
        problem: String,
    },
    /// There is no such setting.
    #[error("{at}: unknown setting {key}; the nearest is {nearest}")]
    Unknown {
        /// Where it was set.
        at: Source,
        /// The key.
        key: String,
        /// The most similar key that exists.
        nearest: String,
    },
    /// The setting cannot have this value.
    #[error("{at}: {key}: {problem}")]
    Invalid {
        /// Where it was set.
        at: Source,
        /// The key.
        key: &'static str,
        /// What is wrong with the value.
        problem: String,
    },
}
