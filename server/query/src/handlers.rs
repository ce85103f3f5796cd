//! This node's table of handlers, one for each type of query.

use std::any::{Any, TypeId};
use std::collections::BTreeMap;

use bytes::Bytes;
use rookery_base::consensus::BoxFuture;
use rookery_base::ids::CellId;
use tonic::Status;

use crate::numbered::{decode, encode};
use crate::{Numbered, Query};

type Handler<Q> = Box<dyn Fn(CellId, Q) -> BoxFuture<'static, Option<<Q as Query>::Reply>> + Send + Sync>;
type Decoder = for<'a> fn(&'a Handlers, CellId, &'a [u8]) -> BoxFuture<'a, Result<Bytes, Status>>;

/// Answers the queries of this node and of its peers.
#[derive(Default)]
pub struct Handlers {
    by_type: BTreeMap<TypeId, Box<dyn Any + Send + Sync>>,
    by_number: BTreeMap<u8, Decoder>,
}

impl Handlers {
    /// Sets the handler of `Q`. It gets a clone of `state` and the cell that is asked. `None`: it cannot answer now.
    pub fn add<Q, S, F>(&mut self, state: &S, handler: impl Fn(S, CellId, Q) -> F + Send + Sync + 'static)
    where
        Q: Query,
        S: Clone + Send + Sync + 'static,
        F: Future<Output = Option<Q::Reply>> + Send + 'static,
    {
        let state = state.clone();
        let handler: Handler<Q> = Box::new(move |cell, query| Box::pin(handler(state.clone(), cell, query)));
        self.by_type.insert(TypeId::of::<Q>(), Box::new(handler));
    }

    /// As [`Handlers::add`], and lets peers reach the handler by the query's number.
    pub fn add_numbered<Q, S, F>(&mut self, state: &S, handler: impl Fn(S, CellId, Q) -> F + Send + Sync + 'static)
    where
        Q: Numbered,
        S: Clone + Send + Sync + 'static,
        F: Future<Output = Option<Q::Response>> + Send + 'static,
    {
        self.add(state, handler);
        let decoder: Decoder =
            |handlers, cell, bytes| Box::pin(async move { encode(&handlers.answer(cell, decode::<Q>(bytes)?).await?) });
        let earlier = self.by_number.insert(Q::NUMBER, decoder);
        debug_assert!(earlier.is_none(), "two queries have the number {}", Q::NUMBER);
    }

    pub(crate) async fn answer<Q: Query>(&self, cell: CellId, query: Q) -> Result<Q::Reply, Status> {
        let handler = self.by_type.get(&TypeId::of::<Q>()).and_then(|it| it.downcast_ref::<Handler<Q>>());
        let handler = handler.ok_or_else(unknown)?;
        handler(cell, query).await.ok_or_else(|| Status::unavailable("this node cannot respond now"))
    }

    /// Answers an encoded [`Numbered`] query.
    pub(crate) async fn answer_encoded(&self, request: &[u8]) -> Result<Bytes, Status> {
        let ((cell, number), query) = postcard::take_from_bytes::<(CellId, u8)>(request).map_err(|_| unknown())?;
        let decoder = self.by_number.get(&number).ok_or_else(unknown)?;
        decoder(self, cell, query).await
    }
}

fn unknown() -> Status {
    Status::unimplemented("this version does not know the query")
}
