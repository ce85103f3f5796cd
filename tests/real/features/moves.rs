//! Clients and features while their broker moves. The tests themselves are in tests/clients/javascript/moves.js.

use super::hubs::run_script;
use crate::harness::{in_regions, with_few_shards_in};

#[tokio::test]
#[ignore = "long: moves a broker twice between five nodes"]
async fn features_follow_a_broker_into_a_home_and_back() {
    let cluster = with_few_shards_in(5, &["eu", "us"]).await;
    run_script(&cluster, "javascript/moves.js").await;
}

#[tokio::test]
#[ignore = "long: moves a broker and a hub twice between three regions"]
async fn features_and_hubs_follow_a_broker_to_other_shards_of_the_cluster() {
    let cluster = in_regions(3, "eu,us,ap").await;
    run_script(&cluster, "javascript/moves.js").await;
}
