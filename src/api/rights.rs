//! What each role may do: one table over all actions. A new action does not compile until it is in it.

use rookery_cluster::metadata::{Role, Scope, TokenGrant};

use super::action::{Action, ClientsAction, HubAction, IngestAction, NamesAction, PushAction};
use super::error::{ApiError, ApiErrorKind};

/// How much an API token must cover for an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    /// What the action names, or nothing: a list has only what the token covers.
    Named,
    /// A whole account.
    Account,
    /// The whole cluster.
    Cluster,
}

impl Action {
    /// The least role that may do this, and how much the API token must cover.
    pub(super) fn needs(&self) -> (Role, Reach) {
        match self {
            Self::Hub(HubAction::List | HubAction::Describe | HubAction::Refusals, _) => (Role::Viewer, Reach::Named),
            Self::Hub(..) => (Role::User, Reach::Named),
            Self::ListAccounts
            | Self::ListNamespaces { .. }
            | Self::DescribeNamespace { .. }
            | Self::ListBrokers { .. }
            | Self::DescribeBroker { .. }
            | Self::ShowRevocations { .. }
            | Self::PublicKeys { .. }
            | Self::ListStored { .. }
            | Self::DescribeLogin { .. }
            | Self::ListIngests(_)
            | Self::Ingest(IngestAction::Describe | IngestAction::ListKeys, ..)
            | Self::Push(PushAction::List | PushAction::Describe(_), _)
            | Self::Clients(
                ClientsAction::List(_) | ClientsAction::Describe { .. } | ClientsAction::Receivers { .. },
            ) => (Role::Viewer, Reach::Named),
            Self::Status | Self::Members => (Role::Viewer, Reach::Cluster),
            Self::CreateBroker { .. }
            | Self::UpdateBroker { .. }
            | Self::DeleteBroker { .. }
            | Self::Issue { .. }
            | Self::Revoke { .. }
            | Self::Unrevoke { .. }
            | Self::IssuePasswords { .. }
            | Self::DeleteStored { .. }
            | Self::SetLogin { .. }
            | Self::Push(PushAction::Create { .. } | PushAction::Update(..) | PushAction::Delete(_), _)
            | Self::Push(PushAction::Pause(_) | PushAction::Resume(_), _)
            | Self::Ingest(..)
            | Self::RotateKeys { .. }
            | Self::RemoveKey { .. }
            | Self::Names(NamesAction::FreeBrokerName { .. })
            | Self::Clients(ClientsAction::Kick { .. } | ClientsAction::Trace(_)) => (Role::User, Reach::Named),
            Self::DeleteNamespace { .. }
            | Self::CreateToken { .. }
            | Self::ListTokens
            | Self::RevokeToken { .. }
            | Self::ReadAudit { .. }
            | Self::Names(NamesAction::RenameNamespace { .. } | NamesAction::FreeNamespaceName { .. }) => {
                (Role::Admin, Reach::Named)
            }
            Self::CreateNamespace { .. } => (Role::Admin, Reach::Account),
            Self::Account(_)
            | Self::CreateJoinToken { .. }
            | Self::RemoveNode { .. }
            | Self::Backup(_)
            | Self::ChangeSealingKey => (Role::Admin, Reach::Cluster),
        }
    }

    /// Refuses the action if an API token with this scope and grant does not allow it, whatever it names.
    pub(super) fn permit(&self, scope: Scope, grant: TokenGrant) -> Result<(), ApiError> {
        let forbidden = |why: String| Err(ApiError::new(ApiErrorKind::Forbidden, why));
        let (role, reach) = self.needs();
        if grant.role < role {
            let (own, needed) = (grant.role.name(), role.name());
            return forbidden(format!("this API token has the role {own}, and this needs the role {needed}"));
        }
        match (reach, scope, grant.namespace) {
            (Reach::Named, ..) | (Reach::Account, _, None) | (Reach::Cluster, Scope::All, None) => Ok(()),
            (Reach::Account, _, Some(_)) => {
                forbidden("this API token covers one namespace, not the whole account".to_owned())
            }
            (Reach::Cluster, _, Some(_)) => {
                forbidden("this API token covers one namespace, not the whole cluster".to_owned())
            }
            (Reach::Cluster, Scope::Account(_), None) => {
                forbidden("this API token covers one account, not the whole cluster".to_owned())
            }
        }
    }
}

/// Refuses an API token that may not publish and subscribe. The least role that may is the one that can issue
/// credentials for every topic.
pub(super) fn permit_messages(grant: TokenGrant) -> Result<(), ApiError> {
    if grant.role >= Role::User {
        return Ok(());
    }
    let (own, needed) = (grant.role.name(), Role::User.name());
    let why = format!("this API token has the role {own}, and to publish and subscribe needs the role {needed}");
    Err(ApiError::new(ApiErrorKind::Forbidden, why))
}

/// Parses the name of a role; [`Role::Admin`] if it is empty.
pub(super) fn role(text: &str) -> Result<Role, ApiError> {
    let text = text.trim();
    if text.is_empty() {
        return Ok(Role::default());
    }
    let named = Role::ALL.into_iter().find(|role| role.name().eq_ignore_ascii_case(text));
    named.ok_or_else(|| ApiError::invalid("role must be admin, user or viewer"))
}
