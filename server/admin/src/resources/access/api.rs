//! The rules for users, anonymous clients and certificates in gRPC, REST and JSON.

use rookery_edge::auth::PASSWORD_ROUNDS;
use rookery_proto::admin;
use serde_json::Value;

use super::actions::{add_crl, describe, remove_crl, update};
use crate::api::grpc::grpc;
use crate::api::rest::fields::{BROKER, Kind, NAMESPACE, body, query};
use crate::api::rest::{BROKER_PATH, routes};
use crate::api::view::{OrNull, Time, view};
use crate::api::{ApiResult, Catalog};

view!(admin::Topics, |it| { publish, subscribe, deny });

view!(admin::Crl as "Crl", |it| {
    /// The name of its issuer.
    issuer,
    /// Where it is fetched from; empty: it was uploaded.
    url,
    /// How many certificates it revokes.
    revoked,
    /// When it was issued.
    issued_on: Time,
    /// When its issuer means to replace it. It stays in force after that.
    next_update_on: OrNull,
    /// Whether an authority of the broker has signed it.
    verified,
});

view!(admin::BrokerAccess as "BrokerAccess", |it| {
    /// The topics of every user, after its own.
    user_topics,
    /// The topics of anonymous clients. Without them, there are no such clients.
    anonymous_topics,
    /// No client with a certificate may use other topics.
    certificate_topics,
    /// A client with an unknown user name or password is anonymous too.
    anonymous_any_name,
    /// The name in a certificate is a user name, and the client chooses its ID.
    certificates_as_users,
    /// Certificates of X.509 version 1 are admitted.
    certificates_version_1,
    /// A certificate counts if a PROXY header says that the proxy has verified it.
    certificates_from_proxy,
    /// One identity may take over and resume the sessions of another.
    share_sessions,
    /// `refuse` forbidden subscriptions and publishes, or `drop` their messages as mosquitto does.
    forbidden,
    /// Rounds of PBKDF2-SHA256 for new passwords of users.
    password_rounds,
    /// A weaker hash is replaced when its user logs in.
    upgrade_hashes,
    /// How many users the broker has.
    users,
    crls,
});

const ROUNDS: Kind = Kind::Number { min: *PASSWORD_ROUNDS.start() as u64, max: *PASSWORD_ROUNDS.end() as u64 };

pub const TOPICS: Kind = Kind::Object(&[
    body("publish", Kind::Filters, "What a client may publish to."),
    body("subscribe", Kind::Filters, "What it may receive."),
    body("deny", Kind::Filters, "Exceptions from both."),
]);

/// The message for a value of [`TOPICS`].
pub fn topics(value: Value) -> ApiResult<Option<admin::Topics>> {
    let filters = |name: &str| serde_json::from_value(value[name].clone()).unwrap_or_default();
    let [publish, subscribe, deny] = ["publish", "subscribe", "deny"].map(filters);
    Ok(value.is_object().then_some(admin::Topics { publish, subscribe, deny }))
}

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::access_server::{Access, AccessServer} {
        describe(DescribeAccessRequest) -> BrokerAccess;
        update(UpdateAccessRequest) -> BrokerAccess;
        add_crl(AddCrlRequest) -> BrokerAccess;
        remove_crl(RemoveCrlRequest) -> BrokerAccess;
    });
    routes! { catalog, admin:
        /// Shows a broker's rules for users, anonymous clients and certificates, and its revocation lists.
        GET BROKER_PATH "/access", describeAccess: describe(DescribeAccessRequest { namespace: NAMESPACE, broker: BROKER });
        /// Changes these rules. The connections that they concern are being closed.
        PATCH BROKER_PATH "/access", updateAccess: update(UpdateAccessRequest {
            namespace: NAMESPACE, broker: BROKER,
            user_topics: body("user_topics", TOPICS,
                "The topics of every user, after its own.") => topics,
            no_user_topics: body("no_user_topics", Kind::Flag, "Removes `user_topics`."),
            anonymous_topics: body("anonymous_topics", TOPICS,
                "The topics of anonymous clients. Without them, there are no such clients.") => topics,
            no_anonymous_topics: body("no_anonymous_topics", Kind::Flag, "Removes `anonymous_topics`."),
            certificate_topics: body("certificate_topics", TOPICS,
                "No client with a certificate may use other topics.") => topics,
            no_certificate_topics: body("no_certificate_topics", Kind::Flag, "Removes `certificate_topics`."),
            anonymous_any_name: body("anonymous_any_name", Kind::Flag,
                "A client with an unknown user name or password is anonymous too."),
            certificates_as_users: body("certificates_as_users", Kind::Flag,
                "The name in a certificate is a user name, and the client chooses its ID."),
            certificates_version_1: body("certificates_version_1", Kind::Flag,
                "Certificates of X.509 version 1 are accepted."),
            certificates_from_proxy: body("certificates_from_proxy", Kind::Flag,
                "A certificate counts if a PROXY header says that the proxy has verified it."),
            share_sessions: body("share_sessions", Kind::Flag,
                "One identity may take over and resume the sessions of another."),
            password_rounds: body("password_rounds", ROUNDS, "Rounds of PBKDF2-SHA256 for new passwords of users."),
            upgrade_hashes: body("upgrade_hashes", Kind::Flag, "A weaker hash is replaced when its user logs in."),
            forbidden: body("forbidden", Kind::Word(&["refuse", "drop"]),
                "`refuse` forbidden subscriptions and publishes, or `drop` their messages as mosquitto does."),
        });
        /// Adds certificate revocation lists. A list replaces its earlier edition.
        POST BROKER_PATH "/crls", addCrl: add_crl(AddCrlRequest {
            namespace: NAMESPACE, broker: BROKER,
            pem: body("pem", Kind::Text, "The lists, as PEM."),
            url: body("url", Kind::Text, "In place of that: where the cluster fetches them, now and every 5 minutes."),
        });
        /// Removes certificate revocation lists.
        DELETE BROKER_PATH "/crls", removeCrl: remove_crl(RemoveCrlRequest {
            namespace: NAMESPACE, broker: BROKER,
            url: query("url", Kind::Text, "Only the lists from this URL; without it, all lists."),
        });
    }
}
