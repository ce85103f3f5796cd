//! Adds the settings of `rookery setup` to a configuration file, and keeps its comments.

use toml::{Table, Value};

use super::SetupCommand;
use crate::cli::Failure;

/// `text` with the settings that the command asks for.
pub(super) fn added(command: &SetupCommand, text: &str) -> Result<String, Failure> {
    let table: Table = text.parse().map_err(Failure::usage)?;
    let given = |section: &str, key: &str| table.get(section)?.get(key);
    let mut wanted = vec![
        ("node", "names", Value::from(vec![command.host.to_ascii_lowercase()])),
        ("listeners", "default_broker", Value::from(vec![command.default_broker.as_str()])),
    ];
    for (key, file) in [("tls_key", &command.tls_key), ("tls_cert", &command.tls_cert)] {
        if let Some(file) = file {
            let file = std::path::absolute(file).map_err(Failure::usage)?;
            wanted.push(("listeners", key, file.display().to_string().into()));
        }
    }
    if command.tls_cert.is_some() {
        // Browsers need it even if the host is also that of `cluster.advertise`.
        wanted.push(("api", "prefer_certificate", "operator".into()));
    }
    if given("api", "rest").is_none() {
        wanted.push(("api", "rest", "0.0.0.0:7949".into()));
    }
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    for (section, key, value) in wanted {
        match given(section, key) {
            None => insert(&mut lines, section, format!("{key} = {value}")),
            Some(same) if *same == value => {}
            Some(other) => {
                let file = command.config.display();
                return Err(Failure::usage(format!(
                    "{file} has {section}.{key} = {other}, but the setup needs {value}"
                ))
                .hint("delete that setting"));
            }
        }
    }
    Ok(lines.join("\n") + "\n")
}

fn insert(lines: &mut Vec<String>, section: &str, setting: String) {
    let header = format!("[{section}]");
    match lines.iter().position(|line| line.replace([' ', '\t'], "").starts_with(&header)) {
        Some(at) => lines.insert(at + 1, setting),
        None => lines.extend([String::new(), header, setting]),
    }
}
