//! Counts the files of views by their size, and finds views that make many small ones. PURE.

use std::collections::BTreeMap;

use rookery_metadata::IngestView;
use rookery_proto::ingest::{FilesOfSize, Progress, ViewFiles};

use crate::render::Marker;

/// With more files for each segment, a view gets a warning, unless they are large.
const MANY_FILES: u64 = 10;
/// Below this size, opening a file costs a reader more than its content does.
const SMALL_BYTES: u64 = 1 << 20;

/// Counts the files that `marker` lists for `views`.
pub fn count(progress: &mut Progress, views: &[IngestView], marker: &Marker) {
    keep_only(progress, views);
    for IngestView { version, .. } in views.iter().filter(|it| marker.view_files(&it.version.name).next().is_some()) {
        let at = progress.files.iter().position(|it| it.view == version.name).unwrap_or_else(|| {
            progress.files.push(ViewFiles { view: version.name.clone(), version: version.number, ..<_>::default() });
            progress.files.len() - 1
        });
        let ViewFiles { segments, sizes, .. } = &mut progress.files[at];
        *segments += 1;
        for bytes in marker.view_files(&version.name).map(rounded) {
            progress.view_files += 1;
            match sizes.binary_search_by_key(&bytes, |it| it.bytes) {
                Ok(at) => sizes[at].files += 1,
                Err(at) => sizes.insert(at, FilesOfSize { bytes, files: 1 }),
            }
        }
    }
}

/// Forgets the sizes of all other views and versions.
pub fn keep_only(progress: &mut Progress, views: &[IngestView]) {
    progress
        .files
        .retain(|files| views.iter().any(|it| it.version.name == files.view && it.version.number == files.version));
}

/// To two digits, so that a view has a few hundred sizes at most.
fn rounded(bytes: u64) -> u64 {
    let step = 10_u64.pow(bytes.max(10).ilog10() - 1);
    (bytes + step / 2) / step * step
}

/// The number of files, and their median size.
pub fn count_and_median<'a>(all: impl Iterator<Item = &'a ViewFiles>) -> (u64, Option<u64>) {
    let mut sizes: Vec<&FilesOfSize> = all.flat_map(|it| &it.sizes).collect();
    sizes.sort_by_key(|it| it.bytes);
    let (count, mut passed) = (sizes.iter().map(|it| it.files).sum::<u64>(), 0);
    let middle = sizes.into_iter().find(|it| {
        passed += it.files;
        2 * passed >= count
    });
    (count, middle.map(|it| it.bytes))
}

/// One for each view that makes many small files.
pub fn warnings<'a>(all: impl Iterator<Item = &'a ViewFiles>) -> Vec<String> {
    let mut by_view = BTreeMap::<&str, Vec<&ViewFiles>>::new();
    all.for_each(|files| by_view.entry(&files.view).or_default().push(files));
    let warning = |(view, of_nodes): (&str, Vec<&ViewFiles>)| {
        let (count, median) = count_and_median(of_nodes.iter().copied());
        let (each, median) = (count.checked_div(of_nodes.iter().map(|it| it.segments).sum())?, median?);
        (each > MANY_FILES && median < SMALL_BYTES).then(|| {
            format!(
                "view {view} makes {each} files per segment, with a median size of {median} bytes; move columns \
                 with many values out of partition_by, or raise the seal size and the seal age"
            )
        })
    };
    by_view.into_iter().filter_map(warning).collect()
}
