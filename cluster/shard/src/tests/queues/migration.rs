//! The import of queues that a node of 0.1.0 has saved.

use rookery_base::ids::WorkerId;

use super::*;
use crate::worker_api::Home;

/// A shard that is ready for the import, with a session whose queue was at `A`.
fn shard_with_session() -> (Shard, Client) {
    let mut shard = Shard::at(Level::INGESTS_AND_HUBS, 1);
    let client = shard.subscriber("c", &[("t", 2)]);
    let home = Some(Home { incarnation: A, worker: WorkerId(0) });
    shard.release(&client, Leave { keep: Some(Keep { expiry: Some(60), home }), fire_will: false });
    shard.apply(&Command::Level { to: Level::QUEUE_IMPORT }.encode());
    (shard, client)
}

/// The commands that import these messages from the file of `home`. The first message is in flight as packet 7.
fn commands(client: &Client, home: Incarnation, head: ImportHead, contents: &[String]) -> Vec<Bytes> {
    let mut source = Shard::new();
    source.subscriber("c", &[("t", 2)]);
    for content in contents {
        source.publish(&[publish("t", content)]);
    }
    let mut packet_id = Some(7);
    let stored = source.machine.observer().messages.values();
    let messages = stored.map(|it| ImportedMessage { packet_id: packet_id.take(), tag: it.tag, body: it.body.clone() });
    let parts = ImportPart::all(client.key.clone(), client.session, head, messages.collect());
    Import::all(B, home, parts).into_iter().map(|import| Command::Import(import).encode()).collect()
}

#[test]
fn an_import_that_is_interrupted_and_repeated_adds_each_message_once() {
    let contents = ["a", "b", "c"].map(|letter| letter.repeat(300_000));
    for interrupted_after in 0..=3 {
        let (mut shard, client) = shard_with_session();
        let commands = commands(&client, A, ImportHead::default(), &contents);
        assert_eq!(commands.len(), 3);
        for command in commands[..interrupted_after].iter().chain(&commands) {
            assert_eq!(shard.apply(command), Outcome::Done);
        }
        assert!(shard.contents(&client) == contents, "interrupted after {interrupted_after} commands");
    }
}

#[test]
fn open_handshakes_keep_their_packet_identifiers() {
    let (mut shard, client) = shard_with_session();
    let head = ImportHead { releasing: vec![5], published: vec![9], ..ImportHead::default() };
    shard.apply(&commands(&client, A, head, &["sent".into(), "waiting".into()])[0]);
    let queue = shard.state().queue(client.session).unwrap().state();
    assert_eq!(queue.first_ids, [5, 7]);
    assert_eq!(queue.releasing, positions(Some(0..1)));
    assert_eq!(queue.publishes.delivered, positions(Some(9..10)));
}

#[test]
fn a_copy_from_another_node_than_the_last_home_is_ignored() {
    let (mut shard, client) = shard_with_session();
    assert_eq!(shard.apply(&commands(&client, B, ImportHead::default(), &["outdated".into()])[0]), Outcome::Done);
    assert!(shard.contents(&client).is_empty());
}
