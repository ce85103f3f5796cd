//! Backlogs: the messages that wait in a named queue, or for a session, a push subscription or a link.

pub mod actions;
pub mod api;
mod parts;
mod retry;

pub(crate) use parts::drops_of_session;
