//! How fast a client gets the messages that have waited for it.

use super::*;

const MESSAGES: usize = 800;
const MESSAGE_KIB: usize = 8;

/// A client that has just resumed a session with a backlog of [`MESSAGES`].
fn with_backlog(w: &mut World) -> ConnKey {
    away(w, "t");
    let payload = "x".repeat((MESSAGE_KIB << 10) - 100);
    for _ in 0..MESSAGES {
        assert_eq!(publish(w, AtLeastOnce, &payload), ["puback"]);
    }
    w.connecting_as(World::admitted("s"), durable(false)).0
}

/// The client acknowledges all that has arrived, and the shard sends what the new credit allows. Returns the number of
/// acknowledged messages, and the reports, which the shard has not got.
fn round(w: &mut World, conn: ConnKey) -> (usize, Vec<Effect>) {
    let (mut count, mut effects) = (0, Vec::new());
    while let packets @ [_, ..] = &w.sent(conn, Version::V5)[..] {
        w.core.drained(w.now, conn);
        for packet in packets {
            let Packet::Publish(message) = packet else { continue };
            let puback = Packet::Puback(Ack::new(message.packet_id.expect("has QoS 1"), ReasonCode::SUCCESS));
            effects.extend(w.packet(conn, Version::V5, &puback));
            count += 1;
        }
    }
    effects.extend(w.flush());
    let (reports, others) = effects.into_iter().partition(|effect| matches!(effect, Effect::Progress { .. }));
    w.perform(others);
    (count, reports)
}

/// The client reads all that it can get without a commit, and its reports are committed after `commit_ms`. Returns the KiB read.
fn read_until_commit(w: &mut World, conn: ConnKey, commit_ms: u64) -> usize {
    let (counts, reports): (Vec<_>, Vec<_>) = (0..20).map(|_| round(w, conn)).unzip();
    w.now = w.now + Duration::from_millis(commit_ms);
    w.perform(reports.into_iter().flatten().collect());
    counts.iter().sum::<usize>() * MESSAGE_KIB
}

/// The client reads for a few rounds, and its reports are committed after `commit_ms`.
fn begin_reading(w: &mut World, conn: ConnKey, commit_ms: u64) {
    let reports = Vec::from_iter((0..5).flat_map(|_| round(w, conn).1));
    assert!(!reports.is_empty());
    w.now = w.now + Duration::from_millis(commit_ms);
    w.perform(reports);
}

#[test]
fn a_backlog_is_throttled_after_a_late_commit_until_one_is_on_time() {
    let mut w = World::new();
    let conn = with_backlog(&mut w);
    begin_reading(&mut w, conn, 300);
    let (throttled, recovered) = (read_until_commit(&mut w, conn, 10), read_until_commit(&mut w, conn, 10));
    assert!(throttled < 1500 && recovered > 3000, "{throttled} and {recovered} KiB");
}

#[test]
fn a_backlog_is_throttled_while_a_report_is_overdue() {
    let mut w = World::new();
    let conn = with_backlog(&mut w);
    let _unanswered = Vec::from_iter((0..5).map(|_| round(&mut w, conn)));
    w.now = w.now + Duration::from_millis(300);
    let read = read_until_commit(&mut w, conn, 10);
    assert!(read < 1500, "{read} KiB");
}

#[test]
fn a_backlog_waits_while_its_acknowledgements_are_not_committed() {
    let mut w = World::new();
    let conn = with_backlog(&mut w);
    let (counts, reports): (Vec<_>, Vec<_>) = (0..20).map(|_| round(&mut w, conn)).unzip();
    let mut read: usize = counts.iter().sum();
    assert!((4 << 10..=5 << 10).contains(&(read * MESSAGE_KIB)) && counts.ends_with(&[0]), "{counts:?}");

    w.perform(reports.into_iter().flatten().collect());
    for _ in 0..20 {
        let (count, reports) = round(&mut w, conn);
        read += count;
        w.perform(reports);
    }
    assert_eq!(read, MESSAGES);
}

#[test]
fn slow_rounds_limit_a_feed_to_twice_its_floor_unless_its_leader_is_as_far_away() {
    let largest_rounds = [0, 450].map(|round_trip_ms| {
        let mut w = World::new();
        let conn = with_backlog(&mut w);
        w.move_leader(Duration::from_millis(round_trip_ms));
        let counts = (0..12).map(|_| {
            w.now = w.now + Duration::from_millis(500);
            let (count, reports) = round(&mut w, conn);
            w.perform(reports);
            count
        });
        (counts.max().unwrap() * MESSAGE_KIB).next_multiple_of(100)
    });
    assert_eq!(largest_rounds, [600, 1100], "KiB");
}
