//! Sessions that need a new home because their node stops or has ended, in a cluster below level 11.

pub(super) mod lost;
pub(super) mod offers;
