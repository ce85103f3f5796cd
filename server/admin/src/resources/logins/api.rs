//! Logins in gRPC, REST and JSON.

use rookery_proto::admin;

use super::actions::{describe, remove, set};
use crate::api::Catalog;
use crate::api::grpc::grpc;
use crate::api::headers::HEADERS_DOC;
use crate::api::rest::fields::{BROKER, Kind, NAMESPACE, body};
use crate::api::rest::{BROKER_PATH, routes};
use crate::api::view::view;

view!(admin::Login as "Login", |it| {
    /// The login server; empty: none.
    url,
    /// The names of its own headers.
    headers,
    /// Where the keys for tokens come from; empty: they were uploaded, or there are none.
    keys_url,
    /// The algorithm and the ID of each key.
    keys,
    issuer, other_issuers, audience, client_id_claim, topics_claim, publish, subscribe, any_client_id,
});

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::logins_server::{Logins, LoginsServer} {
        describe(DescribeLoginRequest) -> Login;
        set(SetLoginRequest) -> Login;
        remove(RemoveLoginRequest) -> Login;
    });
    routes! { catalog, admin:
        /// Says where the clients of a broker can log in besides the cluster.
        GET BROKER_PATH "/login", describeLogin: describe(DescribeLoginRequest { namespace: NAMESPACE, broker: BROKER });
        /// Lets clients of a broker log in with tokens of another issuer, or with what a login server accepts. Replaces what
        /// was set before.
        PUT BROKER_PATH "/login", setLogin: set(SetLoginRequest {
            namespace: NAMESPACE, broker: BROKER,
            url: body("url", Kind::Text, "The authentication server to call at each CONNECT. Give this, `keys_url` or `keys`."),
            headers: body("headers", Kind::Texts, HEADERS_DOC),
            keys_url: body("keys_url", Kind::Text, "Where the JSON Web Key Set is that verifies clients' tokens."),
            keys: body("keys", Kind::Text, "Such a key set itself, as a string."),
            issuer: body("issuer", Kind::Text, "The `iss` that tokens must have. With `keys_url`, this or `audience` is needed."),
            other_issuers: body("other_issuers", Kind::Texts, "Further values that `iss` may have."),
            audience: body("audience", Kind::Text, "What the `aud` of tokens must contain."),
            client_id_claim: body("client_id_claim", Kind::Text,
                "The claim that is the client ID; `sub` if it is not given. Empty: clients choose their client IDs."),
            any_client_id: body("any_client_id", Kind::Flag, "The login proves a name, and the client chooses its ID."),
            topics_claim: body("topics_claim", Kind::Text, "The claim with the topics; `topicAcl` if it is not given."),
            publish: body("publish", Kind::Texts,
                "Topic filters to publish to, if the token or the response has no topics. If neither this nor \
                 `subscribe` is given: all."),
            subscribe: body("subscribe", Kind::Texts, "The same for subscribing."),
        });
        /// Clients of a broker can log in nowhere else any more. Connections that did are being closed.
        DELETE BROKER_PATH "/login", removeLogin: remove(RemoveLoginRequest { namespace: NAMESPACE, broker: BROKER });
    }
}
