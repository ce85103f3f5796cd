//! Ticks skip idle connections, and still find all that concerns them.

use super::*;
use crate::budgets::Budgets;

/// A client that a tick has found idle.
fn idle_client(w: &mut World, keep_alive: u16, expires: Option<UnixMillis>) -> ConnKey {
    let connect = Connect { keep_alive, ..Connect::new(Version::V5, "c") };
    let (conn, nonce) = w.claiming_as(Admitted { expires, ..World::admitted("c") }, connect);
    w.grant("c", nonce, 1);
    w.sent(conn, Version::V5);
    w.step(Input::Tick);
    assert_eq!(visited(w), 0);
    conn
}

/// How many clients a tick looks at.
fn visited(w: &mut World) -> usize {
    let mut count = 0;
    w.core.clients.recount(|_, _, _, _| count += 1);
    count
}

/// Whether a tick closes the connection after so much more time.
fn closes_after(w: &mut World, conn: ConnKey, time: Duration) -> bool {
    w.now = w.now + time;
    w.step(Input::Tick).contains(&Effect::Close { conn })
}

#[test]
fn a_keep_alive_ends_on_time() {
    let mut w = World::new();
    let conn = idle_client(&mut w, 5, None);
    let closes = [7499, 1].map(|millis| closes_after(&mut w, conn, Duration::from_millis(millis)));
    assert_eq!(closes, [false, true]);
}

#[test]
fn a_credential_ends_on_time_when_the_wall_clock_jumps() {
    let (mut w, end) = (World::new(), 9_000_500);
    let conn = idle_client(&mut w, 60, Some(UnixMillis(end)));
    for (wall, closes) in [(end - 1, false), (end, true)] {
        w.view.wall = UnixMillis(wall);
        assert_eq!(closes_after(&mut w, conn, Duration::ZERO), closes);
    }
}

#[test]
fn a_later_publish_has_its_timeout() {
    let mut w = World::new();
    let conn = idle_client(&mut w, 60, None);
    w.peer_wants("t");
    w.publish(conn, "t", Some(1));
    assert_eq!([Duration::ZERO, PUBLISH_TIMEOUT].map(|time| closes_after(&mut w, conn, time)), [false, true]);
}

#[test]
fn a_client_is_visited_while_it_has_input_or_output() {
    let mut w = World::new();
    let conn = idle_client(&mut w, 60, None);
    for half_of_ping in [0xc0, 0] {
        w.step(Input::Read { conn, bytes: &[half_of_ping] });
        assert_eq!([visited(&mut w), visited(&mut w)], [1, 1]);
    }
    w.sent(conn, Version::V5);
    assert_eq!([visited(&mut w), visited(&mut w)], [1, 0]);
}

#[test]
fn new_settings_reach_it() {
    let mut w = World::new();
    let (conn, settings) = (idle_client(&mut w, 60, None), Arc::new(Settings::default()));
    w.step(Input::Reconfigured { broker: B, settings: settings.clone() });
    assert!(Arc::ptr_eq(w.core.clients.served(conn).unwrap().settings(), &settings));
}

#[test]
fn its_session_counts_once_at_each_tick() {
    let (mut w, budgets) = (World::new(), Budgets::new(0, 1 << 20));
    w.core.share_budget(budgets.clone());
    sessions::first(&mut w);
    for _ in 0..3 {
        w.step(Input::Tick);
        assert_eq!((visited(&mut w), budgets.stats().clients), (0, tenants::of_session("s")));
    }
}
