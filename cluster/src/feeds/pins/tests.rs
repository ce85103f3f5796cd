//! How long pins last.

use rookery_base::consensus::Replicated;
use rookery_base::disk::MemDisk;
use rookery_storage::messages::{Budget, MessageStore};

use super::*;

const SHARD: GroupId = GroupId(1);

fn replica() -> Replica {
    let store = MessageStore::open(Arc::new(MemDisk::new(1)), "/queues".as_ref(), SHARD, Budget::new(1 << 20));
    Sources::default().add(SHARD, Arc::new(store.unwrap()), 0, Box::new(|_, _| {}))
}

fn open_and_close(replica: &Replica, backup: u64) {
    for step in [PinStep::Open, PinStep::Close] {
        assert_eq!(replica.change_pin(backup, step), Ok(()));
    }
}

fn backups(replica: &Replica) -> Vec<u64> {
    replica.pins.lock().0.iter().map(|pin| pin.backup).collect()
}

#[test]
fn an_abandoned_pin_ends_and_an_open_one_sooner() {
    let (replica, start) = (replica(), Moment::default());
    open_and_close(&replica, 1);
    open_and_close(&replica, 2);
    replica.change_pin(3, PinStep::Open).unwrap();
    replica.pins.lock().drop_abandoned(start);
    replica.pins.lock().drop_abandoned(start + OPEN_IDLE);
    assert_eq!(backups(&replica), [1, 2]);
    replica.change_pin(1, PinStep::Renew).unwrap();
    replica.pins.lock().drop_abandoned(start + CLOSED_IDLE);
    assert_eq!(backups(&replica), [1]);
    assert_eq!(replica.change_pin(2, PinStep::Renew), Err(PinError::Lost));
}

#[test]
fn a_further_pin_replaces_the_one_that_was_used_longest_ago() {
    let replica = replica();
    (0..MOST_PINS as u64).for_each(|backup| open_and_close(&replica, backup));
    replica.change_pin(0, PinStep::Renew).unwrap();
    open_and_close(&replica, 9);
    assert_eq!(backups(&replica), [2, 3, 0, 9]);
    replica.change_pin(3, PinStep::Release).unwrap();
    assert_eq!(backups(&replica), [2, 0, 9]);
}

#[test]
fn only_a_closed_pin_outlasts_the_installation_of_a_snapshot() {
    let mut replica = replica();
    open_and_close(&replica, 1);
    replica.change_pin(2, PinStep::Open).unwrap();
    replica.restore(&replica.snapshot()).unwrap();
    assert_eq!(replica.change_pin(2, PinStep::Close), Err(PinError::Lost));
    assert_eq!(backups(&replica), [1]);
}
