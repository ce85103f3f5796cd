//! Brokers whose queues one identity has filled.

use rookery_base::ids::{GroupId, QueueId, SessionName};

use super::*;
use crate::worker_api::{ANONYMOUS, Membership, Owner, Ownership};
use crate::{Settlement, Total};

fn filled() -> BrokerTerms {
    BrokerTerms { is_full: true, filled_by: Some(ANONYMOUS.into()), ..BrokerTerms::default() }
}

impl Shard {
    /// A client of `owner` takes or creates the session, subscribes to `t`, and leaves.
    fn offline(&mut self, client: &str, owner: Option<Owner>) -> Client {
        let (key, nonce) = (ClaimKey { broker: BROKER, client: client.into() }, Nonce(self.index));
        let claim = Proposal::OwnedClaim {
            key: key.clone(),
            nonce,
            clean_start: false,
            session_expiry: 60,
            heard: Epoch(u64::MAX),
            will: None,
            connection: None,
            ownership: Ownership { owner, is_chosen: true, is_shared: true },
        };
        let client = self.claim(A, key, nonce, claim);
        self.subscribe(&client, "t", Some(1));
        self.release(&client, KEEP);
        client
    }

    /// A session of `owner` in another shard joins a shared subscription to `t`, and disconnects. Returns the queue.
    fn join(&mut self, group: &str, client: &str, owner: Option<Owner>) -> QueueId {
        let key = ClaimKey { broker: BROKER, client: format!("$share/{group}/t").into() };
        let session = SessionName { shard: GroupId(2), id: SessionId(self.index) };
        let membership = Membership { client: client.into(), session, joins: true, has_others: false };
        self.propose(A, Proposal::share(key.clone(), membership, owner));
        let queue = self.state().shared_queues()[&key].id;
        let unserved =
            Settlement { queue, finished: Vec::new(), withdrawn: Vec::new(), assigned: Vec::new(), is_served: false };
        self.apply(&Command::Settle(vec![unserved]).encode());
        queue
    }

    fn publish_in_full_broker(&mut self, filled_by: Option<Owner>, when_full: WhenFull) {
        let mut command = append(self.append(&append(0, &[])), &[publish("t", "m")]);
        (command.runs[0].fill, command.runs[0].limits.when_full) = (BrokerFill::Overfull, when_full);
        command.head.totals.insert(BROKER, Total { filled_by: filled_by.map(Into::into), ..Total::default() });
        self.append(&command);
        self.state().assert_invariants();
    }
}

#[test]
fn only_the_identity_that_has_filled_the_broker_loses_messages() {
    let mut shard = Shard::at(Level::LATEST, 1);
    let owners = [("guest", Some(ANONYMOUS)), ("user", Owner::new(7)), ("device", None)];
    let clients = owners.map(|(client, owner)| shard.offline(client, owner));
    for filled_by in [Some(ANONYMOUS), None] {
        shard.publish_in_full_broker(filled_by, WhenFull::DropNewest);
        assert_eq!(clients.each_ref().map(|client| shard.messages(client).len()), [0, 1, 1]);
    }
}

#[test]
fn anonymous_queues_at_their_own_limit_lose_messages_whether_or_not_a_user_has_filled_the_broker() {
    let mut shard = Shard::at(Level::LATEST, 1);
    let user = Owner::new(7);
    let owners = [("guest", Some(ANONYMOUS)), ("user", user), ("device", None)];
    let clients = owners.map(|(client, owner)| shard.offline(client, owner));
    for (fill, filled_by, queued) in [(BrokerFill::Room, None, [0, 1, 1]), (BrokerFill::Full, user, [0, 1, 2])] {
        let mut command = append(shard.append(&append(0, &[])), &[publish("t", "m")]);
        (command.runs[0].fill, command.runs[0].limits.when_full) = (fill, WhenFull::DropNewest);
        let total = Total { filled_by: filled_by.map(Into::into), anonymous: BrokerFill::Full, ..Total::default() };
        command.head.totals.insert(BROKER, total);
        shard.append(&command);
        assert_eq!(clients.each_ref().map(|client| shard.messages(client).len()), queued);
    }
}

#[test]
fn anonymous_queues_at_their_own_limit_refuse_beside_those_of_a_user_who_has_filled_the_broker() {
    let mut shard = Shard::at(Level::LATEST, 1);
    let owners = [("guest", Some(ANONYMOUS)), ("user", Owner::new(7)), ("device", None)];
    let [guest, user, _] = owners.map(|(client, owner)| QueueId::from(shard.offline(client, owner).session));
    let limits = QueueLimits { when_full: WhenFull::Refuse, ..append(0, &[]).runs[0].limits };
    let anonymous = BrokerTerms { is_full_for_anonymous: true, refuses_at_once: Some(limits), ..<_>::default() };
    let both = BrokerTerms { is_full: true, filled_by: Owner::new(7).map(Into::into), ..anonymous };
    for (terms, refusing) in [(both, vec![guest, user]), (anonymous, vec![guest]), (BrokerTerms::default(), vec![])] {
        shard.apply(&Command::Terms(BROKER, terms).encode());
        assert_eq!(shard.state().full_queues_of(BROKER), refusing);
    }
}

#[test]
fn the_queues_of_that_identity_refuse_publishes_until_the_broker_has_room() {
    let mut shard = Shard::at(Level::LATEST, 1);
    let [guest, _] = [("guest", Some(ANONYMOUS)), ("device", None)].map(|(client, owner)| shard.offline(client, owner));
    shard.apply(&Command::Terms(BROKER, filled()).encode());
    shard.publish_in_full_broker(Some(ANONYMOUS), WhenFull::Refuse);
    assert_eq!(shard.state().full_queues_of(BROKER), [guest.session.into()]);
    shard.apply(&Command::Terms(BROKER, BrokerTerms { is_full: false, ..filled() }).encode());
    assert_eq!(shard.state().full_queues_of(BROKER), []);
}

#[test]
fn beyond_the_limit_its_empty_and_new_queues_refuse_too() {
    let mut shard = Shard::at(Level::LATEST, 1);
    let [empty, _] = [("empty", Some(ANONYMOUS)), ("device", None)].map(|(client, owner)| shard.offline(client, owner));
    let limits = QueueLimits { when_full: WhenFull::Refuse, ..append(0, &[]).runs[0].limits };
    shard.apply(&Command::Terms(BROKER, BrokerTerms { refuses_at_once: Some(limits), ..filled() }).encode());
    let [new, _] = [("new", Some(ANONYMOUS)), ("other", None)].map(|(client, owner)| shard.offline(client, owner));
    shard.state().assert_invariants();
    assert_eq!(shard.state().full_queues_of(BROKER), [empty.session.into(), new.session.into()]);
    assert_eq!(ShardState::restore(&shard.state().snapshot()).as_ref(), Ok(shard.state()));
    shard.apply(&Command::Terms(BROKER, BrokerTerms::default()).encode());
    assert_eq!(shard.state().full_queues_of(BROKER), []);
}

#[test]
fn the_others_have_a_ceiling_of_their_own() {
    let mut shard = Shard::at(Level::LATEST, 1);
    let clients = [("guest", Some(ANONYMOUS)), ("device", None)].map(|(client, owner)| shard.offline(client, owner));
    let [ceiling, ceiling_of_others] =
        [0, 1000].map(|bytes| Some(ShardCeiling::new(QueueSize { messages: u64::MAX, bytes }, <_>::default(), 1)));
    let mut command = append(shard.append(&append(0, &[])), &[publish("t", "m")]);
    command
        .head
        .totals
        .insert(BROKER, Total { ceiling, filled_by: Some(ANONYMOUS.into()), ceiling_of_others, ..Total::default() });
    shard.append(&command);
    assert_eq!(clients.each_ref().map(|client| shard.messages(client).len()), [0, 1]);
}

#[test]
fn the_messages_of_a_session_count_for_its_current_owner() {
    let mut shard = Shard::at(Level::LATEST, 1);
    for (client, owner) in [("first", ANONYMOUS), ("second", ANONYMOUS), ("third", Owner::MAX)] {
        shard.offline(client, Some(owner));
    }
    shard.publish(&[publish("t", "m")]);
    let largest = |shard: &Shard| {
        shard.state().assert_invariants();
        Vec::from_iter(shard.state().largest_identities()[&BROKER].iter().map(|(owner, size)| (*owner, size.messages)))
    };
    assert_eq!(largest(&shard), [(ANONYMOUS.into(), 2)]);
    shard.offline("first", Some(Owner::MAX));
    assert_eq!(largest(&shard), [(ANONYMOUS.into(), 1), (Owner::MAX.into(), 2)]);
}

#[test]
fn anonymous_clients_and_the_identity_that_has_filled_the_broker_are_reported_where_they_are_not_the_largest() {
    let (mut shard, user) = (Shard::at(Level::LATEST, 1), Owner::MIN);
    for (client, owner) in [("guest", ANONYMOUS), ("user", user), ("first", Owner::MAX), ("second", Owner::MAX)] {
        shard.offline(client, Some(owner));
    }
    shard.publish(&[publish("t", "m")]);
    let reported = |shard: &Shard| Vec::from_iter(shard.state().largest_identities()[&BROKER].keys().copied());
    assert_eq!(reported(&shard), [ANONYMOUS, Owner::MAX].map(Into::into));
    shard.apply(&Command::Terms(BROKER, BrokerTerms { filled_by: Some(user.into()), ..filled() }).encode());
    assert_eq!(reported(&shard), [user, ANONYMOUS, Owner::MAX].map(Into::into));
}

#[test]
fn a_shared_queue_counts_for_an_identity_until_another_joins() {
    let mut shard = Shard::at(Level::LATEST, 1);
    let guest = Some(ANONYMOUS);
    let groups = [("guests", guest, guest), ("user-first", Owner::new(7), guest), ("device-last", guest, None)];
    let queues = groups.map(|(group, first, second)| {
        shard.join(group, "first", first);
        shard.join(group, "second", second)
    });
    shard.publish(&[publish("t", "m")]);
    assert_eq!(shard.state().largest_identities()[&BROKER][&ANONYMOUS.into()].messages, 1);
    shard.publish_in_full_broker(guest, WhenFull::DropNewest);
    assert_eq!(queues.map(|id| shard.state().queue(id).unwrap().size().messages), [1, 2, 2]);
}

#[test]
fn beyond_the_limit_its_new_shared_queues_refuse_too() {
    let mut shard = Shard::at(Level::LATEST, 1);
    shard.join("crew", "device", None);
    let limits = QueueLimits { when_full: WhenFull::Refuse, ..append(0, &[]).runs[0].limits };
    shard.apply(&Command::Terms(BROKER, BrokerTerms { refuses_at_once: Some(limits), ..filled() }).encode());
    let queue = shard.join("guests", "guest", Some(ANONYMOUS));
    shard.state().assert_invariants();
    assert_eq!(shard.state().full_queues_of(BROKER), [queue]);
}
