//! Definitions cover the API.

use std::collections::BTreeSet;

use crate::resources::catalog;
use crate::resources::definitions::Model;

/// The routes that change something, but no setting of a tenant.
const NOT_DEFINED: [&str; 6] = [
    // Messages and connections.
    "removeFromBacklog purgeBacklog retryDeadLetters purgeQueue deleteRetained disconnectClient rebuildIngestView",
    // Credentials and keys that the cluster generates.
    "revokeCredentials unrevokeCredentials deleteCredentials rotateKeys removeKey regenerateHubKey createHubToken \
     createIngestKey deleteIngestKey",
    // A file identifies resources by name, and may cover only some tenants.
    "renameNamespace freeNamespaceName freeBrokerName deleteNamespace deleteAccount",
    // A move disconnects clients, so no file starts one.
    "moveBroker cancelBrokerMove",
    // The cluster.
    "removeMember drainMember undrainMember recoverShards updateCluster createJoinToken changeSealingKey rotateCa \
     discardIngest",
    // Its administrators.
    "createToken revokeToken createConsoleLink beginSignIn finishSignIn signOut setSsoProvider removeSsoProvider \
     grantGroupRole revokeGroupRole",
];

#[test]
fn every_route_that_changes_a_setting_belongs_to_a_kind() {
    let routes = catalog().routes;
    let changing = BTreeSet::from_iter(routes.iter().filter(|it| it.method != "GET").map(|it| it.id));
    let mut known = BTreeSet::from_iter(NOT_DEFINED.iter().flat_map(|it| it.split_whitespace()));
    for Model { spec, .. } in Model::all() {
        known.extend([spec.create, spec.update, spec.delete].into_iter().filter(|it| !it.is_empty()));
        known.extend(spec.other_routes);
    }
    let uncovered = Vec::from_iter(changing.symmetric_difference(&known));
    assert!(uncovered.is_empty(), "add these to resources/definitions/kinds, or to NOT_DEFINED: {uncovered:?}");
}

#[test]
fn specs_name_only_settings_that_exist() {
    for model in Model::all() {
        let spec = &model.spec;
        let defaults = spec.defaults.as_object().into_iter().flat_map(|all| all.keys()).map(String::as_str);
        for name in defaults.chain([spec.secrets, spec.sticky, spec.write_only].concat()) {
            assert!(model.field(name).is_some(), "a {} has no {name}", spec.kind);
        }
        // The error about a fixed setting shows its value.
        assert!(!spec.secrets.iter().any(|name| model.is_fixed(name)), "{}", spec.kind);
    }
}
