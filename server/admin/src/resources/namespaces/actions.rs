//! Actions on namespaces.

use rookery_base::ids::NamespaceId;
use rookery_metadata::{CommandBody, Created, List, NameChange, Namespace, Within};
use rookery_proto::admin;

use crate::api::audit::About;
use crate::api::{Access, ApiError, ApiResult, Call, Caller, Listed, parse, rfc3339};

pub async fn create(call: Call, r: admin::CreateNamespaceRequest) -> ApiResult<admin::Namespace> {
    let (name, account) = (parse::new_name(&r.name)?, parse::account(&r.account)?);
    let preset = parse::preset(&r.preset)?.unwrap_or_default();
    let about = |it: &Caller| {
        let about = About { account: it.account(account).ok(), ..About::default() };
        about.subject(&name).setting("preset", Some(preset.name()))
    };
    let caller = call.change(Access::ADMIN.of_account(), "create namespace", &r.request_id, about).await?;
    let (id, description, max_brokers) = (NamespaceId(caller.rng.u128()), r.description, preset.max_brokers());
    let command =
        || Ok(CommandBody::CreateNamespace { id, account: caller.account(account)?, name, description, max_brokers });
    let (index, created) = caller.write(command).await?;
    // A retry gets the outcome of the first try, which had another ID.
    let id = if let Some(Created::Namespace(first)) = created { first } else { id };
    let now = caller.after(index).await?;
    let namespace = now.state.namespace(id).map(|namespace| message(&now, namespace));
    namespace.ok_or_else(|| ApiError::not_found("the namespace was deleted meanwhile"))
}

pub async fn list(call: Call, r: admin::ListNamespacesRequest) -> ApiResult<Listed<admin::Namespace>> {
    let account = parse::account(&r.account)?;
    let caller = call.read(Access::VIEWER).await?;
    let within = match (account, caller.within()) {
        (Some(asked), _) if !caller.scope.covers(asked) => return Ok(Listed::default()),
        (Some(asked), Within::Cluster) => Within::Account(asked),
        (_, own) => caller.grant.namespace.map_or(own, Within::Namespace),
    };
    let (state, page) = (&caller.state, caller.page(&r.after, r.most));
    let page = page.of_list(state, (List::Namespaces, within), |id| state.namespace(NamespaceId(id)))?;
    Ok(page.map(|namespace| message(&caller, namespace)))
}

pub async fn describe(call: Call, r: admin::DescribeNamespaceRequest) -> ApiResult<admin::Namespace> {
    let target = parse::namespace(&r.namespace)?;
    let caller = call.read(Access::VIEWER).await?;
    Ok(message(&caller, caller.known_namespace(&target)?))
}

pub async fn update(call: Call, r: admin::UpdateNamespaceRequest) -> ApiResult<admin::Namespace> {
    let target = parse::namespace(&r.namespace)?;
    let about = |it: &Caller| it.about_namespace(&target).with("description");
    let caller = call.change(Access::ADMIN, "update namespace", &r.request_id, about).await?;
    let description = Some(r.description);
    let command =
        || Ok(CommandBody::UpdateNamespace { id: caller.namespace(&target)?.id, description, max_brokers: None });
    let (index, _) = caller.write(command).await?;
    let now = caller.after(index).await?;
    Ok(message(&now, now.namespace(&target)?))
}

pub async fn delete(call: Call, r: admin::DeleteNamespaceRequest) -> ApiResult<()> {
    let (call, target) = (call.if_unchanged(&r.unchanged_since)?, parse::namespace(&r.namespace)?);
    let caller =
        call.change(Access::ADMIN, "delete namespace", &r.request_id, |it| it.about_namespace(&target)).await?;
    caller.write(|| Ok(CommandBody::DeleteNamespace { id: caller.namespace(&target)?.id })).await.map(drop)
}

pub async fn rename(call: Call, r: admin::RenameNamespaceRequest) -> ApiResult<admin::Namespace> {
    let call = call.if_unchanged(&r.unchanged_since)?;
    let (target, name) = (parse::namespace(&r.namespace)?, parse::new_name(&r.name)?);
    let about = |it: &Caller| it.about_namespace(&target).setting("name", Some(&name));
    let caller = call.change(Access::ADMIN, "rename namespace", &r.request_id, about).await?;
    let command = || Ok(CommandBody::Names(NameChange::RenameNamespace { id: caller.namespace(&target)?.id, name }));
    // Clients may use the new host names at once, at any node.
    let now = caller.apply(command).await?;
    Ok(message(&now, now.namespace(&target)?))
}

pub async fn free_name(call: Call, r: admin::FreeNamespaceNameRequest) -> ApiResult<()> {
    let (target, name) = (parse::namespace(&r.namespace)?, parse::new_name(&r.name)?);
    let about = |it: &Caller| it.about_namespace(&target).with(&name);
    let caller = call.change(Access::ADMIN, "free namespace name", &r.request_id, about).await?;
    let command = || Ok(CommandBody::Names(NameChange::FreeNamespaceName { id: caller.namespace(&target)?.id, name }));
    caller.restrict(command).await
}

pub(crate) fn message(caller: &Caller, namespace: &Namespace) -> admin::Namespace {
    admin::Namespace {
        id: namespace.id.to_string(),
        account: namespace.account.to_string(),
        name: namespace.name.to_string(),
        description: namespace.description.clone(),
        created_on: rfc3339(namespace.created_on),
        modified_on: rfc3339(namespace.modified_on),
        former_names: caller.state.former_names_of_namespace(namespace.id).map(ToString::to_string).collect(),
    }
}
