//! Where a secret key comes from.

use std::path::PathBuf;
use std::str::FromStr;

/// Where a node reads a secret key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeySource {
    /// `file:PATH`.
    File(PathBuf),
    /// `env:NAME`: an environment variable.
    Variable(String),
    /// `command:PROGRAM ARGUMENTS`: what this program prints. No shell is involved.
    Command {
        /// The program, by its path or its name.
        program: String,
        /// Its arguments, which were separated by spaces.
        arguments: Vec<String>,
    },
}

/// A text that names no source. It may be a secret itself, so it is not shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("write file:PATH, env:NAME or command:PROGRAM ARGUMENTS, not the key itself")]
pub struct BadKeySource;

impl FromStr for KeySource {
    type Err = BadKeySource;
    fn from_str(text: &str) -> Result<Self, BadKeySource> {
        let (kind, rest) = text.trim().split_once(':').ok_or(BadKeySource)?;
        let mut words = rest.split_whitespace().map(str::to_owned);
        match (kind, rest.trim()) {
            (_, "") => Err(BadKeySource),
            ("file", path) => Ok(Self::File(path.into())),
            ("env", name) if !name.contains(['=', ' ']) => Ok(Self::Variable(name.to_owned())),
            ("command", _) => {
                let program = words.next().ok_or(BadKeySource)?;
                Ok(Self::Command { program, arguments: words.collect() })
            }
            _ => Err(BadKeySource),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_source_has_a_form() {
        let read = |text: &str| text.parse::<KeySource>();
        assert_eq!(read("file:/run/keys/a b"), Ok(KeySource::File("/run/keys/a b".into())));
        assert_eq!(read("env:SEALING_KEY"), Ok(KeySource::Variable("SEALING_KEY".into())));
        let (program, arguments) = ("vault".to_owned(), vec!["read".to_owned(), "-field=key".to_owned()]);
        assert_eq!(read("command: vault  read -field=key"), Ok(KeySource::Command { program, arguments }));
        for bad in ["", "file:", "command: ", "env:A=b", "vault read", &"ab".repeat(32)] {
            assert_eq!(read(bad), Err(BadKeySource), "{bad}");
        }
        assert!(!BadKeySource.to_string().contains("abab"));
    }
}
