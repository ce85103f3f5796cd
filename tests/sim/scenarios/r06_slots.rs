//! R6: all nodes map a client ID to the same slot, and that slot to the same group.

use super::*;

#[test]
fn r06_all_nodes_agree_where_a_client_belongs() {
    scene_of(
        |shape| shape.shards = 2,
        |s| {
            let views = [A, B, C].map(|node| s.machine(node).administration().expect("it runs").metadata.view());
            let mut groups = std::collections::BTreeSet::new();
            for client in (0..100).map(|number| format!("client-{number}")) {
                let all = views.each_ref().map(|view| view.group_of_client(s.broker(A), &client));
                assert_eq!(all, [all[0]; 3]);
                groups.insert(all[0]);
            }
            assert_eq!(groups.len(), 2, "all shards are used");
            s.end();
        },
    );
}
