//! Who sees usage, and who changes ceilings.

use rookery_base::ids::BrokerId;
use rookery_metadata::{Day, Role, Usage, UsageRow};

use super::*;
use crate::resources::{ceilings, usage};

/// The broker and day of each row, read in pages of one row.
async fn days(world: &World, token: &str, from: &str) -> Vec<String> {
    let (mut rows, mut after) = (Vec::new(), String::new());
    loop {
        let request = admin::UsageDaysRequest { from: from.into(), after, most: 1, ..<_>::default() };
        let page = world.call(token).run(usage::actions::days, request).await.unwrap();
        rows.extend(page.rows.iter().map(|row| format!("{} {}", row.broker, row.day)));
        after = page.next;
        if after.is_empty() {
            return rows;
        }
    }
}

#[tokio::test]
async fn a_tenant_sees_only_its_own_days() {
    let world = World::with_broker().await;
    let broker = world.metadata.view().find_broker("demo", "hello").unwrap().clone();
    let usage = Usage { sent_messages: 1, ..Usage::default() };
    let row = |(broker, day)| UsageRow { account: AccountId(1), broker, day: Day(day), usage };
    let rows = [(broker.id, 0), (broker.id, 31), (BrokerId(9), 1)].map(row).to_vec();
    world.metadata.propose(CommandBody::RecordUsage(rows)).await.unwrap().1.into_result().unwrap();

    let all = [" 1970-01-02", "hello 1970-01-01", "hello 1970-02-01"];
    assert_eq!(days(&world, &world.token, "").await, all);
    assert_eq!(days(&world, &world.token, "1970-02-01").await, all[2..]);
    for (account, namespace, expected) in [(1, None, &all[..]), (1, Some(broker.namespace), &all[1..]), (2, None, &[])]
    {
        let token = world.with_role(Role::Viewer, Scope::Account(AccountId(account)), namespace).await;
        assert_eq!(days(&world, &token, "").await, expected);
    }
    for (from, to) in [("1970-02-30", ""), ("", "yesterday"), ("1970-01-02", "1970-01-01")] {
        let request = admin::UsageDaysRequest { from: from.into(), to: to.into(), ..<_>::default() };
        assert!(world.call(&world.token).run(usage::actions::days, request).await.is_err(), "{from} {to}");
    }
}

#[tokio::test]
async fn a_tenant_sees_its_ceilings_and_cannot_change_them() {
    let world = World::with_broker().await;
    let set = async |token: &str, value: &str| {
        let ceilings = [("sessions".to_owned(), value.to_owned())].into();
        let request = admin::UpdateCeilingsRequest { account: AccountId(1).to_string(), ceilings, ..<_>::default() };
        world.call(token).run(ceilings::actions::update, request).await
    };
    let list = async |token: &str| {
        let request = admin::ListCeilingsRequest { namespace: "demo".into(), ..<_>::default() };
        world.call(token).run(ceilings::actions::list, request).await
    };
    let tenant = world.with_role(Role::Admin, Scope::Account(AccountId(1)), None).await;
    let stranger = world.with_role(Role::Admin, Scope::Account(AccountId(2)), None).await;
    set(&world.token, "1,000").await.unwrap();
    assert!(set(&tenant, "none").await.is_err());
    assert!(list(&stranger).await.is_err());
    let ceiling = admin::Ceiling { name: "sessions".into(), value: 1000, scope: "account".into() };
    assert_eq!(list(&tenant).await.unwrap().ceilings, [ceiling]);
    assert_eq!(set(&world.token, "None").await.unwrap().ceilings, []);
}
