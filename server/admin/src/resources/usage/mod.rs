//! What each broker uses: now, and for each day.

pub(crate) mod actions;
pub(crate) mod api;
