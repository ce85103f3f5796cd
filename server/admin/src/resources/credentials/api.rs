//! Credentials in REST and JSON. Their gRPC methods belong to the service of brokers.

use rookery_base::limits::MAX_CREDENTIALS_PER_CALL;
use rookery_proto::admin;
use serde_json::{Map, Value, json};

use super::actions::stored::{MAX_STORED_PER_PAGE, delete_credentials, list_credentials};
use super::actions::{issue, jtis, revoke, show_revocations, unrevoke};
use crate::api::rest::fields::{BROKER, Field, Kind, NAMESPACE, query, required};
use crate::api::rest::{BROKER_PATH, routes};
use crate::api::search::REVERSE;
use crate::api::view::{Json, OrNull, Time, View, view};
use crate::api::{ApiResult, Catalog};

impl View for admin::IssueReply {
    fn json(&self) -> Json {
        Json::Object(self.credentials.iter().map(|one| (one.client_id.clone(), one.token.json())).collect())
    }

    fn schema(_: &mut Map<String, Value>) -> Value {
        json!({
            "type": "object",
            "description": "The token or password of each client, by client ID. Clients send it as password. Secret.",
            "additionalProperties": {"type": "string"},
        })
    }
}

view!(admin::Credential, |it| { client_id, jti, expires_on, token });

view!(admin::Revocation as "Revocation", |it| {
    /// The ID of the credential or, with a client ID, of the revocation.
    jti,
    /// Set if all credentials of this client were revoked.
    client_id: OrNull,
    revoked_on: Time,
});

view!(admin::RevokeReply, |it| {
    /// Those that were taken for client IDs: all credentials that these clients got are revoked.
    client_ids,
    /// Those that only an earlier release can have issued.
    older_ids,
    /// Which clients the revocation does not reach. Null unless client IDs of a hub were named.
    notice: OrNull,
});

view!(admin::UnrevokeReply, |it| {
    /// Those that were not revoked.
    not_revoked,
});

view!(admin::StoredCredential as "StoredCredential", |it| {
    client_id,
    /// The ID of the credential.
    jti,
    /// `PASSWORD`.
    r#type,
    issued_on: Time,
    /// Null: it does not expire.
    expires_on,
    /// 30 days after it was revoked, it is deleted.
    revoked,
});

view!(admin::ListCredentialsReply, |it| {
    credentials,
    /// `after` for the next part; empty after the last one.
    next,
    /// How many stored credentials the broker has.
    total,
});

view!(admin::DeleteCredentialsReply, |it| {
    /// Those that the cluster does not store.
    not_found,
});

const JTI: Field = required(query(
    "jti",
    Kind::Texts,
    "A credential: its ID, the token itself, or a client ID, which means all credentials that this client got until now; may be repeated.",
));

/// Checks [`JTI`] with an error that names it.
fn checked(named: Vec<String>) -> ApiResult<Vec<String>> {
    jtis(named).map_err(|error| error.in_field(JTI.name))
}

pub fn register(catalog: &mut Catalog) {
    routes! { catalog, admin:
        /// Issues credentials for clients. Tokens are stored nowhere, and of passwords only hashes. With the header
        /// `Idempotency-Key`, the same request gets the same passwords again.
        GET BROKER_PATH "/credentials", issueCredentials: issue(IssueRequest {
            namespace: NAMESPACE, broker: BROKER,
            number: query("number", Kind::Number { min: 1, max: MAX_CREDENTIALS_PER_CALL as u64 },
                "How many, with generated client IDs."),
            r#type: query("type", Kind::Word(&["TOKEN", "PASSWORD", "MTLS"]),
                "`TOKEN`. `PASSWORD`: a random password of 26 characters, for devices that cannot hold a token. `MTLS`: a \
                 certificate. If it is not given: a token, unless the broker wants none."),
            csr: query("csr", Kind::Text, "For a certificate: a signing request, PEM, whose key it is for. Without it, a key is made."),
            client_ids: query("clientid", Kind::Texts, "A client ID to issue a credential for; may be repeated."),
            any_client_id: query("any_client_id", Kind::Flag, "Each is valid for every client ID. `clientid` is then only its name."),
            client_id_prefix: query("client_id_prefix", Kind::Text, "The same for the client IDs that begin with this."),
            expiration: query("expiration", Kind::Seconds,
                "Lifetime in seconds. A shorter limit of the broker wins. -1: no limit, whatever the broker's is."),
            topic_acl: query("topicAcl", Kind::Filter,
                "The topic filter that they allow for publishing and subscribing; `#` if it is not given."),
            publish: query("publish", Kind::Filters,
                "A topic filter that they allow for publishing, instead of `topicAcl`; may be repeated."),
            subscribe: query("subscribe", Kind::Filters, "The same for subscribing."),
        });
        /// Lists the revoked credentials.
        GET BROKER_PATH "/revocations", listRevocations:
        show_revocations(ShowRevocationsRequest { namespace: NAMESPACE, broker: BROKER });
        /// Revokes credentials. After the answer, no node admits them, and connections that use them are being closed.
        POST BROKER_PATH "/revocations", revokeCredentials:
        revoke(RevokeRequest { namespace: NAMESPACE, broker: BROKER, jtis: JTI => checked });
        /// Withdraws revocations.
        DELETE BROKER_PATH "/revocations", unrevokeCredentials:
        unrevoke(UnrevokeRequest { namespace: NAMESPACE, broker: BROKER, jtis: JTI => checked });
        /// Lists the credentials that the cluster stores, in no particular order: these are passwords.
        GET BROKER_PATH "/credentials/stored", listCredentials: list_credentials(ListCredentialsRequest {
            namespace: NAMESPACE, broker: BROKER,
            client_id: query("clientid", Kind::Text, "Only the credentials of this client."),
            search: query("search", Kind::Text, "Only credentials whose client ID contains this in any letter case, or that have this ID."),
            state: query("state", Kind::Word(&["valid", "expired", "revoked"]), "Only credentials in this state."),
            sort: query("sort", Kind::Word(&["client_id", "issued", "expires"]), "What to sort by, in ascending order."),
            reverse: REVERSE,
            after: query("after", Kind::Text, "The `next` of the previous response, for the following part of the list."),
            most: query("per_page", Kind::Number { min: 1, max: MAX_STORED_PER_PAGE as u64 }, "How long a part is."),
        });
        /// Deletes stored credentials for good. After the answer, no node admits them, and connections that use them are
        /// being closed.
        DELETE BROKER_PATH "/credentials/stored", deleteCredentials:
        delete_credentials(DeleteCredentialsRequest { namespace: NAMESPACE, broker: BROKER, credentials: JTI => checked });
    }
}
