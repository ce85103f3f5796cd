//! The API of a cluster that has not migrated its data yet.

use super::*;

#[tokio::test]
async fn during_the_migration_only_the_status_and_the_removal_of_dead_nodes_work() {
    for level in [Level::FIRST, Level::INGESTS_AND_HUBS, Level::QUEUE_IMPORT] {
        let world = World::at_level(level, BOUNDS, None).await;
        let apply = async |body| world.metadata.propose(body).await.unwrap().1.into_result().unwrap();
        world.add_nodes(&["live", "dead"]).await;
        let dead = world.metadata.view().find_node("dead").unwrap().incarnation();
        apply(CommandBody::ExpireLease { incarnation: dead }).await;

        let mut namespaces = NamespacesClient::new(world.channel.clone());
        let create = admin::CreateNamespaceRequest { name: "demo".into(), ..<_>::default() };
        let write = namespaces.create(world.ask(create)).await.unwrap_err();
        let read = namespaces.list(world.ask(admin::ListNamespacesRequest::default())).await.unwrap_err();
        for refused in [write, read] {
            assert_eq!(refused.code(), Code::Unavailable);
            assert!(refused.message().contains("waits for dead:"), "{refused}");
        }
        let anonymous = namespaces.list(admin::ListNamespacesRequest::default()).await.unwrap_err();
        assert_eq!(anonymous.code(), Code::Unauthenticated);

        let mut cluster = ClusterClient::new(world.channel.clone());
        assert_eq!(cluster.status(world.ask(admin::StatusRequest {})).await.unwrap().get_ref().leases.len(), 2);
        let mut views = world.metadata.watch();
        let remove = admin::RemoveNodeRequest { node: "dead".into(), ..<_>::default() };
        tokio::select! {
            reply = cluster.remove_node(world.ask(remove)) => drop(reply.unwrap()),
            leaving = views.wait_for(|view| view.is_leaving(dead.node)) => drop(leaving.unwrap()),
        }
    }
}
