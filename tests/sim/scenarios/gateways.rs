//! Publishes for another region cross the distance once.

use rookery_base::topics::mix;

use super::*;

/// The nodes of the region to which A publishes.
const THERE: [Node; 2] = [2, 5];
const BYTES: u64 = 50_000;

impl Scene {
    fn publish_random(&self, conn: Conn) -> Message {
        let seed = self.now().as_micros() as u64;
        let random = Vec::from_iter((0..BYTES / 8).flat_map(|n| mix(seed << 20 | n).to_le_bytes()));
        self.publish_with(conn, "t", AtLeastOnce, |it| it.payload = [&it.payload[..], &random].concat().into())
    }

    /// How many copies of one message A sends to each node there.
    fn copies(&self, publisher: Conn) -> [u64; 2] {
        let sent = || {
            THERE.map(|node| self.metric(A, &format!("rookery_link_bytes_total{{direction=\"sent\",peer=\"{node}\"")))
        };
        let (before, message) = (sent(), self.publish_random(publisher));
        self.must_accept(&[message]);
        [0, 1].map(|at| (sent()[at] - before[at]) / BYTES)
    }
}

#[test]
fn a_region_gets_one_copy_and_loses_nothing_with_its_gateway() {
    scene_of(
        |shape| (shape.nodes, shape.workers, shape.distance) = (5, 1, ms(40)),
        |s| {
            let (subscribers, publisher) =
                ([s.subscribed("bob", THERE[0], "t"), s.subscribed("cid", THERE[1], "t")], s.up("ann", A));
            assert_eq!(s.copies(publisher), [1, 1], "an idle stream has no tunnel");
            let copies = s.copies(publisher);
            assert_eq!(copies[0] + copies[1], 1);
            let (gateway, other) = (copies[1] as usize, subscribers[copies[0] as usize]);

            s.disconnect(subscribers[gateway]);
            s.run(300);
            let mut messages = [s.got(other), s.many(publisher, 5)].concat();
            s.run(44);
            s.isolate(THERE[gateway]);
            messages.extend(s.many(publisher, 5));
            s.must("they go the direct way, long before the lease ends", 1000, || s.accepted(&messages));
            assert_eq!(s.got(other), messages);

            s.heal_network();
            s.run(11_000);
            s.copies(publisher);
            assert_eq!(s.copies(publisher), copies);
            s.end();
        },
    );
}
