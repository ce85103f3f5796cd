//! `rookery health`: whether a node serves clients, in one line and an exit code, for scripts and probes.

use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, ToSocketAddrs as _};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use rookery_base::clock::{Clock as _, SystemClock};
use rookery_base::plain::plain;
use rookery_config::{Config, Flags};

use crate::cli::Failure;
use crate::cli::args::with_port;
use crate::cli::output::print;
use crate::cli::terminal::progress;

/// Time limit for the connection, and for each part of the answer.
const PATIENCE: Duration = Duration::from_secs(3);
const ASK_EVERY: Duration = Duration::from_millis(250);
/// The default port of `api.http`.
const HTTP_PORT: u16 = 7948;
/// A node's answer is always shorter. Another server at this address may send more.
const ANSWER_BYTES: u64 = 64 << 10;

#[derive(Debug, Args)]
pub struct HealthCommand {
    /// The `api.http` address of a node. Default port: 7948. Default address: the one in the configuration, which is read
    /// as `rookery serve` reads it.
    #[arg(value_name = "HOST:PORT")]
    at: Option<String>,
    /// Check liveness only: whether the process responds, even if it is waiting for other nodes.
    #[arg(long)]
    live: bool,
    /// Retry until the check succeeds.
    #[arg(long)]
    wait: bool,
    /// With --wait: give up after this time.
    #[arg(long, value_name = "DURATION", requires = "wait", default_value = "5m", value_parser = rookery_base::units::duration)]
    timeout: Duration,
    /// The node's configuration file (TOML).
    #[arg(long, value_name = "FILE", conflicts_with = "at")]
    config: Option<PathBuf>,
}

/// Prints `ready`, or fails and says why.
pub fn run(command: &HealthCommand) -> Result<(), Failure> {
    let at = command.at.as_deref().map_or_else(|| configured(command), |at| Ok(address(at)))?;
    let path = if command.live { "/healthz" } else { "/readyz" };
    let (began, shown) = (SystemClock.now(), command.wait.then(|| progress(&format!("waiting for {at}"), None)));
    let outcome = loop {
        match (check(&at, path), &shown) {
            (Err(why), Some(shown)) if SystemClock.now().since(began) < command.timeout => {
                shown.set_message(plain(&why.to_string()).into_owned())
            }
            (outcome, _) => break outcome,
        }
        std::thread::sleep(ASK_EVERY);
    };
    drop(shown);
    outcome.map(|line| print(&line))
}

pub(super) fn check(at: &str, path: &str) -> Result<String, Failure> {
    let answer = ask(at, path).map_err(|error| {
        Failure::unreachable(format!("no response from {at}: {error}"))
            .hint("check that the node runs and listens on this address (`api.http`)")
    })?;
    verdict(at, &answer)
}

/// The `api.http` address in the settings. If the node listens on all addresses, loopback is used.
fn configured(command: &HealthCommand) -> Result<String, Failure> {
    let config = Config::load(command.config.as_deref(), std::env::vars_os(), &Flags::default());
    let http = config.map_err(Failure::usage)?.api.http;
    let http = http
        .ok_or_else(|| Failure::usage("`api.http` is off in the configuration, so the node's health cannot be read"))?;
    Ok(reachable(http).to_string())
}

fn reachable(listens: SocketAddr) -> SocketAddr {
    let ip = match listens.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, listens.port())
}

/// The user may also give a URL.
fn address(at: &str) -> String {
    let at = at.split_once("://").map_or(at, |(_, rest)| rest);
    with_port(at.split_once('/').map_or(at, |(host, _)| host), HTTP_PORT)
}

/// The answer of an HTTP server for `path`. With HTTP/1.0 the server closes the connection after its answer.
fn ask(at: &str, path: &str) -> io::Result<Vec<u8>> {
    let mut stream = Err(io::Error::other("the name has no address"));
    for address in at.to_socket_addrs()? {
        stream = TcpStream::connect_timeout(&address, PATIENCE);
        if stream.is_ok() {
            break;
        }
    }
    let mut stream = stream?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.set_write_timeout(Some(PATIENCE))?;
    write!(stream, "GET {path} HTTP/1.0\r\nHost: {at}\r\n\r\n")?;
    let mut answer = Vec::new();
    stream.take(ANSWER_BYTES).read_to_end(&mut answer)?;
    Ok(answer)
}

fn verdict(at: &str, answer: &[u8]) -> Result<String, Failure> {
    let text = String::from_utf8_lossy(answer);
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or_default();
    let status = head.split(' ').nth(1).filter(|_| head.starts_with("HTTP/"));
    match (status, body.trim()) {
        (Some("200"), line @ ("ready" | "ok")) => Ok(line.to_owned()),
        // A script that upgrades a cluster must not go on with the next node.
        (Some("200"), line) if line.starts_with("ready, but ") => Err(Failure::refused(line)),
        (Some("503"), line) if line.starts_with("not ready") => Err(Failure::refused(line)),
        _ => Err(Failure::refused(format!("the server at {at} is not the monitoring port of a node"))
            .hint("use the address of the node's `api.http`")),
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// Runs the command against a server with this answer. Also returns the request.
    fn asked(answer: &'static str, live: bool) -> (Result<(), Failure>, String) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let at = listener.local_addr().unwrap();
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                let mut byte = [0];
                stream.read_exact(&mut byte).unwrap();
                request.extend(byte);
            }
            stream.write_all(answer.as_bytes()).unwrap();
            String::from_utf8(request).unwrap()
        });
        let health = run(&HealthCommand {
            at: Some(format!("http://{at}/metrics")),
            live,
            config: None,
            timeout: Duration::ZERO,
            wait: false,
        });
        (health, server.join().unwrap())
    }

    #[test]
    fn a_node_that_serves_is_well_and_any_other_says_why_not() {
        let (health, request) = asked("HTTP/1.0 200 OK\r\ncontent-length: 6\r\n\r\nready\n", false);
        assert_eq!(health, Ok(()));
        assert!(request.starts_with("GET /readyz HTTP/1.0\r\n"), "{request}");
        let (health, request) = asked("HTTP/1.0 200 OK\r\n\r\nok\n", true);
        assert_eq!(health, Ok(()));
        assert!(request.starts_with("GET /healthz "), "{request}");
        let (health, _) = asked("HTTP/1.0 503 Service Unavailable\r\n\r\nnot ready: no lease\n", false);
        assert_eq!(health, Err(Failure::refused("not ready: no lease")));
        let (health, _) = asked("HTTP/1.0 200 OK\r\n\r\nready, but not for some\n", false);
        assert_eq!(health, Err(Failure::refused("ready, but not for some")));
    }

    #[test]
    fn other_servers_are_not_taken_for_a_node() {
        for answer in ["", "\x15\x03\x01\0\x02", "HTTP/1.1 200 OK\r\n\r\n<html>", "HTTP/1.1 404 Not Found\r\n\r\n"] {
            let (health, _) = asked(answer, false);
            let text = health.unwrap_err().to_string();
            assert!(text.contains("is not the monitoring port of a node"), "{answer:?}: {text}");
        }
    }

    #[test]
    fn an_address_may_be_a_url_or_have_no_port() {
        let given = ["a.example.com", "http://b:1/readyz", " ::1 "].map(address);
        assert_eq!(given, ["a.example.com:7948", "b:1", "[::1]:7948"]);
    }

    #[test]
    fn a_node_that_listens_everywhere_is_asked_on_loopback() {
        let at = |text: &str| reachable(text.parse().unwrap()).to_string();
        assert_eq!([at("0.0.0.0:1"), at("[::]:2"), at("192.0.2.1:3")], ["127.0.0.1:1", "[::1]:2", "192.0.2.1:3"]);
    }
}
