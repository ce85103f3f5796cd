use proptest::prelude::*;

use super::*;

const NOW: Moment = Moment(Duration::from_secs(100));

fn with(count: usize) -> Backlog<usize> {
    let mut backlog = Backlog::new(Pace::HTTP);
    (0..count).for_each(|number| backlog.add(number, 1));
    backlog
}

/// Empties the backlog with a server that answers so. Returns the messages that it took, and the dead letters.
fn play(
    backlog: &mut Backlog<usize>,
    attempts: Option<u32>,
    mut server: impl FnMut(&[usize]) -> u16,
) -> (Vec<usize>, Vec<usize>) {
    let (mut now, mut taken, mut dead) = (NOW, Vec::new(), Vec::new());
    loop {
        match backlog.next(now) {
            Next::Nothing => return (taken, dead),
            Next::Wait(until) => now = until,
            Next::DeadLetter(count) => dead.extend(backlog.done(count)),
            Next::Send(count) => {
                let request: Vec<usize> = backlog.messages().take(count).copied().collect();
                match Failure::of(server(&request)) {
                    None => taken.extend(backlog.done(count)),
                    Some(why) => backlog.failed(now, why, attempts),
                }
            }
        }
    }
}

#[test]
fn one_message_goes_at_once_and_those_that_came_meanwhile_go_together() {
    let mut backlog = with(0);
    assert_eq!(backlog.next(NOW), Next::Nothing);
    backlog.add(0, 1);
    assert_eq!(backlog.next(NOW), Next::Send(1));
    (1..=BATCH_MESSAGES + 1).for_each(|number| backlog.add(number, 1));
    assert_eq!(backlog.done(1), [0]);
    assert_eq!(backlog.next(NOW), Next::Send(BATCH_MESSAGES));
}

#[test]
fn requests_are_bounded() {
    let mut backlog = with(0);
    [BATCH_BYTES + 1, BATCH_BYTES / 2, BATCH_BYTES / 2, 1].into_iter().for_each(|bytes| backlog.add(0, bytes));
    assert_eq!(backlog.next(NOW), Next::Send(1), "a large message goes alone");
    backlog.done(1);
    assert_eq!(backlog.next(NOW), Next::Send(2));
}

#[test]
fn retry_delays_grow_up_to_a_minute_and_end_with_a_change() {
    let (mut backlog, mut now, mut delays) = (with(2), NOW, Vec::new());
    for _ in 0..40 {
        assert_eq!(backlog.next(now), Next::Send(2));
        backlog.failed(now, Failure::Refused, None);
        let Next::Wait(until) = backlog.next(now) else { panic!("no delay") };
        delays.push(until.since(now).as_millis());
        now = until;
    }
    assert_eq!(delays[..9], [500, 1000, 2000, 4000, 8000, 16_000, 32_000, 60_000, 60_000]);
    assert_eq!(delays[39], 60_000);
    backlog.begin_again();
    assert_eq!(backlog.next(NOW), Next::Send(2));
}

#[test]
fn only_the_message_that_the_server_refuses_is_a_dead_letter() {
    let mut requests = Vec::new();
    let ended = play(&mut with(3), Some(2), |request| {
        requests.push(request.to_vec());
        if request.contains(&1) { 500 } else { 204 }
    });
    assert_eq!(ended, (vec![0, 2], vec![1]));
    assert_eq!(requests, [vec![0, 1, 2], vec![0, 1, 2], vec![0], vec![1], vec![2]]);
}

#[test]
fn a_server_that_is_not_there_is_not_asked_about_each_message() {
    let mut requests = 0;
    let ended = play(&mut with(3), Some(4), |_| {
        requests += 1;
        503
    });
    assert_eq!((ended, requests), ((vec![], vec![0, 1, 2]), 4));
}

#[test]
fn requests_shrink_until_the_server_takes_them() {
    let mut backlog = with(20);
    let ended = play(&mut backlog, Some(2), |request| if request.len() > 3 { 413 } else { 200 });
    assert_eq!(ended, ((0..20).collect(), vec![]));
    (0..20).for_each(|number| backlog.add(number, 1));
    assert_eq!(backlog.next(NOW), Next::Send(20), "after the backlog, they grow again");
    assert_eq!(play(&mut with(2), Some(2), |_| 413), (vec![], vec![0, 1]));
}

#[test]
fn a_dead_letter_that_the_broker_refuses_is_offered_to_the_server_again() {
    let mut backlog = with(1);
    backlog.next(NOW);
    (0..2).for_each(|_| backlog.failed(Moment::default(), Failure::Refused, Some(2)));
    assert_eq!(backlog.next(NOW), Next::DeadLetter(1));
    backlog.keep_dead_letters(NOW);
    assert_eq!(backlog.next(NOW), Next::Wait(NOW + RETRY_DELAYS.after(2)));
    assert_eq!(backlog.next(NOW + RETRY_DELAYS.after(2)), Next::Send(1));
}

#[test]
fn dead_letters_behind_one_that_is_kept_are_not_published_again() {
    let mut backlog = with(5);
    backlog.next(NOW);
    (0..2).for_each(|_| backlog.failed(Moment::default(), Failure::Unavailable, Some(2)));
    assert_eq!(backlog.done_with(&[true, false, true, false, true]), [0, 2, 4]);
    backlog.keep_dead_letters(NOW);
    assert_eq!(backlog.next(NOW + RETRY_DELAYS.after(2)), Next::Send(2));
    assert_eq!(backlog.done(2), [1, 3]);
}

proptest! {
    #[test]
    fn whatever_the_server_answers_each_message_ends_once_and_in_order(
        count in 0..40_usize,
        attempts in prop::option::of(2..5_u32),
        answers in prop::collection::vec(prop::sample::select(vec![200_u16, 301, 400, 413, 500, 503]), 0..60),
    ) {
        let mut answers = answers.into_iter();
        let (taken, dead) = play(&mut with(count), attempts, |_| answers.next().unwrap_or(200));
        prop_assert!(taken.is_sorted() && dead.is_sorted() && (attempts.is_some() || dead.is_empty()));
        let mut all = [taken, dead].concat();
        all.sort_unstable();
        prop_assert_eq!(all, (0..count).collect::<Vec<_>>());
    }
}
