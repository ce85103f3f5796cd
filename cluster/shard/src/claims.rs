//! Claims: which connection serves a client ID, and the wills and events that follow when it ends.

pub(crate) mod claim;
pub(crate) mod events;
pub(crate) mod expire;
pub(crate) mod owners;
pub(crate) mod release;
pub(crate) mod wills;
