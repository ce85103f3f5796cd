//! The clients of every run that find out whether each node serves each client ID.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use rookery_check::history::{Event, Node};
use tokio::time::{sleep, timeout};

use super::clients::unrecorded;
use super::{Env, Stage};
use crate::hosts::Host;
use crate::mqtt::{Client, Incoming};

/// So many client IDs are all but certain to fall into each of 16 shards.
const CLIENT_IDS: usize = 128;
/// The probes that run at a node at the same time.
const PER_NODE: usize = 2;
/// An attempt may hang for a reason that is gone. So an outage can seem longer than it was by this much.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);

/// Starts probes for the nodes from 1 to `nodes`. Returns how many of them are failing at any time.
pub async fn start_probes(stage: &mut Stage, nodes: Node) -> Result<Rc<Cell<usize>>> {
    let broker = stage.own_broker("probe").await?;
    let idle = broker.clients("device", CLIENT_IDS.max(2 * PER_NODE * nodes as usize), |_| unrecorded()).await?;
    let (idle, failing) = (Rc::new(RefCell::new(VecDeque::from(idle))), Rc::new(Cell::new(0)));
    for node in (1..=nodes).flat_map(|node| [node; PER_NODE]) {
        let (idle, failing) = (idle.clone(), failing.clone());
        stage.listen(async move |env| {
            loop {
                let next = env.hosts.get(node).and_then(|host| Some((host, idle.borrow_mut().pop_front()?)));
                if let Some((host, mut client)) = next {
                    if !probe(env, &mut client, &host).await {
                        failing.set(failing.get() + 1);
                        insist(env, &mut client, node).await;
                        failing.set(failing.get() - 1);
                    }
                    idle.borrow_mut().push_back(client);
                }
                sleep(env.dice.millis(200..400).max(env.pace(6))).await;
            }
        });
    }
    Ok(failing)
}

/// Tries the same client ID until the node serves it, or leaves the cluster.
async fn insist(env: &Env, client: &mut Client, node: Node) {
    while let Some(host) = env.hosts.get(node) {
        sleep(env.dice.millis(300..500)).await;
        if probe(env, client, &host).await {
            return;
        }
    }
}

/// Connects, subscribes, publishes and waits for the message. Says whether all of that worked.
async fn probe(env: &Env, client: &mut Client, host: &Host) -> bool {
    let (began, topic) = (env.history.time(), client.id.clone());
    let attempt = async {
        client.connect(host).await?;
        client.subscribe(&topic, 1).await?;
        let sent = client.publish_acknowledged(&topic, false).await?;
        if client.newest < sent {
            let own = |incoming| matches!(incoming, Incoming::Message { message, .. } if message == sent).then_some(());
            client.expect("message", own).await?;
        }
        Ok(())
    };
    let too_slow = format!("not served within {} s", ATTEMPT_TIMEOUT.as_secs());
    let failure: Option<String> = timeout(ATTEMPT_TIMEOUT, attempt).await.unwrap_or(Err(too_slow)).err();
    let is_served = failure.is_none();
    env.history.record(Event::Probe { client: client.id.clone(), node: host.node, began, failure });
    if is_served {
        client.disconnect_at_once().await
    } else {
        client.hang_up()
    }
    is_served
}
