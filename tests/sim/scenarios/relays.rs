//! Nodes that reach each other only through other nodes.

use super::*;

#[test]
#[ignore = "cluster: a further scenario"]
fn a_ring_of_five_that_loses_a_node_serves_again_through_two_relays() {
    scene_of(
        |shape| (shape.nodes, shape.distance) = (5, ms(20)),
        |s| {
            s.net.lock().holds_relays = false;
            for (one, other) in [(1, 3), (1, 4), (2, 4), (2, 5), (3, 5)] {
                s.cut_both(one, other);
            }
            s.run(6000);
            s.isolate(5);
            s.run(15_000);
            let ends = [s.subscribed("ann", 1, "t"), s.subscribed("bob", 4, "t")];
            let messages = ends.map(|conn| s.publish(conn, "t", AtLeastOnce));
            s.must("both ends get both", 1000, || s.accepted(&messages) && ends.iter().all(|it| s.got(*it).len() == 2));
            s.end();
        },
    );
}
