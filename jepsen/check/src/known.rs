//! Faults that today's program is known to have.

use serde::Deserialize;

use crate::faults::family;
use crate::promises::{Promise, Violation};

/// The fault of a run whose cluster somebody else breaks. It may be any fault.
const EXTERNAL: &str = "external";

/// One cause of violations.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Known {
    /// A short name.
    pub name: String,
    /// What happens, for people.
    pub what: String,
    /// The promises that it breaks, each with a [`Violation::kind`].
    #[serde(default)]
    pub breaks: Vec<(Promise, String)>,
    /// The same for what it breaks too rarely for one run to show.
    #[serde(default)]
    pub rarely_breaks: Vec<(Promise, String)>,
    /// The faults, or families of faults, of which one must have been active. Empty: it needs no fault.
    pub during: Vec<String>,
    /// The arguments of a run that shows all of `breaks`, if there are any.
    pub shown_by: Option<String>,
}

impl Known {
    /// Whether this explains a violation of `promise`.
    pub fn explains(&self, promise: Promise, violation: &Violation) -> bool {
        let is_listed = |fault: &String| {
            let is_it = |listed: &String| listed == fault || listed == family(fault);
            fault == EXTERNAL || self.during.iter().any(is_it)
        };
        self.breaks.iter().chain(&self.rarely_breaks).any(|(broken, kind)| *broken == promise && kind == violation.kind)
            && (self.during.is_empty() || violation.during.iter().any(is_listed))
    }
}
