//! The command line shows lists that are larger than gRPC's usual limit of 4 MiB.

use crate::dev::until;
use serde_json::Value;

use crate::harness::start;

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn a_list_of_more_than_4_mib_is_shown() {
    let cluster = start(1).await;
    let ingest = async |words: &str| {
        let words = format!("ingest {words} --broker hello --namespace demo --output json");
        cluster.cli(1, &words.split(' ').collect::<Vec<_>>()).await
    };
    let mut views = String::new();
    for n in 0..16 {
        let columns = "columns: [{name: a, expr: {meta: topic}, type: varchar}]";
        let view = format!("name: v{n}\ndefinition:\n  {columns}\n#{}", "x".repeat(16_000));
        std::fs::write(cluster.folder().join(format!("v{n}.yaml")), view).expect("is written");
        views += &format!(" --view v{n}.yaml");
    }
    until("ingests can be created", async || ingest("create first").await.is_ok()).await.expect("the level rises");
    let creations: Vec<String> = (0..17).map(|n| format!("create i{n:02}{views}")).collect();
    futures_util::future::try_join_all(creations.iter().map(|words| ingest(words))).await.expect("creates");
    let names = async |words: &str| {
        let listed: Vec<Value> = serde_json::from_str(&ingest(words).await.expect("lists")).expect("JSON");
        listed.iter().map(|it| it["name"].as_str().expect("a name").to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(names("list").await.len(), 18);
    assert_eq!(names("list --limit 2").await, ["first", "i00"]);
}
