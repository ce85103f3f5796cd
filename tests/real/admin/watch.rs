//! `rookery watch`.

use serde_json::Value;

use super::{add_context, fails, said, started};
use crate::harness::three;

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn a_watch_goes_on_at_another_node_without_a_gap_and_shows_only_what_its_token_covers() {
    let mut cluster = three().await;
    add_context(&cluster).await;
    said(&cluster, "broker create old").await;
    let token = said(&cluster, "token create eye --role viewer --namespace demo").await;
    let all = started(&cluster, "watch --count 5 --output json", "watching after").await;
    let tenant = started(&cluster, &format!("watch --count 1 --api-token {token}"), "watching after").await;
    said(&cluster, "namespace create shop").await;
    cluster.kill(1).await.expect("dies");
    said(&cluster, "token create other --namespace demo").await;
    said(&cluster, "broker create orders --namespace shop").await;
    // This waits until the lease of the dead node has ended.
    said(&cluster, "broker delete old --namespace demo").await;

    let printed = all.rest().await;
    let changes: Vec<Value> = printed.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    let first = changes[0]["revision"].as_u64().expect("a number");
    assert!(changes.iter().zip(first..).all(|(it, expected)| it["revision"] == expected), "{printed}");
    let mut events =
        Vec::from_iter(changes.iter().map(|it| format!("{} {}", it["kind"], it["event"]).replace('"', "")));
    events.sort();
    assert_eq!(events, ["broker created", "broker deleted", "namespace created", "node down", "token created"]);
    assert!(tenant.rest().await.ends_with("deleted  demo/old\n"));

    cluster.restart(1).await.expect("comes up again");
    assert_eq!(said(&cluster, &format!("watch --count 5 --output json --after {}", first - 1)).await, printed);
    fails(&cluster, "watch --after 1", 1, "not among the last 10000").await;
    let mut revoked = started(&cluster, &format!("watch --api-token {token}"), "watching after").await;
    said(&cluster, "token revoke eye").await;
    revoked.line("check --api-token-file").await;
}
