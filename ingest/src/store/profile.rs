//! The profiles in `~/.aws/credentials` and `~/.aws/config`, which the S3 client does not read itself.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{env, fs};

use super::Variables;

/// The settings of a profile. Empty if neither file has it.
pub fn read(name: &str, variables: &Variables) -> BTreeMap<String, String> {
    let text = |variable, file| {
        let usual = || Some(env::home_dir()?.join(".aws").join(file));
        let path = variables.get(variable).map(PathBuf::from).or_else(usual);
        path.and_then(|path| fs::read_to_string(path).ok()).unwrap_or_default()
    };
    let mut settings = section(&text("AWS_CONFIG_FILE", "config"), name);
    settings.append(&mut section(&text("AWS_SHARED_CREDENTIALS_FILE", "credentials"), name));
    settings.retain(|_, value| !value.is_empty());
    settings
}

fn section(text: &str, name: &str) -> BTreeMap<String, String> {
    let (mut settings, mut is_inside) = (BTreeMap::new(), false);
    for line in text.trim_start_matches('\u{feff}').lines().map(str::trim) {
        if let Some((title, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_inside = title.trim().trim_start_matches("profile ").trim() == name;
        } else if let Some((key, value)) = line.split_once('=').filter(|_| is_inside) {
            settings.insert(key.trim().to_ascii_lowercase(), value.trim().to_owned());
        }
    }
    settings
}
