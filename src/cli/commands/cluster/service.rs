//! Finds out whether systemd starts a node. Then `rookery serve` is the wrong advice: as root, it would create files that
//! the service cannot open.

use std::fs;
use std::path::Path;

/// Starts the service, now and at each boot.
pub(super) const START: &str = "systemctl enable --now rookery";
/// The unit file of an administrator, and that of the Debian package, in the order of their precedence.
const UNITS: [&str; 2] = ["/etc/systemd/system/rookery.service", "/usr/lib/systemd/system/rookery.service"];

/// Whether a service is installed that runs the node of the file `config`.
pub(super) fn runs(config: &Path) -> bool {
    let unit = UNITS.iter().find_map(|path| fs::read_to_string(path).ok());
    unit.is_some_and(|unit| names(&unit, config))
}

fn names(unit: &str, config: &Path) -> bool {
    let Ok(config) = std::path::absolute(config) else { return false };
    let commands = unit.lines().filter_map(|line| line.strip_prefix("ExecStart="));
    commands.flat_map(str::split_whitespace).any(|word| Path::new(word) == config)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_packaged_service_runs_only_its_own_configuration() {
        let unit = include_str!("../../../../scripts/rookery.service");
        assert!(names(unit, Path::new("/etc/rookery/rookery.toml")));
        assert!(!names(unit, Path::new("/etc/rookery/second.toml")));
    }
}
