//! A log without an error delivers: the progress shows a bad destination, a panic, and the age of the backlog.

use std::path::Path;

use rookery_base::clock::{Clock as _, SystemClock, UnixMillis};
use rookery_base::disk::{Disk as _, MemDisk};
use rookery_ingest::frame::Frames;
use rookery_metadata::Destination;

use crate::world::{FOLDER, World, until};

#[test]
fn each_destination_is_tried_before_any_frame_until_it_works() {
    let world = World::new(|_| {});
    let run = world.start(1, &MemDisk::new(0));
    let hangs = world.store_works.blocking_lock();
    assert!(run.status().error.contains("respon"));
    drop(hangs);
    run.until(|_| run.status().error.is_empty());

    world.change(|facts| facts.puts_left = Some(0));
    world.edit(|ingest| ingest.settings.destination = Destination::Folder("other".into()));
    assert_ne!(run.status().error, "");
    run.until(|it| it.error == "the destination is down" && it.delivery_errors > 0);
    world.change(|facts| facts.puts_left = None);
    run.until(|it| it.error.is_empty());
}

#[test]
fn a_panic_is_shown_and_the_delivery_goes_on() {
    for panics in [(true, false), (false, true)] {
        let world = World::new(|settings| settings.seal_bytes = 1);
        world.change(|facts| facts.panics = panics);
        let (run, idle) = (world.start(1, &MemDisk::new(0)), world.start(2, &MemDisk::new(0)));
        run.post("kept").expect("is accepted");
        run.until(|it| it.error.contains("a bug") && it.delivery_errors > 0);
        until(|| idle.status().error.contains("a bug"));
        world.change(|facts| facts.panics = (false, false));
        run.until(|it| it.error.is_empty() && it.delivered_segments == 1);
        assert_eq!(world.delivered(), ["kept"]);
    }
}

#[test]
fn the_backlog_keeps_its_age_through_a_restart() {
    const DAY_MS: u64 = 86_400_000;
    for name in ["1-1-7-0.open", "1-1-7-0.sealed-1"] {
        let (world, disk, mut frames) = (World::new(|_| {}), MemDisk::new(0), Frames::default());
        world.change(|facts| facts.puts_left = Some(0));
        frames.push_http(b"old");
        let frames = frames.at(UnixMillis(SystemClock.wall().0 - 3 * DAY_MS));
        disk.create_dir_all(Path::new(FOLDER)).expect("is made");
        disk.create(&Path::new(FOLDER).join(name)).and_then(|file| file.append(&frames)).expect("is written");
        assert_eq!(world.start(1, &disk).status().lag_ms / DAY_MS, 3);
    }
}
