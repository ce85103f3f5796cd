//! Backups of queues whose messages move meanwhile.

use std::collections::BTreeSet;

use rookery_base::topics::NamedQueue;

use super::partitions::jobs;
use super::*;
use crate::worker_api::Home;

impl Shard {
    /// The next message that a backup copies, and where it goes on.
    fn copy_one(&self, pinned: &PinnedMessages, from: Key) -> Option<(BackupEntry, Key)> {
        let QueueSpan { owner, from, end, next } = pinned.next_span(&self.machine, from)?;
        assert!(from.position < end && end <= next);
        let Message { tag, body } = self.machine.observer().messages[&from].clone();
        let messages = vec![StoredMessage { position: from.position, tag, body }];
        Some((BackupEntry::Messages { key: owner, queue: from.queue, messages }, from.plus(1)))
    }

    fn copy_all(&self, pinned: &PinnedMessages) -> Vec<BackupEntry> {
        let first = self.copy_one(pinned, Key::default());
        std::iter::successors(first, |(_, from)| self.copy_one(pinned, *from)).map(|(entry, _)| entry).collect()
    }

    /// Acknowledges the oldest message of a client, and returns its content.
    fn take_oldest(&mut self, client: &Client) -> Option<String> {
        let content = (*self.contents(client).first()?).to_owned();
        let first = self.state().queue(client.session)?.first();
        self.report(client, positions(Some(first..first + 1)), 0, None);
        Some(content)
    }
}

fn content_of(entry: &BackupEntry) -> String {
    let BackupEntry::Messages { messages, .. } = entry else { panic!("{entry:?}") };
    str::from_utf8(QueuedMessage::decode(&messages[0].body).unwrap().content).unwrap().to_owned()
}

#[test]
fn a_pin_has_what_waited_while_it_was_open_and_the_copy_adds_what_waits_now() {
    let mut shard = Shard::new();
    let client = shard.subscriber("c", &[("t", 1)]);
    let passes = |shard: &mut Shard, content| {
        shard.publish(&[publish("t", content)]);
        shard.take_oldest(&client);
    };
    passes(&mut shard, "before");
    let open = shard.state().open_pin();
    passes(&mut shard, "while open");
    let pinned = shard.state().close_pin(&open);
    passes(&mut shard, "after");
    shard.publish(&[publish("t", "waits")]);
    assert_eq!(Vec::from_iter(shard.copy_all(&pinned).iter().map(content_of)), ["while open", "waits"]);
}

#[test]
fn a_restored_partition_takes_pinned_messages_that_left_before_it_was_copied() {
    let mut old = Shard::new();
    let key = old.set(&jobs(1, 0, 1000)).remove(0);
    old.publish(&[publish("t", "a"), publish("t", "b")]);
    let pinned = old.state().close_pin(&old.state().open_pin());
    old.set(&NamedQueue { purges: 1, ..jobs(1, 0, 1000) });

    let mut entries = pinned.copy(old.state(), Cursor::Partitions(None)).entries;
    entries.extend(old.copy_all(&pinned));
    let mut new = Shard::new();
    new.apply(&Command::Restore { home: Home { incarnation: A, worker: WorkerId(0) }, entries }.encode());
    assert_eq!(new.state().work_of(&key).unwrap().1.waiting(), &positions(Some(0..2)));
}

/// Two shards with two queues each. The queue `number` is in the shard `number / 2`.
struct Movers {
    shards: [Shard; 2],
    clients: Vec<Client>,
}

impl Movers {
    fn move_some(&mut self, moves: Option<Vec<(usize, usize)>>) {
        for (from, to) in moves.into_iter().flatten() {
            if let Some(content) = self.shards[from / 2].take_oldest(&self.clients[from]) {
                self.shards[to / 2].publish(&[publish(&to.to_string(), &content)]);
            }
        }
    }
}

proptest! {
    #[test]
    fn a_backup_has_each_message_however_it_moves(
        moves in proptest::collection::vec(proptest::collection::vec((0..4_usize, 0..4_usize), 0..5), 0..12),
    ) {
        let mut world = Movers { shards: [Shard::new(), Shard::new()], clients: Vec::new() };
        let mut moves = moves.into_iter();
        for number in 0..4 {
            let (shard, name) = (&mut world.shards[number / 2], number.to_string());
            world.clients.push(shard.subscriber(&name, &[(&name, 1)]));
            shard.publish(&[publish(&name, &name)]);
        }
        let open = [0, 1].map(|shard| {
            world.move_some(moves.next());
            world.shards[shard].state().open_pin()
        });
        let pinned = [0, 1].map(|shard| {
            world.move_some(moves.next());
            world.shards[shard].state().close_pin(&open[shard])
        });
        let mut copied = BTreeSet::new();
        for (shard, pinned) in pinned.iter().enumerate() {
            let mut from = Key::default();
            while let Some((entry, next)) = world.shards[shard].copy_one(pinned, from) {
                copied.insert(content_of(&entry));
                world.move_some(moves.next());
                from = next;
            }
        }
        prop_assert_eq!(Vec::from_iter(copied), ["0", "1", "2", "3"]);
    }
}
