//! One namespace takes only its part of a node.

use std::sync::mpsc;

use rookery_base::disk::MemDisk;
use rookery_base::ids::IngestId;
use rookery_ingest::frame::{Frames, MAX_BODY_BYTES};
use rookery_ingest::log::Refused;

use crate::world::{ID, NEIGHBOUR, World, until};

#[test]
fn the_backlogs_of_deleted_ingests_count_for_their_namespace() {
    let (world, disk) = (World::new(|_| {}), MemDisk::new(1));
    world.change(|facts| facts.puts_left = Some(0));
    let run = world.start(1, &disk);
    for id in (2..6).map(IngestId) {
        world.change(|facts| facts.more = [id].into());
        assert_eq!(run.post_to(id, &" ".repeat(5300)), Ok(()));
    }
    world.change(|facts| facts.more.clear());
    assert_eq!(run.post("refused"), Err(Refused::Full));
    run.stop();

    let run = world.start(1, &disk);
    assert_eq!(run.post("refused"), Err(Refused::Full));
    let (tell, has_room) = mpsc::sync_channel(1);
    run.log().when_room(Box::new(move || _ = tell.send("room")));
    // A new ingest's first messages come without asking.
    let (mut frames, (tell, told)) = (Frames::default(), mpsc::sync_channel(1));
    frames.push_mqtt("t", b"waits");
    world.change(|facts| facts.more = [IngestId(6)].into());
    run.log_of(IngestId(6)).append(frames, Box::new(move |is_synced| _ = tell.send(is_synced)));
    run.until(|it| it.error.contains("have too much on the disk"));
    assert!(has_room.try_recv().is_err() && told.try_recv().is_err());
    world.change(|facts| facts.puts_left = None);
    assert_eq!((has_room.recv(), told.recv()), (Ok("room"), Ok(true)));
}

#[test]
fn a_dead_bucket_stops_no_ingest_of_another_namespace() {
    let (world, ids) = (World::new(|_| {}), || (2..6).map(IngestId));
    world.change(|facts| (facts.puts_left, facts.more) = (Some(0), ids().collect()));
    let run = world.start(1, &MemDisk::new(1));
    ids().for_each(|id| assert_eq!(run.post_to(id, &" ".repeat(4500)), Ok(())));
    assert_eq!((run.post("refused"), run.post_to(NEIGHBOUR, "1")), (Err(Refused::Full), Ok(())));
    world.change(|facts| facts.more.clear());
    assert_eq!(run.post_to(NEIGHBOUR, "2"), Ok(()));
}

#[test]
fn a_namespace_leaves_a_part_of_a_small_disk_to_others() {
    let world = World::new(|it| it.seal_bytes = 1024);
    world.change(|facts| facts.puts_left = Some(0));
    let run = world.start(1, &MemDisk::new(1));
    assert_eq!(run.post(&" ".repeat(3000)), Ok(()));
    world.change(|facts| facts.spare_bytes = Some(3000));
    assert_eq!((run.post("refused"), run.post_to(NEIGHBOUR, "1")), (Err(Refused::Failed), Ok(())));
}

#[test]
fn an_open_segment_does_not_grow_into_the_reserve() {
    let world = World::new(|_| {});
    let run = world.start(1, &MemDisk::new(1));
    assert_eq!(run.post("1"), Ok(()));
    world.change(|facts| facts.spare_bytes = Some(0));
    assert_eq!(run.post("2"), Err(Refused::Failed));
}

#[test]
fn the_ingests_of_a_namespace_share_the_memory_for_bodies() {
    let (world, ids) = (World::new(|_| {}), [ID, IngestId(2), IngestId(3)]);
    world.change(|facts| facts.more = ids.into());
    let (run, body) = (world.start(1, &MemDisk::new(1)), vec![b' '; MAX_BODY_BYTES]);
    let request = |id: &IngestId| run.log_of(*id).request().and_then(|mut it| it.extend(&body).map(|()| it)).ok();
    for _ in 0..2 {
        let held: Vec<_> = ids.iter().cycle().map_while(request).collect();
        assert!((32..48).contains(&held.len()), "{}", held.len());
        assert!(request(&NEIGHBOUR).is_some());
    }
    assert_eq!(run.logs.take_short_of_memory(), None, "the limit of an account is not that of the node");
}

#[test]
fn a_node_without_memory_for_bodies_names_the_ingest_that_holds_the_most() {
    let world = World::new(|_| {});
    let run = world.start_within(1, &MemDisk::new(1), 1000);
    let request = |id, bytes| run.log_of(id).request().and_then(|mut it| it.extend(&vec![b' '; bytes]).map(|()| it));
    let _held = request(ID, 400).expect("fits");
    assert_eq!(run.logs.take_short_of_memory(), None);
    assert_eq!([ID, NEIGHBOUR].map(|id| request(id, 400).err()), [Some(Refused::Busy); 2]);
    assert_eq!([(); 2].map(|()| run.logs.take_short_of_memory()), [Some(ID), None]);
}

#[test]
fn a_stalled_destination_holds_a_bounded_number_of_requests_and_leaves_some_to_another_namespace() {
    let world = World::new(|it| (it.seal_bytes, it.outputs.parquet) = (100, true));
    let ids = || (1..=48).map(IngestId);
    world.change(|facts| facts.more = ids().collect());
    let (run, stalls) = (world.start(1, &MemDisk::new(1)), world.store_works.blocking_lock());
    ids().for_each(|id| assert_eq!(run.post_to(id, "1"), Ok(())));
    until(|| world.facts.lock().uploads.0 >= 64);
    assert_eq!(run.post_to(NEIGHBOUR, "1"), Ok(()));
    // Its segment and its Parquet file.
    until(|| world.facts.lock().uploads.0 >= 66);
    drop(stalls);
    run.stop();
    assert_eq!(world.facts.lock().uploads, (0, 66));
    assert_eq!(world.delivered().len(), 49);
}
