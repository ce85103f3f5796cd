//! Filters and sorts the stored credentials of a broker.

use rookery_base::clock::UnixMillis;
use rookery_base::ids::BrokerId;
use rookery_base::text::Substring;
use rookery_edge::auth::{is_stored_revoked, stored_id};
use rookery_metadata::{Position, State, StoredCredential, TextHash};
use rookery_proto::admin;

use crate::api::parse::word;
use crate::api::search::substring;
use crate::api::{ApiResult, Listed, Page};

type Row<'a> = (&'a TextHash, &'a StoredCredential);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Validity {
    Valid,
    Expired,
    Revoked,
}

#[derive(Clone, Copy)]
enum Order {
    ClientId,
    Issued,
    Expires,
}

pub(super) struct Search<'r> {
    request: &'r admin::ListCredentialsRequest,
    text: Substring,
    validity: Option<Validity>,
    order: Order,
}

impl<'r> Search<'r> {
    /// `None` if the request needs no scan.
    pub fn parse(request: &'r admin::ListCredentialsRequest) -> ApiResult<Option<Self>> {
        let states = [("valid", Validity::Valid), ("expired", Validity::Expired), ("revoked", Validity::Revoked)];
        let orders = [("client_id", Order::ClientId), ("issued", Order::Issued), ("expires", Order::Expires)];
        let validity = word("state", &request.state, &states)?;
        let order = word("sort", &request.sort, &orders)?;
        if request.search.is_empty() && validity.is_none() && order.is_none() && !request.reverse {
            return Ok(None);
        }
        Ok(Some(Self { request, text: substring(&request.search)?, validity, order: order.unwrap_or(Order::ClientId) }))
    }

    pub fn run<'a>(
        self,
        state: &'a State,
        broker: BrokerId,
        now: UnixMillis,
        page: Page<'_>,
    ) -> ApiResult<Listed<Row<'a>>> {
        let Self { request, mut text, validity, order } = self;
        let matches = state.stored_of(broker, None).filter(|&(hash, it)| {
            (request.client_id.is_empty() || *request.client_id == *it.client)
                && (text.is_in(&it.client) || stored_id(state, hash, it).eq_ignore_ascii_case(&request.search))
                && validity.is_none_or(|wanted| wanted == validity_of(state, (hash, it), now))
        });
        page.of_unsorted(matches.map(|row| (position(order, row), row)), request.reverse)
    }
}

fn validity_of(state: &State, (hash, credential): Row<'_>, now: UnixMillis) -> Validity {
    if is_stored_revoked(state, &stored_id(state, hash, credential), credential) {
        Validity::Revoked
    } else if credential.grant.expires.is_some_and(|at| at <= now) {
        Validity::Expired
    } else {
        Validity::Valid
    }
}

fn position(order: Order, (hash, credential): Row<'_>) -> Position {
    let time = match order {
        Order::ClientId => 0,
        Order::Issued => credential.issued.0,
        Order::Expires => credential.grant.expires.map_or(u64::MAX, |at| at.0),
    };
    // Callers see positions, so this is only the part of the hash that the credential's ID has too.
    let id = hash.first_chunk().map_or(0, |start| u64::from_be_bytes(*start));
    Position { time, name: credential.client.clone(), id: id.into(), ..Position::default() }
}
