//! Violations that today's release is known to have.

use serde::Deserialize;

use crate::promises::{Promise, Violation};

/// The fault of a run whose cluster somebody else breaks. It may be any fault.
const EXTERNAL: &str = "external";

/// One kind of violation under certain faults.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Known {
    /// A short name.
    pub name: String,
    /// What happens, for people.
    pub what: String,
    /// The promise that is broken.
    pub promise: Promise,
    /// As in [`Violation::kind`].
    pub kinds: Vec<String>,
    /// The faults, or families of faults, of which one must have been active. Empty: it needs no fault.
    pub during: Vec<String>,
    /// The arguments of a run that shows it.
    pub shown_by: String,
}

impl Known {
    /// Whether this explains a violation of `promise`.
    pub fn explains(&self, promise: Promise, violation: &Violation) -> bool {
        let is_listed = |fault: &String| {
            let family = fault.split('-').next();
            fault == EXTERNAL || self.during.iter().any(|listed| listed == fault || Some(listed.as_str()) == family)
        };
        promise == self.promise
            && self.kinds.iter().any(|kind| kind == violation.kind)
            && (self.during.is_empty() || violation.during.iter().any(is_listed))
    }
}
