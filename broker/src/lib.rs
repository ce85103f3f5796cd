//! The workers, which serve the clients. `mqtt` is the protocol, `core` decides (both PURE), and `worker` does the I/O.

mod accountant;
mod bodies;
pub mod budgets;
pub mod core;
mod identities;
mod mailbox;
pub mod measured;
pub mod migrate;
pub mod mqtt;
pub mod pings;
pub mod pipe;
mod quota;
mod rare;
mod retained;
mod seats;
mod serve;
mod services;
#[doc(hidden)]
pub mod testing;
pub mod tls;
pub mod transport;
pub mod websocket;
pub mod worker;

pub use accountant::Accountant;
pub use mailbox::{ClientsAnswer, LocalBatch, Mail, Mailbox, Published};
pub use quota::SharedQuota;
pub use seats::{Counted, Seat, Seats, Source, Tally};
pub use services::Services;
pub use worker::{WORKER_THREADS, Worker, WorkerConfig, WorkerStats};
