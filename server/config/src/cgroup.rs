//! Finds the memory limit of this process's cgroup, of version 1 or 2.

use std::path::Path;

/// Where the hierarchies are mounted.
const ROOT: &str = "/sys/fs/cgroup";
/// Version 1 shows "no limit" as a number above this.
const UNLIMITED: u64 = 1 << 60;

/// The lowest limit of the cgroup and of those above it, bytes. In a container the root of the hierarchy may be the
/// cgroup itself, so files that do not exist are skipped.
pub(super) fn memory_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let own = read(Path::new("/proc/self/cgroup"))?;
    let limits = own.lines().filter_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (hierarchy, file) = match controllers {
            "" => ("", "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => ("memory", "memory.limit_in_bytes"),
            _ => return None,
        };
        let groups = Path::new(path.trim_start_matches('/')).ancestors();
        let texts = groups.filter_map(|group| read(&Path::new(ROOT).join(hierarchy).join(group).join(file)));
        texts.filter_map(|text| text.trim().parse().ok()).min()
    });
    limits.min().filter(|limit| *limit < UNLIMITED)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(own: &str, files: &[(&str, &str)]) -> Option<u64> {
        memory_limit(|path| match path.strip_prefix(ROOT) {
            Ok(path) => files.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| format!("{text}\n")),
            Err(_) => Some(own.to_owned()),
        })
    }

    #[test]
    fn the_lowest_limit_on_the_way_to_the_root_counts() {
        let files = [("a/b/c/memory.max", "max"), ("a/b/memory.max", "700"), ("a/memory.max", "500")];
        assert_eq!(limit("0::/a/b/c\n", &files), Some(500));
        assert_eq!(limit("0::/\n", &[("memory.max", "300")]), Some(300));
        assert_eq!(limit("0::/a\n", &[("a/memory.max", "max")]), None);
    }

    #[test]
    fn version_1_has_a_hierarchy_for_memory() {
        let own = "5:cpu,cpuacct:/x\n4:memory:/docker/1\n0::/\n";
        assert_eq!(limit(own, &[("memory/docker/1/memory.limit_in_bytes", "900")]), Some(900));
        assert_eq!(limit(own, &[("memory/memory.limit_in_bytes", "800")]), Some(800));
        assert_eq!(limit(own, &[("memory/memory.limit_in_bytes", "9223372036854771712")]), None);
    }
}
