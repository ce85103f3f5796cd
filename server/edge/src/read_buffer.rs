//! Counts the read buffer of an HTTP/1.1 connection. It grows with the largest request, and stays until the connection
//! ends.

use axum::body::HttpBody;
use axum::http::Request;
use parking_lot::Mutex;
use rookery_broker::budgets::{Charge, Hold};

/// The read buffer of one connection.
pub struct ReadBuffer {
    most: usize,
    hold: Mutex<Hold>,
}

impl ReadBuffer {
    /// A buffer of at most `most` bytes.
    pub fn new(charge: &Charge, most: usize) -> Self {
        Self { most, hold: Mutex::new(charge.hold()) }
    }

    /// The size that the buffer may have after `request`.
    pub fn size_for(&self, request: &Request<impl HttpBody>) -> usize {
        let url = request.uri().path_and_query().map_or(0, |url| url.as_str().len());
        let headers: usize = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
        let body = request.body().size_hint().upper().and_then(|bytes| usize::try_from(bytes).ok());
        self.most.min(body.unwrap_or(usize::MAX).saturating_add(url + headers))
    }

    /// Whether the budget has room for a buffer of this `size`. If not, the connection must end after its answer.
    #[must_use]
    pub fn may_stay(&self, size: usize) -> bool {
        self.hold.lock().grow_to(size).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use rookery_base::ids::BrokerId;
    use rookery_broker::budgets::{Budgets, Payer};

    use super::*;

    #[test]
    fn connections_stay_as_long_as_their_broker_has_memory_for_their_buffers() {
        let budgets = Budgets::new(0, 2 << 20);
        let after = |bytes: &[usize]| {
            let buffer = ReadBuffer::new(&budgets.of(Payer::Broker(BrokerId(1))), 128 << 10);
            let stays = |bytes: &usize| buffer.may_stay(buffer.size_for(&Request::new(Body::from(vec![0; *bytes]))));
            bytes.iter().all(stays).then_some(buffer)
        };
        let open: Vec<_> = (0..100).map_while(|_| after(&[1 << 20, 10])).collect();
        assert_eq!(open.len(), 8);
        assert!(after(&[4000]).is_some());
    }
}
