//! Bounds what people can make a node do before they have a session.

use std::net::IpAddr;
use std::time::Duration;

use rookery_base::quota::{Holder, Limits, Permit, Quota};
use rookery_base::rate::Rate;
use rookery_edge::logins::{KeyOwner, KeySets};
use rookery_edge::throttle::{Throttle, network};
use rookery_metadata::Metadata;

use super::{ApiError, ApiErrorKind, ApiResult, Caller, Service, Tools};

/// Sign-ins that wait for the provider at one time. Addresses share them.
const EXCHANGES: Limits = Limits { node: 32, ..Limits::NONE };
/// How long a sign-in waits for its turn.
const TURN: Duration = Duration::from_secs(5);
/// Sign-ins and console links of one viewer. Each writes an audit record, and so drops an old one.
const OF_VIEWER: Rate = Rate { every: Duration::from_secs(60), burst: 60, wait: Duration::ZERO };

pub(super) struct SignIns {
    exchanges: Quota,
    viewers: Throttle<String>,
    key_sets: KeySets,
}

impl SignIns {
    pub fn new(metadata: &Metadata, tools: &Tools) -> Self {
        let key_sets = KeySets::new(tools.outbound.clone(), metadata.clone(), tools.clock.clone());
        Self { exchanges: Quota::new(EXCHANGES), viewers: Throttle::new(OF_VIEWER), key_sets }
    }
}

impl Service {
    /// Waits until a request may be sent to the provider.
    pub(crate) async fn turn_at_provider(&self, from: Option<IpAddr>) -> ApiResult<Permit> {
        let turn = self.0.sign_ins.exchanges.take(Holder::NODE.client(&from.map(network)), 1);
        let busy = |_| ApiError::unavailable("too many sign-ins wait for the provider: try again");
        tokio::time::timeout(TURN, turn).await.map_err(busy)
    }

    /// Fetches the provider's keys again, because a token has an unknown one.
    pub(crate) async fn refresh_provider_keys(&self) {
        self.0.sign_ins.key_sets.find_new_key(KeyOwner::Sso).await;
    }
}

impl Caller {
    /// Counts a sign-in or a console link, so that a viewer cannot overwrite the audit log with them.
    pub(crate) fn count_sign_in(&self) -> ApiResult<()> {
        let who = match (&self.origin.person, self.origin.token) {
            (Some(person), _) => person.subject.clone(),
            (None, token) => token.map(|id| id.to_string()).unwrap_or_default(),
        };
        if self.is_viewer() && self.service().0.sign_ins.viewers.turn((), who, self.clock.now()).is_none() {
            let why = "you have made too many sign-ins or console links: try again in a minute";
            return Err(ApiError::new(ApiErrorKind::LimitReached, why));
        }
        Ok(())
    }
}
