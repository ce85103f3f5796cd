//! New sessions whose first SUBACK and first PUBACK come just when the nemesis is ready to strike.

use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use tokio::sync::{Mutex, Notify};
use tokio::time::timeout;

use super::clients::{Presence, clean, connect, persistent, subscribe};
use super::{Env, Phase, Stage};
use crate::cluster::StepFailed;
use crate::mqtt::Client;

/// How long a healthy cluster may take for an acknowledgement.
const PATIENCE: Duration = Duration::from_secs(30);
/// A run has a newcomer for each of its seconds, and so many more, because it goes on until each fault has had a turn.
const SPARE: usize = 10;

#[derive(Default)]
pub struct Newcomers {
    wanted: Notify,
    acknowledged: Notify,
}

impl Newcomers {
    pub async fn start(self: &Rc<Self>, stage: &mut Stage) -> Result<()> {
        let broker = stage.broker("newcomer").await?;
        let topic = |number| format!("newcomer/{number}");
        let count = stage.env.time.as_secs() as usize + SPARE;
        let subscribers = broker.clients("subscriber", count, |it| persistent().subscribed(topic(it), 1)).await?;
        // Whoever has the publisher has the turn.
        let publisher = Rc::new(Mutex::new(broker.clients("publisher", 1, |_| clean()).await?.remove(0)));
        for (number, mut subscriber) in subscribers.into_iter().enumerate() {
            let (newcomers, publisher) = (self.clone(), publisher.clone());
            stage.listen(async move |env| {
                newcomers.arrive(env, &mut subscriber, &mut *publisher.lock().await, &topic(number)).await;
                env.reach(Phase::Drain).await;
                subscribe(env, subscriber, number, Presence::Always).await;
            });
        }
        Ok(())
    }

    async fn arrive(&self, env: &Env, subscriber: &mut Client, publisher: &mut Client, topic: &str) {
        self.wanted.notified().await;
        connect(env, subscriber, None).await;
        self.acknowledged.notify_one();
        subscriber.hang_up();

        self.wanted.notified().await;
        loop {
            connect(env, publisher, None).await;
            let answer = publisher.publish_acknowledged(topic, false).await;
            publisher.hang_up();
            if answer.is_ok() {
                return self.acknowledged.notify_one();
            }
        }
    }

    /// Has a newcomer take its next step, and returns as soon as that is acknowledged by `packet`.
    pub async fn next_acknowledgement(&self, packet: &str) -> Result<()> {
        self.wanted.notify_one();
        let failed = |_| StepFailed { step: "a new session begins".to_owned(), error: format!("no {packet} comes") };
        Ok(timeout(PATIENCE, self.acknowledged.notified()).await.map_err(failed)?)
    }
}
