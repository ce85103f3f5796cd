//! The task that delivers the sealed segments of one log. A few segments are uploaded at a time. Their markers follow
//! in order, so a consumer that has seen a marker has seen all earlier ones of the epoch. Meanwhile, the next
//! few are uploaded.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{self, BoxFuture, join, join_all};
use futures_util::{StreamExt as _, stream};
use rookery_base::backoff::Backoff;
use rookery_base::ids::NodeId;
use rookery_base::panics::{catch, catch_in};
use rookery_base::quota::Permit;
use rookery_metadata::{Destination, Ingest};
use rookery_proto::ingest::CopyRequest;

use super::files::{SegmentId, Stage};
use super::quotas::{Allowance, Conversion};
use super::state::Sealed;
use super::{Log, Parts};
use crate::file_sizes;
use crate::record::Segment;
use crate::render::{KeyParts, Marker, Object};
use crate::store::Store;
use crate::view::View;

/// Segments of one log that are uploaded at a time.
const SEGMENTS: usize = 4;
/// Their bytes, unless it is a single one.
const SEGMENTS_BYTES: u64 = 16 << 20;
/// Objects of one segment that are uploaded at a time.
const OBJECTS: usize = 4;
/// Pauses after deliveries that failed.
pub(super) const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(30));
/// The error after a panic.
pub(super) const PANICKED: &str = "the delivery has met a bug; the node's log has the details, please report them";

/// Objects, with the memory that they take.
type Charged = (Vec<Object>, Permit);

/// A destination, with the record that it was made of.
type Opened = (Arc<Ingest>, Arc<dyn Store>);

/// A segment whose objects are stored.
struct Uploaded {
    /// `None`: it needs none.
    marker: Option<Marker>,
    is_damaged: bool,
}

/// Delivers until the log is closed and empty.
pub async fn run(log: Arc<Log>) {
    let (mut opened, mut failures) = (None, 0);
    loop {
        let (is_idle, is_done) = log.update(|state| (state.sealed.is_empty(), state.is_done()));
        if is_done {
            break;
        } else if is_idle {
            log.to_deliver.notified().await;
        } else if let Err(error) = catch_in(deliver(&log, &mut opened)).await.unwrap_or(Err(PANICKED.into())) {
            tracing::warn!(ingest = %log.record().name, %error, "a segment of an ingest is not delivered; it stays on the disk, and this node tries again");
            log.update(|state| {
                state.counted.delivery_errors += 1;
                if state.delivery_error.replace(error).is_none() {
                    failures = 0;
                }
            });
            // The node's credentials may have changed.
            opened = None;
            let pause = BACKOFF.with_jitter(log.shared.parts.rng.u64()).fail(&mut failures);
            let _ = tokio::time::timeout(pause, log.changed.notified()).await;
        }
    }
    let ended = log.clone();
    let _ = tokio::task::spawn_blocking(move || remove_plans(&ended, true)).await;
    log.state.lock().delivery_has_ended = true;
}

fn next_batch<'a>(sealed: impl Iterator<Item = &'a Sealed>) -> Vec<Sealed> {
    let mut bytes = 0;
    let fits = |(at, sealed): &(usize, &Sealed)| {
        bytes += sealed.bytes;
        *at == 0 || bytes <= SEGMENTS_BYTES
    };
    sealed.take(SEGMENTS).enumerate().take_while(fits).map(|(_, sealed)| sealed.clone()).collect()
}

/// Delivers to the ingest's current destination, until the log has no sealed segment or the ingest changes.
async fn deliver(log: &Arc<Log>, opened: &mut Option<Opened>) -> Result<(), String> {
    let record = log.record();
    let store = match opened.take().filter(|(of, _)| Arc::ptr_eq(of, &record)) {
        Some((_, store)) => store,
        None => {
            let record = record.clone();
            blocking(log, move |log| log.shared.parts.node.store(&record)).await?
        }
    };
    *opened = Some((record.clone(), store.clone()));
    let mut ready: Vec<(Sealed, Result<Uploaded, String>)> = Vec::new();
    loop {
        let goes_on = Arc::ptr_eq(&log.record(), &record) && ready.iter().all(|(_, uploaded)| uploaded.is_ok());
        let batch = if goes_on { next_batch(log.state.lock().sealed.iter().skip(ready.len())) } else { Vec::new() };
        if batch.is_empty() && ready.is_empty() {
            return Ok(());
        }
        let uploads = join_all(batch.iter().map(|sealed| upload(log, &*store, sealed, place(log, &record, sealed))));
        let (committed, uploaded) = join(commit(log, &*store, &record, ready), uploads).await;
        committed?;
        ready = batch.into_iter().zip(uploaded).collect();
    }
}

/// Stores the markers of the first segments of the log, up to one whose upload has failed.
async fn commit(
    log: &Arc<Log>,
    store: &dyn Store,
    record: &Arc<Ingest>,
    segments: Vec<(Sealed, Result<Uploaded, String>)>,
) -> Result<(), String> {
    for (sealed, uploaded) in segments {
        let uploaded = uploaded?;
        if let Some(marker) = &uploaded.marker {
            request(log, store.put(marker.object(&place(log, record, &sealed)))).await?;
            log.trials.note(record, Ok(()));
        }
        finish(log, sealed, uploaded).await?;
    }
    Ok(())
}

fn place(log: &Log, record: &Ingest, Sealed { id, .. }: &Sealed) -> KeyParts {
    let base = format!("{}/{}", folder_of_node(&log.shared.parts, record, id.node), id.epoch);
    KeyParts::new(&base, id.number)
}

/// What the keys of all epochs of `node` begin with.
pub(super) fn folder_of_node(parts: &Parts, record: &Ingest, node: NodeId) -> String {
    let folder = format!("{}/node-{node}", parts.region);
    match &record.settings.destination {
        Destination::Bucket(bucket) if !bucket.prefix.is_empty() => format!("{}/{folder}", bucket.prefix),
        _ => folder,
    }
}

/// Stores all objects of a segment but its marker. The segment is read again for each view, so that a slow destination
/// keeps no more in memory than the objects that are on their way.
async fn upload(log: &Arc<Log>, store: &dyn Store, sealed: &Sealed, place: KeyParts) -> Result<Uploaded, String> {
    // This file may be an older and shorter state of the segment that the marker describes.
    if sealed.is_inherited && request(log, store.has(place.marker())).await? {
        return Ok(Uploaded { marker: None, is_damaged: false });
    }
    let (outputs, &Sealed { id, is_copied, .. }, at) = (sealed.plan.settings.outputs, sealed, place.clone());
    let whole = convert(log, sealed, Conversion::Whole(sealed.bytes), move |segment, is_damaged, _| {
        let (mut marker, mut objects) = (Marker::new(&at, segment).of_ingest(id.ingest), Vec::new());
        if segment.bytes().is_empty() {
            // Without a marker, the holder would deliver a copy of frames that are in a later segment.
            return Ok((Uploaded { marker: is_copied.then_some(marker), is_damaged }, objects));
        }
        objects.extend(outputs.segments.then(|| marker.add_segment(&at, segment)).transpose()?);
        objects.extend(outputs.parquet.then(|| marker.add_raw(&at, segment)).transpose()?);
        Ok((Uploaded { marker: Some(marker), is_damaged }, objects))
    });
    let (mut uploaded, objects) = whole.await?;
    put_all(log, store, objects).await?;
    for view in sealed.plan.views.iter().filter(|_| outputs.views) {
        let Some(mut marker) = uploaded.marker.take_if(|marker| marker.has_frames()) else { break };
        let (view, at) = (view.clone(), place.clone());
        let converted = convert(log, sealed, Conversion::View(sealed.bytes), move |segment, _, memory| {
            let parsed = View::stored(&view.text).map_err(|error| format!("view {}: {error}", view.version.name))?;
            marker.add_view(&at, segment, &parsed, |made| memory.grow(made)).map(|objects| (marker, objects))
        });
        let (marker, objects) = converted.await?;
        put_all(log, store, objects).await?;
        uploaded.marker = Some(marker);
    }
    Ok(uploaded)
}

/// Reads a segment and runs `work`, which also learns whether a part of the file is damaged.
async fn convert<T: Send + 'static>(
    log: &Arc<Log>,
    &Sealed { id, stage, bytes: length, is_inherited, .. }: &Sealed,
    conversion: Conversion,
    work: impl FnOnce(&Segment, bool, &mut Allowance) -> Result<(T, Vec<Object>), String> + Send + 'static,
) -> Result<(T, Charged), String> {
    let converted = make_objects(log, conversion, move |log, memory| {
        let files = &log.shared.files;
        let mut bytes = match files.read(id, stage) {
            // Somebody has removed it. The later segments must not wait for it.
            Err(error) if error.kind() == ErrorKind::NotFound => Default::default(),
            read => read.map_err(|error| format!("cannot read {}: {error}", files.path(id, stage).display()))?,
        };
        if !is_inherited {
            bytes.truncate(length as usize);
        }
        let expected = length.max(bytes.len() as u64);
        let segment = Segment::read(bytes);
        work(&segment, (segment.bytes().len() as u64) < expected, memory)
    });
    converted.await
}

/// Runs `work` in a turn of the namespace, which is charged for the objects.
pub(super) async fn make_objects<T: Send + 'static>(
    log: &Arc<Log>,
    conversion: Conversion,
    work: impl FnOnce(&Log, &mut Allowance) -> Result<(T, Vec<Object>), String> + Send + 'static,
) -> Result<(T, Charged), String> {
    let _turn = turn_to_convert(log).await;
    let quotas = &log.shared.quotas;
    let _converting = quotas.memory_for(conversion).await;
    let mut allowance = quotas.allowance(conversion)?;
    let (result, objects) = blocking(log, move |log| work(log, &mut allowance)).await?;
    let mut memory = quotas.object_bytes.permit(log.namespace);
    memory.set(objects.iter().map(|object| object.bytes.len() as u64).sum::<u64>().min(quotas.largest_objects));
    Ok((result, (objects, memory)))
}

/// Waits until the namespace has memory for more objects, and a conversion may begin. No log holds a turn while it
/// waits for memory, because a destination that hangs frees none.
async fn turn_to_convert(log: &Log) -> Permit {
    let quotas = &log.shared.quotas;
    loop {
        drop(quotas.object_bytes.take(log.namespace, 1).await);
        let turn = quotas.conversions.take(log.namespace, 1).await;
        if quotas.object_bytes.has_room(&log.namespace, 1) {
            return turn;
        }
    }
}

/// Runs a request to the destination in a turn of the namespace.
pub(super) async fn request<T>(log: &Log, request: BoxFuture<'_, T>) -> T {
    let _turn = log.shared.quotas.requests.take(log.namespace, 1).await;
    request.await
}

/// Begins no upload after one has failed. Those in progress end first, so that none overtakes the next try.
pub(super) async fn put_all(log: &Log, store: &dyn Store, (objects, _memory): Charged) -> Result<(), String> {
    let failure = std::sync::OnceLock::new();
    let objects = stream::iter(objects).take_while(|_| future::ready(failure.get().is_none()));
    let put = async |object| _ = request(log, store.put(object)).await.map_err(|error| failure.set(error));
    objects.for_each_concurrent(OBJECTS, &put).await;
    failure.into_inner().map_or(Ok(()), Err)
}

/// The first segment of the log has its marker.
async fn finish(log: &Arc<Log>, sealed: Sealed, Uploaded { marker, is_damaged }: Uploaded) -> Result<(), String> {
    let Sealed { id, stage, bytes, is_copied, is_inherited, plan, .. } = sealed;
    let parts = &log.shared.parts;
    // An earlier run may have copied the segment for a push subscription that no longer exists.
    let is_copied = is_copied || (is_inherited && id.node == parts.incarnation.node);
    let removed = blocking(log, move |log| {
        let files = &log.shared.files;
        if is_damaged {
            let file = files.path(id, Stage::Damaged);
            tracing::error!(file = %file.display(), "a segment of an ingest is damaged or missing; only the frames before the damage were delivered, and the file is kept");
        }
        let removed = if is_damaged { files.set_aside(id, stage, Stage::Damaged) } else { files.remove(id, stage) };
        if let Err(error) = removed {
            tracing::warn!(segment = %id, %error, "a delivered segment cannot be removed from the disk");
        }
        remove_plans(log, false);
        Ok(())
    });
    removed.await?;
    log.update(|state| {
        state.sealed.pop_front();
        state.delivery_error = None;
        state.doubted.extend((is_damaged && is_copied).then_some((id, 0)));
        let counted = &mut state.counted;
        counted.backlog_bytes -= bytes;
        counted.log_errors += u64::from(is_damaged);
        if let Some(marker) = marker {
            let (rows, dead_letters) = marker.rows_and_dead_letters();
            counted.delivered_segments += 1;
            counted.delivered_bytes += marker.bytes();
            counted.view_rows += rows;
            file_sizes::count(counted, &plan.views, &marker);
            counted.dead_letters += dead_letters;
        }
    });
    // After a restart, this node does not know which one has the copy.
    for other in is_copied.then(|| parts.node.others()).into_iter().flatten() {
        parts.runtime.spawn(release(log.clone(), other, id));
    }
    Ok(())
}

/// Lets `holder` remove its copies. First tells `holder` of the segments whose copy may have frames that were not
/// delivered.
async fn release(log: Arc<Log>, holder: NodeId, through: SegmentId) {
    let (node, doubts) = (&log.shared.parts.node, log.state.lock().doubts_for(holder, through));
    for (id, offset) in doubts {
        let doubt = CopyRequest { segment: Some(id.name()), offset, frames: Default::default() };
        if node.copy(holder, doubt).await.is_err() {
            // The next release tries again.
            return;
        }
        log.state.lock().told.insert((id, holder));
    }
    node.release(holder, through.name()).await;
}

fn remove_plans(log: &Log, all: bool) {
    for revision in log.update(|state| state.take_old_plans(all)) {
        // If it stays, it is found again after the next start.
        let _ = log.shared.files.remove_plan(log.id, revision);
    }
}

pub(super) async fn blocking<T: Send + 'static>(
    log: &Arc<Log>,
    work: impl FnOnce(&Log) -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    let log = log.clone();
    let work = move || catch(|| work(&log)).map_err(|_| PANICKED)?;
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}
