//! The workload for jobs that fail: P17.

use std::cell::Cell;
use std::time::Duration;

use anyhow::Result;
use rookery_check::history::jobs::{Kind, Queue, parse};
use rookery_check::history::{Event, Message};
use rookery_proto::admin::{CreateQueueRequest, ListBacklogRequest};
use tokio::time::sleep;
use tonic::Status;

use super::clients::{Publishing, clean, connect, shut_down};
use super::stage::Broker;
use super::{Env, Phase, Stage};
use crate::hosts::Host;
use crate::mqtt::{Client, Handling, Options, parse_payload};

/// The topics of each kind of job. They spread the jobs over the partitions.
const TOPICS: u64 = 16;
/// The jobs that are not good, in turns. Without a timeout, a job that is never answered just stays with its consumer.
const BAD_JOBS: [(Queue, Kind); 6] = [
    (Queue::Plain, Kind::Crash),
    (Queue::Strict, Kind::Crash),
    (Queue::Strict, Kind::Silent),
    (Queue::Strict, Kind::Error),
    (Queue::Plain, Kind::Error),
    (Queue::Plain, Kind::Silent),
];
/// A long run has about so many of them. Those of the plain queue crash its consumers until the end.
const BAD_JOBS_PER_RUN: u32 = 60;
const SHORTEST_BAD_PACE: Duration = Duration::from_secs(2);

/// Two named queues get good jobs and a few bad ones. Each has two consumers without a session.
pub async fn jobs(stage: &mut Stage) -> Result<()> {
    let broker = stage.broker("jobs").await?;
    for queue in Queue::ALL {
        create(&stage.env, &broker, queue).await?;
        let consumer =
            Options { handling: Some(handling), ..clean() }.subscribed(format!("$queue/{}", queue.name()), 1);
        for client in broker.clients(queue.name(), 2, |_| consumer.clone()).await? {
            stage.listen(async move |env| consume(env, client, queue).await);
        }
    }

    let pace = stage.env.pace(2);
    let publishers = broker.clients("publisher", 2, |_| clean()).await?;
    let good = |env: &Env, id| env.dice.choose(&Queue::ALL).topic(Kind::Good, id % TOPICS);
    stage.publishers(publishers, |_| Publishing::new(pace, good).expiring());

    let pace = (stage.env.time / BAD_JOBS_PER_RUN).max(SHORTEST_BAD_PACE);
    let saboteurs = broker.clients("saboteur", 1, |_| clean()).await?;
    stage.publishers(saboteurs, |_| {
        let turn = Cell::new(0);
        let bad = move |_: &Env, id| {
            let (queue, kind) = BAD_JOBS[turn.replace(turn.get() + 1) % BAD_JOBS.len()];
            queue.topic(kind, id % TOPICS)
        };
        Publishing::new(pace, bad).expiring()
    });

    let name = broker.api_name.clone();
    stage.close_with(async move |env| {
        // In this order, a job that becomes a dead letter meanwhile is in at least one list.
        let waiting = list(env, &name, "queue").await?;
        let dead_letters = list(env, &name, "dead-letters").await?;
        env.history.record(Event::JobsLeft { waiting, dead_letters });
        Ok(())
    });
    stage.audit(&broker).await
}

async fn create(env: &Env, broker: &Broker, queue: Queue) -> Result<()> {
    let common = CreateQueueRequest {
        namespace: env.namespace.clone(),
        broker: broker.api_name.clone(),
        name: queue.name().to_owned(),
        filter: queue.filter(),
        ..Default::default()
    };
    let request = match queue {
        // With one partition, no race between partitions lets a good job past a bad one that keeps its place.
        Queue::Plain => CreateQueueRequest { partitions: Some(1), ..common },
        Queue::Strict => CreateQueueRequest {
            partitions: Some(3),
            ack_timeout_s: 2,
            max_deliveries: 3,
            retry_on_error: true,
            ..common
        },
    };
    let create = async |host: &Host, request_id| {
        host.admin.queues().create(CreateQueueRequest { request_id, ..request.clone() }).await
    };
    env.administer("create a queue", create).await.map(drop)
}

fn handling(topic: &str) -> Handling {
    match parse(topic).map(|(_, kind)| kind) {
        Some(Kind::Good) | None => Handling::Answer(0),
        Some(Kind::Error) => Handling::Answer(0x80),
        Some(Kind::Silent) => Handling::Skip,
        Some(Kind::Crash) => Handling::Crash,
    }
}

/// Restarts after each crash. During the load, it also leaves every few seconds.
async fn consume(env: &Env, mut client: Client, queue: Queue) {
    loop {
        connect(env, &mut client, None).await;
        client.serve_for(env.dice.millis(1000..5000)).await;
        if env.has_reached(Phase::Drain) {
            client.serve().await;
        } else if queue == Queue::Plain && env.dice.one_in(3) {
            // In the other queue, a good job that is left unanswered could rightly become a dead letter.
            shut_down(env, &mut client).await;
            if env.dice.one_in(2) { client.disconnect().await } else { client.hang_up() }
        } else {
            let _ = client.unsubscribe().await;
            client.disconnect().await;
        }
        sleep(env.dice.millis(100..500)).await;
    }
}

/// The jobs in one kind of backlog of both queues.
async fn list(env: &Env, broker: &str, kind: &str) -> Result<Vec<Message>> {
    let mut jobs = Vec::new();
    for queue in Queue::ALL {
        let mut request = ListBacklogRequest {
            namespace: env.namespace.clone(),
            broker: broker.to_owned(),
            kind: kind.to_owned(),
            name: queue.name().to_owned(),
            ..Default::default()
        };
        loop {
            let read = async |host: &Host, _| {
                let page = host.admin.backlogs().list(request.clone()).await?;
                let is_whole = page.get_ref().messages.iter().all(|it| it.message.is_some());
                if is_whole { Ok(page) } else { Err(Status::unavailable("the leader cannot read a job")) }
            };
            let page = env.administer("list the jobs of a queue", read).await?;
            jobs.extend(page.messages.into_iter().filter_map(|it| Some(parse_payload(&it.message?.payload).0)));
            if page.next.is_empty() {
                break;
            }
            request.after = page.next;
        }
    }
    Ok(jobs)
}
