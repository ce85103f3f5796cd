//! Reads this process's cgroup, of version 1 or 2.

use std::os::unix::process::parent_id;
use std::path::{Path, PathBuf};
use std::{fs, process};

/// Where the hierarchies are mounted.
const ROOT: &str = "/sys/fs/cgroup";
/// Version 1 shows "no limit" as a number above this.
const UNLIMITED: u64 = 1 << 60;
/// The first process of a container, which may only start the node and wait for it.
const INIT: u32 = 1;

/// The lowest limit of the cgroup and of those above it, bytes.
pub(super) fn memory_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let own = read(Path::new("/proc/self/cgroup"))?;
    let texts = files(&own, "memory", ["memory.limit_in_bytes", "memory.max"]).filter_map(|file| read(&file));
    texts.filter_map(|text| text.trim().parse().ok()).min().filter(|limit| *limit < UNLIMITED)
}

/// Whether this process is alone in a cgroup with a CPU weight, as in a container. The priorities of its threads then
/// do not change how much CPU time it gets.
pub fn has_own_cpu_share() -> bool {
    is_alone(process::id(), parent_id(), |path| fs::read_to_string(path).ok())
}

fn is_alone(pid: u32, parent: u32, read: impl Fn(&Path) -> Option<String>) -> bool {
    let own = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let weight = files(&own, "cpu", ["cpu.shares", "cpu.weight"]).find(|file| read(file).is_some());
    let Some(listed) = weight.and_then(|file| read(&file.with_file_name("cgroup.procs"))) else { return false };
    let members = listed.lines().filter_map(|line| line.parse::<u32>().ok());
    // Beside a container's first process there are only brief ones, such as a health check.
    pid == INIT || members.filter(|member| *member != INIT || parent != INIT).eq([pid])
}

/// The paths of a controller's file in the cgroup and in those above it, the nearest first. `own` is the text of
/// `/proc/self/cgroup`. In a container the root of the hierarchy may be the cgroup itself, so some do not exist.
fn files(own: &str, controller: &str, [in_v1, in_v2]: [&str; 2]) -> impl Iterator<Item = PathBuf> {
    let groups = own.lines().filter_map(move |line| match line.split_once(':')?.1.split_once(':')? {
        ("", path) => Some(("", path, in_v2)),
        (controllers, path) => {
            controllers.split(',').any(|name| name == controller).then_some((controller, path, in_v1))
        }
    });
    groups.flat_map(|(hierarchy, path, file)| {
        let groups = Path::new(path.trim_start_matches('/')).ancestors();
        groups.map(move |group| Path::new(ROOT).join(hierarchy).join(group).join(file))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine(own: &str, files: &[(&str, &str)]) -> impl Fn(&Path) -> Option<String> {
        move |path| match path.strip_prefix(ROOT) {
            Ok(path) => files.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| format!("{text}\n")),
            Err(_) => Some(own.to_owned()),
        }
    }

    fn limit(own: &str, files: &[(&str, &str)]) -> Option<u64> {
        memory_limit(machine(own, files))
    }

    #[test]
    fn a_container_has_its_own_cpu_share() {
        let version_2 = |members| [("cpu.weight", "100"), ("cgroup.procs", members)];
        assert!(is_alone(1, 0, machine("0::/\n", &version_2("1\n8"))));
        assert!(is_alone(7, 1, machine("0::/\n", &version_2("1\n7"))), "its init only waits");
        assert!(!is_alone(7, 5, machine("0::/\n", &version_2("1\n7"))));
        assert!(!is_alone(7, 1, machine("0::/\n", &version_2("1\n7\n8"))));
        let version_1 = [("cpu/cpu.shares", "1024"), ("cpu/cgroup.procs", "1")];
        assert!(is_alone(1, 0, machine("5:cpu,cpuacct:/docker/1\n4:cpuset:/x\n0::/\n", &version_1)));
    }

    #[test]
    fn a_service_has_its_own_cpu_share_only_with_a_weight() {
        let own = "0::/system/rookery\n";
        let mut files =
            vec![("system/cpu.weight", "100"), ("system/cgroup.procs", ""), ("system/rookery/cgroup.procs", "7")];
        assert!(!is_alone(7, 1, machine(own, &files)));
        files.push(("system/rookery/cpu.weight", "100"));
        assert!(is_alone(7, 1, machine(own, &files)));
        assert!(!is_alone(7, 1, |_| None));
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
