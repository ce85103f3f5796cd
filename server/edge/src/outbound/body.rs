//! Collects the body of an answer. A large one waits until its tenant's share of the node's memory has room for it.

use bytes::Bytes;
use rookery_base::quota::{Limits, Permit};

/// An answer of up to this many bytes counts in no share. The limits of requests bound these.
const SMALL_BYTES: usize = 64 << 10;
/// Bytes of all larger answers. A tenant that is alone gets half, which is four of the largest answers of a hook.
pub(super) const LARGE_ANSWERS: Limits = Limits { node: 128 << 20, ..Limits::NONE };

/// A body, and the permit for its memory.
pub(super) struct Body {
    bytes: Vec<u8>,
    permit: Option<Permit>,
}

impl Body {
    /// `permit` holds nothing yet.
    pub fn new(permit: Option<Permit>) -> Self {
        Self { bytes: Vec::new(), permit }
    }

    /// Adds a part of a body that has at most `expected` bytes. It takes them all at once: answers that each held a part
    /// of the share would wait for each other.
    pub async fn add(&mut self, part: &[u8], expected: usize) {
        if let Some(permit) = self.permit.as_mut().filter(|permit| permit.amount() == 0)
            && self.bytes.len() + part.len() > SMALL_BYTES
        {
            permit.grow(expected as u64).await;
            self.bytes.reserve_exact(expected.saturating_sub(self.bytes.len()));
        }
        self.bytes.extend_from_slice(part);
    }

    /// The body. Its memory counts until the last slice of it is dropped.
    pub fn finish(mut self) -> Bytes {
        let Some(permit) = self.permit.as_mut().filter(|permit| permit.amount() > 0) else { return self.bytes.into() };
        self.bytes.shrink_to_fit();
        permit.set(self.bytes.len() as u64);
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
    use rookery_base::quota::{Holder, Quota};

    use super::*;

    #[test]
    fn large_answers_of_a_tenant_wait_for_each_other_and_for_nobody_else() {
        let quota = Quota::new(LARGE_ANSWERS);
        let begin = |tenant, bytes: usize| {
            let mut body = Body::new(Some(quota.permit(Holder::namespace(AccountId(tenant), NamespaceId(tenant)))));
            body.add(&vec![0; bytes], 16 << 20).now_or_never().map(|()| body)
        };
        let mut begun: Vec<Body> = (0..100).map_while(|_| begin(1, SMALL_BYTES + 1)).collect();
        assert_eq!(begun.len(), 4);
        assert!(begin(1, SMALL_BYTES).is_some() && begin(2, SMALL_BYTES + 1).is_some());
        let kept = begun.pop().unwrap().finish();
        drop(begun);
        assert_eq!(quota.held(&Holder::NODE), kept.len() as u64);
        drop(kept);
        assert_eq!(quota.held(&Holder::NODE), 0);
    }
}
