//! What the sessions of a large fleet cost a shard, counted in allocations.

use allocation_counter::measure;

use super::*;

const DEVICES: u64 = 2000;

/// Absent devices, each with a filter of its own, a common one and ten messages. The messages themselves are the store's, and are left out.
fn fleet(devices: u64) -> ShardState {
    let mut shard = Shard::new();
    let topic = |device| format!("cmd/device-{device:09}");
    for device in 0..devices {
        let client = shard.subscriber(&format!("device-{device:09}"), &[(&topic(device), 1), ("all", 1)]);
        shard.report(&client, Positions::default(), 0, Some(0));
        shard.release(&client, KEEP);
    }
    shard.apply(&Command::Tick { by: A, millis: 0 }.encode());
    // A clone has the same trees, with the same unused room.
    let mut state = shard.state().clone();
    for device in 0..devices {
        let topic = topic(device);
        state.append(&append(10 * device, &[publish(&topic, "on"); 10]), &mut Queued::default(), &mut Vec::new());
    }
    assert_eq!(state.queue_usage()[&BROKER].messages, 10 * devices);
    state
}

/// The state that `make` returns, and its memory for each session, with its index of filters and the store's retention.
fn with_bytes_each(make: impl FnOnce() -> ShardState) -> (ShardState, i64) {
    let mut made = None;
    let memory = measure(|| {
        let mut state = make();
        state.away_receivers(BROKER, "cmd");
        made = Some((state.retention(), state));
    });
    let (_, state) = made.unwrap();
    let bytes = memory.bytes_current / state.sessions.len() as i64;
    (state, bytes)
}

#[test]
fn an_absent_session_takes_little_memory_and_is_not_copied() {
    let (mut state, grown) = with_bytes_each(|| fleet(DEVICES));
    let mut snapshot = Bytes::new();
    let encoding = measure(|| snapshot = state.snapshot());
    let (_, restored) = with_bytes_each(|| ShardState::restore(&snapshot).unwrap());
    let death = measure(|| _ = state.apply(Command::Expire { incarnation: A }, &mut Vec::new()));
    assert!(grown.max(restored) < 910, "{grown} bytes for a session, and {restored} after a start");
    assert!(snapshot.len() as u64 / DEVICES < 100, "{} bytes", snapshot.len());
    assert!(encoding.count_total < 100, "a snapshot allocates for each session: {encoding:?}");
    assert!(death.bytes_total < 4 * DEVICES, "the death of a node concerns absent sessions: {death:?}");
}

#[test]
#[ignore = "manual: a measurement"]
fn one_of_16_shards_of_a_million_sessions() {
    let (state, bytes) = with_bytes_each(|| fleet(62_500));
    let snapshot = state.snapshot();
    let (_, restored) = with_bytes_each(|| ShardState::restore(&snapshot).unwrap());
    println!("{bytes} bytes for a session, {restored} after a start; a snapshot of {} bytes", snapshot.len());
}
