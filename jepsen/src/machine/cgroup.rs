//! A cgroup for one node, in version 1 or 2: a memory limit, a CPU quota, and a limit on its disk's speed.

use std::cell::RefCell;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use rookery_check::history::overload::Usage;
use rustix::fs::{major, minor, statvfs};
use rustix::process::{Pid, Signal, kill_process};

const ROOT: &str = "/sys/fs/cgroup";
/// The folder of a run that has a link to each of its cgroups.
const LINKS: &str = "cgroups";
/// The period of the CPU quota, as in Kubernetes and systemd.
const PERIOD_US: u64 = 100_000;

/// What slows a node down. The default is nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Throttle {
    pub cores: Option<f64>,
    /// Megabytes a second that it may write.
    pub disk_mb: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Version {
    V1,
    V2,
}

/// A file of a cgroup, and what to write to it.
type Setting = (&'static str, String);

impl Version {
    fn cpu(self, cores: Option<f64>) -> Setting {
        let quota = cores.map(|cores| format!("{:.0}", cores * PERIOD_US as f64));
        match self {
            Self::V1 => ("cpu.cfs_quota_us", quota.unwrap_or("-1".to_owned())),
            Self::V2 => ("cpu.max", format!("{} {PERIOD_US}", quota.as_deref().unwrap_or("max"))),
        }
    }

    fn disk(self, device: &str, megabytes: Option<u64>) -> Setting {
        let bytes = megabytes.map(|megabytes| (megabytes * 1_000_000).to_string());
        match self {
            Self::V1 => ("blkio.throttle.write_bps_device", format!("{device} {}", bytes.as_deref().unwrap_or("0"))),
            Self::V2 => ("io.max", format!("{device} wbps={}", bytes.as_deref().unwrap_or("max"))),
        }
    }

    /// The limit, and the setting that forbids swapping.
    fn memory(self, mib: u64) -> [Setting; 2] {
        let bytes = (mib << 20).to_string();
        match self {
            Self::V1 => [("memory.limit_in_bytes", bytes), ("memory.swappiness", "0".to_owned())],
            Self::V2 => [("memory.max", bytes), ("memory.swap.max", "0".to_owned())],
        }
    }
}

pub struct Cgroup {
    version: Version,
    /// The folder for each controller. In version 2 they are the same.
    cpu: PathBuf,
    memory: PathBuf,
    io: PathBuf,
    /// Where the node's disk is mounted.
    disk: PathBuf,
    /// The device that is throttled now. A disk may get another one after a power failure.
    throttled: RefCell<Option<String>>,
}

impl Cgroup {
    /// Creates the cgroup for the node whose disk is mounted on the folder `name` of a run. [`remove_all`] removes it.
    pub fn create(scratch: &Path, name: &str, memory_mib: u64) -> Result<Self> {
        let root = Path::new(ROOT);
        let version = if root.join("cgroup.controllers").exists() { Version::V2 } else { Version::V1 };
        if version == Version::V2 {
            set(root, ("cgroup.subtree_control", "+cpu +memory +io".to_owned()))?;
        }
        let own = fs::read_to_string("/proc/self/cgroup")?;
        fs::create_dir_all(scratch.join(LINKS))?;
        let create = |controller: &str| {
            let parent = match version {
                Version::V1 => {
                    let hierarchy = root.join(controller);
                    let own = own_group(&own, controller).with_context(|| format!("no controller {controller}"))?;
                    // A container sees its own cgroup as the root.
                    if hierarchy.join(own).exists() { hierarchy.join(own) } else { hierarchy }
                }
                // A cgroup with processes, such as the suite's, cannot give controllers to children.
                Version::V2 => root.to_owned(),
            };
            let folder = parent.join(format!("{}-{name}", scratch.file_name().unwrap_or_default().display()));
            symlink(&folder, scratch.join(LINKS).join(format!("{name}-{controller}")))?;
            fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
            anyhow::Ok(folder)
        };
        let cgroup = Self {
            version,
            cpu: create("cpu")?,
            memory: create("memory")?,
            io: create("blkio")?,
            disk: scratch.join(name),
            throttled: RefCell::default(),
        };
        let [limit, no_swap] = version.memory(memory_mib);
        set(&cgroup.memory, limit)?;
        if cgroup.memory.join(no_swap.0).exists() {
            set(&cgroup.memory, no_swap)?;
        }
        Ok(cgroup)
    }

    /// The same program and arguments, run in this cgroup from the start: a node reads its memory limit then.
    pub fn around(&self, inner: &Command) -> Command {
        const ENTER: &str =
            r#"for group in "$1" "$2" "$3"; do echo $$ > "$group/cgroup.procs"; done; shift 3; exec "$@""#;
        let mut command = Command::new("sh");
        command.args(["-ec", ENTER, "sh"]).args([&self.cpu, &self.memory, &self.io]);
        command.arg(inner.get_program()).args(inner.get_args());
        command
    }

    /// What its processes and its disk use. `None` if a process ends meanwhile, or the disk has no power.
    pub fn usage(&self) -> Option<Usage> {
        let disk = statvfs(&self.disk).ok()?;
        let mut usage = Usage { disk_mib: ((disk.f_blocks - disk.f_bfree) * disk.f_frsize) >> 20, ..Usage::default() };
        for pid in fs::read_to_string(self.memory.join("cgroup.procs")).ok()?.lines() {
            usage.memory_mib += super::memory_mib(pid.parse().ok()?)?;
            usage.files += fs::read_dir(format!("/proc/{pid}/fd")).ok()?.count() as u64;
        }
        Some(usage)
    }

    pub fn throttle(&self, throttle: Throttle) -> Result<()> {
        set(&self.cpu, self.version.cpu(throttle.cores))?;
        if let Some(device) = self.throttled.take() {
            set(&self.io, self.version.disk(&device, None))?;
        }
        if throttle.disk_mb.is_some() {
            let device = fs::metadata(&self.disk)?.dev() as rustix::fs::Dev;
            let device = format!("{}:{}", major(device), minor(device));
            set(&self.io, self.version.disk(&device, throttle.disk_mb))?;
            self.throttled.replace(Some(device));
        }
        Ok(())
    }
}

fn set(folder: &Path, (file, value): Setting) -> Result<()> {
    let file = folder.join(file);
    fs::write(&file, &value).with_context(|| format!("cannot write {value:?} to {}", file.display()))
}

/// The relative path of a process's cgroup in a hierarchy of version 1, from the text of `/proc/PID/cgroup`.
fn own_group<'a>(text: &'a str, controller: &str) -> Option<&'a str> {
    text.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        controllers.split(',').any(|name| name == controller).then(|| path.trim_start_matches('/'))
    })
}

/// Kills the processes in the cgroups of a run, and removes the cgroups.
pub fn remove_all(scratch: &Path, timeout: Duration) -> Result<()> {
    let began = crate::recorder::now();
    for link in fs::read_dir(scratch.join(LINKS)).into_iter().flatten().flatten() {
        let folder = fs::read_link(link.path())?;
        while let Err(error) = fs::remove_dir(&folder) {
            if error.kind() == ErrorKind::NotFound {
                break;
            }
            if error.kind() != ErrorKind::ResourceBusy || began.elapsed() > timeout {
                return Err(error).with_context(|| format!("cannot remove {}", folder.display()));
            }
            let processes = fs::read_to_string(folder.join("cgroup.procs"))?;
            for pid in processes.lines().filter_map(|line| Pid::from_raw(line.parse().ok()?)) {
                // It fails only if the process has ended.
                let _ = kill_process(pid, Signal::KILL);
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_version_has_its_own_way_to_set_and_lift_a_limit() {
        let values = |it: Version| {
            [it.cpu(Some(0.07)), it.cpu(None), it.disk("7:1", Some(5)), it.disk("7:1", None)].map(|(_, value)| value)
        };
        assert_eq!(values(Version::V1), ["7000", "-1", "7:1 5000000", "7:1 0"]);
        assert_eq!(values(Version::V2), ["7000 100000", "max 100000", "7:1 wbps=5000000", "7:1 wbps=max"]);
    }

    #[test]
    fn controllers_may_share_a_hierarchy() {
        let text = "3:cpuset:/a\n2:cpu,cpuacct:/b/c\n0::/\n";
        assert_eq!(own_group(text, "cpu"), Some("b/c"));
        assert_eq!(own_group(text, "memory"), None);
    }
}
