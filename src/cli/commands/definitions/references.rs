//! Reads the texts that a file refers to. No error repeats one, because it may be a secret.

use std::collections::HashMap;
use std::io::Read;
use std::path::{Path, PathBuf};

use rookery_base::text::tidy_pem;
use rookery_ingest::yaml::{self, Content, Node, Rules, YamlError};

use super::values::scalar;
use crate::cli::table::decode;

const SECRETS: Rules = Rules { subject: "mapping of secrets", max_key_bytes: 1024 };
/// Maximum size of a file, in bytes.
const MAX_FILE_BYTES: u64 = 256 << 20;

pub struct References {
    /// Where relative paths begin.
    folder: PathBuf,
    /// The files with keys that were read so far.
    mappings: HashMap<PathBuf, HashMap<String, Node>>,
}

impl References {
    pub fn new(folder: &Path) -> Self {
        Self { folder: folder.to_owned(), mappings: HashMap::new() }
    }

    /// The text of `{env: NAME}`, `{file: PATH}` or `{file: PATH, key: KEY}`.
    pub fn resolve(&mut self, reference: &Node) -> Result<String, YamlError> {
        reference.only(&["env", "file", "key"])?;
        let member = |name| reference.get(name).map(scalar).transpose();
        let (source, text) = match (member("env")?, member("file")?, member("key")?) {
            (Some(name), None, None) => (format!("the variable {name}"), variable(name)),
            (None, Some(file), key) => {
                let path = self.folder.join(file);
                let text = match key {
                    Some(key) => self.member(&path, key),
                    None => read_text(&path).map(|text| tidy_pem(text.trim_end_matches(['\r', '\n']))),
                };
                (path.display().to_string(), text)
            }
            _ => return Err(reference.error("expected {env: NAME}, {file: PATH} or {file: PATH, key: KEY}")),
        };
        match text {
            Ok(text) if text.trim().is_empty() => Err(reference.error(format!("{source}: the value is empty"))),
            Ok(text) => Ok(text),
            Err(why) => Err(reference.error(format!("{source}: {why}"))),
        }
    }

    fn member(&mut self, path: &Path, key: &str) -> Result<String, String> {
        let explained = |error: YamlError| format!("line {}: {}", error.line, error.problem);
        if !self.mappings.contains_key(path) {
            let Content::Map(members) = yaml::read(&read_text(path)?, SECRETS).map_err(explained)?.content else {
                return Err("expected lines such as `KEY: VALUE`".to_owned());
            };
            self.mappings.insert(path.to_owned(), members.into_iter().collect());
        }
        let value = self.mappings[path].get(key).ok_or_else(|| format!("it has no key {key:?}"))?;
        scalar(value).map(str::to_owned).map_err(explained)
    }
}

fn variable(name: &str) -> Result<String, String> {
    let value = std::env::var_os(name).ok_or("it is not set")?;
    Ok(value.to_str().ok_or("it is not UTF-8")?.trim_end_matches(['\r', '\n']).to_owned())
}

pub fn read_text(path: &Path) -> Result<String, String> {
    read_limited(std::fs::File::open(path).map_err(|error| error.to_string())?)
}

pub fn read_limited(source: impl Read) -> Result<String, String> {
    let mut bytes = Vec::new();
    source.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(format!("it is larger than {} MiB", MAX_FILE_BYTES >> 20));
    }
    decode(&bytes)
}
