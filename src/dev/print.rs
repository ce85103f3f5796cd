//! What `rookery dev` reports about its nodes.

use std::io::Write as _;
use std::path::Path;
use std::process::ExitStatus;

use rookery_telemetry::tell;

use super::greeting::greeting;
use super::{DevInfo, Layout};

/// Prints how to use the cluster: one line of JSON, or commands to paste.
pub fn ready(info: &DevInfo, layout: &Layout, json: bool) {
    let text = if json { serde_json::to_string(info).unwrap_or_default() } else { greeting(info, layout) };
    // The cluster serves even if nobody reads this.
    let _ = writeln!(std::io::stdout(), "{text}");
}

/// Says that the nodes run, but something is still missing.
pub fn unsettled(why: &str) {
    tell(&format!(
        "rookery: the nodes run, but the cluster is not complete yet: {why}. `rookery cluster status` shows when it is"
    ));
}

/// Says that a node was removed from the cluster.
pub fn removed(id: u64, layout: &Layout) {
    tell(&format!(
        "rookery: node {id} is no longer part of the cluster; the others continue. Its log is {}",
        layout.log_file(id).display()
    ));
}

/// Why a node's process ended: the last error in its log, or its exit status.
pub fn end(id: u64, status: &ExitStatus, layout: &Layout) -> String {
    let why = if status.success() { None } else { layout.last_words(id) };
    why.map_or_else(|| format!("exited ({status})"), |why| format!("exited: {why}"))
}

/// Says that a node's process ended. `left` other nodes run.
pub fn ended(id: u64, status: &ExitStatus, layout: &Layout, left: usize) {
    if status.code() == Some(i32::from(rookery_node::lifecycle::GONE)) {
        return removed(id, layout);
    }
    let others = match left {
        0 => "no other node runs",
        _ => "the others continue",
    };
    let regions = layout.regions_file().exists().then(|| format!(" --dev-regions {}", quoted(layout.root())));
    let regions = regions.unwrap_or_default();
    tell(&format!(
        "rookery: node {id} {}; {others}. Start it again with\n  {} serve --config {}{regions}",
        end(id, status, layout),
        program(quoted),
        quoted(&layout.config_file(id))
    ));
}

/// How to call this program in a shell: by its name if that is enough, otherwise by the `word` for its path.
pub(super) fn program(word: fn(&Path) -> String) -> String {
    let Ok(own) = std::env::current_exe() else { return "rookery".to_owned() };
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).map(|folder| folder.join("rookery")).find(|file| file.is_file());
    let same = found.is_some_and(|found| found.canonicalize().ok() == own.canonicalize().ok());
    if same { "rookery".to_owned() } else { word(&own) }
}

/// A path as one word of a shell command.
pub(super) fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    let plain = |c: char| c.is_ascii_alphanumeric() || "/._-+=:@%,".contains(c);
    if text.chars().all(plain) { text } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_any_path_as_one_word() {
        for (path, word) in [
            ("/srv/rookery-data/node-1.toml", "/srv/rookery-data/node-1.toml"),
            ("/srv/my data", "'/srv/my data'"),
            ("/srv/it's $HOME", r"'/srv/it'\''s $HOME'"),
        ] {
            assert_eq!(quoted(Path::new(path)), word);
        }
    }
}
