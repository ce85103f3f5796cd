//! Sends signals to the nodes' processes.

use rustix::process::{Pid, Signal, kill_process, test_kill_process};

use super::{Cluster, HarnessError, until};

impl Cluster {
    /// Kills node `id` at once, and waits until it is dead.
    ///
    /// # Errors
    /// It does not die.
    pub async fn kill(&mut self, id: u64) -> Result<(), HarnessError> {
        self.end_node(id, Signal::KILL).await
    }

    /// Kills the watchdog that node `id` has started.
    pub fn kill_watchdog(&self, id: u64) {
        let parent = self.info.node(id).pid.to_string();
        let is_child = |pid: &i32| {
            let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
            stat.rsplit(')').next().and_then(|fields| fields.split_whitespace().nth(1)) == Some(&parent)
        };
        let processes = std::fs::read_dir("/proc").expect("lists processes").flatten();
        let mut pids = processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        signal(pids.find(is_child).expect("the node has a watchdog"), Signal::KILL);
    }

    /// Stops node `id` properly, as `systemctl stop` does, and waits until it has ended.
    ///
    /// # Errors
    /// It does not end.
    pub async fn terminate(&mut self, id: u64) -> Result<(), HarnessError> {
        self.end_node(id, Signal::TERM).await
    }

    async fn end_node(&mut self, id: u64, how: Signal) -> Result<(), HarnessError> {
        let pid = self.info.node(id).pid;
        signal(pid, how);
        if let Some(mut child) = self.own.remove(&id) {
            let _ = child.wait();
        }
        until(&format!("node {id} has ended"), async || !is_alive(pid)).await
    }

    /// Freezes node `id` (SIGSTOP): its connections stay open, but it does nothing until [`Cluster::resume`].
    pub fn pause(&self, id: u64) {
        signal(self.info.node(id).pid, Signal::STOP);
    }

    /// Continues node `id` after [`Cluster::pause`].
    pub fn resume(&self, id: u64) {
        signal(self.info.node(id).pid, Signal::CONT);
    }
}

pub fn signal(pid: i32, signal: Signal) {
    if let Some(pid) = Pid::from_raw(pid).filter(|_| pid > 1) {
        // An error means that the process has ended already.
        let _ = kill_process(pid, signal);
    }
}

fn is_alive(pid: i32) -> bool {
    Pid::from_raw(pid).is_some_and(|pid| test_kill_process(pid).is_ok())
}
