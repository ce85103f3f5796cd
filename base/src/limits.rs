//! Every bound of the system, with its reason. Relations between bounds are asserted at compile time. (Per-broker
//! limits are settings of a tenant and live in `metadata`.)

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// What happens to a message for a queue that has reached a limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum WhenFull {
    /// It is dropped.
    #[default]
    DropNewest,
    /// The queue's oldest messages are dropped to make room.
    DropOldest,
    /// Its publisher is refused.
    Refuse,
}

// ---- sizes --------------------------------------------------------------------------------------------

/// Largest MQTT packet that any broker may allow, bytes. A tenant's own limit is at most this.
pub const MAX_PACKET_BYTES: usize = 16 << 20;
/// Largest packet unless the operator allows a broker more, bytes. Batches and windows are made for this size. A larger
/// packet travels alone.
pub const USUAL_PACKET_BYTES: usize = 1 << 20;
/// A batch of publishes to a peer or a worker is sent once it holds this much, bytes.
pub const FORWARD_BATCH_BYTES: usize = USUAL_PACKET_BYTES + (256 << 10);
/// Unacknowledged bytes on one data stream (one worker to one peer), reserved by the receiver (R10).
pub const FORWARD_WINDOW_BYTES: usize = 4 << 20;
/// Bytes that may wait in a worker for credit towards one peer or one sibling worker, all brokers together. Each broker
/// may use as much as is still free: a broker that is alone can fill a whole window, and every broker may always use a
/// quantum (R19).
pub const FORWARD_WAITING_BYTES: usize = 2 * FORWARD_WINDOW_BYTES;
/// Bytes of one broker that go into a batch before the next broker has its turn (R19).
pub const FORWARD_QUANTUM_BYTES: usize = 64 << 10;
/// On the way to a shard, a message for many queues counts as so many more bytes for each of them.
pub const FANOUT_BYTES: usize = 64;
/// A worker reports to the node's accountant once what it keeps for a broker has changed by this much, bytes. Per
/// broker, the accountant therefore lags by at most this, and by what one turn of the worker's loop adds (R19).
pub const ACCOUNT_STEP_BYTES: usize = 1 << 20;
/// Largest interest message (the filters that a peer subscribes to), bytes, all its parts together. Each filter counts
/// with its overhead in memory.
pub const INTEREST_MESSAGE_BYTES: usize = 1 << 30;
/// Parts of an interest message. Every part but the last is filled, so that this many parts suffice for the bytes
/// above.
pub const INTEREST_MESSAGE_PARTS: usize = 4096;
/// Largest gRPC message between nodes, bytes.
pub const MAX_GRPC_MESSAGE_BYTES: usize = 36 << 20;
/// Largest command of the metadata group, and of shards below level 11, bytes.
pub const MAX_COMMAND_BYTES: usize = 48 << 10;
/// Largest command for a shard, bytes: a batch of publishes and its header. Release 0.1.0 cannot replicate it, so only
/// commands of level 11 may exceed [`MAX_COMMAND_BYTES`].
pub const MAX_SHARD_COMMAND_BYTES: usize = MAX_PACKET_BYTES + (512 << 10);
/// Largest will, bytes of its PUBLISH. The command that claims a client ID contains the will, and must not be larger
/// than [`MAX_COMMAND_BYTES`].
pub const MAX_WILL_BYTES: usize = 40 << 10;
/// Largest session that a node takes over from another, bytes: queue and in-flight messages.
pub const MAX_MOVED_SESSION_BYTES: usize = 256 << 20;
/// Largest Raft entry with several commands. Below sled's blob limit (values from about 128 KiB up go to files
/// that sled never syncs), with room for the entry's header.
pub const MAX_ENTRY_BYTES: usize = 60 << 10;
/// Commands in one Raft entry.
pub const MAX_ENTRY_COMMANDS: usize = 512;
/// Commands that are proposed together, all but the last: bytes.
pub const PROPOSE_TOGETHER_BYTES: usize = 8 << 10;
/// Proposals waiting at one group's batcher; more are refused as unavailable.
pub const PROPOSAL_QUEUE: usize = 4096;

/// Longest filter of a session that outlives its connection, bytes: one command carries it to the shard.
pub const MAX_KEPT_FILTER_BYTES: usize = MAX_WILL_BYTES;

const _: () = assert!(USUAL_PACKET_BYTES < FORWARD_BATCH_BYTES);
const _: () = assert!(FORWARD_BATCH_BYTES < FORWARD_WINDOW_BYTES);
// So a chunk that one broker closes at a quantum fits into a batch, unless its last packet is larger than usual.
const _: () = assert!(FORWARD_QUANTUM_BYTES + USUAL_PACKET_BYTES < FORWARD_BATCH_BYTES);
// A retained message is in its batch twice: as a publish, and as a record.
const _: () = assert!(FORWARD_BATCH_BYTES + 2 * MAX_PACKET_BYTES < MAX_GRPC_MESSAGE_BYTES);
const _: () = assert!(FORWARD_WINDOW_BYTES + MAX_SHARD_COMMAND_BYTES < MAX_GRPC_MESSAGE_BYTES);
const _: () = assert!(PROPOSE_TOGETHER_BYTES + MAX_COMMAND_BYTES < MAX_ENTRY_BYTES);
// A claim's other fields: a client ID of at most 1,024 bytes, and numbers.
const _: () = assert!(MAX_WILL_BYTES + 4096 < MAX_COMMAND_BYTES);
const _: () = assert!(MAX_ENTRY_BYTES < 64 << 10);

// ---- time ---------------------------------------------------------------------------------------------

/// A node that leads the metadata group sends heartbeats this often.
pub const META_NODE_HEARTBEAT: Duration = Duration::from_millis(250);
/// A node that leads session shards sends heartbeats this often: one message to each node, for all groups.
pub const SHARD_NODE_HEARTBEAT: Duration = Duration::from_millis(500);
/// Election timeout of the metadata group, low end.
pub const META_ELECTION_MIN: Duration = Duration::from_millis(400);
/// Election timeout of the metadata group, high end. A follower trusts a silent leader for this long.
pub const META_ELECTION_MAX: Duration = Duration::from_millis(800);
/// Election timeout of the session shards, low end.
pub const SHARD_ELECTION_MIN: Duration = Duration::from_millis(1000);
/// Election timeout of the session shards, high end.
pub const SHARD_ELECTION_MAX: Duration = Duration::from_millis(2000);
/// A node may serve for this long after it sent the lease request that the leader answered (R1).
pub const LEASE: Duration = Duration::from_millis(4000);
/// A node sends a lease request this long after the last one.
pub const LEASE_RENEW_EVERY: Duration = Duration::from_millis(1000);
/// How long a node waits for the answer to a lease request. A later answer would hardly lengthen the lease.
pub const LEASE_ANSWER: Duration = Duration::from_millis(2500);
/// Lease requests of one node that may be unanswered at a time.
pub const LEASE_ASKS: usize = 3;
/// How far two nodes' clocks may drift apart during one lease. The holder stops serving this much early, and the leader
/// waits this much longer (R2).
pub const LEASE_DRIFT_MARGIN: Duration = Duration::from_millis(250);
/// A disk hangs, and is not merely slow, if publishes from other nodes have waited for it this long. The node reports
/// it with its next lease request.
pub const DISK_HANGS: Duration = Duration::from_millis(2500);
/// How long a Release may wait for DISCONNECT 0x8E to be flushed (R4).
pub const RELEASE_FLUSH: Duration = Duration::from_millis(200);
/// Revocations that were not carried out, and grants that were not confirmed, are sent again this often (R4).
pub const CLAIM_RESEND: Duration = Duration::from_millis(250);
/// A CONNECT waits this long for its claim, then gets CONNACK 0x88.
pub const CLAIM_TIMEOUT: Duration = Duration::from_secs(12);
/// It waits up to this long instead while claims are granted late, as when thousands of clients come at once.
pub const CLAIM_TIMEOUT_IN_STORM: Duration = Duration::from_secs(60);
/// How long a SUBACK waits for all live peers to know the filter. Then the filter gets 0x83 (R11).
pub const SUBACK_BARRIER: Duration = Duration::from_secs(8);
/// How long a publish may wait for a node or shard that accepts nothing. Then R9 applies.
pub const PUBLISH_TIMEOUT: Duration = Duration::from_secs(8);
/// How long links wait for a full queue from which hardly any message leaves.
pub const STALLED_AFTER: Duration = Duration::from_secs(30);
/// How long a program without a connection waits for its publish: longer than the hook and the other nodes may take.
pub const PROGRAM_PUBLISH_TIMEOUT: Duration = PUBLISH_TIMEOUT.saturating_mul(3);
/// The delay at which admission control keeps the work in flight, unless `limits.admission_delay_ms` says otherwise (R21).
pub const ADMISSION_DELAY: Duration = Duration::from_millis(250);
/// How long a proposal waits for its outcome while no earlier one gets its own.
pub const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a client may take from the accepted connection to a complete CONNECT.
pub const CONNECT_DEADLINE: Duration = Duration::from_secs(10);
/// How much longer the check of its credential may take. A fleet waits for its login server.
pub const CHECK_DEADLINE: Duration = Duration::from_secs(45);
/// Longest round trip between two nodes at which a lease survives packet loss: a renewal takes three round trips, and
/// one more for each packet that is sent again.
pub const ROUND_TRIP_MOST: Duration = Duration::from_millis(600);
/// Round trip from which on a node warns.
pub const ROUND_TRIP_WARNING: Duration = Duration::from_millis(400);
/// SWIM probe period.
pub const SWIM_PROBE: Duration = Duration::from_millis(1000);

const fn ms(d: Duration) -> u128 {
    d.as_millis()
}
const _: () = assert!(ms(META_NODE_HEARTBEAT) * 3 < ms(META_ELECTION_MAX));
const _: () = assert!(ms(SHARD_NODE_HEARTBEAT) * 3 < ms(SHARD_ELECTION_MAX));
const _: () = assert!(ms(ROUND_TRIP_MOST) * 4 < ms(LEASE_ANSWER) && ms(ROUND_TRIP_WARNING) < ms(ROUND_TRIP_MOST));
const _: () = assert!(ms(LEASE_RENEW_EVERY) * 3 < ms(LEASE) - ms(LEASE_DRIFT_MARGIN));
const _: () = assert!(ms(LEASE_ANSWER) + ms(LEASE_RENEW_EVERY) < ms(LEASE) - ms(LEASE_DRIFT_MARGIN));
const _: () = assert!(ms(LEASE_ANSWER) <= ms(LEASE_RENEW_EVERY) * LEASE_ASKS as u128);
// A metadata election takes the old leader's lease and a random timeout. It must fit into a node's lease, or every
// failover would disconnect all clients.
const _: () = assert!(2 * ms(META_ELECTION_MAX) + ms(LEASE_RENEW_EVERY) < ms(LEASE));
const _: () = assert!(ms(RELEASE_FLUSH) < ms(CLAIM_RESEND));
const _: () = assert!(ms(LEASE) + 2 * ms(LEASE_DRIFT_MARGIN) < ms(CLAIM_TIMEOUT));
/// Longest time that a dead node may remain in the live set. The worst case is that it led the metadata group: the
/// others elect a leader, which waits for a whole lease (R2) and then commits the expiry.
const DEAD_BUT_LIVE: u128 = 2 * ms(META_ELECTION_MAX) + ms(LEASE) + 2 * ms(LEASE_DRIFT_MARGIN) + 1000;
// Otherwise the death of one node would time out publishes and subscriptions on the others.
const _: () = assert!(DEAD_BUT_LIVE < ms(PUBLISH_TIMEOUT) && DEAD_BUT_LIVE < ms(SUBACK_BARRIER));
// A node whose disk hangs loses its lease before publishes on other nodes time out: the lease is not renewed once the
// node has reported the disk.
const _: () = assert!(ms(DISK_HANGS) + ms(LEASE) + ms(LEASE_DRIFT_MARGIN) + 1000 < ms(PUBLISH_TIMEOUT));

// ---- counts -------------------------------------------------------------------------------------------

/// Hash slots of a placement (R6).
pub const SLOTS: u16 = 4096;
/// Session shards of a new cluster.
pub const DEFAULT_SHARDS: u32 = 16;
/// Replicas of a shard that bears one failure.
pub const SHARD_REPLICAS: usize = 3;
/// Replicas of a shard that bears two.
pub const MOST_SHARD_REPLICAS: usize = 5;
/// Most voters of the metadata group.
pub const MAX_VOTERS: usize = 7;
/// Outcomes of request IDs that a state machine remembers, evicted by log order (R17).
pub const REQUEST_MEMORY: usize = 65_536;
/// Credentials that one call may issue.
pub const MAX_CREDENTIALS_PER_CALL: usize = 100;
/// Most persistent sessions of a broker whose `sessions` limit is 0. Only the operator may set a
/// higher limit, because shards keep sessions in memory. Further sessions are refused (CONNACK 0x97).
pub const USUAL_SESSIONS: u32 = 1_000_000;
/// The same for the bytes of their filters. Further subscriptions are refused (SUBACK 0x97).
pub const USUAL_SESSION_FILTER_BYTES: u64 = 1 << 30;
/// Most sessions of one broker in one shard. A broker's limit cannot raise this, because snapshots must fit in 4 GiB.
pub const SHARD_SESSIONS: u32 = 10_000_000;
/// The same for the bytes of their filters.
pub const SHARD_FILTER_BYTES: u64 = 1 << 30;
/// Most bytes of the note of one session or connection.
pub const NOTE_BYTES: u64 = 1 << 20;
/// Most bytes of all notes of a broker for each [`USUAL_SESSIONS`] that it may have, and in one shard.
pub const BROKER_NOTE_BYTES: u64 = 1 << 30;
/// Bytes of the messages that a broker may have in its queues, unless it has a limit of its own. A message counts once
/// for each queue, so this allows a thousand broadcasts to 100,000 absent clients.
pub const QUEUED_BYTES: u64 = 16 << 30;
/// Free bytes of a disk that queues, retained messages and ingests leave; at most a quarter of the disk. They are for the
/// [log of the shards](crate::disk::LogAllowance), for sessions, and for rewriting files.
pub const DISK_RESERVE_BYTES: u64 = 1 << 30;

/// That reserve for a disk of `size` bytes.
pub fn disk_reserve(size: u64) -> u64 {
    DISK_RESERVE_BYTES.min(size / 4)
}

/// The free bytes below which a disk of `size` bytes runs low.
pub fn disk_low_watermark(size: u64) -> u64 {
    disk_reserve(size) / 2 * 3
}

/// While the disk of any node is at its reserve, a broker's sessions may grow only to this much memory, bytes.
pub const SESSION_BYTES_ON_FULL_DISK: usize = 16 << 20;

/// When a disk runs low, the brokers that store the most are refused first. Brokers that store less than this many
/// bytes are refused only when the disk has reached its reserve.
pub const SMALL_BROKER_BYTES: u64 = 1 << 20;
/// On any disk, a broker's anonymous clients may queue this many bytes, and retain as many.
pub const ANONYMOUS_BYTES: u64 = SMALL_BROKER_BYTES / 2;
/// A worker remembers at least so many open QoS 2 handshakes of a broker's publishers, and at most twice as many.
pub const DELIVERED_HANDSHAKES: usize = 1 << 15;
/// Revoked credentials of one broker.
pub const MAX_REVOCATIONS: usize = 10_000;

// ---- queued messages ----------------------------------------------------------------------------------

/// Bytes of queued messages that the replicas of a node keep in memory. Beyond this they write files.
pub const RECENT_MESSAGE_BYTES: usize = 64 << 20;
/// The rate at which a node sends queued messages to replicas that lack them, to all of them together.
pub const MESSAGE_COPY_BYTES_PER_SECOND: u64 = 64 << 20;
/// The rate at which a node reads its files of queued messages to rewrite or check them, at most.
pub const MESSAGE_UPKEEP_BYTES_PER_SECOND: u64 = 128 << 20;

// ---- retained messages (R15) --------------------------------------------------------------------------

/// Most retained messages of one broker, even if the broker's own limit is higher. Further messages are refused (0x97).
/// A node keeps up to as many tombstones besides.
pub const RETAINED_MESSAGES: usize = 10_000_000;
/// Most bytes of one broker's retained messages and their topics, even if the broker's own limit is higher. Further
/// messages are refused (0x97).
pub const RETAINED_BYTES: usize = 16 << 30;
/// Memory for the index of all brokers' retained messages, unless `limits.retained_mib` says otherwise, bytes.
pub const RETAINED_NODE_BYTES: usize = 2 << 30;
/// The current records may take at most this many times as much on disk.
pub const RETAINED_DISK_PER_MEMORY: usize = 16;
/// They may take one in this many bytes of the disk, or as much as their memory. Their files grow to three times that.
pub const RETAINED_DISK_PART: u64 = 8;
/// Memory for copies of retained messages that are on disk, bytes.
pub const RETAINED_CACHE_BYTES: usize = 32 << 20;
/// When records of more bytes wait for the disk, those of QoS 0 and copies from peers are accepted only once on disk.
pub const RETAINED_BACKLOG_BYTES: usize = 32 << 20;
/// Most pages that wait to be read from disk. Workers ask again for further ones at their next tick.
pub const RETAINED_READS: usize = 16_384;
/// How long subscribers wait for a peer's copy of a message that is damaged on disk.
pub const RETAINED_REPAIR_WAIT: Duration = Duration::from_secs(60);
/// A node warns when a peer's wall clock differs by more: the two judge the expiry of clients' tokens differently.
pub const CLOCKS_APART: Duration = Duration::from_secs(5);
/// A tombstone is kept for at least this long. After that, no older message of its topic is still on its way: every
/// sender was answered, or has left the live set.
pub const TOMBSTONE_LEAST: Duration = Duration::from_secs(60);
/// A tombstone is kept for at most this long. A node that was away for longer copies all retained messages afresh.
pub const TOMBSTONE_MOST: Duration = Duration::from_hours(7 * 24);
/// How often a node compares its retained messages with each live peer's.
pub const RETAINED_COMPARE_EVERY: Duration = Duration::from_secs(30);
/// Bytes of records in one answer between nodes. The last record may exceed it.
pub const RETAINED_CHUNK_BYTES: usize = 1 << 20;

const _: () = assert!(RETAINED_CHUNK_BYTES + 2 * MAX_PACKET_BYTES < MAX_GRPC_MESSAGE_BYTES);
const _: () = assert!(2 * (ms(PUBLISH_TIMEOUT) + ms(LEASE) + 2 * ms(LEASE_DRIFT_MARGIN)) < ms(TOMBSTONE_LEAST));
const _: () = assert!(RETAINED_BYTES < RETAINED_DISK_PER_MEMORY * RETAINED_NODE_BYTES);
// A worker that repeats a message gets it through the cache.
const _: () = assert!(2 * MAX_PACKET_BYTES <= RETAINED_CACHE_BYTES);
const _: () = assert!(ms(RETAINED_COMPARE_EVERY) < ms(RETAINED_REPAIR_WAIT));
