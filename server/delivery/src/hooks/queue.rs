//! The messages that wait for one broker's hook. Decides which of them make up a request, and when it begins. PURE.
//!
//! - Each publisher has at most one request in flight, which keeps the publisher's messages in order. Several
//!   publishers have several requests at a time, so a hook that is far away still gets many messages.
//! - If no request is on its way, a message goes out at once. Otherwise messages gather for [`PAUSE`]: then a fast hook
//!   gets few large requests instead of many small ones.
//! - A hook that hangs or cannot be reached gets fewer requests.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::ClientId;

/// Requests to one hook at a time.
pub const MOST_REQUESTS: usize = 16;
/// Messages in one request.
pub const BATCH_MESSAGES: usize = 512;
/// Bytes of messages in one request, unless its only message is larger. `batch::size` says what counts.
pub const BATCH_BYTES: usize = 1 << 20;
/// Shortest time between the starts of two requests, unless the second one is full.
pub const PAUSE: Duration = Duration::from_millis(2);
/// The same while the hook cannot be reached, for full requests too: each of them opens a connection.
pub const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// How long a message may wait before its request begins. This bounds how long a publisher waits for a hook that hangs.
pub const PATIENCE: Duration = Duration::from_secs(10);

/// What the last request said about the hook.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Health {
    /// It answers, rightly or wrongly.
    #[default]
    Answers,
    /// There was no connection to it, or the connection broke.
    Unreachable,
    /// It let the time limit pass.
    Hangs,
}

/// The messages `T` of one broker.
pub struct Queue<T> {
    /// Those with a message that waits or is in a request.
    publishers: BTreeMap<ClientId, Publisher<T>>,
    /// Publishers with waiting messages and without a request, in the order of their turns.
    ready: VecDeque<ClientId>,
    /// The messages of these publishers.
    ready_messages: usize,
    ready_bytes: usize,
    /// Requests on their way.
    requests: usize,
    /// When the last one began.
    begun: Moment,
    health: Health,
}

struct Publisher<T> {
    waiting: VecDeque<Waiting<T>>,
    bytes: usize,
    /// Some of its messages are in a request.
    asked: bool,
}

struct Waiting<T> {
    since: Moment,
    bytes: usize,
    message: T,
}

/// The messages of one request.
pub struct Batch<T> {
    /// For each publisher in order.
    pub messages: Vec<T>,
    /// Messages that have waited for too long. The hook is not asked about them.
    pub late: Vec<T>,
    /// To be returned with [`Queue::answered`].
    pub publishers: Vec<ClientId>,
}

/// What to do now.
pub enum Next<T> {
    /// Begin a request.
    Ask(Batch<T>),
    /// Look again after this time.
    Pause(Duration),
    /// Look again when a message arrives or a request ends.
    Nothing,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self {
            publishers: BTreeMap::new(),
            ready: VecDeque::new(),
            ready_messages: 0,
            ready_bytes: 0,
            requests: 0,
            begun: Moment::default(),
            health: Health::default(),
        }
    }
}

impl<T> Queue<T> {
    /// Adds a message of `bytes`.
    pub fn add(&mut self, now: Moment, client: &ClientId, bytes: usize, message: T) {
        let publisher = self.publishers.entry(client.clone()).or_insert_with(|| {
            self.ready.push_back(client.clone());
            Publisher { waiting: VecDeque::new(), bytes: 0, asked: false }
        });
        publisher.waiting.push_back(Waiting { since: now, bytes, message });
        publisher.bytes += bytes;
        if !publisher.asked {
            self.ready_messages += 1;
            self.ready_bytes += bytes;
        }
    }

    /// What to do now. To be asked again until it is not [`Next::Ask`].
    pub fn next(&mut self, now: Moment) -> Next<T> {
        // A hook that hangs gets one request at a time. More would only keep connections busy.
        let most = if self.health == Health::Hangs { 1 } else { MOST_REQUESTS };
        if self.ready.is_empty() || self.requests >= most {
            return Next::Nothing;
        }
        let is_full = self.ready_messages >= BATCH_MESSAGES || self.ready_bytes >= BATCH_BYTES;
        let pause = match self.health {
            Health::Unreachable => RETRY_PAUSE,
            _ if self.requests > 0 && !is_full => PAUSE,
            _ => Duration::ZERO,
        };
        let passed = now.since(self.begun);
        if passed < pause {
            return Next::Pause(pause - passed);
        }
        self.requests += 1;
        self.begun = now;
        Next::Ask(self.take(now))
    }

    fn take(&mut self, now: Moment) -> Batch<T> {
        let mut batch = Batch { messages: Vec::new(), late: Vec::new(), publishers: Vec::new() };
        let mut bytes = 0;
        while let Some(client) = self.ready.pop_front() {
            let Some(publisher) = self.publishers.get_mut(&client) else { continue };
            let (messages_before, bytes_before) = (publisher.waiting.len(), publisher.bytes);
            while let Some(next) = publisher.waiting.front() {
                let is_late = now.since(next.since) > PATIENCE;
                let fits = batch.messages.len() < BATCH_MESSAGES && bytes + next.bytes <= BATCH_BYTES;
                if !is_late && !fits && !batch.messages.is_empty() {
                    break;
                }
                let Some(next) = publisher.waiting.pop_front() else { break };
                publisher.bytes -= next.bytes;
                if is_late {
                    batch.late.push(next.message);
                } else {
                    bytes += next.bytes;
                    batch.messages.push(next.message);
                }
            }
            if publisher.waiting.len() == messages_before {
                // The batch is full.
                self.ready.push_front(client);
                break;
            }
            publisher.asked = true;
            self.ready_messages -= messages_before;
            self.ready_bytes -= bytes_before;
            batch.publishers.push(client);
        }
        batch
    }

    /// A request with messages of these publishers has ended. `health`: `None` if the hook was not asked.
    pub fn answered(&mut self, publishers: Vec<ClientId>, health: Option<Health>) {
        self.requests -= 1;
        self.health = health.unwrap_or(self.health);
        for client in publishers {
            let Some(publisher) = self.publishers.get_mut(&client) else { continue };
            if publisher.waiting.is_empty() {
                self.publishers.remove(&client);
                continue;
            }
            publisher.asked = false;
            self.ready_messages += publisher.waiting.len();
            self.ready_bytes += publisher.bytes;
            self.ready.push_back(client);
        }
    }

    /// Whether the last request had a connection to the hook.
    pub fn is_reachable(&self) -> bool {
        self.health != Health::Unreachable
    }

    /// Whether no message waits and no request is on its way.
    pub fn is_idle(&self) -> bool {
        self.publishers.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn at(millis: u64) -> Moment {
        Moment(Duration::from_millis(millis))
    }

    /// The queue with messages named after their publisher and number.
    #[derive(Default)]
    struct Hook(Queue<String>);

    impl Hook {
        fn add(&mut self, now: u64, message: &str) {
            self.0.add(at(now), &message[..1].into(), 10, message.to_owned());
        }

        fn ask(&mut self, now: u64) -> Result<Batch<String>, Option<Duration>> {
            match self.0.next(at(now)) {
                Next::Ask(batch) => Ok(batch),
                Next::Pause(time) => Err(Some(time)),
                Next::Nothing => Err(None),
            }
        }

        fn batch(&mut self, now: u64) -> Batch<String> {
            self.ask(now).unwrap_or_else(|wait| panic!("waits for {wait:?}"))
        }
    }

    #[test]
    fn a_quiet_hook_is_asked_at_once_and_a_busy_one_gets_what_has_gathered() {
        let mut hook = Hook::default();
        hook.add(1000, "a1");
        let first = hook.batch(1000);
        assert_eq!((first.messages, first.publishers.len()), (vec!["a1".to_owned()], 1));
        assert!(matches!(hook.ask(1000), Err(None)));
        hook.add(1001, "b1");
        hook.add(1001, "a2");
        assert!(matches!(hook.ask(1001), Err(Some(rest)) if rest == Duration::from_millis(1)));
        hook.add(1002, "c1");
        let second = hook.batch(1002);
        assert_eq!(second.messages, ["b1", "c1"], "a has a request already");
        hook.0.answered(second.publishers, Some(Health::Answers));
        assert!(matches!(hook.ask(1002), Err(None)));
        hook.0.answered(first.publishers, Some(Health::Answers));
        let third = hook.batch(1002);
        assert_eq!(third.messages, ["a2"]);
        hook.0.answered(third.publishers, Some(Health::Answers));
        assert!(hook.0.is_idle());
    }

    #[test]
    fn requests_are_bounded_in_messages_bytes_and_number() {
        let mut hook = Queue::default();
        for n in 0..BATCH_MESSAGES + 1 {
            hook.add(at(0), &"a".into(), 1, n);
        }
        let Next::Ask(batch) = hook.next(at(0)) else { panic!("it waits") };
        assert_eq!(batch.messages, (0..BATCH_MESSAGES).collect::<Vec<_>>());
        hook.add(at(0), &"b".into(), 2 * BATCH_BYTES, 0);
        hook.add(at(0), &"b".into(), 1, 1);
        let Next::Ask(batch) = hook.next(at(0)) else { panic!("a full request waits for nothing") };
        assert_eq!(batch.messages, [0], "a message that is too large for a batch goes alone");
        for n in 0..2 * MOST_REQUESTS {
            hook.add(at(0), &format!("c{n}").into(), BATCH_BYTES, 0);
        }
        let begun = std::iter::from_fn(|| matches!(hook.next(at(0)), Next::Ask(_)).then_some(())).count();
        assert_eq!(begun, MOST_REQUESTS - 2);
    }

    #[test]
    fn a_hook_that_hangs_gets_one_request_and_nobody_waits_for_long() {
        let mut hook = Hook::default();
        hook.add(0, "a1");
        let first = hook.batch(0);
        hook.add(0, "a2");
        hook.add(10_000, "a3");
        hook.add(10_000, "b1");
        let other = hook.batch(10_000);
        hook.0.answered(first.publishers, Some(Health::Hangs));
        assert!(matches!(hook.ask(10_001), Err(None)));
        hook.0.answered(other.publishers, Some(Health::Hangs));
        let next = hook.batch(10_001);
        assert_eq!((next.late, next.messages), (vec!["a2".to_owned()], vec!["a3".to_owned()]));
        hook.add(10_010, "c1");
        assert!(matches!(hook.ask(10_020), Err(None)));
        hook.0.answered(next.publishers, Some(Health::Answers));
        assert_eq!(hook.batch(10_020).messages, ["c1"]);
    }

    #[test]
    fn a_hook_that_cannot_be_reached_gets_a_request_now_and_then() {
        let mut hook = Queue::default();
        let add = |hook: &mut Queue<()>, now| hook.add(at(now), &"a".into(), BATCH_BYTES, ());
        add(&mut hook, 1000);
        for begun in [1000, 1020, 1040] {
            let Next::Ask(batch) = hook.next(at(begun)) else { panic!("it waits") };
            hook.answered(batch.publishers, Some(Health::Unreachable));
            add(&mut hook, begun + 1);
            assert!(matches!(hook.next(at(begun + 1)), Next::Pause(rest) if rest == Duration::from_millis(19)));
        }
        let Next::Ask(batch) = hook.next(at(1060)) else { panic!("it waits") };
        hook.answered(batch.publishers, Some(Health::Answers));
        add(&mut hook, 1060);
        assert!(matches!(hook.next(at(1060)), Next::Ask(_)), "it answers again");
    }

    proptest! {
        #[test]
        fn every_message_is_asked_about_once_and_in_its_publishers_order(
            steps in prop::collection::vec(0..12_u8, 1..400)
        ) {
            let mut hook = Queue::default();
            let (mut sent, mut seen) = (vec![0; 8], vec![0; 8]);
            let (mut running, mut now) = (Vec::new(), 0);
            let mut end = |hook: &mut Queue<(u8, i32)>, batch: Batch<(u8, i32)>| {
                for (client, number) in batch.messages {
                    assert_eq!(number, seen[usize::from(client)]);
                    seen[usize::from(client)] += 1;
                }
                hook.answered(batch.publishers, Some(Health::Answers));
            };
            for step in steps {
                now += u64::from(step) % 3;
                match step {
                    client @ 0..8 => {
                        let number = &mut sent[usize::from(client)];
                        hook.add(at(now), &client.to_string().into(), BATCH_BYTES / 3, (client, *number));
                        *number += 1;
                    }
                    _ if !running.is_empty() => end(&mut hook, running.swap_remove(usize::from(step) % running.len())),
                    _ => {}
                }
                while let Next::Ask(batch) = hook.next(at(now)) {
                    running.push(batch);
                }
            }
            while let Some(batch) = running.pop() {
                end(&mut hook, batch);
                now += 2;
                while let Next::Ask(batch) = hook.next(at(now)) {
                    running.push(batch);
                }
            }
            prop_assert!(hook.is_idle() && hook.ready_messages == 0 && hook.ready_bytes == 0);
            prop_assert_eq!(sent, seen);
        }
    }
}
