//! How identities share their broker's limit on connections.

use rookery_shard::worker_api::{ANONYMOUS, Owner, Ownership};

use super::*;
use crate::mqtt::session::Ceilings;

/// Connects clients of `owner` until one is refused. The broker allows 10, and `ceiling` if that is not 0.
fn fill(w: &mut World, owner: Option<Owner>, prefix: &str, ceiling: u32) -> Vec<ConnKey> {
    let ceilings = Ceilings { connections: ceiling, ..Ceilings::default() };
    let settings = Arc::new(Settings { connections: 10, ceilings, ..Settings::default() });
    let served = (0..100).map_while(|n| {
        let (client, ownership) = (format!("{prefix}{n}"), Ownership { owner, ..Ownership::default() });
        let admitted = Admitted { ownership, settings: settings.clone(), ..World::admitted(&client) };
        let conn = w.open();
        w.packet(conn, Version::V5, &Packet::Connect(Box::new(Connect::new(Version::V5, &client))));
        w.run(Input::Authenticated { conn, result: Ok(admitted) });
        (!w.core.closing(conn)).then_some(conn)
    });
    served.collect()
}

#[test]
fn one_identity_leaves_half_of_the_connections_to_the_others() {
    let mut w = World::new();
    let guests = fill(&mut w, Some(ANONYMOUS), "guest", 0);
    let devices = fill(&mut w, None, "device", 0);
    assert_eq!([guests.len(), devices.len(), fill(&mut w, Owner::new(7), "user", 0).len()], [10, 5, 0]);
    guests.into_iter().for_each(|conn| drop(w.run(Input::Closed { conn })));
    assert_eq!(fill(&mut w, None, "other", 0).len(), 5, "the limit is exact again");
}

#[test]
fn all_identities_together_stay_within_the_ceiling() {
    let mut w = World::new();
    assert_eq!([Some(ANONYMOUS), None].map(|owner| fill(&mut w, owner, &format!("{owner:?}"), 12).len()), [10, 2]);
}
