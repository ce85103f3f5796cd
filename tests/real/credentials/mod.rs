//! Who is admitted, and for how long.

mod keys;
mod late_bodies;
mod logins;
mod passwords;
pub mod revocation;
