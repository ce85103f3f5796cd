//! Finds broken promises in a [`history`] of what clients saw. The chaos suite and the simulator both write such
//! histories. This crate knows nothing of the product's code.
//!
//! A request is recorded before it is sent, and an answer after it has arrived. So if the history has the answer to A
//! before the request B, that is the true order. Only the promises that name a time also use the times of entries.

mod facts;
mod faults;
pub mod history;
mod known;
mod overlap;
mod promises;
mod verdict;

#[cfg(test)]
mod testing;

pub use faults::{Span, bearable, family, spans};
pub use known::Known;
pub use promises::{
    AFTERMATH, Bar, Figure, Finding, Promise, RECOVERY, Trial, USAGE_RECORDED_WITHIN, Violation, Wait, check,
    longest_waits, trials,
};
pub use verdict::{Outcome, Verdict};
