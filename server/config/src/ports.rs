//! The addresses that a node listens on, and whether they are free.

use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use super::Config;

/// The states of a listening TCP socket and of a bound UDP socket in `/proc/net`.
const WAITING: [&str; 2] = ["0A", "07"];

/// An address on which the node cannot listen.
#[derive(Debug)]
pub struct Unavailable {
    /// The setting that has the address.
    pub key: &'static str,
    /// The address.
    pub at: SocketAddr,
    /// The system's error.
    pub error: io::Error,
    /// The process that uses the port, if this process may see it.
    pub holder: Option<Holder>,
}

/// A process that uses a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// Its process ID.
    pub pid: u32,
    /// Its name in `/proc`.
    pub name: String,
}

impl Holder {
    /// Whether it has a file in `folder` open.
    pub fn has_open(&self, folder: &Path) -> bool {
        let Ok(folder) = folder.canonicalize() else { return false };
        open_files(&Path::new("/proc").join(self.pid.to_string())).any(|file| file.starts_with(&folder))
    }
}

/// The files that a process has open, as far as this process may see them.
fn open_files(process: &Path) -> impl Iterator<Item = PathBuf> {
    let files = fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
    files.filter_map(|file| fs::read_link(file.path()).ok())
}

impl Unavailable {
    /// Whether another process uses the port.
    pub fn in_use(&self) -> bool {
        self.error.kind() == io::ErrorKind::AddrInUse
    }
}

impl fmt::Display for Unavailable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, at, error, holder } = self;
        match holder {
            _ if !self.in_use() => write!(f, "cannot listen on {at} ({key}): {}", reason(error)),
            Some(holder) => write!(f, "port {} is in use ({key}) by {holder}", at.port()),
            None => write!(f, "port {} is in use ({key})", at.port()),
        }
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (pid {})", self.name.escape_debug(), self.pid)
    }
}

/// Why the node could not listen on `at`, for people.
pub fn why_not(at: SocketAddr, error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            let by = holder(at.port()).map(|holder| format!(" by {holder}")).unwrap_or_default();
            format!("the port is in use{by}")
        }
        _ => reason(error),
    }
}

fn reason(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrNotAvailable => "this machine does not have this address".to_owned(),
        io::ErrorKind::PermissionDenied => {
            "not permitted: ports below 1024 need root or CAP_NET_BIND_SERVICE".to_owned()
        }
        _ => error.to_string(),
    }
}

impl Config {
    /// The addresses that the node listens on, each with its setting.
    pub fn addresses(&self) -> Vec<(&'static str, SocketAddr)> {
        let listeners = self.listeners.all().into_iter().flat_map(|(key, all)| all.iter().map(move |at| (key, *at)));
        listeners
            .chain([("cluster.listen", self.cluster.listen), ("api.grpc", self.api.grpc)])
            .chain(self.api.rest.map(|at| ("api.rest", at)))
            .chain(self.api.http.map(|at| ("api.http", at)))
            .collect()
    }

    /// The addresses on which the node could not listen now. Tries each one for a moment.
    pub fn unavailable(&self) -> Vec<Unavailable> {
        let tried = self.addresses().into_iter().filter_map(|(key, at)| {
            let tcp = TcpListener::bind(at).map(drop);
            // The failure detector uses the same port number over UDP.
            let opened = if key == "cluster.listen" { tcp.and_then(|()| UdpSocket::bind(at).map(drop)) } else { tcp };
            let error = opened.err()?;
            let holder = (error.kind() == io::ErrorKind::AddrInUse).then(|| holder(at.port())).flatten();
            Some(Unavailable { key, at, error, holder })
        });
        tried.collect()
    }
}

/// The process that uses `port`. Only root can see the processes of other users.
fn holder(port: u16) -> Option<Holder> {
    let tables = ["tcp", "tcp6", "udp", "udp6"].map(|table| fs::read_to_string(format!("/proc/net/{table}")));
    let sockets: Vec<String> = tables.iter().flatten().flat_map(|table| sockets(table, port)).collect();
    let has = |process: &Path| open_files(process).any(|file| sockets.iter().any(|socket| file == Path::new(socket)));
    let processes = fs::read_dir("/proc").ok()?.flatten();
    processes.filter(|_| !sockets.is_empty()).find_map(|process| {
        let pid = process.file_name().to_str()?.parse().ok()?;
        let path = process.path();
        let name = || fs::read_to_string(path.join("comm")).unwrap_or_default().trim().to_owned();
        has(&path).then(|| Holder { pid, name: name() })
    })
}

/// The sockets with this local port in a table of `/proc/net`, in the form of the links in `/proc/PID/fd`.
fn sockets(table: &str, port: u16) -> Vec<String> {
    let end = format!(":{port:04X}");
    let rows = table.lines().skip(1).map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.filter(|row| row.len() > 9 && row[1].ends_with(&end) && WAITING.contains(&row[3]))
        .map(|row| format!("socket:[{}]", row[9]))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Flags;

    #[test]
    fn a_port_in_use_is_named_with_who_has_it() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let at = taken.local_addr().unwrap();
        let set = [("ROOKERY_LISTENERS_MQTT", at.to_string()), ("ROOKERY_LISTENERS_MQTTS", "off".to_owned())];
        let rest = ["LISTENERS_WSS", "API_HTTP"].map(|key| (format!("ROOKERY_{key}"), "off".to_owned()));
        let free = ["CLUSTER_LISTEN", "API_GRPC"].map(|key| (format!("ROOKERY_{key}"), "127.0.0.1:0".to_owned()));
        let set = set.map(|(key, value)| (key.to_owned(), value));
        let all = set.into_iter().chain(rest).chain(free).map(|(key, value)| (key.into(), value.into()));
        let config = Config::load(None, all, &Flags::default()).unwrap();
        let found: Vec<String> = config.unavailable().iter().map(ToString::to_string).collect();
        let own = std::process::id();
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].starts_with(&format!("port {} is in use (listeners.mqtt)", at.port())), "{found:?}");
        assert!(found[0].ends_with(&format!("(pid {own})")), "{found:?}");
        let why = why_not(at, &TcpListener::bind(at).unwrap_err());
        assert!(why.starts_with("the port is in use by ") && why.ends_with(&format!("(pid {own})")), "{why}");
        drop(taken);
        assert!(config.unavailable().is_empty());
    }
}
