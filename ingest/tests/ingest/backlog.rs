//! The logs of a node that is drained or removed.

use std::path::Path;
use std::sync::{Arc, mpsc};

use rookery_base::disk::{Disk as _, MemDisk};
use rookery_base::ids::NodeId;
use rookery_ingest::frame::Frames;
use rookery_ingest::log::{Refused, has_frames};

use crate::world::{FOLDER, ID, Run, World, until};

const HOUR_MS: u64 = 3_600_000;

fn is_empty(run: &Run) -> bool {
    run.logs.backlog().expect("is known").is_empty()
}

fn publish(run: &Run, text: &str) -> mpsc::Receiver<bool> {
    let (mut frames, (tell, told)) = (Frames::default(), mpsc::sync_channel(1));
    frames.push_mqtt("t", text.as_bytes());
    run.log().append(frames, Box::new(move |is_synced| _ = tell.send(is_synced)));
    told
}

#[test]
fn a_frame_is_either_refused_or_part_of_the_backlog() {
    let world = World::new(|it| it.seal_age_ms = HOUR_MS);
    let (run, disk_hangs) = (world.start(1, &MemDisk::new(1)), world.disk_works.lock());
    let (early, mut begun) = (publish(&run, "early"), run.log().request().expect("begins"));
    begun.extend(b"begun").expect("has room");
    run.logs.set_emptying(|_| true);
    assert!(!is_empty(&run), "a frame waits for the disk");
    drop(disk_hangs);
    assert!(run.runtime.block_on(begun.commit()).is_err());
    assert_eq!(
        (early.recv(), publish(&run, "late").recv(), run.post("late")),
        (Ok(true), Ok(false), Err(Refused::Drained))
    );
    until(|| is_empty(&run));
    assert_eq!(world.delivered(), ["early"]);
    run.logs.set_emptying(|_| false);
    assert_eq!(run.post("again"), Ok(()));
}

#[test]
fn copies_count_until_their_holder_has_delivered_them() {
    let (world, disk) = (World::new(|it| (it.replicated, it.seal_age_ms) = (true, HOUR_MS)), MemDisk::new(2));
    let (origin, holder) = (world.start(1, &MemDisk::new(1)), world.start(2, &disk));
    holder.logs.set_emptying(|_| true);
    assert_eq!(origin.post("1"), Ok(()));
    assert_eq!(holder.logs.backlog().expect("is known")[0].copies_of, Some(NodeId(1)));
    let has = |origin_runs| has_frames(Arc::new(disk.clone()), FOLDER.into(), |_| origin_runs).expect("is read");
    assert_eq!((has(true), has(false)), (false, true));
    world.facts.lock().removed.insert(NodeId(1));
    holder.logs.refresh();
    until(|| is_empty(&holder));
    assert_eq!(world.delivered(), ["1"]);
    assert!(!has(false));
}

#[test]
fn a_deleted_ingest_counts_even_if_its_log_cannot_be_opened() {
    let (world, disk) = (World::new(|_| {}), MemDisk::new(1));
    world.facts.lock().puts_left = Some(0);
    let run = world.start(1, &disk);
    assert_eq!(run.post("1"), Ok(()));
    world.facts.lock().ingest = None;
    run.logs.refresh();
    let fails = |run: &Run, why: &str| {
        let all = run.logs.backlog().expect("is known");
        all.iter().any(|it| it.bytes > 100 && it.error.as_ref().is_some_and(|error| error.contains(why)))
    };
    until(|| fails(&run, "the destination is down"));
    run.stop();
    for plan in disk.list(Path::new(FOLDER)).expect("lists").iter().filter(|name| name.contains(".plan")) {
        disk.remove(&Path::new(FOLDER).join(plan)).expect("removes");
    }
    let run = world.start(1, &disk);
    assert!(fails(&run, "cannot read the log"));
    assert!(discard(&run).is_ok_and(|bytes| bytes > Some(100)));
    assert!(is_empty(&run) && files(&disk).is_empty());
}

fn discard(run: &Run) -> Result<Option<u64>, String> {
    run.runtime.block_on(run.logs.discard(ID))
}

fn files(disk: &MemDisk) -> Vec<String> {
    disk.list(Path::new(FOLDER)).expect("lists")
}

#[test]
fn discarding_removes_the_segments_and_copies_of_a_deleted_ingest_while_its_destination_hangs() {
    let world = World::new(|it| it.replicated = true);
    let disks = [MemDisk::new(1), MemDisk::new(2)];
    let (origin, holder) = (world.start(1, &disks[0]), world.start(2, &disks[1]));
    let store_hangs = world.store_works.blocking_lock();
    assert_eq!(origin.post("1"), Ok(()));
    assert!(discard(&origin).is_err_and(|why| why.contains("deletion")));
    assert!(origin.logs.deleted().expect("is known").is_empty());

    world.change(|facts| facts.ingest = None);
    for (run, disk) in [&origin, &holder].into_iter().zip(&disks) {
        let bytes = run.logs.deleted().expect("is known")[&ID].bytes;
        assert!(bytes > 100);
        assert_eq!((discard(run), discard(run)), (Ok(Some(bytes)), Ok(None)));
        assert!(is_empty(run) && run.logs.progress().is_empty());
        assert_eq!(files(disk), [""; 0]);
    }
    drop(store_hangs);
    origin.stop();
    assert!(is_empty(&world.start(1, &disks[0])) && world.keys().is_empty());
}
