//! Decides which nodes have the replicas of each Raft group, and which replica leads. [`plan`] is PURE. [`driver`]
//! carries the plan out: the leader of group 0 writes it into the metadata, and each group's leader changes its group
//! accordingly.

mod counting;
mod dead;
pub mod driver;
mod leaving;
mod level;
pub mod plan;
mod settled;
mod step_down;

pub use counting::keep_counting;
pub use settled::{suspected_cut, unsettled};
pub use step_down::{step_down, step_down_in};
