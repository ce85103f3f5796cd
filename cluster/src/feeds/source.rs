//! The leader's end of links: reads messages from the store, and sends them and the filters.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Sleep, sleep};

use super::readers::{LinkId, Readers, Turn, filter_replies, message_replies};
use super::wire::{FRAME_BYTES, Reply, Request};
use crate::blocking::spawn_blocking;
use crate::consensus::{BoxFuture, GroupStatus, SharedConsensus};
use crate::handle::{Reader, Stretch};
use crate::ids::{GroupId, Incarnation, QueueId};
use crate::queues::{Message, MessageStore};
use crate::sessions::{Queued, QueuedFilters};

/// The status of a busy shard changes with every entry. It is looked at no more often than this.
const STATUS_EVERY: Duration = Duration::from_millis(50);
/// Readers whose messages one call of the blocking threads reads.
const DISK_TURNS: usize = 16;
/// Turns after which a link lets other tasks run, even if they brought no message.
const TURNS: usize = 4096;
/// Pause before a message is read again that the store cannot read. It copies the message from another replica meanwhile.
const READ_AGAIN: Duration = Duration::from_secs(1);

/// The replicas of this node, as sources of links. Cheap to clone.
#[derive(Clone, Default)]
pub struct Sources(Arc<Mutex<BTreeMap<GroupId, Arc<Source>>>>);

/// One replica.
pub struct Source {
    store: Arc<MessageStore>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    readers: Readers,
    wakers: BTreeMap<LinkId, Arc<Notify>>,
    last_link: LinkId,
}

impl Sources {
    /// Adds a replica, in place of an earlier one of its shard.
    pub fn add(&self, shard: GroupId, store: Arc<MessageStore>) -> Arc<Source> {
        let source = Arc::new(Source { store, state: Mutex::default() });
        self.0.lock().insert(shard, source.clone());
        source
    }

    /// Removes a replica that has left this node.
    pub fn remove(&self, shard: GroupId) {
        self.0.lock().remove(&shard);
    }

    /// Answers the requests of `node` for as long as this node leads the shard. `None` if it does not.
    pub(super) async fn serve(
        &self,
        consensus: SharedConsensus,
        shard: GroupId,
        node: Incarnation,
        requests: BoxStream<'static, Vec<Request>>,
    ) -> Option<BoxStream<'static, Reply>> {
        let source = self.0.lock().get(&shard).filter(|_| consensus.status(shard).leads)?.clone();
        // So a deposed leader cannot replace a node's filters by older ones.
        consensus.linearize(shard).await.ok()?;
        let woken = Arc::new(Notify::new());
        let link = {
            let State { readers, wakers, last_link } = &mut *source.state.lock();
            *last_link += 1;
            readers.begin_link(*last_link, node);
            wakers.insert(*last_link, woken.clone());
            *last_link
        };
        let deposed = async move { until_status(&consensus, shard, |status| !status.leads).await }.boxed();
        let (replies, unreadable) = Default::default();
        let serving = Serving { source, link, woken, requests, deposed, replies, unreadable };
        Some(stream::unfold(serving, async |mut serving| Some((serving.next().await?, serving))).boxed())
    }
}

/// Waits until the status of a shard is as `holds` says.
pub(super) async fn until_status(consensus: &SharedConsensus, shard: GroupId, holds: impl Fn(&GroupStatus) -> bool) {
    loop {
        let status = consensus.status(shard);
        if holds(&status) || holds(&consensus.changed(shard, status).await) {
            return;
        }
        sleep(STATUS_EVERY).await;
    }
}

impl Source {
    /// The replica has these filters now.
    pub fn set_filters(&self, filters: Option<&QueuedFilters>) {
        self.change(|readers| readers.set_filters(filters));
    }

    /// The store has these further messages.
    pub fn queued(&self, queued: &Queued) {
        self.change(|readers| {
            if readers.has_readers() {
                queued.queues().for_each(|queue| readers.touch(queue));
            }
        });
    }

    fn change<T>(&self, change: impl FnOnce(&mut Readers) -> T) -> T {
        let State { readers, wakers, .. } = &mut *self.state.lock();
        let result = change(readers);
        readers.woken.drain(..).filter_map(|link| wakers.get(&link)).for_each(|woken| woken.notify_one());
        result
    }
}

/// One link.
struct Serving {
    source: Arc<Source>,
    link: LinkId,
    woken: Arc<Notify>,
    requests: BoxStream<'static, Vec<Request>>,
    deposed: BoxFuture<'static, ()>,
    /// Made, and not sent yet.
    replies: VecDeque<Reply>,
    /// The queues whose next message could not be read, and when to try again.
    unreadable: Option<(Vec<QueueId>, Pin<Box<Sleep>>)>,
}

impl Serving {
    /// `None` when the link has ended.
    async fn next(&mut self) -> Option<Reply> {
        loop {
            if let Some(reply) = self.replies.pop_front() {
                return Some(reply);
            }
            let (link, unreadable) = (self.link, &mut self.unreadable);
            let read_again = async {
                unreadable.as_mut()?.1.as_mut().await;
                unreadable.take()
            };
            tokio::select! {
                biased;
                () = &mut self.deposed => return None,
                requests = self.requests.next() => {
                    let requests = requests?;
                    self.source.change(|it| requests.into_iter().for_each(|request| it.on_request(link, request)));
                }
                Some((queues, _)) = read_again => self.source.change(|it| queues.into_iter().for_each(|queue| it.touch(queue))),
                () = self.woken.notified() => {}
            }
            self.source.change(|it| it.has_link(link)).then_some(())?;
            let (filters, seen) = self.source.change(|it| (it.next_filters(link), it.next_seen(link)));
            self.replies.extend(filters.iter().flat_map(|(earlier, now)| filter_replies(earlier, now)).chain(seen));
            let messages = self.read().await;
            self.replies.extend(message_replies(messages));
        }
    }

    /// Gives some readers their turns.
    async fn read(&mut self) -> Vec<(Reader, Stretch)> {
        let (mut found, mut bytes, mut on_disk) = (Vec::new(), 0, Vec::new());
        for turns in 0.. {
            if bytes >= FRAME_BYTES || on_disk.len() >= DISK_TURNS || turns >= TURNS {
                self.woken.notify_one();
                tokio::task::yield_now().await;
                break;
            }
            let Some(turn) = self.source.change(|it| it.next_turn(self.link)) else { break };
            let recent = self.source.store.read_recent(turn.from, turn.most);
            if !recent.is_empty() {
                // Nothing follows the last message in memory.
                let size: usize = recent.iter().map(|message| message.body.len()).sum();
                let has_more = recent.len() >= turn.most.messages || size >= turn.most.bytes;
                bytes += self.add(turn, recent, has_more, &mut found);
            } else if self.source.store.expects_on_disk(turn.from) {
                on_disk.push(turn);
            }
        }
        if !on_disk.is_empty() {
            let store = self.source.store.clone();
            let read = move || Vec::from_iter(on_disk.into_iter().map(|turn| (turn, store.read(turn.from, turn.most))));
            for (turn, result) in spawn_blocking(read).await.unwrap_or_default() {
                match result {
                    Ok(messages) => _ = self.add(turn, messages, true, &mut found),
                    Err(_) => self
                        .unreadable
                        .get_or_insert_with(|| (Vec::new(), Box::pin(sleep(READ_AGAIN))))
                        .0
                        .push(turn.from.queue),
                }
            }
        }
        found
    }

    /// Adds the messages of a turn to `found`. Returns their bytes.
    fn add(&self, turn: Turn, messages: Vec<Message>, has_more: bool, found: &mut Vec<(Reader, Stretch)>) -> usize {
        let messages = messages.into_iter().map(|Message { tag, body }| (tag, body)).collect();
        let stretch = Stretch { first: turn.from.position, messages };
        let is_wanted = self.source.change(|readers| {
            let is_wanted = readers.sent(self.link, turn.reader, &stretch);
            if has_more {
                readers.touch(turn.from.queue);
            }
            is_wanted
        });
        let bytes = stretch.cost() as usize;
        found.extend(is_wanted.then_some((turn.reader, stretch)));
        bytes
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        let mut state = self.source.state.lock();
        state.readers.end_link(self.link);
        state.wakers.remove(&self.link);
    }
}
