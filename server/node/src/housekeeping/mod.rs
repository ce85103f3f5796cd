//! Removes from the metadata what has expired. The leader of the metadata group does it.

pub mod expired_passwords;
pub mod retired_keys;
