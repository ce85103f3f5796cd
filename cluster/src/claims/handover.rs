//! What the homes of sessions ask their shards, in a cluster below level 11.

mod ended;
mod homes;

pub use self::homes::Rehomed;
