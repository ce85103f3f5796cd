//! The settings of single sign-on in gRPC, REST and JSON.

use rookery_proto::admin;

use super::actions::{SESSION_S, describe, grant, remove_provider, revoke, set_provider};
use crate::api::Catalog;
use crate::api::grpc::grpc;
use crate::api::rest::fields::{Kind, body, query, required};
use crate::api::rest::{ROOT, routes};
use crate::api::view::{OrNull, view};

const GROUP: &str = "The group, as the provider writes it.";
const SCOPE: &str = "`*` for the cluster, `account:ID`, `NAMESPACE` or `NAMESPACE/BROKER`.";

view!(admin::GroupRole as "GroupRole", |it| {
    group,
    /// `admin`, `user` or `viewer`.
    role,
    /// `*` for the cluster, `account:ID`, `NAMESPACE` or `NAMESPACE/BROKER`.
    scope,
});

view!(admin::SsoSettings as "SsoSettings", |it| {
    /// Null: single sign-on is off.
    issuer: OrNull,
    client_id,
    has_client_secret,
    /// The OAuth scopes that a sign-in requests.
    oauth_scopes,
    /// The claim that lists a person's groups.
    groups_claim,
    /// The lifetime of a session, seconds.
    session_s,
    roles,
});

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::sso_server::{Sso, SsoServer} {
        describe(DescribeSsoRequest) -> SsoSettings;
        set_provider(SetSsoProviderRequest) -> SsoSettings;
        remove_provider(RemoveSsoProviderRequest) -> SsoSettings;
        grant(GroupRoleRequest) -> SsoSettings;
        revoke(GroupRoleRequest) -> SsoSettings;
    });
    routes! { catalog, admin:
        /// Shows the OpenID Connect provider, and the roles of groups.
        GET ROOT "/sso", describeSso: describe(DescribeSsoRequest {});
        /// Sets the provider. Another issuer, client ID or groups claim ends all sessions.
        PUT ROOT "/sso/provider", setSsoProvider: set_provider(SetSsoProviderRequest {
            issuer: required(body("issuer", Kind::Text,
                "The URL below which the provider has `/.well-known/openid-configuration`.")),
            client_id: required(body("client_id", Kind::Text, "The ID under which the provider knows this cluster.")),
            client_secret: body("client_secret", Kind::Text, "A public client has none."),
            oauth_scopes: body("oauth_scopes", Kind::Texts,
                "What to request besides `openid`. By default, those of `email`, `profile` and `groups` that the provider lists."),
            groups_claim: body("groups_claim", Kind::Text, "The claim that lists a person's groups; `groups` by default."),
            session_s: body("session_s", Kind::Number { min: *SESSION_S.start(), max: *SESSION_S.end() },
                "The lifetime of a session, seconds; 8 hours by default."),
        });
        /// Turns single sign-on off, and ends its sessions. The roles of groups stay.
        DELETE ROOT "/sso/provider", removeSsoProvider: remove_provider(RemoveSsoProviderRequest {});
        /// Gives a group a role. It replaces the group's role for the same scope.
        POST ROOT "/sso/roles", grantGroupRole: grant(GroupRoleRequest {
            group: required(body("group", Kind::Text, GROUP)),
            role: required(body("role", Kind::Word(&["admin", "user", "viewer"]), "What its members may do.")),
            scope: required(body("scope", Kind::Text, SCOPE)),
        });
        /// Takes a group's role for one scope away, and ends the sessions that have it.
        DELETE ROOT "/sso/roles", revokeGroupRole: revoke(GroupRoleRequest {
            group: required(query("group", Kind::Text, GROUP)),
            scope: required(query("scope", Kind::Text, SCOPE)),
        });
    }
}
