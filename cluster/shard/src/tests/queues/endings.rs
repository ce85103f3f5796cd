//! Queues that end.

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{GroupId, SessionName};

use super::*;
use crate::worker_api::{Home, Membership};

#[test]
fn sessions_that_expire_together_end_in_steps_between_other_commands() {
    let mut shard = Shard::new();
    for number in 0..=2 * EXPIRY_STEP {
        let client = shard.subscriber(&format!("c{number}"), &[("t", 1)]);
        shard.release(&client, KEEP);
    }
    shard.publish(&[publish("t", "a")]);
    let mut tick = |millis| {
        shard.apply(&Command::Tick { by: A, millis }.encode());
        (shard.state().sessions.len(), shard.state().wanted_within())
    };
    tick(0);
    assert_eq!([60_000; 3].map(tick), [(EXPIRY_STEP + 1, Some(0)), (1, Some(0)), (0, None)]);
}

#[test]
fn the_absence_of_a_restored_session_does_not_begin_with_each_query() {
    let mut shard = Shard::new();
    let key = |client: &str| ClaimKey { broker: BROKER, client: client.into() };
    let session = |client, id, expiry| crate::BackupEntry::Session { key: key(client), id: SessionId(id), expiry };
    let entries = vec![session("expires", 1, 60), session("stays", 2, u32::MAX)];
    shard.apply(&Command::Restore { home: Home { incarnation: B, worker: WorkerId(0) }, entries }.encode());
    [0, 5000].into_iter().for_each(|millis| _ = shard.apply(&Command::Tick { by: A, millis }.encode()));
    let since = |client| shard.state().describe_session(&key(client), (A.node, UnixMillis(100_000))).unwrap().since;
    assert_eq!(["expires", "stays"].map(since), [UnixMillis(95_000), UnixMillis(0)]);
}

/// The leader has seen the group without a member, and proposes its end just when a new one joins.
#[test]
fn a_shared_queue_stays_if_a_member_joins_while_the_last_one_expires() {
    let (mut shard, key) = (Shard::new(), ClaimKey { broker: BROKER, client: "$share/crew/t".into() });
    let session = |id| SessionName { shard: GroupId(2), id: SessionId(id) };
    let join = |shard: &mut Shard, client: &str, id| {
        let membership = Membership { client: client.into(), session: session(id), joins: true, has_others: false };
        shard.propose(A, Proposal::Share { key: key.clone(), membership });
    };
    let ended = Command::SessionsEnded([session(1)].into()).encode();
    join(&mut shard, "old", 1);
    shard.apply(&ended);
    join(&mut shard, "new", 2);
    shard.publish(&[publish("t", "a")]);
    shard.apply(&Command::EndShared(key.clone()).encode());
    shard.apply(&ended);
    shard.publish(&[publish("t", "b")]);
    let queue = shard.state().queue(shard.state().shared_queues()[&key].id).unwrap();
    assert_eq!(queue.size().messages, 2);
}
