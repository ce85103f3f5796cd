//! Counts the calls that are refused because of their API token.

use std::sync::atomic::{AtomicU64, Ordering};

/// Why a call is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Why {
    /// It has no API token.
    Missing,
    /// The token does not look like one.
    Malformed,
    /// There is no such token, or its secret is wrong.
    Unknown,
    /// The token has expired.
    Expired,
    /// Too many wrong tokens came from the same address, so the cluster was not asked about this one.
    TooMany,
    /// The token is valid, but does not allow this.
    Forbidden,
}

/// All reasons with their names in the metrics, in the order of the enum.
const REASONS: [(Why, &str); 6] = [
    (Why::Missing, "missing"),
    (Why::Malformed, "malformed"),
    (Why::Unknown, "unknown"),
    (Why::Expired, "expired"),
    (Why::TooMany, "too_many"),
    (Why::Forbidden, "forbidden"),
];

/// Refused calls by reason.
#[derive(Default)]
pub(super) struct Refused([AtomicU64; REASONS.len()]);

impl Refused {
    pub(super) fn count(&self, why: Why) {
        self.0[why as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// How many there were, by the name of the reason.
    pub(super) fn all(&self) -> [(&'static str, u64); REASONS.len()] {
        REASONS.map(|(why, name)| (name, self.0[why as usize].load(Ordering::Relaxed)))
    }
}
