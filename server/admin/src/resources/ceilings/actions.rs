//! Actions on ceilings.

use std::collections::HashMap;

use rookery_base::ids::{AccountId, NamespaceId};
use rookery_metadata::{CeilingScope, CommandBody, Scope, check_ceiling_name};
use rookery_proto::admin;

use crate::api::audit::About;
use crate::api::parse::{self, Target};
use crate::api::{Access, ApiError, ApiResult, Call, Caller};
use crate::resources::brokers::actions::limits;

/// The value that removes a ceiling.
const NONE: &str = "none";

/// The account or namespace that a request names.
enum Tenant {
    Account(AccountId),
    Namespace(Target<NamespaceId>),
}

impl Tenant {
    fn parse(account: &str, namespace: &str) -> ApiResult<Option<Self>> {
        match (parse::account(account)?, Target::optional(namespace)) {
            (Some(_), Some(_)) => Err(ApiError::invalid("name an account or a namespace, not both")),
            (account, namespace) => Ok(account.map(Self::Account).or(namespace.map(Self::Namespace))),
        }
    }

    fn find(&self, caller: &Caller) -> ApiResult<CeilingScope> {
        match self {
            Self::Namespace(target) => Ok(CeilingScope::Namespace(caller.known_namespace(target)?.id)),
            Self::Account(id) if caller.scope.covers(*id) && caller.state.account(*id).is_some() => {
                Ok(CeilingScope::Account(*id))
            }
            Self::Account(id) => Err(ApiError::not_found(format!("there is no account {id}"))),
        }
    }

    fn about(&self, caller: &Caller) -> About {
        match self {
            Self::Namespace(target) => caller.about_namespace(target),
            Self::Account(id) if self.find(caller).is_ok() => About::within(Scope::Account(*id), None).subject(id),
            Self::Account(id) => caller.about().subject(id),
        }
    }
}

pub async fn list(call: Call, r: admin::ListCeilingsRequest) -> ApiResult<admin::CeilingsReply> {
    let tenant = Tenant::parse(&r.account, &r.namespace)?;
    let caller = call.read(Access::VIEWER).await?;
    let scope = match (tenant, caller.grant.namespace) {
        (Some(tenant), _) => tenant.find(&caller)?,
        (None, Some(own)) => CeilingScope::Namespace(own),
        (None, None) => CeilingScope::Account(caller.account(None)?),
    };
    Ok(message(&caller, scope))
}

pub async fn update(call: Call, r: admin::UpdateCeilingsRequest) -> ApiResult<admin::CeilingsReply> {
    let tenant = Tenant::parse(&r.account, &r.namespace)?;
    let tenant = tenant.ok_or_else(|| ApiError::invalid("name an account or a namespace"))?;
    let changes = parse_changes(&r.ceilings)?;
    let about = |it: &Caller| {
        changes.iter().fold(tenant.about(it), |about, (name, most)| {
            about.setting(name, Some(most.map_or_else(|| NONE.to_owned(), |most| most.to_string())))
        })
    };
    let caller = call.change(Access::ADMIN.of_cluster(), "update ceilings", &r.request_id, about).await?;
    let now = caller.apply(|| Ok(CommandBody::ChangeCeilings(tenant.find(&caller)?, changes))).await?;
    Ok(message(&now, tenant.find(&now)?))
}

pub(crate) fn parse_changes(texts: &HashMap<String, String>) -> ApiResult<Vec<(String, Option<u64>)>> {
    let mut changes = Vec::new();
    for (name, text) in texts {
        let (name, text) = (limits::canonical_name(name), text.trim());
        check_ceiling_name(&name)?;
        let most = if text.eq_ignore_ascii_case(NONE) { None } else { Some(limits::number(&name, text)?) };
        changes.push((name, most));
    }
    changes.sort();
    match changes.windows(2).find(|two| two[0].0 == two[1].0) {
        Some(twice) => Err(ApiError::invalid(format!("the ceiling {:?} occurs twice", twice[0].0))),
        None => Ok(changes),
    }
}

fn message(caller: &Caller, scope: CeilingScope) -> admin::CeilingsReply {
    let scopes = match scope {
        CeilingScope::Namespace(id) => {
            caller.state.namespace(id).into_iter().flat_map(|it| CeilingScope::around(it)).collect()
        }
        CeilingScope::Account(_) => vec![scope],
    };
    let rows = scopes.into_iter().flat_map(|scope| {
        let row = move |(name, value): (&str, u64)| admin::Ceiling {
            name: name.to_owned(),
            value,
            scope: scope.kind().to_owned(),
        };
        caller.state.ceilings_of(scope).map(row)
    });
    admin::CeilingsReply { ceilings: rows.collect() }
}
