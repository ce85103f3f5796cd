//! What `diff` and `apply` check, record and show before they change anything.

use super::{cli, command, failure, of_demo_broker, write};
use crate::harness::{free_address, json_of, run, start};

#[tokio::test]
#[ignore = "cluster: a further cluster for definitions"]
async fn wrong_secrets_in_a_diff_are_recorded_and_limited() {
    let cluster = start(1).await;
    let push = format!("push: [{{name: p, filter: p, url: 'http://{}', headers: {{file: headers}}}}]", free_address());
    write(&cluster, "f.yaml", &of_demo_broker(&[&push]));
    write(&cluster, "headers", "X-Key: s3cret");
    cli(&cluster, "apply f.yaml").await;
    let token = json_of(&cluster, "token create team --role user --namespace demo").await;
    let diff = format!("diff f.yaml --api-token {}", token["token"].as_str().expect("is shown"));
    for _ in 0..12 {
        cli(&cluster, &diff).await;
    }
    assert!(!cli(&cluster, "audit --output json").await.contains("compare secrets"));

    write(&cluster, "headers", "X-Key: other-s3cret");
    let mut answered = 0;
    while run(&mut command(&cluster, &diff)).await.status.success() {
        answered += 1;
        assert!(answered < 20, "comparisons are limited");
    }
    write(&cluster, "headers", "X-Key: s3cret");
    assert!(failure(&cluster, &diff, 2).await.contains("too often"), "the right value gets the same refusal");
    let audit = cli(&cluster, "audit --output json").await;
    assert!(answered >= 10 && audit.contains("push p") && !audit.contains("s3cret"), "{answered}: {audit}");
    assert_eq!(audit.matches("compare secrets").count(), answered);

    cli(&cluster, "diff f.yaml").await;
    write(&cluster, "f.yaml", &of_demo_broker(&[&push.replace("file: headers", "keep: true")]));
    cli(&cluster, &diff).await;
}

#[tokio::test]
#[ignore = "cluster: a further cluster for definitions"]
async fn apply_checks_destinations_before_its_first_change_and_diff_does_not() {
    let cluster = start(1).await;
    let before = cli(&cluster, "export").await;
    let closed = free_address();
    for destination in [format!("'postgres://u@{closed}/d', table: t"), format!("'kafka://{closed}', topic: t")] {
        let push = format!("push: [{{name: p, filter: p, url: {destination}}}]");
        write(&cluster, "f.yaml", &of_demo_broker(&["users: [{name: u}]", &push]).replace("hello", "new"));
        cli(&cluster, "diff f.yaml").await;
        let errors = failure(&cluster, "apply f.yaml", 2).await;
        assert!(errors.contains("f.yaml:6: push demo/new/p: url: the check of the destination failed"), "{errors}");
        assert_eq!(cli(&cluster, "export").await, before);
    }
    assert_eq!(cli(&cluster, "audit --output json").await.matches("check push destination").count(), 2);
}

#[tokio::test]
#[ignore = "cluster: a further cluster for definitions"]
async fn a_plan_shows_removed_secrets_and_restrictions() {
    let cluster = start(1).await;
    let lines = ["access: {user_topics: {publish: [a]}}", "users: [{name: u, password: {file: password}}]"];
    write(&cluster, "password", "s3cret");
    write(&cluster, "f.yaml", &of_demo_broker(&lines));
    cli(&cluster, "apply f.yaml").await;
    write(&cluster, "f.yaml", &of_demo_broker(&["users: [{name: u}]"]));
    let plan = cli(&cluster, "diff f.yaml --prune").await;
    assert!(plan.contains("hash: (removed)") && plan.contains(r#"user_topics: {"publish":["a"]} -> null"#), "{plan}");
}
