//! A tenant's own headers in the requests to its login server, its hook and its push subscriptions.

use std::sync::Arc;

use bytes::Bytes;
use rookery_base::ids::BrokerId;
use serde::{Deserialize, Serialize};

use super::in_place;
use crate::state::State;

/// The headers for one URL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretHeaders {
    /// Their names.
    pub names: Vec<String>,
    /// Their values, encrypted with a key that is not in this state.
    pub sealed: Bytes,
}

impl State {
    /// All of them, each with its broker.
    pub fn secret_headers(&self) -> impl Iterator<Item = (BrokerId, &SecretHeaders)> {
        let hooks = self.brokers().map(|it| (it.id, &it.settings.on_publish_headers));
        let logins = self.logins().map(|(broker, it)| (broker, &it.rules.headers));
        let pushes = self.pushes().map(|it| (it.broker, &it.target.headers));
        hooks.chain(logins).chain(pushes).filter_map(|(broker, headers)| Some((broker, headers.as_ref()?)))
    }
}

/// Replaces the encrypted values `old`, wherever the broker still has them.
pub(super) fn reseal(state: &mut State, broker: BrokerId, old: &Bytes, new: &Bytes) {
    let replace = |place: &mut Option<SecretHeaders>| {
        place.iter_mut().filter(|it| it.sealed == *old).for_each(|it| it.sealed = new.clone());
    };
    if let Some(record) = in_place(state, broker) {
        replace(&mut record.settings.on_publish_headers);
        record.settings.login.iter_mut().for_each(|login| replace(&mut Arc::make_mut(login).rules.headers));
    }
    for id in Vec::from_iter(state.pushes_of(broker).map(|it| it.id)) {
        state
            .pushes
            .get_mut(&(broker, id))
            .into_iter()
            .for_each(|push| replace(&mut Arc::make_mut(push).target.headers));
    }
}
