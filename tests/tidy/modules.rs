//! The table of modules: the parts of the architecture, and what each may use.

/// Whether a module may do I/O.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Takes inputs and returns outputs. Uses no socket, file, thread, lock, channel or clock.
    Pure,
    /// May do I/O with the handles that it is given.
    Driver,
}

/// One module.
pub struct Module {
    /// Its folder or file, without `.rs`. A file belongs to the module with the longest matching path. `*`
    /// stands for any folder.
    pub path: &'static str,
    /// Whether it is pure.
    pub kind: Kind,
    /// The other crates that it may use, besides [`ANYWHERE`].
    pub crates: &'static [&'static str],
    /// The other modules that it may use.
    pub uses: &'static [&'static str],
}

/// Crates that every module may use.
pub const ANYWHERE: &[&str] = &["bytes", "serde", "thiserror", "tracing"];

/// Paths that no pure module may use.
pub const IMPURE_PATHS: &[&str] = &[
    "crossbeam",
    "parking_lot",
    "rustix",
    "socket2",
    "std::collections::hash_map::RandomState",
    "std::env",
    "std::fs",
    "std::hash::RandomState",
    "std::net",
    "std::process",
    "std::sync::Condvar",
    "std::sync::Mutex",
    "std::sync::RwLock",
    "std::sync::mpsc",
    "std::thread",
    "std::time::Instant",
    "std::time::SystemTime",
    "tokio",
];

/// Exceptions that contain only data.
pub const PLAIN_DATA: &[&str] = &["std::net::IpAddr", "std::net::Ipv", "std::net::SocketAddr"];

/// Words that no pure module may contain.
pub const IMPURE_WORDS: &[&str] =
    &[".await", "Instant::now", "SharedClock", "SharedConsensus", "SharedRng", "SystemTime::now", "async"];

/// Most lines in a file.
pub const MAX_LINES: usize = 450;

/// Files that may be longer, with the reason.
pub const LONG_FILES: &[(&str, &str)] = &[];

/// Pairs of modules that use each other, with the reason.
pub const CIRCLES: &[(&str, &str, &str)] = &[(
    "cluster/src/leases",
    "cluster/src/control",
    "the lease driver asks through the port that control declares; control's server answers with the lease's verdict",
)];

const ACTIONS: &str = "src/features/*/actions";
const BACKOFF: &str = "cluster/src/backoff";
const BACKUP: &str = "cluster/src/backup";
const CHECK: &str = "jepsen/check/src";
const CLAIMS_PROTOCOL: &str = "cluster/src/claims/protocol";
const CLOCK: &str = "cluster/src/clock";
const CONDITIONS: &str = "cluster/src/conditions";
const CONSENSUS: &str = "cluster/src/consensus";
const CONTROL: &str = "cluster/src/control";
const DISTANCE: &str = "cluster/src/distance";
const DISK: &str = "cluster/src/disk";
const FEEDS: &str = "cluster/src/feeds";
const FEEDS_WIRE: &str = "cluster/src/feeds/wire";
const HANDLE: &str = "cluster/src/handle";
const BLOCKING: &str = "cluster/src/blocking";
const IDS: &str = "cluster/src/ids";
const CLIENTS: &str = "broker/src/core/clients";
const KEYS: &str = "broker/src/core/keys";
const INGEST: &str = "ingest/src";
const INGEST_LOG: &str = "ingest/src/log";
const INGEST_STORE: &str = "ingest/src/store";
const LEASES: &str = "cluster/src/leases";
const LIMITS: &str = "cluster/src/limits";
const LOG: &str = "cluster/src/log";
const LEVEL: &str = "cluster/src/level";
const METADATA: &str = "cluster/src/metadata";
const MUTANTS: &str = "cluster/src/mutants";
const NAMES: &str = "cluster/src/names";
const NET: &str = "cluster/src/net";
const NET_BOOK: &str = "cluster/src/net/book";
const NET_WAYS: &str = "cluster/src/net/ways";
const PANICS: &str = "cluster/src/panics";
const PKI: &str = "cluster/src/pki";
const PROTO: &str = "proto/src";
const QUEUES: &str = "cluster/src/queues";
const QUOTA: &str = "cluster/src/quota";
const RATE: &str = "cluster/src/rate";
const RARE: &str = "broker/src/rare";
const RESOURCE_API: &str = "src/features/*/api";
const RESOURCE_CLI: &str = "src/features/*/cli";
const RETAINED: &str = "cluster/src/retained";
const RETAINED_STORE: &str = "cluster/src/retained/store";
const ROUTES: &str = "broker/src/core/routes";
const RNG: &str = "cluster/src/rng";
const SAVED: &str = "cluster/src/saved";
const SESSIONS: &str = "cluster/src/sessions";
const SMALL_MAP: &str = "cluster/src/small_map";
const STATS: &str = "broker/src/core/stats";
const TENANTS: &str = "broker/src/core/tenants";
const VIEW: &str = "broker/src/core/view";
const THREADS: &str = "cluster/src/threads";
const TOPICS: &str = "cluster/src/topics";
const CODEC: &str = "broker/src/mqtt/codec";
const JWT: &str = "jwt/src";
const WEBPUBSUB: &str = "webpubsub/src";

const fn pure(path: &'static str, crates: &'static [&'static str], uses: &'static [&'static str]) -> Module {
    Module { path, kind: Kind::Pure, crates, uses }
}

const fn driver(path: &'static str, crates: &'static [&'static str], uses: &'static [&'static str]) -> Module {
    Module { path, kind: Kind::Driver, crates, uses }
}

/// Every module, from the bottom of the dependencies to the top.
pub const MODULES: &[Module] = &[
    // proto: generated messages, no logic
    driver(PROTO, &["prost", "tonic", "tonic_prost"], &[]),
    // cluster: shared types
    pure("cluster/src/lib", &[], &[]),
    pure(IDS, &[], &[]),
    pure(LEVEL, &[], &[]),
    pure(BACKOFF, &[], &[]),
    pure(RATE, &[], &[CLOCK]),
    pure(LIMITS, &[], &[IDS]),
    driver(CONSENSUS, &["futures_util"], &[IDS]),
    pure(HANDLE, &[], &[CLOCK, IDS, QUEUES, RETAINED]),
    // cluster: the four traits for I/O, each with its real implementation
    driver(CLOCK, &["rustix"], &[]),
    driver(RNG, &["ring"], &[]),
    driver(BLOCKING, &["tokio"], &[]),
    driver(PANICS, &[], &[]),
    driver(MUTANTS, &[], &[LEVEL]),
    // cluster: for the log of a process
    pure(CONDITIONS, &[], &[CLOCK]),
    driver(NAMES, &["parking_lot"], &[IDS]),
    driver(DISK, &["parking_lot", "rustix"], &[]),
    driver(
        NET,
        &["hyper_util", "parking_lot", "rustix", "rustls", "tokio", "tokio_rustls", "tokio_stream", "tonic", "tower"],
        &[CLOCK, CONDITIONS, CONSENSUS, DISTANCE, IDS, LIMITS, NAMES, NET_BOOK, NET_WAYS, PKI],
    ),
    pure(NET_BOOK, &[], &[CLOCK, IDS]),
    pure(NET_WAYS, &[], &[BACKOFF, CLOCK, IDS]),
    driver(PKI, &["parking_lot", "rcgen", "ring", "rustls", "x509_parser"], &[CLOCK, IDS, RNG]),
    // cluster: the state machines and tables
    pure(DISTANCE, &[], &[CLOCK, IDS]),
    pure(SMALL_MAP, &[], &[]),
    pure("cluster/src/quota/ledger", &[], &[IDS]),
    driver(QUOTA, &["parking_lot", "tokio"], &["cluster/src/quota/ledger"]),
    pure(TOPICS, &["hashbrown"], &[IDS, LIMITS, SMALL_MAP]),
    pure("cluster/src/membership", &["foca", "postcard", "rand"], &[CLOCK, DISTANCE, IDS, LIMITS]),
    pure(METADATA, &["imbl", "postcard"], &[CLOCK, CONSENSUS, IDS, LEVEL, LIMITS, QUOTA, TOPICS]),
    driver("cluster/src/metadata/handle", &["tokio"], &[CLOCK, CONSENSUS, IDS, LIMITS, METADATA, RNG]),
    pure(
        SESSIONS,
        &["imbl", "postcard"],
        &[CONSENSUS, HANDLE, IDS, LEVEL, LIMITS, QUEUES, RETAINED, SMALL_MAP, TOPICS],
    ),
    pure("cluster/src/interest", &["imbl"], &[CLOCK, HANDLE, IDS, LIMITS]),
    pure(RETAINED, &[], &[CLOCK, IDS, LIMITS, QUOTA]),
    pure("cluster/src/forward/outbox", &[], &[HANDLE, LIMITS]),
    pure("cluster/src/forward/inbox", &[], &["cluster/src/forward/outbox", LIMITS]),
    pure("cluster/src/leases/holder", &[], &[CLOCK, IDS, LIMITS]),
    pure("cluster/src/leases/table", &[], &[CLOCK, IDS, LIMITS]),
    pure(CLAIMS_PROTOCOL, &[], &[CLOCK, CONSENSUS, CONTROL, HANDLE, IDS, LEVEL, LIMITS, RETAINED, SESSIONS]),
    pure("cluster/src/placement/plan", &[], &[IDS, LIMITS, METADATA]),
    // cluster: the drivers
    driver(THREADS, &["parking_lot", "tokio"], &[]),
    driver(LOG, &["crc32c", "parking_lot", "sled"], &[DISK, IDS, LIMITS, PANICS, RNG]),
    driver(
        "cluster/src/retained/store",
        &["crc32c", "parking_lot"],
        &[MUTANTS, CLOCK, DISK, IDS, LIMITS, LOG, QUOTA, RETAINED, RNG],
    ),
    pure("cluster/src/queues/keys", &[], &[IDS]),
    pure("cluster/src/queues/file", &["crc32c", "postcard"], &[IDS, "cluster/src/queues/keys"]),
    pure("cluster/src/queues/recent", &[], &[IDS, "cluster/src/queues/file", "cluster/src/queues/keys"]),
    pure("cluster/src/queues/rewrite", &[], &[IDS, "cluster/src/queues/file", "cluster/src/queues/keys"]),
    driver(
        QUEUES,
        &["futures_util", "parking_lot", "postcard", "tokio", "tonic"],
        &[
            BLOCKING,
            CLOCK,
            CONSENSUS,
            DISK,
            IDS,
            LIMITS,
            NET,
            PROTO,
            RATE,
            "cluster/src/queues/file",
            "cluster/src/queues/keys",
            "cluster/src/queues/recent",
            "cluster/src/queues/rewrite",
        ],
    ),
    driver(BACKUP, &["crc32c", "postcard"], &[CLOCK, HANDLE, IDS, LIMITS, METADATA, SESSIONS]),
    driver(SAVED, &["crc32c", "parking_lot", "postcard"], &[CLOCK, DISK, HANDLE, IDS]),
    driver(
        "cluster/src/swim",
        &["ring", "tokio"],
        &[CLOCK, DISTANCE, IDS, LIMITS, "cluster/src/membership", NAMES, NET, RNG],
    ),
    driver(
        "cluster/src/forward",
        &["futures_util", "parking_lot", "tokio", "tonic"],
        &[
            BACKOFF,
            CLOCK,
            "cluster/src/forward/inbox",
            "cluster/src/forward/outbox",
            HANDLE,
            BLOCKING,
            IDS,
            "cluster/src/interest",
            LIMITS,
            NET,
            PROTO,
            RETAINED,
            RETAINED_STORE,
        ],
    ),
    driver(
        CONTROL,
        &["futures_util", "parking_lot", "postcard", "tokio", "tonic"],
        &[BACKOFF, BLOCKING, CLOCK, CONSENSUS, HANDLE, IDS, LEASES, LEVEL, LIMITS, METADATA, NET, PROTO, SESSIONS],
    ),
    driver(
        LEASES,
        &["futures_util", "parking_lot", "tokio"],
        &[CLOCK, CONSENSUS, CONTROL, IDS, LIMITS, NAMES, "cluster/src/leases/holder", "cluster/src/leases/table"],
    ),
    pure(FEEDS_WIRE, &[], &[HANDLE, IDS, QUEUES, SESSIONS]),
    pure("cluster/src/feeds/appends", &[], &[BACKOFF, HANDLE, IDS, LIMITS, SESSIONS]),
    pure("cluster/src/feeds/following", &[], &[FEEDS_WIRE, HANDLE, IDS, SESSIONS]),
    pure("cluster/src/feeds/readers", &[], &[FEEDS_WIRE, HANDLE, IDS, QUEUES, SESSIONS]),
    driver(
        FEEDS,
        &["futures_util", "parking_lot", "postcard", "tokio", "tonic"],
        &[
            BACKOFF,
            BLOCKING,
            CLAIMS_PROTOCOL,
            CLOCK,
            CONSENSUS,
            CONTROL,
            FEEDS_WIRE,
            HANDLE,
            IDS,
            LIMITS,
            NET,
            PROTO,
            QUEUES,
            SESSIONS,
            "cluster/src/feeds/appends",
            "cluster/src/feeds/following",
            "cluster/src/feeds/readers",
        ],
    ),
    driver(
        "cluster/src/claims",
        &["futures_util", "parking_lot", "tokio"],
        &[
            CLAIMS_PROTOCOL,
            CLOCK,
            CONSENSUS,
            CONTROL,
            FEEDS,
            HANDLE,
            IDS,
            LEASES,
            LEVEL,
            LIMITS,
            QUEUES,
            RETAINED,
            SESSIONS,
        ],
    ),
    driver(
        "cluster/src/placement",
        &["futures_util", "tokio"],
        &[BACKOFF, CLOCK, CONSENSUS, IDS, LIMITS, METADATA, "cluster/src/placement/plan"],
    ),
    driver(
        "cluster/src/join",
        &[
            "base64",
            "futures_util",
            "hyper_util",
            "parking_lot",
            "rustls",
            "serde_json",
            "tokio",
            "tokio_rustls",
            "tonic",
            "tower",
        ],
        &[BLOCKING, DISK, CLOCK, CONSENSUS, IDS, LIMITS, METADATA, NET, PKI, PROTO, RNG],
    ),
    // The only crate that uses openraft.
    pure("cluster/raft/src/pulse", &[], &[CLOCK, IDS, LIMITS]),
    pure("cluster/raft/src/log_sizes", &[], &[]),
    pure("cluster/raft/src/net/window", &[], &[]),
    driver(
        "cluster/raft/src",
        &[
            "crc32c",
            "futures_util",
            "openraft",
            "openraft_rt",
            "openraft_rt_tokio",
            "parking_lot",
            "postcard",
            "tokio",
            "tonic",
        ],
        &[
            CLOCK,
            CONSENSUS,
            DISK,
            BLOCKING,
            IDS,
            LIMITS,
            LOG,
            NET,
            PANICS,
            PROTO,
            "cluster/raft/src/log_sizes",
            "cluster/raft/src/net/window",
            "cluster/raft/src/pulse",
            RNG,
        ],
    ),
    // the broker, pure part
    pure("src/lib", &[], &[]),
    pure("broker/src/mqtt", &[], &[]),
    pure(CODEC, &[], &[]),
    pure(RARE, &[], &[]),
    pure(
        "broker/src/mqtt/session",
        &["postcard"],
        &[RATE, CLOCK, HANDLE, IDS, LIMITS, QUEUES, SESSIONS, TOPICS, CODEC, RARE],
    ),
    // The owners of a worker's state. They do not know the handlers in `core`, which call them. Nor do they know each
    // other, except that `clients` uses the matches of `tenants`.
    pure(KEYS, &[], &[]),
    pure(STATS, &[], &["broker/src/mqtt/session"]),
    pure(VIEW, &[], &[CLOCK, IDS, RETAINED, TOPICS, CODEC, "broker/src/mqtt/session", STATS]),
    pure(ROUTES, &["slab"], &[CLOCK, HANDLE, IDS, LIMITS, SESSIONS, TOPICS, CODEC, "broker/src/mqtt/session", KEYS]),
    pure(TENANTS, &["slab"], &[CLOCK, IDS, LIMITS, TOPICS, CODEC, "broker/src/mqtt/session", KEYS, STATS]),
    pure(
        CLIENTS,
        &["slab"],
        &[
            CLOCK,
            HANDLE,
            IDS,
            LIMITS,
            RARE,
            RETAINED,
            SMALL_MAP,
            TOPICS,
            CODEC,
            "broker/src/mqtt/session",
            KEYS,
            TENANTS,
            VIEW,
        ],
    ),
    pure(
        "broker/src/core",
        &["serde_json"],
        &[
            MUTANTS,
            CLOCK,
            HANDLE,
            IDS,
            LIMITS,
            RETAINED,
            SESSIONS,
            TOPICS,
            CODEC,
            "broker/src/mqtt/session",
            KEYS,
            STATS,
            VIEW,
            ROUTES,
            TENANTS,
            CLIENTS,
        ],
    ),
    // the broker, drivers
    pure("src/text", &[], &[]),
    pure("src/plain", &[], &[]),
    pure("src/units", &[], &[]),
    driver("src/config", &["clap", "ipnet", "toml", "tracing_subscriber"], &[LIMITS, METADATA, "src/text"]),
    driver(
        "broker/src",
        &["futures_util", "parking_lot", "rustix", "tokio", "tokio_rustls", "tokio_tungstenite"],
        &[
            BLOCKING,
            CLOCK,
            FEEDS,
            HANDLE,
            IDS,
            LIMITS,
            QUOTA,
            RETAINED,
            RETAINED_STORE,
            SESSIONS,
            "broker/src/core",
            CODEC,
        ],
    ),
    driver(
        "src/listeners",
        &["futures_util", "parking_lot", "rustix", "rustls", "socket2", "tokio", "tokio_rustls", "tokio_tungstenite"],
        &[CLOCK, LIMITS, PANICS, PKI, "broker/src", "broker/src/core", "src/config"],
    ),
    driver(
        "src/auth",
        &["base64", "ed25519_dalek", "jsonwebtoken", "parking_lot", "ring", "serde_json", "signature", "ulid"],
        &[MUTANTS, CLOCK, IDS, JWT, LIMITS, METADATA, PKI, RNG, TOPICS, "broker/src/core", "src/units"],
    ),
    driver(
        "src/client",
        &["futures_util", "rustls", "tokio", "tokio_rustls", "tokio_tungstenite"],
        &[CLOCK, NET, CODEC, "src/text"],
    ),
    driver(
        "src/bench",
        &["clap", "hdrhistogram", "mio", "rustix", "serde_json", "tokio", "tonic"],
        &[CLOCK, PROTO, RNG, "src/client", CODEC],
    ),
    pure("src/features/hooks/queue", &[], &[CLOCK, IDS]),
    pure("src/features/hooks/batch", &["base64", "serde_json"], &[CLOCK, "broker/src/core"]),
    driver(
        "src/features/hooks",
        &["base64", "futures_util", "parking_lot", "tokio"],
        &[
            MUTANTS,
            QUOTA,
            CLOCK,
            CONDITIONS,
            IDS,
            METADATA,
            "src/auth",
            "broker/src",
            "broker/src/core",
            "src/features/hooks/batch",
            "src/features/hooks/queue",
            "src/outbound",
        ],
    ),
    driver("src/outbound", &["futures_util", "reqwest", "tokio"], &[PKI, QUOTA, THREADS, "src/config"]),
    // Clients inside the node.
    driver(
        "src/local",
        &["parking_lot", "tokio"],
        &[
            QUOTA,
            CLOCK,
            CONSENSUS,
            HANDLE,
            IDS,
            LIMITS,
            METADATA,
            RNG,
            TOPICS,
            CODEC,
            "broker/src/mqtt/session",
            "src/auth",
            "broker/src",
            "broker/src/core",
        ],
    ),
    pure("src/features/push/placement", &[], &[IDS, TOPICS]),
    pure("src/features/push/backlog", &[], &[BACKOFF, CLOCK, "src/features/hooks/queue"]),
    pure("src/features/push/encode", &["base64"], &[CLOCK, CODEC, "src/features/hooks/batch"]),
    driver(
        "src/features/push",
        &["futures_util", "parking_lot", "tokio"],
        &[
            CLOCK,
            CODEC,
            CONDITIONS,
            HANDLE,
            IDS,
            METADATA,
            QUOTA,
            THREADS,
            TOPICS,
            "broker/src/core",
            "src/auth",
            "src/features/hooks",
            "src/features/push/backlog",
            "src/features/push/encode",
            "src/features/push/placement",
            "src/local",
            "src/outbound",
        ],
    ),
    // Ingests.
    pure(
        INGEST,
        &["base64", "crc32c", "parquet", "percent_encoding", "ring", "saphyr_parser", "serde_json", "time", "zstd"],
        &[CLOCK, METADATA, PROTO],
    ),
    driver(
        INGEST_STORE,
        &["async_trait", "futures_util", "http", "http_body_util", "object_store", "tokio"],
        &[DISK, METADATA, INGEST],
    ),
    driver(
        INGEST_LOG,
        &["futures_util", "parking_lot", "postcard", "tokio"],
        &[BACKOFF, CLOCK, DISK, IDS, INGEST, INGEST_STORE, METADATA, NAMES, PROTO, QUOTA, RNG, THREADS],
    ),
    // Azure Web PubSub.
    pure(JWT, &["base64", "serde_json"], &[]),
    pure(WEBPUBSUB, &["base64", "percent_encoding", "ring", "serde_json", "time"], &[JWT]),
    pure("src/features/hubs/properties", &["serde_json"], &[CODEC, WEBPUBSUB]),
    // Of tungstenite and `outbound`, it uses only the types of frames and of answers.
    pure(
        "src/features/hubs/session",
        &["serde_json", "tokio_tungstenite"],
        &[
            CLOCK,
            IDS,
            TOPICS,
            CODEC,
            WEBPUBSUB,
            "broker/src/mqtt/session",
            "src/features/hubs/properties",
            "src/outbound",
        ],
    ),
    driver(
        "src/features/hubs",
        &[
            "axum",
            "futures_util",
            "hyper",
            "hyper_util",
            "parking_lot",
            "postcard",
            "serde_json",
            "tokio",
            "tokio_tungstenite",
            "ulid",
        ],
        &[
            CLOCK,
            CODEC,
            CONSENSUS,
            HANDLE,
            IDS,
            LIMITS,
            METADATA,
            NET,
            PANICS,
            QUOTA,
            RNG,
            THREADS,
            TOPICS,
            WEBPUBSUB,
            "broker/src",
            "broker/src/core",
            "src/auth",
            "src/features/hooks",
            "src/features/hubs/properties",
            "src/features/hubs/session",
            "src/local",
            "src/outbound",
            "src/read_buffer",
        ],
    ),
    driver("src/read_buffer", &["axum", "parking_lot"], &["broker/src"]),
    driver(
        "src/features/logins",
        &["futures_util", "parking_lot", "tokio"],
        &[QUOTA, CLOCK, CONSENSUS, IDS, METADATA, "src/auth", "src/outbound"],
    ),
    driver(
        "src/telemetry",
        &["axum", "parking_lot", "tracing_subscriber"],
        &[CLOCK, CONDITIONS, PANICS, "src/config", "src/plain"],
    ),
    // What the resources of the administration API share. It knows none of them.
    driver(
        "src/api",
        &[
            "axum",
            "form_urlencoded",
            "futures_util",
            "hyper",
            "hyper_util",
            "parking_lot",
            "percent_encoding",
            "ring",
            "serde_json",
            "time",
            "tokio",
            "tonic",
            "tonic_reflection",
        ],
        &[
            CLOCK,
            CONSENSUS,
            DISTANCE,
            HANDLE,
            IDS,
            INGEST,
            INGEST_LOG,
            LIMITS,
            METADATA,
            PANICS,
            PROTO,
            RATE,
            RNG,
            "broker/src",
            "cluster/src/join",
            "cluster/src/membership",
            "src/auth",
            "src/local",
            "src/outbound",
            "src/units",
        ],
    ),
    // The parts of every resource. Actions know neither HTTP nor gRPC.
    driver(
        ACTIONS,
        &["futures_util", "rustls", "tokio"],
        &[
            BLOCKING,
            CLOCK,
            CONSENSUS,
            DISTANCE,
            HANDLE,
            IDS,
            INGEST,
            INGEST_STORE,
            LIMITS,
            METADATA,
            PKI,
            PROTO,
            RNG,
            TOPICS,
            WEBPUBSUB,
            "broker/src/core",
            "cluster/src/join",
            "cluster/src/membership",
            "src/api",
            "src/auth",
            "src/features/hubs",
            "src/features/logins",
        ],
    ),
    driver(
        RESOURCE_API,
        &["axum", "base64", "futures_util", "percent_encoding", "serde_json", "tokio"],
        &[
            ACTIONS,
            CLOCK,
            CODEC,
            IDS,
            INGEST,
            INGEST_LOG,
            LIMITS,
            METADATA,
            PROTO,
            "broker/src",
            "broker/src/core",
            "src/api",
            "src/auth",
            "src/local",
        ],
    ),
    driver(
        RESOURCE_CLI,
        &["clap", "csv", "encoding_rs", "futures_util", "rand", "reqwest", "rustix", "serde_json", "tokio"],
        &[
            ACTIONS,
            BACKUP,
            CLOCK,
            CODEC,
            DISK,
            IDS,
            INGEST,
            PKI,
            PROTO,
            RESOURCE_API,
            RNG,
            "src/api",
            "src/auth",
            "src/cli",
            "src/client",
            "src/config",
            "src/lifecycle",
            "src/plain",
            "src/telemetry",
            "src/text",
            "src/units",
        ],
    ),
    driver(
        "src/api/serve",
        &["axum", "futures_util", "hyper", "hyper_util", "parking_lot", "rustix", "rustls", "tokio", "tokio_rustls"],
        &[CLOCK, NET, PANICS, "broker/src", "src/api", "src/listeners", "src/read_buffer"],
    ),
    driver(
        "src/admission",
        &["parking_lot", "tokio"],
        &[
            CLOCK,
            CODEC,
            IDS,
            LIMITS,
            METADATA,
            PKI,
            RETAINED,
            RNG,
            TOPICS,
            "broker/src",
            "broker/src/core",
            "src/auth",
            "src/features/logins",
            "src/outbound",
        ],
    ),
    driver(
        "src/features/context",
        &[],
        &[CLOCK, CONTROL, IDS, LEASES, METADATA, NET, RNG, "broker/src", "src/auth", "src/config", "src/outbound"],
    ),
    driver(
        "src/features/hooks/feature",
        &[],
        &[THREADS, "broker/src", "broker/src/core", "src/features/context", "src/features/hooks", "src/telemetry"],
    ),
    driver(
        "src/features/hubs/feature",
        &["tokio"],
        &[
            CONSENSUS,
            CONTROL,
            HANDLE,
            IDS,
            THREADS,
            "src/admission",
            "src/features/context",
            "src/features/hubs",
            "src/listeners",
            "src/local",
            "src/telemetry",
        ],
    ),
    driver(
        "src/features/ingest",
        &["futures_util", "tokio", "tonic"],
        &[
            BLOCKING,
            CONSENSUS,
            DISK,
            IDS,
            INGEST,
            INGEST_LOG,
            INGEST_STORE,
            LIMITS,
            METADATA,
            NET,
            PROTO,
            QUOTA,
            THREADS,
            "broker/src",
            "broker/src/core",
            "src/api",
            "src/auth",
            "src/config",
            "src/features/context",
            "src/outbound",
            "src/telemetry",
        ],
    ),
    driver(
        "src/features/push/feature",
        &["tokio"],
        &[
            CLOCK,
            HANDLE,
            IDS,
            METADATA,
            QUOTA,
            THREADS,
            "src/admission",
            "src/features/context",
            "src/features/push",
            "src/local",
            "src/outbound",
            "src/telemetry",
        ],
    ),
    driver(
        "src/features",
        &["tokio"],
        &[
            IDS,
            RESOURCE_API,
            "src/api",
            "src/features/context",
            "src/features/hooks/feature",
            "src/features/hubs/feature",
            "src/features/ingest",
            "src/features/push/feature",
            "src/listeners",
            "src/local",
            "src/telemetry",
        ],
    ),
    pure("src/features/fuzz", &["serde_json"], &[CODEC, RESOURCE_API, "src/api"]),
    driver(
        "src/replicas",
        &["futures_util", "parking_lot", "tokio"],
        &[
            CLOCK,
            DISK,
            IDS,
            LIMITS,
            LOG,
            METADATA,
            NET,
            QUEUES,
            RETAINED_STORE,
            RNG,
            SESSIONS,
            "cluster/raft/src",
            "cluster/src/claims",
            "src/telemetry",
        ],
    ),
    driver(
        "src/peers",
        &["futures_util", "parking_lot", "tokio"],
        &[
            MUTANTS,
            CLOCK,
            CONTROL,
            DISTANCE,
            IDS,
            LEASES,
            LIMITS,
            METADATA,
            NAMES,
            NET,
            "cluster/src/join",
            "cluster/src/membership",
            "cluster/src/swim",
            "src/config",
            "src/replicas",
        ],
    ),
    driver("src/housekeeping", &["tokio"], &[BLOCKING, CLOCK, CONSENSUS, IDS, METADATA, "src/auth"]),
    driver(
        "src/lifecycle",
        &["futures_util", "parking_lot", "rustix", "serde_json", "tokio"],
        &[
            MUTANTS,
            BACKUP,
            BLOCKING,
            CLOCK,
            CONSENSUS,
            CONTROL,
            DISK,
            HANDLE,
            IDS,
            LEASES,
            LIMITS,
            LOG,
            METADATA,
            NET,
            PKI,
            RETAINED,
            RETAINED_STORE,
            RNG,
            SAVED,
            SESSIONS,
            "broker/src",
            "broker/src/core",
            "cluster/raft/src",
            "cluster/src/join",
            "cluster/src/swim",
            "src/api",
            "src/auth",
            "src/config",
            "src/listeners",
            "src/outbound",
            "src/replicas",
            "src/telemetry",
        ],
    ),
    driver(
        "src/client_tls",
        &["tokio"],
        &[CLOCK, METADATA, PKI, RNG, "src/admission", "src/config", "src/lifecycle", "src/listeners"],
    ),
    driver(
        "src/metrics",
        &["parking_lot"],
        &[
            CLOCK,
            IDS,
            METADATA,
            NET,
            RETAINED_STORE,
            "broker/src",
            "broker/src/core",
            "cluster/src/forward",
            "src/listeners",
            "src/telemetry",
        ],
    ),
    // The composition root connects the drivers, so it may use all of them.
    driver(
        "src/node",
        &["futures_util", "parking_lot", "tokio", "tonic"],
        &[
            ACTIONS,
            BLOCKING,
            CLOCK,
            CODEC,
            CONSENSUS,
            CONTROL,
            DISK,
            DISTANCE,
            FEEDS,
            HANDLE,
            IDS,
            LEASES,
            LIMITS,
            LOG,
            METADATA,
            NAMES,
            NET,
            PKI,
            QUOTA,
            RETAINED,
            RETAINED_STORE,
            RNG,
            SAVED,
            SESSIONS,
            THREADS,
            TOPICS,
            "broker/src",
            "broker/src/core",
            "cluster/raft/src",
            "cluster/src/claims",
            "cluster/src/forward",
            "cluster/src/join",
            "cluster/src/membership",
            "cluster/src/placement",
            QUEUES,
            "cluster/src/swim",
            "src/admission",
            "src/api",
            "src/auth",
            "src/client_tls",
            "src/config",
            "src/features",
            "src/features/ingest",
            "src/housekeeping",
            "src/lifecycle",
            "src/listeners",
            "src/local",
            "src/metrics",
            "src/outbound",
            "src/peers",
            "src/replicas",
            "src/telemetry",
        ],
    ),
    // Programs that are clients of a node.
    driver(
        "src/dev",
        &["clap", "rustix", "serde_json", "socket2", "tokio", "toml", "tonic"],
        &[
            CLOCK,
            DISK,
            NET,
            PKI,
            PROTO,
            RNG,
            "cluster/src/join",
            "src/api",
            "src/config",
            "src/lifecycle",
            "src/node",
            "src/telemetry",
        ],
    ),
    driver(
        "src/cli",
        &["base64", "clap", "futures_util", "rand", "reqwest", "rustix", "serde_json", "tokio", "toml", "tonic"],
        &[
            MUTANTS,
            BACKOFF,
            BACKUP,
            CLOCK,
            CODEC,
            DISK,
            IDS,
            INGEST,
            JWT,
            NET,
            PKI,
            PROTO,
            RNG,
            "src/api",
            "src/auth",
            "src/bench",
            "src/client",
            "src/config",
            "src/dev",
            "src/lifecycle",
            "src/node",
            "src/plain",
            "src/telemetry",
            "src/text",
            "src/units",
        ],
    ),
    // The table of commands.
    driver(
        "src/cli/mod",
        &["clap", "clap_complete", "clap_mangen"],
        &[RESOURCE_CLI, "src/bench", "src/cli", "src/plain", "src/telemetry"],
    ),
    driver("src/main", &[], &["src/cli"]),
    pure(CHECK, &[], &[]),
    // The chaos suite. Of the product it knows only the generated messages, so it shares no mistake with it.
    driver(
        "jepsen/src",
        &[
            "anyhow",
            "axum",
            "clap",
            "futures_util",
            "mqttbytes",
            "parking_lot",
            "rand",
            "reqwest",
            "rustix",
            "rustls",
            "serde_json",
            "tokio",
            "tokio_rustls",
            "toml",
            "tonic",
            "tun_rs",
            "zstd",
        ],
        &[CHECK, PROTO],
    ),
];
