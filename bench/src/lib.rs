//! `rookery bench`, the load tool. It puts load on any MQTT broker and reports how many messages per second were
//! delivered, how much CPU time that cost the server, how many messages were lost, duplicated or out of order, and the
//! latency.
//!
//! The tool itself must not limit the result. So it uses a single thread with non-blocking sockets, and reads and
//! writes each socket only once per wake-up. It builds packets from a template and scans them in place. It also reports
//! how much of a core it used itself.

mod admin;
mod churn;
mod conn;
mod credentials;
mod error;
mod filters;
mod flow;
mod idle;
mod load;
mod options;
mod plan;
mod process;
mod report;
mod sessions;
mod setup;
mod stream;
mod takeover;
mod wild;
mod wire;

pub use credentials::{Credential, Credentials};
pub use error::BenchError;
pub use options::{BenchOptions, Scenario};
pub use report::{Held, Latency, Report};

/// Runs a scenario to its end.
///
/// # Errors
/// A server cannot be reached, refuses a client, or closes a connection during the run.
pub fn run(options: &BenchOptions) -> Result<Report, BenchError> {
    options.check()?;
    match options.scenario {
        Scenario::Connect => churn::run(options),
        Scenario::Takeover => takeover::run(options),
        Scenario::Admin => admin::run(options),
        Scenario::Idle => idle::run(options),
        Scenario::Filters => filters::run(options),
        Scenario::Sessions => sessions::run(options),
        Scenario::Storm => sessions::storm(options),
        Scenario::Fanout
        | Scenario::Fanin
        | Scenario::Pairs
        | Scenario::Wild
        | Scenario::Shared
        | Scenario::Latency
        | Scenario::Fleet => load::run(options),
    }
}
