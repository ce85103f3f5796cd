//! A client's next connection serves once the wills of its earlier ones are published.

use bytes::Bytes;
use rookery_base::ids::{BrokerId, Epoch, Incarnation, IncarnationNumber, NodeId, Nonce, Sequence};
use rookery_base::level::Level;

use crate::worker_api::{Keep, Leave};
use crate::*;

const A: Incarnation = Incarnation { node: NodeId(1), number: IncarnationNumber(1) };
const B: Incarnation = Incarnation { node: NodeId(2), number: IncarnationNumber(1) };
const C: Incarnation = Incarnation { node: NodeId(3), number: IncarnationNumber(1) };

fn key() -> ClaimKey {
    ClaimKey { broker: BrokerId(7), client: "c".into() }
}

fn by(incarnation: Incarnation) -> Claimant {
    Claimant { incarnation, nonce: Nonce(1) }
}

struct Shard(ShardState, Vec<Effect>);

impl Shard {
    fn at(level: Level) -> Self {
        let mut shard = Self(ShardState::default(), Vec::new());
        shard.0.apply(Command::Level { to: level }, &mut shard.1);
        shard
    }

    /// The outcome, and the grants and refusals that the leader sends.
    fn propose(&mut self, incarnation: Incarnation, what: Proposal) -> (Outcome, Vec<Effect>) {
        let number = self.0.streams.get(&incarnation).copied().unwrap_or(Sequence(0)).next();
        let outcome = self.0.apply(Command::Numbered(Numbered { incarnation, number, what }), &mut self.1);
        assert_eq!(
            ShardState::restore(&self.0.snapshot()).as_ref(),
            Ok(&self.0),
            "a replica restored from a snapshot is the same"
        );
        (outcome, std::mem::take(&mut self.1))
    }

    fn claim(&mut self, incarnation: Incarnation, clean_start: bool, delay: u32) -> (Outcome, Vec<Effect>) {
        let will = Some(Will { message: Bytes::from_static(b"offline"), delay });
        let (heard, session_expiry) = (Epoch(u64::MAX), if delay > 0 { 60 } else { 0 });
        self.propose(
            incarnation,
            Proposal::Claim { key: key(), nonce: Nonce(1), clean_start, session_expiry, heard, will },
        )
    }

    fn release(&mut self, incarnation: Incarnation, epoch: u64, leave: Leave) -> Vec<Effect> {
        let what = Proposal::Release { key: key(), nonce: Nonce(1), epoch: Epoch(epoch), leave };
        self.propose(incarnation, what).1
    }

    fn published(&mut self, epoch: u64) -> Vec<Effect> {
        self.propose(C, Proposal::WillPublished { key: key(), epoch: Epoch(epoch) }).1
    }
}

const LOST: Leave = Leave { keep: None, fire_will: true };

fn granted(epoch: u64) -> Outcome {
    Outcome::Granted { epoch: Epoch(epoch), session_present: false }
}

fn grant(to: Incarnation, epoch: u64) -> Effect {
    Effect::Grant { key: key(), to: by(to), epoch: Epoch(epoch), session: None }
}

fn waits(incarnation: Incarnation) -> Outcome {
    Outcome::Waiting { holder: by(incarnation) }
}

#[test]
fn who_takes_over_serves_after_the_will_of_the_connection_that_it_replaced() {
    let mut shard = Shard::at(Level::ORDERED_WILLS);
    assert_eq!(shard.claim(A, true, 0).0, granted(1));
    assert_eq!(shard.claim(B, true, 0).0, waits(A));
    assert_eq!(shard.release(A, 1, LOST), []);
    assert_eq!(shard.claim(B, true, 0).0, waits(B), "a repeated claim gets the same answer");
    let epoch = shard.0.holder(&key()).expect("it is next").epoch.0;
    assert_eq!(shard.published(1), [grant(B, epoch)]);
    assert_eq!(shard.published(1), [], "a repetition grants nothing");
    assert_eq!(shard.claim(B, true, 0).0, granted(epoch));
}

#[test]
fn a_client_that_comes_back_serves_after_the_will_of_its_lost_connection() {
    let mut shard = Shard::at(Level::ORDERED_WILLS);
    shard.claim(A, true, 0);
    shard.release(A, 1, LOST);
    assert_eq!(shard.claim(A, true, 0).0, waits(A));
    assert_eq!(shard.published(1), [grant(A, 2)]);
}

#[test]
fn a_client_whose_node_died_serves_after_its_will() {
    let mut shard = Shard::at(Level::ORDERED_WILLS);
    shard.claim(A, true, 0);
    shard.claim(B, true, 0);
    shard.0.apply(Command::Expire { incarnation: A }, &mut shard.1);
    assert!(!shard.1.iter().any(|effect| matches!(effect, Effect::Grant { .. })), "{:?}", shard.1);
    shard.1.clear();
    let epoch = shard.0.holder(&key()).expect("it is next").epoch.0;
    assert_eq!(shard.published(1), [grant(B, epoch)]);
}

#[test]
fn a_new_session_serves_after_the_will_that_waited_for_its_delay_in_the_old_one() {
    let mut shard = Shard::at(Level::ORDERED_WILLS);
    shard.claim(A, false, 30);
    let leave = Leave { keep: Some(Keep { expiry: Some(60), home: None }), fire_will: true };
    shard.release(A, 1, leave);
    assert_eq!(shard.claim(B, true, 0).0, waits(B), "Clean Start ends the session, and that publishes the will");
    assert_eq!(shard.published(1), [grant(B, 2)]);
}

#[test]
fn who_waits_for_a_will_is_replaced_by_a_newer_connection() {
    let mut shard = Shard::at(Level::ORDERED_WILLS);
    shard.claim(A, true, 0);
    shard.release(A, 1, LOST);
    shard.claim(B, true, 0);
    let (outcome, told) = shard.claim(C, true, 0);
    assert_eq!(outcome, waits(B));
    assert_eq!(told, [Effect::Revoke { key: key(), holder: by(B), epoch: Epoch(2) }]);
    assert_eq!(
        shard.release(B, 2, Leave::NEVER_SERVED),
        [],
        "the replaced connection has no will, and the first one's is still being published"
    );
    let epoch = shard.0.holder(&key()).expect("it is next").epoch.0;
    assert_eq!(shard.published(1), [grant(C, epoch)]);
}

#[test]
fn replicas_of_the_first_release_grant_at_once_and_so_do_all_beside_them() {
    let mut shard = Shard::at(Level::FIRST);
    shard.claim(A, true, 0);
    shard.release(A, 1, LOST);
    assert_eq!(shard.claim(B, true, 0).0, granted(2));
    assert_eq!(shard.published(1), []);
    assert_eq!(shard.0.snapshot()[0], 4, "the first release reads version 4");
}

#[test]
fn the_leader_sees_for_which_wills_a_connection_waits() {
    let mut shard = Shard::at(Level::ORDERED_WILLS);
    let is_awaited = |shard: &Shard| shard.0.view().awaited_wills.contains(&key());
    shard.claim(A, true, 0);
    shard.release(A, 1, LOST);
    assert!(!is_awaited(&shard));
    shard.claim(B, true, 0);
    assert!(is_awaited(&shard));
    shard.release(B, 2, Leave::NEVER_SERVED);
    assert!(!is_awaited(&shard), "the connection has left");
    shard.claim(C, true, 0);
    assert!(is_awaited(&shard));
    shard.published(1);
    assert!(!is_awaited(&shard));
}
