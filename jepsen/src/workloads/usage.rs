//! Clients publish at all nodes, while an administrator reads the broker's daily totals.

use std::time::Duration;

use anyhow::Result;
use rookery_check::USAGE_RECORDED_WITHIN;
use rookery_check::history::{Reply, Request};
use rookery_proto::admin::UsageDaysRequest;
use tokio::time::sleep;

use super::clients::{clean, connect};
use super::{Env, Stage};
use crate::admin::failure;
use crate::cluster::until;

/// The name of the broker, and the topic.
const NAME: &str = "usage";
const PUBLISHERS: u64 = 5;

pub async fn usage(stage: &mut Stage) -> Result<()> {
    let broker = stage.own_broker(NAME).await?;
    for mut client in broker.clients("publisher", PUBLISHERS as usize, |_| clean()).await? {
        stage.act(async move |env| {
            while env.is_loading() {
                connect(env, &mut client, None).await;
                while env.is_loading() && !env.dice.one_in(20) && client.publish_acknowledged(NAME, false).await.is_ok()
                {
                    sleep(env.pace(PUBLISHERS)).await;
                }
                client.hang_up();
            }
        });
    }
    stage.act(async |env| {
        while env.is_loading() {
            // The history has the result.
            let _ = read(env).await;
            env.pause(500..1500).await;
        }
    });
    stage.close_with(async |env| {
        // Even if nothing is missing, a node may still record a message twice.
        sleep(Duration::from_micros(USAGE_RECORDED_WITHIN)).await;
        until("read the daily totals", async || read(env).await).await.map(drop)
    });
    Ok(())
}

async fn read(env: &Env) -> Result<u64, String> {
    let host = env.any_host();
    let request = UsageDaysRequest { namespace: env.namespace.clone(), broker: NAME.to_owned(), ..Default::default() };
    let total = async {
        match host.admin.usage().days(request).await {
            Ok(reply) => Reply::Value(reply.into_inner().days.iter().map(|day| day.received_messages).sum()),
            Err(status) => failure(&status),
        }
    };
    match env.call(&host, Request::ReadUsage, total).await.1 {
        Reply::Value(total) => Ok(total),
        failure => Err(format!("{failure:?}")),
    }
}
