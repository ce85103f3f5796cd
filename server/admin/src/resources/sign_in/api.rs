//! Signing in and out in gRPC, REST and JSON.

use rookery_proto::admin;

use super::actions::{begin, finish, options, sign_out};
use crate::api::Catalog;
use crate::api::grpc::grpc;
use crate::api::rest::fields::{Field, Kind, body, required};
use crate::api::rest::{ROOT, routes};
use crate::api::view::{OrNull, view};

const REDIRECT_URI: Field =
    body("redirect_uri", Kind::Text, "Where the provider sends the browser afterwards. It must be registered there.");

view!(admin::SignInOptions, |it| {
    /// Null: single sign-on is off.
    issuer: OrNull,
});

view!(admin::BeginSignInReply, |it| {
    /// Where to send the browser.
    url,
    /// Accept only a redirect that has this `state`.
    state,
    /// Needed to finish the sign-in. Secret.
    verifier,
});

view!(admin::FinishSignInReply, |it| extends it.token.clone().unwrap_or_default(), {
    /// The text to send as `Bearer`. Secret.
    token = it.secret.clone(),
    /// The person's highest role for each scope. The session has the first.
    roles,
});

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::sign_in_server::{SignIn, SignInServer} {
        options(SignInOptionsRequest) -> SignInOptions;
        begin(BeginSignInRequest) -> BeginSignInReply;
        finish(FinishSignInRequest) -> FinishSignInReply;
        sign_out(SignOutRequest) -> SignOutReply {};
    });
    routes! { catalog, admin:
        /// Says whether single sign-on is on.
        GET ROOT "/sign_in", signInOptions [public]: options(SignInOptionsRequest {});
        /// Begins a sign-in with the authorization code flow.
        POST ROOT "/sign_in", beginSignIn [public]: begin(BeginSignInRequest { redirect_uri: required(REDIRECT_URI) });
        /// Exchanges an authorization code or an ID token for a session, at any node.
        POST ROOT "/session", finishSignIn [public]: finish(FinishSignInRequest {
            code: body("code", Kind::Text, "The `code` of the redirect."),
            verifier: body("verifier", Kind::Text, "From the beginning of the sign-in."),
            redirect_uri: REDIRECT_URI,
            id_token: body("id_token", Kind::Text, "Instead of these three: an ID token for the cluster's client ID."),
            scope: body("scope", Kind::Text, "Which of the person's roles the session has. By default, the widest."),
        });
        /// Ends the session of this request.
        DELETE ROOT "/session", signOut: sign_out(SignOutRequest {});
    }
}
