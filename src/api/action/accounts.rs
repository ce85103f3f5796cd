//! Changes of accounts.

use rookery_cluster::ids::AccountId;

use super::account;
use crate::api::error::ApiError;
use crate::api::limits::preset;

/// A change of an account.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named after the calls of the API, whose .proto file says what they mean")]
pub enum AccountAction {
    Create { name: String, max_namespaces: u32 },
    Update { account: Option<AccountId>, max_namespaces: u32 },
    Delete(AccountId),
}

impl AccountAction {
    pub(in crate::api) fn create(name: &str, preset: &str, max_namespaces: Option<u32>) -> Result<Self, ApiError> {
        let preset = if preset.is_empty() && max_namespaces.is_none() { "standard" } else { preset };
        Ok(Self::Create { name: name.trim().to_owned(), max_namespaces: most_namespaces(preset, max_namespaces)? })
    }

    pub(in crate::api) fn update(id: &str, preset: &str, max_namespaces: Option<u32>) -> Result<Self, ApiError> {
        Ok(Self::Update { account: account(id)?, max_namespaces: most_namespaces(preset, max_namespaces)? })
    }

    pub(in crate::api) fn delete(id: &str) -> Result<Self, ApiError> {
        account(id)?.map(Self::Delete).ok_or_else(|| ApiError::invalid("account is missing"))
    }

    /// See [`super::Action::write_kind`].
    pub(super) fn write_kind(&self) -> &'static str {
        match self {
            Self::Create { .. } => "create account",
            Self::Update { .. } => "update account",
            Self::Delete(_) => "delete account",
        }
    }
}

fn most_namespaces(named: &str, number: Option<u32>) -> Result<u32, ApiError> {
    match (preset(named)?, number) {
        (Some(preset), None) => Ok(preset.max_namespaces()),
        (None, Some(most)) => Ok(most),
        _ => Err(ApiError::invalid("give a preset or max_namespaces, one of them")),
    }
}
