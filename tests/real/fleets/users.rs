//! Users, credentials for many client IDs, and anonymous clients.

use rookery_broker::mqtt::codec::ReasonCode;

use super::*;
use crate::harness::{PROGRAM, ended, folder, next_message, refusal, split, three};

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn identities_choose_their_client_ids_and_keep_their_sessions_apart() {
    let cluster = three().await;
    broker(&cluster, "access", "--publish in/# --subscribe in/${username}/# --deny in/+/secret").await;
    admin(&cluster, "user create ann --password a.b.c").await;
    admin(&cluster, &format!("user import {}", write(&cluster, "users.csv", "Staff\nuser;password\nbob;pw\n+;pw\n")))
        .await;
    for (who, why) in [("x ann wrong", "wrong password"), ("y eve pw", "no user of this name"), ("z", "no user name")] {
        assert_eq!(refusal(log_in(&cluster, 2, who).await), ReasonCode::NOT_AUTHORIZED);
        assert!(refusals_of(&cluster, &who[..1]).await.contains(why), "{who}");
    }
    assert!(!may_subscribe(&mut log_in(&cluster, 3, "p + pw").await.expect("is a user"), "in/ann/#").await);
    sessions_have_owners(&cluster).await;
    credentials_admit_many(&cluster).await;

    let mut ann = log_in(&cluster, 2, " ann a.b.c").await.expect("gets a client ID");
    let mut bob = log_in(&cluster, 3, " bob pw").await.expect("gets another");
    admin(&cluster, "user update ann --password new").await;
    assert_eq!(refusal(log_in(&cluster, 2, " ann a.b.c").await), ReasonCode::NOT_AUTHORIZED);
    assert_eq!(ended(&mut ann).await, ReasonCode::NOT_AUTHORIZED);
    assert!(may_subscribe(&mut bob, "in/bob").await);
    admin(&cluster, "user delete bob").await;
    assert_eq!(ended(&mut bob).await, ReasonCode::NOT_AUTHORIZED);
}

async fn sessions_have_owners(cluster: &Cluster) {
    let session = async |node, who| Client::connect(&keeping(options(cluster, node, who))).await;
    let (mut first, _) = session(1, "tab-1 ann a.b.c").await.expect("is a user");
    let mut second = log_in(cluster, 2, "tab-2 ann a.b.c").await.expect("is the same user");
    assert_eq!(refusal(log_in(cluster, 3, "tab-2 bob pw").await), ReasonCode::CLIENT_ID_INVALID);
    assert!(may_subscribe(&mut first, "in/ann/#").await && may_subscribe(&mut second, "in/ann/#").await);
    assert!(!may_subscribe(&mut first, "in/bob/#").await);
    first.disconnect().await.expect("leaves");

    let (id, token) = &crate::harness::credentials(cluster)[0];
    let (mut sender, _) = cluster.connect(3, id, token).await.expect("a token still works");
    for (topic, qos) in
        [("in/ann/secret", QoS::AtMostOnce), ("in/ann/secret", QoS::AtLeastOnce), ("in/ann/1", QoS::AtLeastOnce)]
    {
        sender.publish(topic, "x", qos, false).await.expect("is taken");
    }
    assert_eq!(refusal(session(2, "tab-1 bob pw").await), ReasonCode::CLIENT_ID_INVALID);
    let (mut first, _) = session(3, "tab-1 ann a.b.c").await.expect("resumes");
    assert_eq!([next_message(&mut first).await.0, next_message(&mut second).await.0], ["in/ann/1"; 2]);
    assert!(refusals_of(cluster, "tab-1").await.contains("other_owner"));

    broker(cluster, "access", "--share-sessions").await;
    assert!(session(2, "tab-1 bob pw").await.expect("may take over").1.session_present);
    broker(cluster, "access", "--share-sessions=false").await;
}

async fn credentials_admit_many(cluster: &Cluster) {
    for kind in ["TOKEN", "PASSWORD"] {
        let order = format!(
            "--type {kind} --client-id {kind} --client-id-prefix {kind}- --subscribe ${{username}}/${{clientid}}"
        );
        let secret = broker(cluster, "issue", &order).await[kind].take();
        let as_id =
            async |id: &str| log_in(cluster, 2, &format!("{id} ann {}", secret.as_str().expect("a text"))).await;
        let (mut one, other) =
            (as_id(&format!("{kind}-1")).await.expect("has the prefix"), as_id("").await.expect("gets an ID"));
        assert!(other.client_id().starts_with(kind) && may_subscribe(&mut one, &format!("{kind}/{kind}-1")).await);
        assert!(!may_subscribe(&mut one, &format!("ann/{kind}-1")).await, "the user name proves nothing");
        for id in ["other", &format!("{kind}-/#")] {
            assert_eq!(refusal(as_id(id).await), ReasonCode::CLIENT_ID_INVALID);
        }
        broker(cluster, "revoke", kind).await;
        assert_eq!(ended(&mut one).await, ReasonCode::NOT_AUTHORIZED);
    }
}

#[tokio::test]
#[ignore = "interop: needs mosquitto"]
async fn dev_admits_anonymous_clients_until_the_owner_ends_that() {
    let mut cluster = Cluster::start_with(PROGRAM.as_ref(), &folder(), 1, &["--anonymous"]).await.expect("starts");
    let mut reader = log_in(&cluster, 1, "reader").await.expect("needs no credential");
    assert!(may_subscribe(&mut reader, "a").await);
    shell(&cluster, &format!("mosquitto_pub -p {} -t a -m b", split(&cluster.info().node(1).mqtt).1)).await;
    assert_eq!(next_message(&mut reader).await, ("a".into(), "b".into()));
    assert_eq!(refusal(log_in(&cluster, 1, "x guest guest").await), ReasonCode::BAD_CREDENTIALS);

    broker(&cluster, "anonymous", "--subscribe news --any-name").await;
    assert_eq!(ended(&mut reader).await, ReasonCode::NOT_AUTHORIZED);
    let mut guest = log_in(&cluster, 1, "x guest guest").await.expect("is anonymous too");
    assert!(may_subscribe(&mut guest, "news").await && !may_subscribe(&mut guest, "a").await);
    broker(&cluster, "anonymous", "--off").await;
    assert_eq!(ended(&mut guest).await, ReasonCode::NOT_AUTHORIZED);
    assert_eq!(refusal(log_in(&cluster, 1, "reader").await), ReasonCode::BAD_CREDENTIALS);
    cluster.stop().await.expect("stops");
    std::fs::remove_dir_all(cluster.folder()).expect("goes");
}
