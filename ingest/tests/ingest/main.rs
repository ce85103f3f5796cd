//! Tests of formats and views, and of logs on a disk with faults.

mod backlog;
mod faults;
mod formats;
mod limits;
mod payloads;
mod rebuilds;
mod stores;
mod times;
mod trials;
mod views;
mod world;
