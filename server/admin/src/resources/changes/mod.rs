//! The changes of the metadata and the membership, for programs that follow them.

pub(crate) mod actions;
pub(crate) mod api;
