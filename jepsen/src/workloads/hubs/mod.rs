//! P15: the clients of a hub move between nodes, while callers of its REST API send to them, change them and close them.

mod callers;
mod clients;
mod service;
mod socket;

use std::rc::Rc;

use anyhow::{Context, Result};
use rookery_check::history::hubs::Protocol;
use rookery_proto::admin::{HubHandler, HubHandlerRequest, HubRequest};

use self::clients::Habit;
use self::service::{HUB, Service};
use super::Stage;
use crate::hosts::Host;
use crate::machine::links::CLIENTS;
use crate::servers::Servers;

/// How many clients there are of each kind, beside the idle ones.
const CLIENT_COUNTS: [(Habit, Protocol, usize); 10] = [
    (Habit::Stays, Protocol::Reliable, 5),
    (Habit::Stays, Protocol::Mqtt5, 5),
    (Habit::Moves, Protocol::Reliable, 6),
    (Habit::Moves, Protocol::Mqtt5, 3),
    (Habit::Moves, Protocol::Mqtt311, 3),
    (Habit::Visits, Protocol::Reliable, 6),
    (Habit::Visits, Protocol::Mqtt5, 2),
    (Habit::Visits, Protocol::Mqtt311, 2),
    (Habit::Visits, Protocol::Plain, 2),
    (Habit::Stays, Protocol::Plain, 5),
];

pub async fn hubs(stage: &mut Stage) -> Result<()> {
    let cluster = stage.env.cluster.as_ref().context("hubs need the suite's own cluster")?;
    // Nodes give up on a handler that fails, so the faults of servers must not hit this one.
    let handler = Servers::start(cluster.network.address(CLIENTS).into(), &stage.env.history).await?;
    let service = Rc::new(Service::new(stage.env.clone(), &create(stage, handler.url() + "/hub").await?));
    let own = service.clone();
    stage.listen(async move |_| {
        let _handler = handler;
        tokio::join!(own.watch_nodes(), own.end_leftovers());
    });
    let kinds = CLIENT_COUNTS.into_iter().chain([(Habit::Idles, Protocol::Reliable, stage.env.sessions)]);
    let all = kinds.flat_map(|(habit, protocol, count)| std::iter::repeat_n((habit, protocol), count));
    for (place, (habit, protocol)) in all.enumerate() {
        let service = service.clone();
        let run = async move { clients::run(&service, habit, protocol, place).await };
        if habit == Habit::Visits { stage.act(async |_| run.await) } else { stage.listen(async |_| run.await) }
    }
    callers::start(stage, &service);
    Ok(())
}

/// Creates the hub with an event handler at this URL, and returns its access key.
async fn create(stage: &mut Stage, url: String) -> Result<String> {
    stage.create_namespace().await?;
    let names = || (stage.env.namespace.clone(), HUB.to_owned());
    let create = async |host: &Host, request_id| {
        let (namespace, hub) = names();
        host.admin.hubs().create(HubRequest { namespace, hub, request_id, ..Default::default() }).await
    };
    let created = stage.env.administer("create a hub", create).await?;
    let system_events = vec!["connected".to_owned(), "disconnected".to_owned()];
    let handler = HubHandler { name: "events".to_owned(), url, system_events, ..Default::default() };
    let set = async |host: &Host, request_id| {
        let ((namespace, hub), handler) = (names(), Some(handler.clone()));
        host.admin.hubs().set_handler(HubHandlerRequest { namespace, hub, handler, request_id }).await
    };
    stage.env.administer("set an event handler", set).await?;
    let key = created.connection_string.split(';').find_map(|part| part.strip_prefix("AccessKey="));
    Ok(key.context("the hub's connection string has no key")?.to_owned())
}
