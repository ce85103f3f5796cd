//! API tokens in gRPC, REST and JSON.

use rookery_proto::admin;

use super::actions::{Tokens, create, describe_own, list, revoke};
use crate::api::Catalog;
use crate::api::grpc::grpc;
use crate::api::rest::fields::{ID, Kind, body, path, query, required};
use crate::api::rest::{ROOT, routes};
use crate::api::view::{Id, OrNull, Time, view};

view!(admin::ApiToken as "Token", |it| {
    id: Id,
    name,
    /// What it may do: `admin`, `user` or `viewer`.
    role,
    /// The ID of the only account that it covers.
    account: OrNull,
    /// The name of the only namespace that it covers.
    namespace: OrNull,
    /// The name of the only broker that it covers.
    broker: OrNull,
    created_on: Time,
    /// Who created it. Null: the cluster itself, or a release before 0.3.0.
    created_by: OrNull,
    /// The ID of the token that created it, or of the nearest remaining token in the chain of creators.
    parent: OrNull,
    /// It was created by a sign-in or for a console link.
    session,
    /// Null: it does not expire.
    expires_on,
    /// To about ten minutes.
    last_used_on,
});

view!(admin::CreateTokenReply, |it| extends it.token.clone().unwrap_or_default(), {
    /// The text to send as `Bearer`. Secret.
    token = it.secret.clone(),
});

view!(admin::RevokeTokenReply, |it| {
    /// Set if the last API token that can administer the whole cluster expires soon.
    warning: OrNull,
    /// The names of the revoked tokens.
    revoked,
});

impl From<Tokens> for admin::ListTokensReply {
    fn from(Tokens { page, warning }: Tokens) -> Self {
        Self { tokens: page.rows, next: page.next, warning }
    }
}

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::tokens_server::{Tokens, TokensServer} {
        create(CreateTokenRequest) -> CreateTokenReply;
        list(ListTokensRequest) -> ListTokensReply;
        revoke(RevokeTokenRequest) -> RevokeTokenReply;
        describe_own(DescribeOwnTokenRequest) -> ApiToken;
    });
    routes! { catalog, admin:
        /// Describes the API token of this request. Needs no majority.
        GET ROOT "/token", describeOwnToken: describe_own(DescribeOwnTokenRequest {});
        /// Lists the API tokens by name, without their secrets.
        GET ROOT "/tokens", listTokens: list(ListTokensRequest {}).map(|tokens| tokens.page);
        /// Creates an API token. Only the answer has its secret.
        POST ROOT "/tokens", createToken: create(CreateTokenRequest {
            name: required(body("name", Kind::Text, "What it is for, 1 to 128 bytes.")),
            role: body("role", Kind::Word(&["admin", "user", "viewer"]),
                "What it may do with what it covers; `admin` if it is not given."),
            account: body("account", Kind::Text,
                "The ID of the only account that it covers. If it is not given: all that yours covers."),
            namespace: body("namespace", Kind::Text, "The name or ID of the only namespace that it covers."),
            broker: body("broker", Kind::Text, "The name or ID of the only broker that it covers. Needs `namespace`."),
            expiration: body("expiration", Kind::Seconds,
                "How long it is valid, seconds; -1 or null: it does not expire. At most as long as your API token, which is \
                 also the default."),
        });
        /// Revokes an API token. After the answer, no node accepts it.
        DELETE ROOT "/tokens/{token}", revokeToken: revoke(RevokeTokenRequest {
            token: path("token", ID, "The ID of an API token."),
            cascade: query("cascade", Kind::Flag, "Also revokes the tokens that it created, directly or through others."),
        });
    }
}
