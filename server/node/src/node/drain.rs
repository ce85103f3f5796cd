//! While this node is drained: lets the workers send their clients elsewhere, at the rate of the drain. Then the
//! ingests deliver their backlog.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rookery_base::clock::Moment;
use rookery_base::consensus::Consensus;
use rookery_base::rate::Rate;
use rookery_broker::{Mail, Mailbox};
use rookery_cluster::join::reach::Remaining;
use rookery_metadata::CommandBody;
use tokio::sync::oneshot;

use super::admin::Admin;

/// Clients are disconnected in so many steps a second.
const STEPS: u32 = 10;
const SECOND: Duration = Duration::from_secs(1);

/// Runs as long as the node does.
pub(super) async fn follow(admin: Arc<Admin>) {
    let (mut views, mut cells) = (admin.metadata.watch(), admin.cells.watch());
    while views.wait_for(|view| view.drain_of(admin.node).is_some()).await.is_ok() {
        tracing::info!("this node is drained; it sends its clients to other nodes");
        loop {
            tokio::select! {
                () = while_drained(&admin) => break,
                // It has other workers now.
                _ = cells.changed() => {}
            }
        }
        mailboxes(&admin).iter().for_each(|mailbox| mailbox.post(Mail::EndRedirect));
        admin.links.set_remaining(None);
        tracing::info!("this node accepts clients again");
    }
}

/// The mailboxes of all workers, and that of the proxy.
fn mailboxes(admin: &Admin) -> Vec<Arc<Mailbox>> {
    let workers = admin.cells.running().flat_map(|services| services.mailboxes().to_vec());
    workers.chain([admin.cells.proxy.mailbox.clone()]).collect()
}

async fn while_drained(admin: &Admin) {
    let (mailboxes, mut views) = (mailboxes(admin), admin.metadata.watch());
    let (mut pace, mut clients) = (Pace::default(), vec![0; mailboxes.len()]);
    loop {
        let view = views.borrow_and_update().clone();
        let Some(drain) = view.drain_of(admin.node) else { return };
        let shares = pace.shares(admin.links.clock.now(), drain.rate, &clients);
        clients = join_all(mailboxes.iter().zip(shares).map(|(mailbox, most)| redirect(mailbox, most))).await;
        let leads = view.groups().filter(|group| admin.groups.status(*group).leads).count() as u32;
        let connected = clients.iter().sum::<usize>() as u64;
        // The backlog may wait for another node's answer, which must not slow the clients' move.
        let backlog = if connected == 0 { admin.features.ingest.backlog(true).await } else { Some(Vec::new()) };
        let remaining = backlog.map(|backlog| Remaining { clients: connected, leads, backlog });
        let is_done = remaining == Some(Remaining::default());
        admin.links.set_remaining(remaining);
        if is_done
            && view.awaits_delivery(admin.node)
            && let Err(why) = admin.metadata.propose(CommandBody::LeaveNode { node: admin.node }).await
        {
            tracing::warn!(%why, "could not write that this node has delivered its backlog; it tries again");
        }
        let pause = if is_done { SECOND } else { SECOND / STEPS };
        if let Ok(Err(_)) = tokio::time::timeout(pause, views.changed()).await {
            return;
        }
    }
}

/// Returns how many clients the worker still has.
async fn redirect(mailbox: &Mailbox, most: usize) -> usize {
    let (reply, replied) = oneshot::channel();
    mailbox.post(Mail::Redirect { most, answer: Box::new(move |clients| _ = reply.send(clients)) });
    // A worker that has ended has none.
    replied.await.unwrap_or(0)
}

/// Shares the rate of a drain between the workers.
#[derive(Default)]
struct Pace {
    /// See [`Rate::turn`].
    full: Moment,
    /// The worker whose turn it is.
    next: usize,
}

impl Pace {
    /// How many of its `clients` each worker may disconnect now.
    fn shares(&mut self, now: Moment, rate: u32, clients: &[usize]) -> Vec<usize> {
        // The burst is that of two steps, so that a late step does not lower the rate.
        let rate = Rate { every: SECOND / rate, burst: 2 * rate.div_ceil(STEPS), wait: Duration::ZERO };
        let (mut shares, mut left) = (vec![0; clients.len()], clients.iter().sum::<usize>());
        while left > 0 && rate.turn(&mut self.full, now).is_some() {
            while shares[self.next] == clients[self.next] {
                self.next = (self.next + 1) % clients.len();
            }
            shares[self.next] += 1;
            (self.next, left) = ((self.next + 1) % clients.len(), left - 1);
        }
        shares
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_holds_for_the_node_however_the_workers_share_the_clients() {
        for (rate, mut clients) in [(1, [50, 50, 50]), (7, [0, 900, 3]), (500, [9000, 0, 20])] {
            let (mut pace, before) = (Pace::default(), clients.iter().sum::<usize>());
            for step in 0..=80 {
                let shares = pace.shares(Moment(SECOND / 8 * step), rate, &clients);
                clients.iter_mut().zip(shares).for_each(|(has, share)| *has -= share);
            }
            let gone = (before - clients.iter().sum::<usize>()) as u32;
            assert_eq!(gone, 10 * rate + 2 * rate.div_ceil(STEPS), "ten seconds at {rate}, and the first burst");
        }
    }
}
