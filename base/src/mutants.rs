//! Deliberate bugs. The chaos suite must catch each of them, which shows that its checks can fail.
//!
//! They exist in debug builds and with the build feature `mutants`, never in a release. The variable `CHAOS_MUTANT`
//! turns one of them on.

const BUILT_IN: bool = cfg!(any(debug_assertions, feature = "mutants"));

/// One deliberate fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Workers go on serving after the node's lease has ended.
    SkipLeaseCheck,
    /// SUBACK does not wait until the other nodes know the filter.
    DropBarrier,
    /// A revoked token stays valid.
    ForgetRevocation,
    /// Messages are delivered if the hook does not answer in time.
    PassHookOnTimeout,
    /// Retained messages are acknowledged without a sync.
    SkipSync,
    /// The log of the shards is synced only for votes, so queued messages are acknowledged before they are on disk.
    AcknowledgeBeforeSync,
    /// Workers have no admission control.
    AdmitEverything,
}

impl Mutant {
    /// Whether this process has the fault.
    #[inline]
    pub fn is_on(self) -> bool {
        Self::chosen() == Some(self)
    }

    /// The fault that this process has.
    #[inline]
    pub fn chosen() -> Option<Self> {
        static CHOSEN: std::sync::OnceLock<Option<Mutant>> = std::sync::OnceLock::new();
        if !BUILT_IN {
            return None;
        }
        *CHOSEN.get_or_init(|| match std::env::var("CHAOS_MUTANT").ok()?.as_str() {
            "skip-lease-check" => Some(Self::SkipLeaseCheck),
            "drop-barrier" => Some(Self::DropBarrier),
            "forget-revocation" => Some(Self::ForgetRevocation),
            "pass-hook-on-timeout" => Some(Self::PassHookOnTimeout),
            "skip-sync" => Some(Self::SkipSync),
            "acknowledge-before-sync" => Some(Self::AcknowledgeBeforeSync),
            "admit-everything" => Some(Self::AdmitEverything),
            _ => None,
        })
    }
}
