//! The open connections of one port of the API, and which of them makes room when the port is full.
//!
//! A connection without a credential, or without a request, is closed for a new one. Requests of tenants cannot take all
//! connections, and those of one tenant leave some for the others. So an administrator always gets in.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::clock::Moment;
use rookery_broker::Source;
use rookery_broker::budgets::{Charge, Payer};
use tokio::sync::Notify;

use super::error::{ApiError, ApiErrorKind};

/// The port is crowded when no more than one in so many connections is free. Busy brokers cannot take these, and busy
/// accounts only half of them.
const RESERVED: usize = 8;
/// The port's limit divided by this is the number of spare connections for lightly loaded brokers. Lightly loaded accounts
/// get the same number. Both come out of the reserve, and the rest of it is for the cluster's administrators.
const SPARE: usize = 32;

/// What full ports have done.
#[derive(Debug, Default)]
pub struct Crowding {
    closed: AtomicU64,
    refused: AtomicU64,
}

impl Crowding {
    /// A connection was closed because too many were waiting for room.
    pub(super) fn count_closed(&self) {
        self.closed.fetch_add(1, Ordering::Relaxed);
    }

    /// Connections that were closed for new ones, and requests that were refused.
    pub fn counted(&self) -> [(&'static str, u64); 2] {
        [("closed", &self.closed), ("refused", &self.refused)].map(|(label, n)| (label, n.load(Ordering::Relaxed)))
    }
}

/// The connections of a port.
#[derive(Debug)]
pub(super) struct Connections {
    most: usize,
    /// How long a new connection has to show a credential before it may be closed for another one.
    protected: Duration,
    crowding: Arc<Crowding>,
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    /// Rises with each connection and request.
    sequence: u64,
    entries: BTreeMap<u64, Entry>,
    /// How many entries are [`Entry::is_busy`].
    busy: usize,
    /// Only payers that have a connection.
    by_payer: BTreeMap<Payer, Held>,
}

/// The connections of one payer.
#[derive(Clone, Copy, Debug, Default)]
struct Held {
    all: usize,
    busy: usize,
}

#[derive(Debug)]
struct Entry {
    source: Source,
    opened: Moment,
    payer: Option<Payer>,
    requests: usize,
    /// [`Table::sequence`] when its last request ended.
    used: u64,
    close: Arc<Notify>,
}

impl Entry {
    /// Whether it is not closed for a new connection.
    fn is_busy(&self) -> bool {
        self.payer.is_some() && self.requests > 0
    }
}

impl Table {
    /// The connection that makes room: one without a credential, of the address that has most of them. Otherwise the one
    /// that has had no request for longest. Those of brokers that hold few come later, and those of administrators last.
    fn least_needed(&self, now: Moment, protected: Duration) -> Option<u64> {
        let unknown = || self.entries.iter().filter(|(_, entry)| entry.payer.is_none());
        let mut by_source = BTreeMap::<Source, usize>::new();
        unknown().for_each(|(_, entry)| *by_source.entry(entry.source).or_default() += 1);
        let overdue = unknown().filter(|(_, entry)| now.since(entry.opened) >= protected);
        let overdue = overdue.min_by_key(|(_, entry)| std::cmp::Reverse(by_source[&entry.source]));
        let idle = |is_meant: &dyn Fn(Payer) -> bool| {
            let idle = self.entries.iter().filter(|(_, it)| it.requests == 0 && it.payer.is_some_and(is_meant));
            idle.min_by_key(|(_, entry)| entry.used)
        };
        let is_client = |payer| matches!(payer, Payer::Broker(_));
        // Many new connections soon make room by themselves: they are refused, or become overdue.
        let are_many_new = by_source.values().sum::<usize>() > self.entries.len() / SPARE;
        let few = if are_many_new { self.few() } else { 0 };
        let found = overdue.or_else(|| idle(&|payer| is_client(payer) && self.held(payer).all > few));
        found.or_else(|| idle(&|_| by_source.is_empty())).map(|(number, _)| *number)
    }

    fn held(&self, payer: Payer) -> Held {
        self.by_payer.get(&payer).copied().unwrap_or_default()
    }

    /// A payer with so many connections is not the reason for a crowded port.
    fn few(&self) -> usize {
        self.by_payer.values().map(|held| held.all / SPARE).max().unwrap_or(0)
    }

    fn change(&mut self, number: u64, change: impl FnOnce(&mut Entry)) {
        let Some(entry) = self.entries.get_mut(&number) else { return };
        let (payer, was_busy) = (entry.payer, entry.is_busy());
        change(entry);
        if let Some(payer) = entry.payer {
            let held = self.by_payer.entry(payer).or_default();
            held.all += 1;
            held.busy += usize::from(entry.is_busy());
            self.busy += usize::from(entry.is_busy());
        }
        self.subtract(payer, was_busy);
    }

    fn remove(&mut self, number: u64) -> Option<Entry> {
        let entry = self.entries.remove(&number)?;
        self.subtract(entry.payer, entry.is_busy());
        Some(entry)
    }

    fn subtract(&mut self, payer: Option<Payer>, is_busy: bool) {
        let Some((payer, held)) = payer.and_then(|payer| Some((payer, self.by_payer.get_mut(&payer)?))) else { return };
        held.all -= 1;
        held.busy -= usize::from(is_busy);
        self.busy -= usize::from(is_busy);
        if held.all == 0 {
            self.by_payer.remove(&payer);
        }
    }
}

impl Connections {
    pub fn new(most: usize, protected: Duration, crowding: Arc<Crowding>) -> Arc<Self> {
        Arc::new(Self { most, protected, crowding, table: Mutex::default() })
    }

    /// Enters a new connection, and closes another one if the port is full. `None`: none may be closed now. `charge`
    /// gives the connection's memory.
    pub fn enter(self: &Arc<Self>, now: Moment, source: Source, charge: impl FnOnce() -> Charge) -> Option<Connection> {
        let mut table = self.table.lock();
        if table.entries.len() >= self.most {
            let number = table.least_needed(now, self.protected)?;
            table.remove(number)?.close.notify_one();
            self.crowding.count_closed();
        }
        table.sequence += 1;
        let (number, close) = (table.sequence, Arc::new(Notify::new()));
        let entry = Entry { source, opened: now, payer: None, requests: 0, used: number, close: close.clone() };
        table.entries.insert(number, entry);
        drop(table);
        Some(Connection { all: self.clone(), number, close, charge: charge() })
    }
}

/// One connection. Its requests have it in their extensions, in an `Arc`.
#[derive(Debug)]
pub(crate) struct Connection {
    all: Arc<Connections>,
    number: u64,
    close: Arc<Notify>,
    charge: Charge,
}

impl Connection {
    /// Its memory.
    pub fn charge(&self) -> &Charge {
        &self.charge
    }

    /// Resolves when it must close, because the port is full or its memory is needed.
    pub async fn evicted(&self) {
        tokio::select! {
            () = self.close.notified() => {}
            () = std::future::poll_fn(|cx| self.charge.poll_evicted(cx)) => {}
        }
    }

    /// A request begins. [`Connection::end_request`] must follow.
    pub fn begin_request(&self) {
        self.all.table.lock().change(self.number, |entry| entry.requests += 1);
    }

    /// A request is answered. Returns whether it was the only one.
    pub fn end_request(&self) -> bool {
        let (mut table, mut is_idle) = (self.all.table.lock(), true);
        table.sequence += 1;
        let used = table.sequence;
        table.change(self.number, |entry| {
            (entry.requests, entry.used) = (entry.requests - 1, used);
            is_idle = entry.requests == 0;
        });
        is_idle
    }

    /// The current request has a valid credential of `payer`. With `None`, the connection keeps the payer that it has.
    ///
    /// # Errors
    /// The connections that are not busy are kept for administrators, or for other tenants.
    pub fn admit(&self, payer: Option<Payer>) -> Result<(), ApiError> {
        let (mut table, most) = (self.all.table.lock(), self.all.most);
        let Some(entry) = table.entries.get(&self.number) else { return Ok(()) };
        // The connection's last payer need not be this request's, because a proxy mixes tenants.
        let own = payer.map_or(0, |it| table.held(it).busy - usize::from(entry.is_busy() && entry.payer == payer));
        let Some(payer) = payer.or(entry.payer) else { return Ok(()) };
        let reserved = match payer {
            Payer::Broker(_) => most / RESERVED,
            Payer::Account(_) => most / RESERVED / 2,
            Payer::Cluster => 0,
        };
        let (busy, limit) = (table.busy - usize::from(entry.is_busy()), most - reserved);
        // Beyond its limit, a payer leaves as many of the spare connections free as it holds in all.
        if busy >= limit && busy + own >= limit + most / SPARE {
            self.all.crowding.refused.fetch_add(1, Ordering::Relaxed);
            let why = "too many connections of this port have requests in progress; nothing was changed: try again";
            return Err(ApiError::new(ApiErrorKind::Unavailable, why));
        }
        table.change(self.number, |entry| entry.payer = Some(payer));
        drop(table);
        self.charge.authenticate(payer);
        Ok(())
    }

    /// Whether the client should close the connection after this answer, because hardly any more fit.
    pub fn should_leave(&self) -> bool {
        let table = self.all.table.lock();
        let may_stay = |payer| !matches!(payer, Payer::Broker(_)) || table.held(payer).all <= table.few();
        table.entries.len() > self.all.most - self.all.most / RESERVED
            && !table.entries.get(&self.number).and_then(|entry| entry.payer).is_some_and(may_stay)
    }

    /// Its socket is closed. Requests may outlive that for a moment.
    pub fn leave(&self) {
        self.all.table.lock().remove(self.number);
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.leave();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use rookery_base::ids::{AccountId, BrokerId};
    use rookery_broker::budgets::Budgets;

    use super::*;

    const DEVICE: Payer = Payer::Broker(BrokerId(1));
    const TENANT: Payer = Payer::Account(AccountId(1));

    fn enter(all: &Arc<Connections>, second: u64, host: u8) -> Option<Connection> {
        let (now, source) = (Moment(Duration::from_secs(second)), Source::of([192, 0, 2, host].into()));
        all.enter(now, source, || Budgets::unlimited().unauthenticated(0))
    }

    fn asking(all: &Arc<Connections>, payer: Payer) -> Option<Connection> {
        let connection = enter(all, 0, 9).unwrap();
        connection.begin_request();
        connection.admit(Some(payer)).is_ok().then_some(connection)
    }

    #[test]
    fn who_is_needed_least_makes_room() {
        let all = Connections::new(6, Duration::from_secs(1), Arc::default());
        let [admin, device, busy] = [Payer::Cluster, DEVICE, DEVICE].map(|payer| asking(&all, payer).unwrap());
        assert!(admin.end_request() && device.end_request());
        let [alone, first, second] = [1, 2, 2].map(|host| enter(&all, 0, host).unwrap());
        let mut new = Vec::new();
        for (now, closed) in [(0, &device), (1, &first), (1, &alone), (1, &second)] {
            new.push(enter(&all, now, 10 + new.len() as u8).unwrap());
            assert!(closed.evicted().now_or_never().is_some());
        }
        new[0].admit(Some(Payer::Cluster)).unwrap();
        assert!(enter(&all, 1, 3).is_none(), "the new ones may yet show a credential");
        assert!(admin.evicted().now_or_never().is_none() && busy.evicted().now_or_never().is_none());
    }

    #[test]
    fn requests_of_tenants_leave_connections_for_administrators() {
        let all = Connections::new(16, Duration::ZERO, Arc::default());
        let fill = |payer, tries| (0..tries).filter_map(|_| asking(&all, payer)).collect::<Vec<_>>();
        let filled = [fill(DEVICE, 20), fill(TENANT, 20), fill(Payer::Cluster, 1)];
        assert_eq!(filled.each_ref().map(Vec::len), [14, 1, 1]);
        drop(filled);
        assert!(asking(&all, DEVICE).is_some());
    }

    #[test]
    fn p16_requests_of_one_tenant_leave_connections_for_the_others() {
        let all = Connections::new(256, Duration::ZERO, Arc::default());
        let fill = |payer| std::iter::from_fn(|| asking(&all, payer)).collect::<Vec<_>>();
        let brokers = [1, 2, 3, 4, 5].map(|id| fill(Payer::Broker(BrokerId(id))));
        assert_eq!(brokers.each_ref().map(Vec::len), [224, 4, 2, 1, 1]);
        assert!(asking(&all, Payer::Broker(BrokerId(6))).is_none());
        let accounts = [1, 2].map(|id| fill(Payer::Account(AccountId(id))));
        assert_eq!(accounts.each_ref().map(Vec::len), [8, 4]);
    }

    #[test]
    fn p16_a_request_is_not_refused_for_the_last_broker_on_its_connection() {
        let all = Connections::new(64, Duration::ZERO, Arc::default());
        let proxy = asking(&all, DEVICE).unwrap();
        proxy.end_request();
        let _flood = Vec::from_iter(std::iter::from_fn(|| asking(&all, DEVICE)));
        proxy.begin_request();
        let admitted = [None, Some(DEVICE), Some(Payer::Broker(BrokerId(2)))].map(|payer| proxy.admit(payer).is_ok());
        assert_eq!(admitted, [true, false, true]);
    }

    #[test]
    fn p16_a_broker_with_few_connections_keeps_them_when_another_crowds_the_port() {
        let all = Connections::new(64, Duration::from_secs(1), Arc::default());
        let quiet = asking(&all, Payer::Broker(BrokerId(2))).unwrap();
        quiet.end_request();
        let flood = Vec::from_iter(std::iter::from_fn(|| asking(&all, DEVICE)));
        assert!(flood[0].should_leave() && !quiet.should_leave());
        let mut new = Vec::from_iter(std::iter::from_fn(|| enter(&all, 0, 1)));
        assert_eq!((flood.len(), new.len()), (56, 7));
        flood[0].end_request();
        new.push(enter(&all, 0, 1).unwrap());
        assert!(flood[0].evicted().now_or_never().is_some() && quiet.evicted().now_or_never().is_none());
        drop((quiet, flood, new));
        assert!(all.table.lock().by_payer.is_empty());
    }
}
