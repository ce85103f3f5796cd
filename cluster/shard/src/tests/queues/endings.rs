//! Queues that end.

use rookery_base::ids::{GroupId, SessionName};

use super::*;
use crate::worker_api::Membership;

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
