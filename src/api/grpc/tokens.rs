//! `rookery.admin.v1.Tokens`.

use rookery_proto::admin::tokens_server::Tokens;
use rookery_proto::admin::{
    ApiToken, CreateTokenReply, CreateTokenRequest, ListTokensReply, ListTokensRequest, RevokeTokenReply,
    RevokeTokenRequest,
};
use tonic::{Request, Response, Status, async_trait};

use super::{GrpcApi, misplaced};
use crate::api::action::{Action, Target, account, lifetime, optional};
use crate::api::error::ApiError;
use crate::api::page::{Listed, Page};
use crate::api::reply::{Reply, TokenView};
use crate::api::rights::role;
use crate::api::time::rfc3339;

#[async_trait]
impl Tokens for GrpcApi {
    async fn create(&self, request: Request<CreateTokenRequest>) -> Result<Response<CreateTokenReply>, Status> {
        let (metadata, _, r) = request.into_parts();
        let request_id = r.request_id.clone();
        match self.run(&metadata, &request_id, create(r)).await? {
            Reply::NewToken(view, secret) => Ok(Response::new(CreateTokenReply { token: Some(message(view)), secret })),
            _ => Err(misplaced()),
        }
    }

    async fn list(&self, request: Request<ListTokensRequest>) -> Result<Response<ListTokensReply>, Status> {
        let (metadata, _, r) = request.into_parts();
        match self.run_list(&metadata, Page::after(&r.after, r.most), Ok(Action::ListTokens)).await? {
            Reply::Tokens(Listed { rows, next, .. }, warning) => {
                let (tokens, warning) = (rows.into_iter().map(message).collect(), warning.unwrap_or_default());
                Ok(Response::new(ListTokensReply { tokens, warning, next }))
            }
            _ => Err(misplaced()),
        }
    }

    async fn revoke(&self, request: Request<RevokeTokenRequest>) -> Result<Response<RevokeTokenReply>, Status> {
        let (metadata, _, r) = request.into_parts();
        let action = Target::parse("token", &r.token).map(|token| Action::RevokeToken { token });
        match self.run(&metadata, &r.request_id, action).await? {
            Reply::TokenRevoked(warning) => {
                Ok(Response::new(RevokeTokenReply { warning: warning.unwrap_or_default() }))
            }
            _ => Err(misplaced()),
        }
    }
}

fn create(r: CreateTokenRequest) -> Result<Action, ApiError> {
    Ok(Action::CreateToken {
        name: r.name,
        expiration: lifetime(r.expiration)?,
        account: account(&r.account)?,
        role: role(&r.role)?,
        namespace: optional("namespace", &r.namespace)?,
    })
}

fn message(view: TokenView) -> ApiToken {
    ApiToken {
        id: view.id.to_string(),
        name: view.name,
        created_on: rfc3339(view.created_on),
        expires_on: view.expires.map(rfc3339),
        account: view.account.map(|account| account.to_string()).unwrap_or_default(),
        role: view.role.name().to_owned(),
        namespace: view.namespace.unwrap_or_default(),
        last_used_on: view.last_used.map(rfc3339),
    }
}
