//! Wrong passwords, and the cost of hashes.

use futures_util::future::join_all;
use rookery_broker::mqtt::codec::ReasonCode;

use super::*;
use crate::dev::until;
use crate::harness::{refusal, start};

/// Of the password `sésame`.
const MD5: &str = "$md5-prefix$cGVwcGVy$Zqv+r1mK3B92zgZSvESAKg==";

#[tokio::test]
#[ignore = "cluster: starts a real node"]
async fn guesses_are_slowed_and_the_device_at_the_same_address_still_logs_in() {
    let cluster = start(1).await;
    admin(&cluster, "user create slow --password sésame").await;
    admin(&cluster, &format!("user create quick --hash {MD5}")).await;
    let attack = async |user: &str| {
        let device = async || log_in(&cluster, 1, &format!("{user}-device {user} sésame")).await;
        let guess = async |n: usize| refusal(log_in(&cluster, 1, &format!("guesser-{n} {user} guess-{n}")).await);
        device().await.expect("it is known from now on");
        join_all((0..11).map(&guess)).await;
        let (guesses, admitted) = tokio::join!(join_all((100..200).map(&guess)), device());
        let unchecked = guesses.iter().filter(|code| **code == ReasonCode::SERVER_BUSY).count();
        assert!(unchecked > 50, "{guesses:?}");
        log_in(&cluster, 1, &format!("{user}-new {user} sésame")).await.expect("has the next turn");
        admitted.expect("is not locked out");
    };
    tokio::join!(attack("slow"), attack("quick"));
}

#[tokio::test]
#[ignore = "cluster: starts a real node"]
async fn new_and_upgraded_hashes_have_the_rounds_of_their_broker() {
    let cluster = start(1).await;
    let rounds = async |user: &str| admin(&cluster, &format!("user describe {user}")).await["rounds"].as_u64();
    broker(&cluster, "access", "--password-rounds 12000").await;
    admin(&cluster, "user create new --password pw").await;
    admin(&cluster, &format!("user import {}", write(&cluster, "users.csv", "user,password\nimported,pw\n"))).await;
    assert_eq!([rounds("new").await, rounds("imported").await], [Some(12_000); 2]);

    for user in ["ann", "bob"] {
        admin(&cluster, &format!("user create {user} --hash {MD5}")).await;
    }
    log_in(&cluster, 1, "b bob sésame").await.expect("is a user");
    broker(&cluster, "access", "--upgrade-hashes").await;
    refusal(log_in(&cluster, 1, "b bob wrong").await);
    let mut ann = log_in(&cluster, 1, "a ann sésame").await.expect("is a user");
    until("the hash is upgraded", async || rounds("ann").await == Some(12_000)).await.expect("in time");
    assert_eq!(rounds("bob").await, None, "it takes both the setting and the right password");
    // This makes the node check its connections again.
    admin(&cluster, "user delete bob").await;
    assert!(may_subscribe(&mut ann, "a").await);
    log_in(&cluster, 1, "a ann sésame").await.expect("has the same password");
}
