//! Serves ingests and messages over HTTP on connections that WebSocket listeners have accepted.

use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;

use futures_util::StreamExt as _;
use futures_util::stream::poll_fn;
use rookery_base::clock::SharedClock;
use rookery_broker::Source;
use rookery_edge::listeners::{Reroutable, Visit, Visits};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::{
    ACCEPT_PAUSE, BACKLOG, BOUNDS, Connections, Crowding, Protocol, Service, Site, Usage, close_all, in_rounds, rest,
};

/// Returns where listeners hand connections over, and the future that serves them until `shutdown` resolves. Together,
/// these connections have the bounds of one port of the API.
pub fn serve_visits(
    service: Service,
    clock: SharedClock,
    crowding: Arc<Crowding>,
    shutdown: impl Future<Output = ()> + Send,
) -> (Visits, impl Future<Output = ()> + Send) {
    let (backlog, mut waiting) = mpsc::channel::<(Visit, IpAddr)>(BACKLOG as usize);
    let connections = Connections::new(BOUNDS.connections, BOUNDS.protected, crowding.clone());
    let hand_over = move |visit, from: SocketAddr| {
        if backlog.try_send((visit, from.ip())).is_err() {
            crowding.count_closed();
        }
    };
    let routes = rest::client_router(&service);
    let site = Arc::new(Site { protocol: Protocol::Rest, routes, service: Some(service), bounds: BOUNDS });
    let server = async move {
        let stop = watch::Sender::new(false);
        let mut tasks = JoinSet::new();
        let accept_all = async {
            let mut visits = pin!(in_rounds(poll_fn(|cx| waiting.poll_recv(cx))));
            while let Some((mut visit, from)) = visits.next().await {
                if visit.attach().is_err() {
                    continue;
                }
                let connection = loop {
                    if let Some(connection) =
                        connections.enter(clock.now(), Source::of(from), || visit.charge().clone())
                    {
                        break connection;
                    }
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                };
                while tasks.try_join_next().is_some() {}
                let (stream, rerouter) = Reroutable::new(visit);
                // The listener's socket counts what is read before a credential, so it needs no `Metered`.
                tasks.spawn(site.clone().serve(
                    Box::pin(stream),
                    Some(rerouter),
                    Usage::new(connection),
                    from,
                    stop.subscribe(),
                ));
            }
        };
        tokio::select! {
            () = accept_all => {}
            () = shutdown => {}
        }
        close_all(&stop, tasks, BOUNDS.grace).await;
    };
    (Arc::new(hand_over), server)
}
