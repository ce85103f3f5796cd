//! Views that are made again from delivered segments, and the count of their files.

use std::fs;

use rookery_base::disk::MemDisk;
use rookery_ingest::log::rebuild::{self, is_running};
use rookery_ingest::status::status;
use rookery_ingest::view::View;
use rookery_metadata::{IngestView, ViewVersion};
use rookery_proto::ingest::Rebuild;
use serde_json::{Value, json};

use crate::views::definition;
use crate::world::{Run, World};

fn set_view(world: &World, number: u32, path: &str, more: &str) -> View {
    let text = format!("version: {number}\n{}", definition(&format!("{{json_path: {path}}}"), "int", more));
    let view = View::parse(&text).expect("is valid");
    let version = ViewVersion { name: view.name.clone(), number, digest: view.digest };
    world.edit(|ingest| ingest.views = vec![IngestView { version, text }]);
    view
}

/// A node that has delivered so many segments of one record each with a wrong view. Version 2 is right.
fn delivered(segments: u64) -> (World, Run) {
    let world = World::new(|settings| settings.seal_bytes = 1);
    set_view(&world, 1, "$.typo", "");
    let run = world.start(1, &MemDisk::new(0));
    (0..segments).for_each(|n| run.post(&json!({"t": n}).to_string()).expect("is accepted"));
    run.until(|it| it.dead_letters == segments);
    set_view(&world, 2, "$.t", "");
    (world, run)
}

fn start(run: &Run, since_ms: u64, until_ms: Option<u64>) -> Result<(), String> {
    let wanted = Rebuild { view: "v".into(), version: 2, since_ms, until_ms, ..<_>::default() };
    rebuild::start(&run.log(), wanted, Box::pin(async { Ok(()) }))
}

fn ended(run: &Run) -> Rebuild {
    run.until(|it| it.rebuild.as_ref().is_some_and(|rebuild| !is_running(rebuild)));
    run.progress().rebuild.expect("is known")
}

fn rebuilt(run: &Run, since_ms: u64, until_ms: Option<u64>) -> Rebuild {
    start(run, since_ms, until_ms).expect("starts");
    ended(run)
}

fn keys(world: &World, part: &str) -> Vec<String> {
    world.keys().into_iter().filter(|key| key.contains(part)).collect()
}

fn edit_marker(world: &World, number: usize, edit: impl FnOnce(&mut Value)) {
    let path = world.path(&keys(world, "/commits/")[number]);
    let mut marker = serde_json::from_slice(&fs::read(&path).expect("is there")).expect("JSON");
    edit(&mut marker);
    fs::write(path, marker.to_string()).expect("is written");
}

#[test]
fn a_rebuild_converts_each_segment_of_its_span_once() {
    let (world, run) = delivered(5);
    for n in 0..5 {
        edit_marker(&world, n, |it| {
            (it["first_timestamp_ms"], it["last_timestamp_ms"]) = (json!(10 * n), json!(10 * n + 9))
        });
    }
    assert_eq!(rebuilt(&run, 50, None).listed_segments, 0);
    assert_eq!(rebuilt(&run, 19, Some(30)).rows, 2);
    assert!(keys(&world, "/views/").iter().map(|key| &key[key.len() - 9..]).eq(["1.parquet", "2.parquet"]));

    run.post(r#"{"t": 5}"#).expect("is accepted");
    run.until(|it| it.view_rows == 1);
    let rest = rebuilt(&run, 0, None);
    assert_eq!((rest.state.as_str(), rest.rebuilt_segments, rest.current_segments), ("done", 3, 3));
    assert_eq!((keys(&world, "/views/v/v2/").len(), keys(&world, "/rebuilds/v/v2/").len()), (6, 5));
}

#[test]
fn a_rebuild_counts_what_it_cannot_convert() {
    let (world, run) = delivered(4);
    let segments = keys(&world, "/segments/");
    fs::remove_file(world.path(&segments[0])).expect("is removed");
    fs::write(world.path(&segments[1]), zstd::encode_all(&b"no frame"[..], 1).expect("zstd")).expect("is written");
    edit_marker(&world, 2, |marker| marker["ingest"] = json!("2"));
    // As version 0.1.0 wrote it.
    edit_marker(&world, 3, |marker| assert!(marker.as_object_mut().and_then(|it| it.remove("ingest")).is_some()));
    fs::write(world.path("notes.txt"), "of the user").expect("is written");
    let done = rebuilt(&run, 0, None);
    assert_eq!((done.missing_segments, done.foreign_segments, done.rebuilt_segments), (2, 1, 1), "{done:?}");
}

#[test]
fn a_failed_rebuild_says_why_and_can_be_finished() {
    let (world, run) = delivered(6);
    world.change(|facts| facts.puts_left = Some(9));
    let failed = rebuilt(&run, 0, None);
    assert_eq!((failed.state.as_str(), failed.error.as_str()), ("failed", "the destination is down"));
    world.change(|facts| facts.puts_left = None);
    let rest = rebuilt(&run, 0, None);
    assert_eq!((rest.current_segments, rest.rebuilt_segments, keys(&world, "/views/").len()), (4, 2, 6));
}

#[test]
fn one_rebuild_runs_at_a_time_and_ends_with_its_view() {
    let (world, run) = delivered(5);
    let hangs = world.store_works.blocking_lock();
    start(&run, 0, None).expect("starts");
    assert!(start(&run, 0, None).is_err_and(|why| why.contains("another view")));
    run.post("{}").expect("is accepted");
    run.until(|it| it.sealed_bytes == it.accepted_bytes && !it.has_older_views);
    set_view(&world, 3, "$.t", "");
    assert!(run.progress().has_older_views);
    drop(hangs);
    assert_eq!(ended(&run).error, "the view was replaced or removed");
}

#[test]
fn many_small_files_give_a_warning_until_the_view_is_replaced() {
    let (world, run) = delivered(0);
    let by = |expr| format!("  output: {{partition_by: [{{name: p, expr: {expr}, type: string}}]}}");
    assert!(set_view(&world, 3, "$.t", &by("{json_path: $.t}")).warnings()[0].contains("a file for each value of p"));
    run.post(&(0..20).map(|n| json!({"t": n})).collect::<Value>().to_string()).expect("is accepted");
    run.until(|it| it.view_files == 20);
    let shown = || status("in", &[("a".into(), Some(run.progress()))]);
    let size = fs::metadata(world.path(&keys(&world, "/views/")[0])).expect("is there").len();
    assert!(shown()["median_file_bytes"].as_u64().is_some_and(|median| median.abs_diff(size) <= size / 20));
    assert!(shown()["warnings"][0].to_string().contains("view v makes 20 files per segment"));

    assert!(set_view(&world, 4, "$.t", &by("{fn: date, args: [{meta: timestamp_ms}]}")).warnings().is_empty());
    assert_eq!(shown()["warnings"], json!([]));
}
