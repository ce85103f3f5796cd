//! The REST API answers whatever fits its OpenAPI document, and whatever does not, as the document says.

use tokio::process::Command;

use crate::admin::rest::{api_token, base};
use crate::harness::{folder, start, tool};

/// Requests for each operation and kind of test.
const REQUESTS: &str = "50";

/// Some operations refuse what no schema can describe: names in use, limits that do not exist, client IDs that are longer
/// than the broker allows, positions in a list that no answer had, what can be no credential, names of API tokens that do
/// not fit into a table, definitions of views, and a second request for a secret with the same `Idempotency-Key`.
const SETTINGS: &str = r#"
[parameters]
account = "ACCOUNT"
"header.If-Match" = "*"

[[operations]]
include-operation-id = ["createAccount", "createNamespace", "createBroker", "updateBroker", "issueCredentials", "revokeCredentials", "unrevokeCredentials", "listCredentials", "deleteCredentials", "listClients", "listAllClients", "traceMessages", "renameNamespace", "updateNamespace", "freeNamespaceName", "freeBrokerName", "createToken", "rotateKeys", "removeKey", "createHub", "createHubToken", "updateAccount", "setIngestView", "createIngestKey", "createJoinToken", "updateCluster", "listBacklog", "getBacklogMessage", "removeFromBacklog", "purgeBacklog", "retryDeadLetters", "createQueue", "updateQueue"]
checks.positive_data_acceptance.enabled = false

# They would revoke the API token of these requests, and remove or drain the node.
[[operations]]
include-operation-id = ["revokeToken", "removeMember", "drainMember"]
enabled = false

# Streams that never end, bodies and answers of any kind, and requests to whatever host or folder a made-up URL names.
[[operations]]
include-operation-id = ["publishMessage", "publishMessages", "subscribe", "requestAnswer", "setLogin", "createPushSubscription", "updatePushSubscription", "createLink", "updateLink", "setHubHandler", "createIngest", "updateIngest"]
enabled = false
"#;

#[tokio::test]
#[ignore = "long: needs schemathesis, and takes minutes"]
async fn every_answer_is_as_the_document_says() {
    let cluster = start(1).await;
    let folder = folder();
    std::fs::create_dir_all(&folder).expect("a new folder");
    let settings = SETTINGS.replace("ACCOUNT", &cluster.info().account);
    std::fs::write(folder.join("schemathesis.toml"), settings).expect("a new file");
    let mut command = Command::new(tool("schemathesis/bin/schemathesis"));
    command
        .args(["run", &format!("{}/openapi.json", base(&cluster, 1))])
        .args(["--header", &format!("Authorization: Bearer {}", api_token(&cluster))])
        .args(["--max-examples", REQUESTS, "--seed", "1", "--no-color"])
        .current_dir(&folder)
        .kill_on_drop(true);
    let ended = command.output().await.expect("scripts/test --all installs it");
    let said = String::from_utf8_lossy(&ended.stdout);
    assert!(ended.status.success(), "{said}");
}
