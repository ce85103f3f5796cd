//! The commands and backup entries for the rules of a broker's hook and logins.

use std::sync::Arc;

use bytes::Bytes;
use rookery_base::ids::BrokerId;
use serde::{Deserialize, Serialize};

use super::hook::{self, HookRules};
use super::login::{self, Login, LoginKey, LoginRules};
use super::{Broker, in_place};
use crate::apply::{Answer, Cx};
use crate::outcome::Outcome;
use crate::state::State;

/// A change of the rules of a broker's hook or logins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "it exists only for a moment")]
pub enum RulesChange {
    /// Sets for which messages a broker's hook is asked, and what happens when it fails.
    SetHookRules { broker: BrokerId, rules: HookRules },
    /// Sets where a broker's clients can log in besides the cluster; `None`: nowhere.
    SetLogin { broker: BrokerId, rules: Option<LoginRules> },
    /// Replaces the keys of the [`login::TokenRules`] that came from `url`, if the rules still have this URL.
    SetLoginKeys { broker: BrokerId, url: String, keys: Vec<LoginKey> },
    /// Encrypts secret headers with another key.
    ResealHeaders { broker: BrokerId, old: Bytes, new: Bytes },
}

/// Rules of one broker in a backup. They come after the broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "it exists only for a moment")]
pub enum RulesEntry {
    Hook(BrokerId, HookRules),
    Login(BrokerId, LoginRules),
}

pub(crate) fn run(state: &mut State, cx: Cx, change: &RulesChange) -> Answer {
    match change {
        RulesChange::SetHookRules { broker, rules } => hook::set(state, cx, *broker, rules),
        RulesChange::SetLogin { broker, rules } => login::set(state, cx, *broker, rules.as_ref()),
        RulesChange::SetLoginKeys { broker, url, keys } => login::set_keys(state, cx, *broker, url, keys),
        RulesChange::ResealHeaders { broker, old, new } => {
            super::headers::reseal(state, *broker, old, new);
            Ok(Outcome::Done)
        }
    }
}

/// The rules of a broker, for a backup.
pub(crate) fn entries(Broker { id, settings, .. }: &Broker) -> impl Iterator<Item = RulesEntry> + use<> {
    let hook = (settings.hook != HookRules::default()).then(|| RulesEntry::Hook(*id, settings.hook.clone()));
    hook.into_iter().chain(settings.login.as_ref().map(|login| RulesEntry::Login(*id, login.rules.clone())))
}

/// Takes rules from a backup, unless the broker has some.
pub(crate) fn restore(state: &mut State, cx: Cx, entry: &RulesEntry) {
    let (RulesEntry::Hook(id, _) | RulesEntry::Login(id, _)) = entry;
    let Some(Broker { settings, .. }) = in_place(state, *id) else { return };
    match entry {
        RulesEntry::Hook(_, rules) if settings.hook == HookRules::default() => settings.hook = rules.clone(),
        RulesEntry::Hook(..) => {}
        RulesEntry::Login(_, rules) => {
            settings.login.get_or_insert_with(|| Arc::new(Login { rules: rules.clone(), since: cx.index }));
        }
    }
}
