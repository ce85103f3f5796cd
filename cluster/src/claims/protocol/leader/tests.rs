use bytes::Bytes;
use rookery_base::ids::IncarnationNumber;
use rookery_base::ids::Nonce;
use rookery_shard::Claimant;
use rookery_shard::{Revocation, Tally};

use super::*;

const OWN: Incarnation = Incarnation { node: NodeId(1), number: IncarnationNumber(1) };
const OTHER: Incarnation = Incarnation { node: NodeId(2), number: IncarnationNumber(1) };
const SHARD: GroupId = GroupId(3);

/// Metadata that has every broker except `deleted`, and has ended these incarnations.
#[derive(Default)]
struct Meta {
    deleted: Option<BrokerId>,
    ended: Vec<Incarnation>,
}

impl Metadata for Meta {
    fn has_ended(&self, incarnation: Incarnation) -> bool {
        self.ended.contains(&incarnation)
    }
    fn has_broker(&self, broker: BrokerId) -> bool {
        self.deleted != Some(broker)
    }
    fn level(&self) -> Level {
        Level::FIRST
    }
}

fn at(millis: u64) -> Moment {
    Moment(Duration::from_millis(millis))
}

fn key() -> ClaimKey {
    ClaimKey { broker: BrokerId(1), client: "c".into() }
}

fn led(view: &ShardView) -> LedShards {
    [(SHARD, view.clone())].into()
}

fn check(leader: &mut Leader, now: u64, view: &ShardView, meta: &Meta) -> Vec<Action> {
    let mut actions = leader.check(at(now), Some(OWN), &led(view), false, meta);
    actions.retain(|action| !matches!(action, Action::Propose(..)) && *action != Action::Notify(Vec::new()));
    actions
}

#[test]
fn a_revocation_is_repeated_until_it_is_carried_out_and_its_node_is_reported() {
    let (mut leader, meta, mut view) = (Leader::default(), Meta::default(), ShardView::default());
    let (holder, epoch) = (Claimant { incarnation: OTHER, nonce: Nonce(7) }, Epoch(5));
    let revoke = || Action::Notify(vec![Notice { to: holder, key: key(), kind: NoticeKind::Revoked { epoch } }]);
    view.pending.insert(
        key(),
        Revocation { holder, epoch, next: Claimant { incarnation: OWN, nonce: Nonce(8) }, has_stopped: false },
    );
    check(&mut leader, 0, &ShardView::default(), &meta);
    assert_eq!(leader.next_check(), at(1000), "no shard waits");
    let effects = vec![Effect::Revoke { key: key(), holder, epoch }];
    let update = ShardUpdate { group: SHARD, view: view.clone(), effects };
    assert_eq!(leader.shards_changed(at(10), vec![update], &meta), [revoke()]);
    assert_eq!(leader.next_check(), at(250));
    assert_eq!(check(&mut leader, 100, &view, &meta), [], "it was just sent");
    for n in 1..40 {
        assert_eq!(check(&mut leader, n * 250, &view, &meta), [revoke()]);
        assert_eq!(leader.next_check(), at(n * 250 + 250));
    }
    assert_eq!(check(&mut leader, 10_250, &view, &meta), [Action::ReportStuck(SHARD, OTHER), revoke()]);
    assert_eq!(leader.stats(), Stats { repeated: 40, stuck: 1 });
    assert_eq!(check(&mut leader, 10_500, &ShardView::default(), &meta), []);
}

#[test]
fn a_shard_is_told_of_the_last_incarnation_that_ended() {
    let (mut leader, mut view) = (Leader::default(), ShardView::default());
    let later = Incarnation { number: IncarnationNumber(2), ..OTHER };
    let meta = Meta { ended: vec![OTHER, later], ..Meta::default() };
    [OWN, OTHER, later].into_iter().for_each(|incarnation| _ = view.incarnations.insert(incarnation, 1));
    let expire = [Action::ProposeEnd(SHARD, later)];
    assert_eq!(leader.metadata_changed(&led(&view), &meta), expire);
    assert_eq!(leader.metadata_changed(&led(&view), &meta), [], "it is being proposed");
    leader.end_proposed(SHARD, later);
    assert_eq!(leader.metadata_changed(&led(&view), &meta), expire, "the proposal failed");
    leader.end_proposed(SHARD, later);
    view.expired.insert(later.node, later.number);
    assert_eq!(leader.metadata_changed(&led(&view), &meta), []);
}

#[test]
fn a_will_is_published_once_and_confirmed_until_its_shard_answers() {
    let (mut leader, meta, mut view) = (Leader::default(), Meta::default(), ShardView::default());
    let (epoch, message) = (Epoch(5), Bytes::from_static(b"gone"));
    view.firing.insert((key(), epoch), message.clone());
    let publish = |token, time| {
        let will =
            FiringWill { name: WillName { shard: SHARD, epoch }, client: key().client, time, message: message.clone() };
        Action::PublishWill { token, broker: key().broker, will }
    };
    let tell = |token, proposal| Some(Action::ProposeForWill { token, key: key(), proposal });
    let published = Proposal::WillPublished { key: key(), epoch };

    assert_eq!(check(&mut leader, 250, &view, &meta), [Action::ReadWills(SHARD, vec![1])]);
    assert_eq!(leader.wills_read(SHARD, vec![1], None), [], "another node may lead now");
    assert_eq!(check(&mut leader, 500, &view, &meta), [Action::ReadWills(SHARD, vec![2])]);
    assert_eq!(leader.wills_read(SHARD, vec![2], Some(&view)), [publish(2, None)]);
    // It is retained: the shard stores its time first.
    let timed = Proposal::WillTimed { key: key(), epoch, time: 9 };
    assert_eq!(leader.will_timed(2, Time(9)), tell(2, timed));
    view.will_times.insert((key(), epoch), 9);
    assert_eq!(leader.will_proposed(2, true), Some(Action::ReadWillsAfterCommit(SHARD, vec![2])));
    assert_eq!(leader.wills_read(SHARD, vec![2], Some(&view)), [publish(2, Some(Time(9)))]);
    assert_eq!(check(&mut leader, 750, &view, &meta), [], "a worker has it");
    assert_eq!(leader.will_published(2), tell(2, published.clone()));
    assert_eq!(leader.will_proposed(2, false), None);
    assert_eq!(check(&mut leader, 1000, &view, &meta), Vec::from_iter(tell(2, published)));
    assert_eq!(leader.will_proposed(2, true), None);
    assert_eq!(check(&mut leader, 1250, &view, &meta), [], "this node has not applied the confirmation yet");
    view.firing.clear();
    assert_eq!(check(&mut leader, 1500, &view, &meta), []);
    assert_eq!(leader.will_published(2), None);
}

#[test]
fn a_shard_forgets_a_deleted_broker_part_by_part() {
    let (mut leader, mut view) = (Leader::default(), ShardView::default());
    let (gone, here) = (BrokerId(1), BrokerId(2));
    let meta = Meta { deleted: Some(gone), ..Meta::default() };
    [gone, here]
        .into_iter()
        .for_each(|broker| _ = view.tallies.insert(broker, Tally { sessions: 9, ..Tally::default() }));
    assert_eq!(check(&mut leader, 5000, &view, &meta), [Action::FindDeleted(vec![gone])]);
    assert_eq!(leader.brokers_deleted(&[], &led(&view)), None, "it was created a moment ago");
    assert_eq!(check(&mut leader, 9000, &view, &meta), [], "the next search is later");
    assert_eq!(check(&mut leader, 10_000, &view, &meta), [Action::FindDeleted(vec![gone])]);
    let forget = Some(Action::ForgetBroker(SHARD, gone));
    assert_eq!(leader.brokers_deleted(&[gone], &led(&view)), forget);
    assert_eq!(check(&mut leader, 15_000, &view, &meta), [], "the last search is still being handled");
    assert_eq!(leader.broker_forgotten(true, &led(&view)), forget);
    view.tallies.remove(&gone);
    assert_eq!(leader.broker_forgotten(true, &led(&view)), None);
    assert_eq!(check(&mut leader, 20_000, &view, &meta), []);
}

#[test]
fn a_node_whose_other_claims_are_committed_is_slow_and_not_stuck() {
    let (mut leader, meta, mut view) = (Leader::default(), Meta::default(), ShardView::default());
    let (holder, next) =
        (Claimant { incarnation: OTHER, nonce: Nonce(7) }, Claimant { incarnation: OWN, nonce: Nonce(8) });
    view.pending.insert(key(), Revocation { holder, epoch: Epoch(5), next, has_stopped: false });
    let is_reported = |second: &u64| {
        view.incarnations.insert(OTHER, 1 + second / 5);
        check(&mut leader, second * 1000, &view, &meta).contains(&Action::ReportStuck(SHARD, OTHER))
    };
    assert_eq!((0..100).find(is_reported), Some(60));
}

/// The clients of the wills that `actions` begin to publish.
fn begun(leader: &Leader, actions: &[Action]) -> Vec<ClaimKey> {
    let tokens =
        actions.iter().flat_map(|action| if let Action::ReadWills(_, wills) = action { &wills[..] } else { &[] });
    tokens.filter_map(|token| Some(leader.wills.name(*token)?.1)).collect()
}

#[test]
fn wills_are_paced_for_each_broker_unless_a_connection_waits_for_them() {
    let (mut leader, meta, mut view) = (Leader::default(), Meta::default(), ShardView::default());
    let device = |broker, n: u32| ClaimKey { broker: BrokerId(broker), client: format!("{n:04}").into() };
    for key in (0..2000).map(|n| device(1, n)).chain([device(2, 0)]) {
        view.firing.insert((key, Epoch(1)), Bytes::new());
    }
    let actions = check(&mut leader, 250, &view, &meta);
    assert_eq!(begun(&leader, &actions), Vec::from_iter((0..32).map(|n| device(1, n)).chain([device(2, 0)])));

    view.awaited_wills.insert(device(1, 1999));
    let actions = check(&mut leader, 500, &view, &meta);
    assert_eq!(begun(&leader, &actions), [device(1, 1999)]);

    view.firing.remove(&(device(1, 0), Epoch(1)));
    let actions = check(&mut leader, 750, &view, &meta);
    assert_eq!(begun(&leader, &actions), [device(1, 32), device(1, 33)]);
}
