//! Actions on accounts.

use rookery_base::ids::AccountId;
use rookery_metadata::{Account, CommandBody, Created, List, Scope, Within};
use rookery_proto::admin;

use crate::api::audit::About;
use crate::api::{Access, ApiError, ApiResult, Call, Caller, Listed, parse, rfc3339};

const OPERATOR: Access = Access::ADMIN.of_cluster();

/// Otherwise calls that name no account would begin to change the account of another tenant.
const FIRST: &str = "the cluster's first account cannot be deleted: it is used by calls that name no account";

pub async fn list(call: Call, r: admin::ListAccountsRequest) -> ApiResult<Listed<admin::Account>> {
    let caller = call.read(Access::VIEWER).await?;
    let within = if let Scope::Account(own) = caller.scope { Within::Account(own) } else { Within::Cluster };
    let (state, page) = (&caller.state, caller.page(&r.after, r.most));
    Ok(page.of_list(state, (List::Accounts, within), |id| state.account(AccountId(id)))?.map(|it| message(it)))
}

pub async fn create(call: Call, r: admin::CreateAccountRequest) -> ApiResult<admin::Account> {
    let preset = if r.preset.is_empty() && r.max_namespaces.is_none() { "standard" } else { &r.preset };
    let (name, max_namespaces) = (r.name.trim().to_owned(), most_namespaces(preset, r.max_namespaces)?);
    let about = |it: &Caller| it.about().subject(&name).with(format!("max_namespaces={max_namespaces}"));
    let caller = call.change(OPERATOR, "create account", &r.request_id, about).await?;
    let id = AccountId(caller.rng.u128());
    let (index, created) = caller.write(|| Ok(CommandBody::CreateAccount { id, name, max_namespaces })).await?;
    // A retry gets the outcome of the first try, which had another ID.
    let id = if let Some(Created::Account(first)) = created { first } else { id };
    shown(&caller.after(index).await?, id)
}

pub async fn update(call: Call, r: admin::UpdateAccountRequest) -> ApiResult<admin::Account> {
    let (asked, most) = (parse::account(&r.account)?, most_namespaces(&r.preset, r.max_namespaces)?);
    let about = |it: &Caller| about(it, asked).with(format!("max_namespaces={most}"));
    let caller = call.change(OPERATOR, "update account", &r.request_id, about).await?;
    let id = caller.account(asked)?;
    let (index, _) =
        caller.write(|| Ok(CommandBody::UpdateAccount { id, name: None, max_namespaces: Some(most) })).await?;
    shown(&caller.after(index).await?, id)
}

pub async fn delete(call: Call, r: admin::DeleteAccountRequest) -> ApiResult<()> {
    let id = parse::account(&r.account)?.ok_or_else(|| ApiError::invalid("account is missing"))?;
    let about = |it: &Caller| about(it, Some(id)).with(format!("id={id}"));
    let caller = call.change(OPERATOR, "delete account", &r.request_id, about).await?;
    let command = || match caller.account(None)? == id {
        true => Err(ApiError::precondition(FIRST)),
        false => Ok(CommandBody::DeleteAccount { id }),
    };
    caller.restrict(command).await
}

fn most_namespaces(named: &str, number: Option<u32>) -> ApiResult<u32> {
    match (parse::preset(named)?, number) {
        (Some(preset), None) => Ok(preset.max_namespaces()),
        (None, Some(most)) => Ok(most),
        _ => Err(ApiError::invalid("give a preset or max_namespaces, one of them")),
    }
}

fn about(caller: &Caller, asked: Option<AccountId>) -> About {
    match caller.account(asked).ok().and_then(|id| caller.state.account(id)) {
        Some(found) => About::within(Scope::Account(found.id), None).subject(&found.name),
        None => caller.about(),
    }
}

fn shown(caller: &Caller, id: AccountId) -> ApiResult<admin::Account> {
    let account = caller.state.account(id).map(|account| message(account));
    account.ok_or_else(|| ApiError::not_found("the account was deleted meanwhile"))
}

pub(crate) fn message(account: &Account) -> admin::Account {
    admin::Account {
        id: account.id.to_string(),
        name: account.name.clone(),
        max_namespaces: account.max_namespaces,
        created_on: rfc3339(account.created_on),
        modified_on: rfc3339(account.modified_on),
    }
}
