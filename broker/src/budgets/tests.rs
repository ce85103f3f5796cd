use std::task::{Context, Waker};

use rookery_base::ids::NamespaceId;

use super::*;

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;
const A: Payer = Payer::Broker(BrokerId(1));
const B: Payer = Payer::Broker(BrokerId(2));

fn is_evicted(charge: &Charge) -> bool {
    charge.poll_evicted(&Context::from_waker(Waker::noop())).is_ready()
}

#[test]
fn p12_large_connections_make_room_first_and_then_the_oldest() {
    let budgets = Budgets::new(200 * KIB, 0);
    let [old, large, young] = [(); 3].map(|()| budgets.unauthenticated(30 * KIB));
    assert_eq!(large.received(50 * KIB), Ok(()));
    let newer = budgets.unauthenticated(60 * KIB);
    assert_eq!([&old, &large, &young, &newer].map(is_evicted), [false, true, false, false]);
    assert_eq!(large.received(1), Err(NoMemory));
    let newest = [(); 2].map(|()| budgets.unauthenticated(50 * KIB));
    assert_eq!([&old, &young, &newer].map(is_evicted), [true, false, false]);
    drop((old, large, young, newer, newest));
    assert_eq!(budgets.stats(), BudgetStats { evicted: 2, ..BudgetStats::default() });
}

#[test]
fn p12_while_evicted_connections_have_not_closed_new_ones_get_no_more_memory() {
    let budgets = Budgets::new(MIB, 0);
    let filled = |_| Some(budgets.unauthenticated(KIB)).filter(|charge| charge.received(64 * KIB).is_ok());
    let large: Vec<Charge> = (0..100).filter_map(filled).collect();
    assert!(large.len() * 128 * KIB <= 3 * MIB / 2, "{}", large.len());
    assert!(!is_evicted(&budgets.unauthenticated(60 * KIB)), "a usual client still gets in");
}

#[test]
fn a_credential_moves_the_holds_to_its_payer_and_cancels_an_eviction() {
    let budgets = Budgets::new(2 * MIB, 100 * MIB);
    let charge = budgets.unauthenticated(KIB);
    let mut hold = charge.hold();
    assert_eq!(hold.resize(MIB + FREE_BYTES), Ok(()));
    drop(budgets.unauthenticated(MIB));
    assert!(is_evicted(&charge));
    for (payer, broker) in [(A, 1), (B, 2)] {
        charge.authenticate(payer);
        let large = vec![(BrokerId(broker), MIB)];
        assert_eq!(budgets.stats(), BudgetStats { clients: MIB, large, ..BudgetStats::default() });
    }
    assert!(!is_evicted(&charge));
    drop((hold, charge));
    assert_eq!(budgets.stats(), BudgetStats::default());
}

#[test]
fn p12_a_broker_holds_as_much_as_it_leaves_to_the_others() {
    let budgets = Budgets::new(0, 100 * MIB);
    let [mut first, mut second, mut other, mut admin] = [A, A, B, Payer::Cluster].map(|it| budgets.of(it).hold());
    assert_eq!(first.resize(50 * MIB + FREE_BYTES), Ok(()));
    assert_eq!((second.resize(FREE_BYTES + 1), second.resize(FREE_BYTES)), (Err(NoMemory), Ok(())));
    assert_eq!((other.resize(26 * MIB), other.resize(25 * MIB)), (Err(NoMemory), Ok(())));
    assert_eq!(admin.resize(100 * MIB), Ok(()));
    assert_eq!((first.resize(MIB), budgets.stats().refused), (Ok(()), 2));
}

#[test]
fn p12_small_packets_of_many_connections_count_once_the_allowances_are_used_up() {
    let budgets = Budgets::new(0, 80 * MIB);
    let filled = |payer| {
        let mut hold = budgets.of(payer).hold();
        hold.resize(FREE_BYTES).ok().map(|()| hold)
    };
    for _ in 0..2 {
        let holds = Vec::from_iter((0..50_000).filter_map(|_| filled(A)));
        assert_eq!(holds.len(), 10 * MIB / (FREE_BYTES - OWN_BYTES) + 40 * MIB / (FREE_BYTES - OWN_BYTES));
        assert_eq!(budgets.of(A).hold().resize(OWN_BYTES), Ok(()));
        assert!(filled(B).is_some(), "another broker has its share");
    }
    assert_eq!(budgets.stats().clients, 0);
}

#[test]
fn small_packets_pass_while_output_has_used_up_the_share_and_the_allowances() {
    let budgets = Budgets::new(0, 80 * MIB);
    let mut outputs = Vec::from_iter((0..10_000).map(|_| budgets.of(A).hold()));
    outputs.iter_mut().for_each(|output| output.force(FREE_BYTES));
    let mut input = budgets.of(A).hold();
    assert_eq!((input.resize(FREE_BYTES + 1), input.resize(FREE_BYTES)), (Err(NoMemory), Ok(())));
}

#[test]
fn a_refused_hold_takes_no_allowance() {
    let budgets = Budgets::new(0, 0);
    let mut holds = Vec::from_iter((0..1000).map(|_| budgets.of(A).hold()));
    assert!(holds.iter_mut().all(|hold| hold.resize(MIB).is_err()));
    assert_eq!(budgets.of(A).hold().resize(FREE_BYTES), Ok(()));
}

#[test]
fn subscriptions_leave_room_for_packets() {
    let budgets = Budgets::new(0, 80 * MIB);
    budgets.book(BrokerId(1), 0, 29 * MIB);
    assert_eq!([MIB, MIB + KIB].map(|more| budgets.has_room(BrokerId(1), None, more)), [true, false]);
    assert_eq!(budgets.of(A).hold().resize(10 * MIB), Ok(()));
}

#[test]
fn p12_many_brokers_of_one_account_leave_memory_to_another() {
    let holders = |broker: BrokerId| Holder::namespace(AccountId(broker.0 / 100), NamespaceId(broker.0)).broker(broker);
    let budgets = Budgets::shared_by(Arc::new(holders), 0, 100 * MIB, 0);
    let take = |broker, bytes| {
        let mut hold = budgets.of(Payer::Broker(BrokerId(broker))).hold();
        hold.resize(bytes).ok().map(|()| hold)
    };
    let greedy: Vec<_> = (0..100).filter_map(|broker| take(broker, MIB)).collect();
    assert!(greedy.len() <= 75 && take(100, 10 * MIB).is_some());
}

#[test]
fn p12_a_broker_that_fills_the_shards_is_named_and_leaves_room_for_another() {
    let budgets = Budgets::shared_by(Arc::new(|broker| Holder::NODE.broker(broker)), MIB, MIB, 80 * MIB);
    assert_eq!(budgets.check_storing(BrokerId(1), None, 70 * MIB), Ok(()));
    budgets.book_stored(BrokerId(1), Stored::default(), Stored { bytes: 70 * MIB, ..Stored::default() });
    assert_eq!(budgets.check_storing(BrokerId(1), None, 1), Err(Lacking::Memory));
    assert_eq!(budgets.check_storing(BrokerId(2), None, 8 * MIB), Ok(()));
    let fills = budgets.fills().map(|fill| (fill.is_exhausted, fill.largest));
    assert_eq!(fills, [(false, None), (false, None), (true, Some((BrokerId(1), 70 * MIB)))]);
}
