//! Between nodes: one stream per peer and purpose carries the calls of all groups ([`link`]), the other side
//! answers them ([`service`]); [`client`] is what openraft sees, and `appends` keeps several of its requests in flight.

mod appends;
pub(crate) mod client;
pub(crate) mod link;
mod pause;
pub(crate) mod service;
pub(crate) mod snapshot;
mod window;
pub(crate) mod wire;
