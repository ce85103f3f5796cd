//! Watches the links to peers: looks for silent connections, checks the links that are in doubt, and changes the ways.

use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use rookery_base::ids::NodeId;
use rookery_base::names::named;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tokio_rustls::TlsConnector;

use super::dial::Dialer;
use super::ways::{Check, Found, Turn, Way};
use super::{BoxStream, Purpose, TlsPeerChannels};

/// How often silent connections are looked for.
const LISTEN_EVERY: Duration = Duration::from_millis(500);
/// TCP connections that a check tries, in turn: a single lost SYN does not mean that the link is broken.
const KNOCKS: u32 = 3;
/// Nodes that are asked at one time to connect to a peer. The first that succeeds is the nearest.
const ASKED: usize = 3;
/// Time limit for the whole path to the peer.
const ASKED_FOR: Duration = Duration::from_secs(3);
/// Connections through a third node stay open for this long after the direct link works again, so that all calls on
/// them can end.
const LEAVE_AFTER: Duration = Duration::from_secs(12);

/// What a task of the watch has done.
enum Done {
    Checked(NodeId, Check, Found, Option<BoxStream>),
    Left(NodeId),
    Greeted,
}

/// Runs until the channels are gone.
pub(super) async fn watch(channels: Weak<TlsPeerChannels>, dialer: Arc<Dialer>) {
    let mut tasks: JoinSet<Done> = JoinSet::new();
    loop {
        let connected = dialer.listen();
        let now = dialer.clock.now();
        let (due, next) = dialer.ways(|ways| (ways.due(now), ways.next()));
        for (peer, what) in due {
            tasks.spawn(check(dialer.clone(), peer, what));
        }
        let listens = connected.then(|| now.next(LISTEN_EVERY).lazily());
        let pause = next.into_iter().chain(listens).min().map(|next| next.since(dialer.clock.now()));
        let done = tokio::select! {
            Some(done) = tasks.join_next() => done.ok(),
            () = dialer.news.notified() => None,
            () = sleep(pause.unwrap_or_default()), if pause.is_some() => None,
        };
        let Some(channels) = channels.upgrade() else { return };
        match done {
            Some(Done::Checked(peer, what, found, stream)) => {
                let turn = dialer.ways(|ways| ways.found(peer, dialer.clock.now(), what, found));
                if let Some(stream) = stream {
                    tasks.spawn(greet(dialer.clone(), peer, stream));
                }
                if turn.is_some_and(|turn| turned(&channels, &dialer, peer, turn)) {
                    tasks.spawn(async move {
                        sleep(LEAVE_AFTER).await;
                        Done::Left(peer)
                    });
                }
            }
            Some(Done::Left(peer)) => channels.leave(peer),
            Some(Done::Greeted) | None => {}
        }
    }
}

/// Performs what changed; whether connections are left behind that have to end later.
fn turned(channels: &TlsPeerChannels, dialer: &Dialer, peer: NodeId, turn: Turn) -> bool {
    dialer.turned();
    let disconnect = || dialer.ways(|ways| ways.behind(peer)).into_iter().for_each(|node| channels.disconnect(node));
    match turn {
        Turn::Relayed(relay) => {
            dialer.stats.broken.fetch_add(1, Ordering::Relaxed);
            tracing::warn!(%peer, %relay, "the network path to node {} is broken; connections to it go through node {}", named(peer), named(relay));
            disconnect();
            false
        }
        Turn::Direct(relay) => {
            dialer.stats.healed.fetch_add(1, Ordering::Relaxed);
            tracing::info!(%peer, %relay, "the network path to node {} works again; connections to it are direct", named(peer));
            channels.renew(peer);
            true
        }
        Turn::Lost | Turn::RelayLost => {
            if turn == Turn::RelayLost {
                disconnect();
            }
            let at = dialer.address(peer).unwrap_or_default();
            tracing::info!(%peer, at, "node {} is reached neither directly nor through another node", named(peer));
            false
        }
    }
}

async fn check(dialer: Arc<Dialer>, peer: NodeId, what: Check) -> Done {
    let patience = dialer.patience(peer);
    let mut direct = pin!(knock(dialer.clone(), peer, patience / KNOCKS));
    let mut late = pin!(sleep(patience));
    let mut asked = pin!(async {
        // Where the link works, nobody else is asked.
        sleep(patience / 4).await;
        timeout(ASKED_FOR, ask_around(&dialer, peer)).await.ok().flatten()
    });
    let mut reached = (what == Check::Direct).then_some(None);
    let mut waits = true;
    while waits || reached.is_none() {
        tokio::select! {
            biased;
            stream = &mut direct => {
                return Done::Checked(peer, what, Found { direct: true, relay: None }, Some(stream));
            }
            found = &mut asked, if reached.is_none() => reached = Some(found),
            () = &mut late, if waits => waits = false,
        }
    }
    let (relay, stream) = reached.flatten().unzip();
    Done::Checked(peer, what, Found { direct: false, relay }, stream)
}

/// The first connection that `peer` takes.
pub(super) async fn knock(dialer: Arc<Dialer>, peer: NodeId, every: Duration) -> BoxStream {
    let mut knocks = JoinSet::new();
    let mut again = interval(every);
    again.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            // A pattern that does not match would disable this branch, and the next one may be disabled too.
            Some(knock) = knocks.join_next() => if let Ok(Ok(stream)) = knock {
                return stream;
            },
            _ = again.tick(), if knocks.len() < KNOCKS as usize => {
                let dialer = dialer.clone();
                knocks.spawn(async move { dialer.connect(peer).await });
            }
        }
    }
}

/// The first of the other nodes that reaches `peer`, and the connection.
async fn ask_around(dialer: &Arc<Dialer>, peer: NodeId) -> Option<(NodeId, BoxStream)> {
    // Connections stay with the node that they go through, if it still reaches the peer.
    let used = match dialer.ways(|ways| ways.way(peer)) {
        Way::Through(relay) => Some(relay),
        Way::Direct => None,
    };
    let ask = |relay| {
        let dialer = dialer.clone();
        async move { (relay, dialer.through(relay, peer, Purpose::Control).await) }
    };
    // That node is not given up when it is late, because a path with several relays takes many round trips.
    let mut asked = JoinSet::from_iter(used.map(ask));
    if let Ok(Some(Ok((relay, Ok(stream))))) = timeout(dialer.patience(peer), asked.join_next()).await {
        return Some((relay, stream));
    }
    let most = ASKED + asked.len();
    let mut left = dialer.relays(peer).into_iter().filter(|relay| Some(*relay) != used);
    loop {
        while asked.len() < most
            && let Some(relay) = left.next()
        {
            asked.spawn(ask(relay));
        }
        match asked.join_next().await? {
            Ok((relay, Ok(stream))) => return Some((relay, stream)),
            Ok((relay, Err(error))) => tracing::debug!(%peer, %relay, %error, "no connection through another node"),
            Err(_) => {}
        }
    }
}

/// Ends a connection that was made for a check as a member does: the far side takes others for strangers, and logs them.
async fn greet(dialer: Arc<Dialer>, peer: NodeId, stream: BoxStream) -> Done {
    if let Ok(name) = dialer.tls.server_name(peer) {
        let greeted = TlsConnector::from(dialer.tls.client_config()).connect(name, stream);
        let _ = timeout(ASKED_FOR, greeted).await;
    }
    Done::Greeted
}
