//! Collects the body of an answer. A large one waits until its tenant's share of the node's memory has room for it.

use bytes::Bytes;
use rookery_base::quota::Limits;

use super::BodyMemory;

/// An answer of up to this many bytes counts in no share. The limits of requests bound these.
const SMALL_BYTES: usize = 64 << 10;
/// Bytes of all larger answers. A tenant that is alone gets half, which is four of the largest answers of a hook.
pub(super) const LARGE_ANSWERS: Limits = Limits { node: 128 << 20, ..Limits::NONE };

/// A body, and its memory.
pub(super) struct Body {
    bytes: Vec<u8>,
    memory: Option<BodyMemory>,
}

impl Body {
    /// `memory` holds nothing yet.
    pub fn new(memory: Option<BodyMemory>) -> Self {
        Self { bytes: Vec::new(), memory }
    }

    /// Adds a part of a body that has at most `expected` bytes.
    pub async fn add(&mut self, part: &[u8], expected: usize) {
        let size = self.bytes.len() + part.len();
        if let Some(memory) = &mut self.memory
            && size > SMALL_BYTES
        {
            memory.reserve(size as u64, expected as u64).await;
            // Capacity that is never written takes no memory.
            self.bytes.reserve_exact(expected.saturating_sub(self.bytes.len()));
        }
        self.bytes.extend_from_slice(part);
    }

    /// The body. Its memory counts until the last slice of it is dropped.
    pub fn finish(mut self) -> Bytes {
        let Some(memory) = self.memory.as_mut().filter(|memory| !memory.is_empty()) else { return self.bytes.into() };
        self.bytes.shrink_to_fit();
        memory.shrink_to(self.bytes.len() as u64);
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for Body {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use rookery_base::ids::{AccountId, NamespaceId};
    use rookery_base::quota::Holder;

    use super::*;
    use crate::outbound::BodyBudget;

    #[test]
    fn large_answers_of_a_tenant_wait_for_each_other_and_for_nobody_else() {
        let budget = BodyBudget::new(LARGE_ANSWERS, <_>::default());
        let begin = |tenant, bytes: usize| {
            let mut body = Body::new(Some(budget.memory(Holder::namespace(AccountId(tenant), NamespaceId(tenant)))));
            body.add(&vec![0; bytes], 16 << 20).now_or_never().map(|()| body)
        };
        let mut begun: Vec<Body> = (0..100).map_while(|_| begin(1, SMALL_BYTES + 1)).collect();
        assert_eq!(begun.len(), 4);
        assert!(begin(1, SMALL_BYTES).is_some() && begin(2, SMALL_BYTES + 1).is_some());
        let kept = begun.pop().unwrap().finish();
        drop(begun);
        assert_eq!(budget.held(), kept.len() as u64);
        drop(kept);
        assert_eq!(budget.held(), 0);
    }
}
