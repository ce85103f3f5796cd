//! Pages of retained messages that come late, because they are read from disk.

use rookery_storage::retained::{Page, Pages};

use super::retained::{table, three, world};
use super::*;

const ONE: Pages = Pages { messages: 1, bytes: 999, steps: 9 };

/// A subscriber of `#` whose first page is being read.
fn reading() -> (World, ConnKey) {
    let mut w = world(three());
    let (conn, _) = w.connect(Version::V5, "s");
    w.subscribe_with(conn, SubscribeFilter::new("#", QoS::AtMostOnce));
    assert!(w.flush().iter().any(|effect| matches!(effect, Effect::ReadRetained { .. })));
    (w, conn)
}

#[test]
fn a_delayed_page_goes_on_at_the_next_tick() {
    let ((mut w, conn), table) = (reading(), table(&[("a", None), ("b", None)]));
    let page = Page { delayed: true, ..table.page(B, "#", None, w.view.wall, ONE) };
    w.step(Input::Retained { conn, filter: "#", page });
    assert_eq!((w.sent(conn, Version::V5).len(), w.serve_reads(&table)), (1, 0));
    w.step(Input::Tick);
    assert_eq!((w.serve_reads(&table), w.sent(conn, Version::V5).len()), (1, 1));
}

#[test]
fn the_page_of_an_earlier_subscribe_does_not_count_for_a_new_one() {
    let ((mut w, conn), table) = (reading(), table(&[("a", None), ("b", None)]));
    w.subscribe_with(conn, SubscribeFilter::new("#", QoS::AtMostOnce));
    assert_eq!(w.serve_reads(&table), 0, "a connection has one read at a time");
    w.step(Input::Retained { conn, filter: "#", page: Page::default() });
    assert_eq!((w.serve_reads(&table), w.sent(conn, Version::V5).len()), (1, 2));
}
