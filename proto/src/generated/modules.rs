/// Package `rookery.admin.v1`.
pub mod admin { include!("rookery.admin.v1.rs"); }
/// Package `rookery.control.v1`.
pub mod control { include!("rookery.control.v1.rs"); }
/// Package `rookery.forward.v1`.
pub mod forward { include!("rookery.forward.v1.rs"); }
/// Package `rookery.homes.v1`.
pub mod homes { include!("rookery.homes.v1.rs"); }
/// Package `rookery.ingest.v1`.
pub mod ingest { include!("rookery.ingest.v1.rs"); }
/// Package `rookery.join.v1`.
pub mod join { include!("rookery.join.v1.rs"); }
/// Package `rookery.queues.v1`.
pub mod queues { include!("rookery.queues.v1.rs"); }
/// Package `rookery.raft.v1`.
pub mod raft { include!("rookery.raft.v1.rs"); }
