//! Reads the nodes' logs.

use std::fs;

use super::Cluster;

impl Cluster {
    /// All that node `id` has logged so far.
    pub fn log(&self, id: u64) -> String {
        let log = fs::read(self.folder.join(format!("node-{id}.log"))).unwrap_or_default();
        String::from_utf8_lossy(&log).into_owned()
    }

    /// The first line about a panic in a log of the folder, also in that of a node which was removed.
    pub(super) fn panic_in_logs(&self) -> Option<String> {
        let files = fs::read_dir(&self.folder).ok()?.flatten().map(|entry| entry.path());
        files.filter(|file| file.extension().is_some_and(|ending| ending == "log") && file.is_file()).find_map(|file| {
            let log = String::from_utf8_lossy(&fs::read(&file).ok()?).into_owned();
            log.lines().find(|line| line.contains("panicked at")).map(|line| format!("{}: {line}", file.display()))
        })
    }

    pub(super) fn show_logs(&self) {
        for id in self.nodes() {
            let log = self.log(id);
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("== end of the log of node {id}, in {}", self.folder.display());
            for line in &lines[lines.len().saturating_sub(30)..] {
                eprintln!("{line}");
            }
        }
    }
}
