//! Keys in gRPC, REST and JSON.

use rookery_proto::admin;

use super::actions::ca::{describe_ca, rotate_ca};
use super::actions::sealing::change_sealing_key;
use super::actions::{public_keys, remove, rotate};
use crate::api::Catalog;
use crate::api::grpc::grpc;
use crate::api::rest::fields::{BROKER, Kind, NAMESPACE, body, query, required};
use crate::api::rest::{BROKER_PATH, ROOT, routes};
use crate::api::view::{Time, view};

// Other programs ignore the members of a JSON Web Key that they do not know (RFC 7517 §4).
view!(admin::Jwk as "Key", |it| {
    r#use, kty, kid, crv, alg, x,
    /// `next`, `active` (it signs) or `retired`.
    state,
    created_on: Time,
    /// Until when a retired key verifies; null: until it is removed.
    verifies_until,
});

view!(admin::PublicKeysReply, |it| { keys });

view!(admin::ChangeSealingKeyReply, |it| {
    /// The key that encrypts all stored secrets now.
    key_id,
    /// How many of them another key encrypted before.
    changed,
});

view!(admin::ClusterCa as "ClusterCa", |it| {
    /// `none`, `started` or `switched`.
    rotation,
    /// SHA-256 of the certificate of the CA that signs.
    fingerprint,
    expires_on: Time,
    /// The certificates that clients should trust, PEM. There are two during a rotation.
    bundle,
    /// The nodes that have not stored the last step.
    pending_nodes,
});

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::keys_server::{Keys, KeysServer} {
        rotate(RotateKeysRequest) -> PublicKeysReply;
        remove(RemoveKeyRequest) -> PublicKeysReply;
        change_sealing_key(ChangeSealingKeyRequest) -> ChangeSealingKeyReply;
        describe_ca(DescribeCaRequest) -> ClusterCa;
        rotate_ca(RotateCaRequest) -> ClusterCa;
    });
    routes! { catalog, admin:
        /// Returns the keys that verify the broker's credentials, as a JSON Web Key Set.
        GET BROKER_PATH "/publickeys", listPublicKeys: public_keys(PublicKeysRequest { namespace: NAMESPACE, broker: BROKER });
        /// Signs new credentials with the next key. The old key still verifies for a while.
        POST BROKER_PATH "/publickeys", rotateKeys: rotate(RotateKeysRequest {
            namespace: NAMESPACE, broker: BROKER,
            overlap: body("overlap", Kind::Seconds,
                "How long the old key still verifies, seconds; -1 or null: until it is removed. If it is not given: as long as \
                 credentials of the broker are valid."),
            now: body("now", Kind::Flag,
                "In an emergency: replaces all keys at once. All tokens issued so far end, and connections that use them too."),
        });
        /// Removes a retired key. Its credentials and their connections end.
        DELETE BROKER_PATH "/publickeys", removeKey: remove(RemoveKeyRequest {
            namespace: NAMESPACE, broker: BROKER, kid: required(query("kid", Kind::Text, "The ID of the key.")),
        });
        /// Encrypts all stored secrets with the newest key in the setting `cluster.sealing_key`, which every node must have.
        POST ROOT "/cluster/sealing_key", changeSealingKey: change_sealing_key(ChangeSealingKeyRequest {});
        /// Returns the cluster's CA, and the state of its rotation.
        GET ROOT "/cluster/ca", describeCa: describe_ca(DescribeCaRequest {});
        /// Takes one step in the rotation of the cluster's CA. A step that would lock a node out is refused.
        POST ROOT "/cluster/ca", rotateCa: rotate_ca(RotateCaRequest {
            step: required(body("step", Kind::Word(&["start", "switch", "finish", "revert", "cancel"]),
                "`start` trusts a new CA, `switch` signs with it, and `finish` drops the old one. `revert` undoes `switch`, \
                 and `cancel` undoes `start`.")),
        });
    }
}
