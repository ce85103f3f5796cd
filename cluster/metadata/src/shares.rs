//! Limits on records that all tenants of an account or of the cluster have together. Since [`Level::TENANT_SHARES`],
//! they are shared by the rule of [`Ledger`], and they are twice as high, so that a namespace that is alone has as much
//! as before.

use rookery_base::level::Level;
use rookery_base::quota::{Exceeded, Holder, Ledger, Limits, Tier};

use super::outcome::Refused;
use super::state::State;

/// A limit on one kind of record.
pub(super) struct SharedLimit {
    /// The records, in the plural.
    pub what: &'static str,
    pub account: usize,
    pub cluster: usize,
}

impl SharedLimit {
    /// Refuses `more` records for `holder` if it has its share. `total` is the number of all records, and `held` says
    /// who has them. A restore does not ask: whether a record is within its share depends on the order of their
    /// creation.
    pub fn check_share(
        &self,
        state: &State,
        (holder, more): (Holder, usize),
        total: usize,
        held: impl Iterator<Item = (Holder, usize)>,
    ) -> Result<(), Refused> {
        // Up to half of a limit, nobody can be above their share.
        if state.level < Level::TENANT_SHARES || total + more <= self.account.min(self.cluster) / 2 {
            return Ok(());
        }
        let mut ledger =
            Ledger::new(Limits { node: self.cluster as u64, account: self.account as u64, ..Limits::NONE });
        held.for_each(|(holder, count)| ledger.add(&holder, count as u64));
        ledger.check(&holder, more as u64).map_err(|Exceeded(tier)| {
            let (owner, most) = if tier == Tier::Node { ("cluster", self.cluster) } else { ("account", self.account) };
            let (own, what) = (ledger.held(&holder), self.what);
            Refused::limit(format!(
                "you have {own} {what}, your share of the {most} that the {owner} can have: delete some first"
            ))
        })
    }
}

/// A limit that [`Level::TENANT_SHARES`] has doubled to `most`, as it holds in `state`.
pub(super) fn at_level(state: &State, most: usize) -> usize {
    if state.level < Level::TENANT_SHARES { most / 2 } else { most }
}
