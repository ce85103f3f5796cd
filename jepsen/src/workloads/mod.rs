//! The workloads: clients that give the cluster the chance to break one promise each.

mod admin;
mod backup;
mod clients;
mod connections;
mod hubs;
mod jobs;
mod messages;
mod newcomers;
mod owners;
mod probes;
mod restore;
mod retained;
mod servers;
mod stage;
mod usage;

use anyhow::Result;
use clap::ValueEnum;
use rookery_check::Promise;

pub use self::messages::start_bystanders;
pub use self::newcomers::Newcomers;
pub use self::probes::start_probes;
pub use self::stage::{Env, Phase, Stage};

/// Each has its own topics and client IDs, so any of them can run together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Workload {
    /// P1: writes and reads settings of brokers at any node
    Metadata,
    /// P2: revokes the credentials of clients that are publishing
    Revoke,
    /// P3: clients compete for client IDs
    Takeover,
    /// P3: one identity has sessions, and another tries their client IDs
    Owners,
    /// P4: subscribers without a session
    Live,
    /// P5: a fleet with sessions, whose clients come and go
    Queue,
    /// P6: QoS 2 between clients with sessions, which move
    Qos2,
    /// P7: bursts at each QoS, from publishers that move
    Order,
    /// P8: publishes right after another client's SUBACK
    Subscribe,
    /// P9: writes and reads retained messages at any node
    Retained,
    /// P10: clients with wills leave, with and without DISCONNECT
    Will,
    /// P11: a hook marks messages, and drops some
    Hook,
    /// P12: large messages for clients that do not read
    Flood,
    /// P13: a publisher at each node that stays there
    Minority,
    /// P14: clients come and go, and others get their events
    Events,
    /// P15: a hub's clients move, while its REST API sends to them, changes them and closes them
    Hubs,
    /// P16: a tenant with a few messages a second. Every run with overload has it
    Quiet,
    /// P17: the consumers of named queues crash on some jobs, refuse or skip others, and leave
    Jobs,
    /// members of a shared subscription come and go
    Shared,
    /// the workers of a named queue come and go, and others replay it
    Named,
    /// two brokers with a link in both directions, and clients with sessions at each
    Link,
    /// a push subscription
    Push,
    /// a push subscription to a real PostgreSQL, which `server-down` crashes
    Postgres,
    /// an ingest that delivers to S3
    Ingest,
    /// makes backups, and restores them afterwards
    Backup,
    /// backs up one broker, deletes it, and restores it into the running cluster
    Restore,
    /// publishes at all nodes, and reads the daily totals
    Usage,
    /// all that the faults and the cluster allow, except `hubs`, `postgres`, `quiet`, `restore` and `usage`
    All,
}

impl Workload {
    /// Those that [`Workload::All`] stands for. `hubs` would bring a second fleet, and `quiet` comes with overload.
    /// `usage` and `restore` can add a minute to a run, and `postgres` needs PostgreSQL.
    pub fn each() -> impl Iterator<Item = Self> {
        Self::value_variants().iter().copied().filter(|workload| {
            !matches!(workload, Self::All | Self::Hubs | Self::Postgres | Self::Quiet | Self::Restore | Self::Usage)
        })
    }

    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// The promise that a run with this workload must test. P13 can be tested only while a node has no majority.
    pub fn promise(self) -> Option<Promise> {
        Some(match self {
            Self::Metadata => Promise::P1,
            Self::Revoke => Promise::P2,
            Self::Takeover | Self::Owners => Promise::P3,
            Self::Live | Self::Flood => Promise::P4,
            Self::Queue | Self::Quiet => Promise::P5,
            Self::Qos2 | Self::Link => Promise::P6,
            Self::Order => Promise::P7,
            Self::Subscribe => Promise::P8,
            Self::Retained => Promise::P9,
            Self::Will => Promise::P10,
            Self::Hook => Promise::P11,
            Self::Events => Promise::P14,
            Self::Hubs => Promise::P15,
            Self::Jobs => Promise::P17,
            Self::Shared | Self::Named => Promise::Shared,
            Self::Push => Promise::Push,
            Self::Postgres => Promise::Postgres,
            Self::Ingest => Promise::Ingest,
            Self::Backup => Promise::Backup,
            Self::Restore => Promise::Restore,
            Self::Usage => Promise::Usage,
            Self::Minority | Self::All => return None,
        })
    }

    /// Whether nodes send requests to the suite's servers.
    pub fn has_server(self) -> bool {
        matches!(self, Self::Hook | Self::Push | Self::Postgres | Self::Ingest)
    }

    /// Creates its broker and credentials, and starts its clients.
    pub async fn start(self, stage: &mut Stage) -> Result<()> {
        match self {
            Self::Metadata => admin::metadata(stage).await,
            Self::Revoke => admin::revoke(stage).await,
            Self::Owners => owners::owners(stage).await,
            Self::Takeover => connections::takeover(stage).await,
            Self::Live => messages::live(stage).await,
            Self::Queue => messages::queue(stage).await,
            Self::Qos2 => messages::qos2(stage).await,
            Self::Order => messages::order(stage).await,
            Self::Subscribe => messages::subscribe(stage).await,
            Self::Retained => retained::retained(stage).await,
            Self::Will => connections::will(stage).await,
            Self::Hook => servers::hook(stage).await,
            Self::Flood => messages::flood(stage).await,
            Self::Minority => connections::minority(stage).await,
            Self::Events => connections::events(stage).await,
            Self::Hubs => hubs::hubs(stage).await,
            Self::Quiet => messages::quiet(stage).await,
            Self::Jobs => jobs::jobs(stage).await,
            Self::Shared => messages::shared(stage).await,
            Self::Named => messages::named(stage).await,
            Self::Link => messages::link(stage).await,
            Self::Push => servers::push(stage).await,
            Self::Postgres => servers::postgres(stage).await,
            Self::Ingest => servers::ingest(stage).await,
            Self::Backup => backup::backup(stage).await,
            Self::Restore => restore::restore(stage).await,
            Self::Usage => usage::usage(stage).await,
            Self::All => Ok(()),
        }
    }
}
