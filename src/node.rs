//! The composition root: creates the parts of a node, connects them, and shuts them down.
//!
//! ```text
//!  control plane (its own threads, R18)                          workers (a thread each)
//!  listeners ── handshakes ──────────────────── Mail::Adopt ──►  core · sockets
//!  auth ◄── Services::authenticate ─────────────────────────────┤
//!  claims, leases ── raft groups 0..S ── logs                   │
//!  forward (interest) ◄─ subscribe ─────────────────────────────┤
//!  data plane: forward (publishes) ◄─ send ─────────────────────┘
//! ```
//!
//! A life is one registration of the node with its cluster, identified by an incarnation (R3). When the cluster ends
//! the node's life, the same process shuts every part down and starts again under a new life.

mod admin;
mod admission;
mod authority;
mod backup;
mod card;
mod catch_up;
mod cgroup;
mod checks;
mod client_tls;
mod clients;

mod datagrams;
mod disk_space;
mod disk_watch;
mod distant;
mod error;
mod figures;
mod follow;
pub mod found;
pub mod founding;
mod health;
mod homes;
mod hooks;
mod hubs;
mod ingests;
mod limits;
mod links;
mod lives;
mod log_limit;
mod logins;
mod memory;
mod moves;
mod older;
mod owner;
mod peers;
pub mod preview;
mod pushes;
pub mod recover;
mod removal;
pub mod restore;
mod retiring;
mod run;
mod sealing_key;
mod services;
mod shards;
mod stores;
mod sweep;
mod threads;
mod visitors;

pub use error::{GONE, NodeError};
pub use owner::{Owner, owner};
pub use run::serve;
