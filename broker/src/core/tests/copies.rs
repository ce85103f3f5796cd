//! Large retained messages that are copied into the queues of many sessions. These tests answer in place of the shards.

use std::assert_matches;

use rookery_base::ids::GroupId;
use rookery_shard::worker_api::FeedEvent;
use rookery_storage::retained::{Page, Pages};

use super::*;

const SESSIONS: usize = 100;

/// Sessions that have subscribed to one message of 40 kB.
struct Readers {
    w: World,
    all: Vec<ConnKey>,
    page: Page,
    /// The connections whose reads are not answered yet.
    reading: Vec<ConnKey>,
    /// The last batch for each shard.
    sent: BTreeMap<GroupId, u64>,
}

impl Readers {
    fn new() -> Self {
        let (mut w, table) = (retained::world(retained::three()), retained::table(&[(&"t".repeat(40_000), None)]));
        let page = table.page(B, "#", None, w.view.wall, Pages { messages: 9, bytes: 99_999, steps: 9 });
        let all = Vec::from_iter((0..SESSIONS).map(|number| bodies::session(&mut w, &number.to_string(), "#")));
        Self { w, reading: Vec::new(), all, page, sent: BTreeMap::new() }
    }

    /// Answers the reads, and returns how many copies that has sent to the shards.
    fn copy(&mut self) -> usize {
        let mut items = 0;
        for _ in 0..SESSIONS {
            for conn in std::mem::take(&mut self.reading) {
                self.w.step(Input::Retained { conn, filter: "#", page: self.page.clone() });
            }
            for effect in self.w.flush() {
                match effect {
                    Effect::ReadRetained { conn, .. } => self.reading.push(conn),
                    Effect::Send { to: Holder::Shard(shard), batch } => {
                        items += batch.runs.iter().map(|run| run.count as usize).sum::<usize>();
                        *self.sent.entry(shard).or_default() += 1;
                    }
                    _ => {}
                }
            }
        }
        // An item that ends the read follows each copy.
        items / 2
    }

    /// Commits all copies after `delay`, and returns how many follow.
    fn commit(&mut self, delay: Duration) -> usize {
        self.w.now = self.w.now + delay;
        self.acknowledge();
        self.copy()
    }

    fn acknowledge(&mut self) {
        for (&shard, &through) in &self.sent {
            self.w.step(Input::Feed(&FeedEvent::Appended { shard, through }));
        }
    }
}

#[test]
fn p16_copies_in_flight_follow_the_delay_of_their_commits() {
    let mut readers = Readers::new();
    assert_eq!(readers.copy(), 2);
    assert_eq!([20; 3].map(|millis| readers.commit(Duration::from_millis(millis))), [4, 8, 16]);
    assert_eq!([1; 3].map(|seconds| readers.commit(Duration::from_secs(seconds))), [5, 5, 3]);
}

#[test]
fn copies_that_are_never_committed_give_up_their_room() {
    let mut readers = Readers::new();
    assert_eq!(readers.copy(), 2);
    readers.w.now = readers.w.now + Duration::from_secs(3);
    readers.w.step(Input::Tick);
    assert_eq!(readers.copy(), 2);
}

#[test]
fn a_new_reader_does_not_overtake_those_that_wait() {
    let mut readers = Readers::new();
    assert_eq!(readers.copy(), 2);
    let new = bodies::session(&mut readers.w, "new", "#");
    assert_matches!(readers.w.flush()[..], [Effect::ReadRetained { .. }]);
    readers.acknowledge();
    readers.reading.push(new);
    assert_eq!(readers.copy(), 4);
    assert!(readers.w.core.clients.served(new).expect("is connected").is_reading("#"));
}

#[test]
fn p16_nothing_is_copied_for_a_lost_connection_that_waits_for_its_end() {
    let mut readers = Readers::new();
    assert_eq!(readers.copy(), 2);
    let (lost, w) = (&readers.all[..SESSIONS - 1], &mut readers.w);
    for &conn in lost {
        if !w.core.waits_to_end(w.now, conn) {
            w.step(Input::Closed { conn });
        }
    }
    w.step(Input::Tick);
    assert_eq!([0; 3].map(|_| readers.commit(Duration::from_millis(20))), [1, 0, 0]);
}
