//! The table of settings: every key with its default, its limits and its description.

use rookery_metadata::MAX_SHARDS;

use super::field::{Field, Kind, Section};

/// The sections, in the order of the reference page.
pub const SECTIONS: &[Section] = &[
    Section { name: "node", doc: "The node itself." },
    Section { name: "cluster", doc: "How the node reaches the other nodes." },
    Section { name: "listeners", doc: "Where MQTT clients connect." },
    Section { name: "api", doc: "Where administrators and monitoring connect." },
    Section {
        name: "limits",
        doc: "Limits of the whole node, which depend on the size of the machine. (The limits of a tenant belong to its broker.)",
    },
    Section { name: "log", doc: "The log, on standard error." },
    Section {
        name: "outbound",
        doc: "Requests that the node sends to URLs of tenants, such as webhooks, JWKS and HTTP authentication. It does \
              not follow redirects and uses no proxy.",
    },
    Section { name: "ingest", doc: "The logs of ingests, and where they are delivered." },
    Section { name: "backup", doc: "Scheduled backups of the whole cluster." },
];

/// The settings.
pub const FIELDS: &[Field] = &[
    Field {
        key: "node.name",
        kind: Kind::Text,
        default: "",
        doc: "The node's display name, in logs and in `rookery cluster members`. Each node of a cluster needs a \
              different one. Empty: the machine's host name.",
    },
    Field {
        key: "node.data_dir",
        kind: Kind::Path,
        default: "rookery-data",
        doc: "The data directory, with the node's data, keys and certificates. `rookery cluster init` or `rookery \
              cluster join` creates it, and only one node at a time can use it. Put it on a disk that still has \
              everything written before an fsync when the power fails.",
    },
    Field {
        key: "node.domain",
        kind: Kind::Domain,
        default: "rookery.localhost",
        doc: "The domain of the brokers' host names, which are `BROKER.NAMESPACE.DOMAIN`; the same on all nodes. A TLS \
              server name (SNI) or Host header inside this domain selects the broker, as a custom domain does; any \
              other name is ignored. Most resolvers send names under `localhost` to this machine without DNS.",
    },
    Field {
        key: "node.names",
        kind: Kind::Hosts,
        default: "",
        doc: "Further names under which clients reach the node, such as that of a load balancer. On all ports, \
              certificates from the cluster's CA cover them. They must not be inside `node.domain`.",
    },
    Field {
        key: "node.workers",
        kind: Kind::Integer { min: 0, max: 1024, unit: "threads" },
        default: "0",
        doc: "Threads that serve client connections. 0: one for each core of the machine. Raft, TLS handshakes and \
              the APIs have threads of their own.",
    },
    Field {
        key: "node.region",
        kind: Kind::Text,
        default: "",
        doc: "The region of the node. Replicas are spread over regions and zones. Any string; nodes with an empty \
              region are in one region too.",
    },
    Field {
        key: "node.zone",
        kind: Kind::Text,
        default: "",
        doc: "The zone of the node inside its region. Nodes in one zone can fail together, as in a data centre or \
              rack. Any string.",
    },
    Field {
        key: "cluster.listen",
        kind: Kind::Address,
        default: "0.0.0.0:7946",
        doc: "The address for other nodes: TCP for gRPC with mutual TLS, and UDP for failure detection, on the same \
              port number. Every other node must be able to reach it.",
    },
    Field {
        key: "cluster.advertise",
        kind: Kind::Endpoint,
        default: "",
        doc: "The address at which other nodes reach `cluster.listen`. Empty: `cluster.listen` itself, with a \
              wildcard address replaced by that of the interface with the default route. A host name is resolved \
              again for each connection, so the node behind it may get a new address.",
    },
    Field {
        key: "cluster.seeds",
        kind: Kind::Endpoints,
        default: "",
        doc: "Addresses to try if no peer responds at its last known address. List `cluster.listen` of some nodes, by \
              host name or by an address that stays. Needed only if all nodes may get new addresses at once and \
              `cluster.advertise` has no host names. This node itself may be in the list.",
    },
    Field {
        key: "cluster.shards",
        kind: Kind::Integer { min: 1, max: MAX_SHARDS as u64, unit: "Raft groups" },
        default: "16",
        doc: "Session shards of a new cluster. Only `rookery cluster init` reads this setting; later the number is \
              fixed. More shards spread the sessions over more nodes and cost more heartbeats; 16 is good for up to \
              about 16 nodes.",
    },
    Field {
        key: "cluster.rebalance_rate",
        kind: Kind::Integer { min: 0, max: 10_000, unit: "clients" },
        default: "0",
        doc: "How many clients a second this node disconnects after another node has started, until it has only its share. \
              Set it only if clients connect through a load balancer or a DNS name with all nodes. 0: clients stay.",
    },
    Field {
        key: "cluster.sealing_key",
        kind: Kind::KeySource,
        default: "",
        doc: "Where this node reads the master keys, which encrypt the private keys in the cluster's data: a file that \
              only its owner can read, an environment variable, or the output of a command (no shell, 10 seconds at \
              most). There is one key per line, 64 hexadecimal digits, the newest one first. All nodes need the same \
              keys. Empty: the key in the data directory, which each node gets when it joins. A new key is used only \
              after `rookery cluster change-key`.",
    },
    Field {
        key: "listeners.mqtt",
        kind: Kind::Listeners,
        default: "off",
        doc: "Addresses for MQTT over plain TCP. Others on the network can read the tokens, so use it only on \
              loopback and in private networks. The usual port is 1883. For all listeners: `[::]` means every \
              address of the machine, IPv4 too. If a listener has several addresses, the node announces the first \
              one.",
    },
    Field {
        key: "listeners.mqtts",
        kind: Kind::Listeners,
        default: "0.0.0.0:8883",
        doc: "Addresses for MQTT over TLS 1.2 or 1.3. A client that sends a list of protocols (ALPN) must include \
              `mqtt` in it.",
    },
    Field {
        key: "listeners.ws",
        kind: Kind::Listeners,
        default: "off",
        doc: "Addresses for MQTT over WebSocket without TLS, at the path `/mqtt` or `/`. Use it only on loopback, in \
              private networks, or behind a proxy that terminates TLS. The usual port is 8083.",
    },
    Field {
        key: "listeners.wss",
        kind: Kind::Listeners,
        default: "0.0.0.0:8884",
        doc: "Addresses for MQTT over WebSocket with TLS. Browsers reach port 443 most easily: `[\"0.0.0.0:8884\", \
              \"0.0.0.0:443\"]`. A client that sends a list of protocols (ALPN) must include `http/1.1` in it.",
    },
    Field {
        key: "listeners.serve_http",
        kind: Kind::Choice(&["on", "off"]),
        default: "off",
        doc: "Whether `listeners.ws` and `listeners.wss` also serve ingests and messages over HTTP, so that clients \
              need only one port. They never serve the console or the administration API.",
    },
    Field {
        key: "listeners.tls_cert",
        kind: Kind::Path,
        default: "",
        doc: "PEM file with the certificate chain for clients, the server's own certificate first. Broker host names \
              that it does not cover get a certificate from the cluster's CA, as all do if it is empty. Set it \
              together with `listeners.tls_key`. The node uses changed files without a restart, unless they are \
              invalid.",
    },
    Field {
        key: "listeners.tls_key",
        kind: Kind::Path,
        default: "",
        doc: "PEM file with the private key of `listeners.tls_cert`.",
    },
    Field {
        key: "listeners.tls_dir",
        kind: Kind::Path,
        default: "",
        doc: "A directory with further certificates, each as a pair of PEM files, `NAME.crt` and `NAME.key`. On all \
              ports, a client gets the one that covers its server name (SNI). Pairs can be added, replaced and \
              removed without a restart.",
    },
    Field {
        key: "listeners.tls_rsa_cert",
        kind: Kind::Path,
        default: "",
        doc: "PEM file with a second certificate chain, for clients that know only RSA. Without it, the cluster's CA \
              signs one for them.",
    },
    Field {
        key: "listeners.tls_rsa_key",
        kind: Kind::Path,
        default: "",
        doc: "PEM file with the private key of `listeners.tls_rsa_cert`.",
    },
    Field {
        key: "listeners.default_broker",
        kind: Kind::Brokers,
        default: "",
        doc: "The broker, as `BROKER.NAMESPACE`, for clients that name none by their host name or their credential. \
              Its users, external authentication and certificates then work without a host name. With an address and \
              `=` before it, it is only for that listener.",
    },
    Field {
        key: "listeners.proxy",
        kind: Kind::Listeners,
        default: "off",
        doc: "Those of the addresses above that clients reach through a proxy with the PROXY protocol, version 1 or 2. \
              Each connection there must begin with a PROXY header, and logs and limits use the client address in \
              it. Connections to other addresses have no such header.",
    },
    Field {
        key: "listeners.proxy_from",
        kind: Kind::Networks,
        default: "",
        doc: "The networks that the proxies of `listeners.proxy` connect from. Connections from elsewhere are closed \
              at once, because their header could claim any client address. Required with `listeners.proxy`.",
    },
    Field {
        key: "api.grpc",
        kind: Kind::Address,
        default: "127.0.0.1:7947",
        doc: "The address of the administration API (gRPC), which the command line uses. Every call needs an API \
              token.",
    },
    Field {
        key: "api.rest",
        kind: Kind::Listener,
        default: "off",
        doc: "The address of the REST API, of messages over HTTP, and of ingests over HTTP. Administrators need an \
              API token, clients a credential, and senders to an ingest its key. The usual port is 7949.",
    },
    Field {
        key: "api.console",
        kind: Kind::Choice(&["on", "off"]),
        default: "on",
        doc: "Whether `api.rest` also serves the web console, at `/console/`. The console tells everybody who can reach \
              the port the names of the nodes, and the addresses of their consoles and WebSocket listeners.",
    },
    Field {
        key: "api.tls",
        kind: Kind::Choice(&["auto", "on", "off"]),
        default: "auto",
        doc: "Whether `api.grpc` and `api.rest` use TLS, with your certificate for the caller's server name, or else \
              one from the cluster's CA. `auto`: each of them does, unless it listens on loopback.",
    },
    Field {
        key: "api.names",
        kind: Kind::Domains,
        default: "",
        doc: "Further host names of `api.grpc` and `api.rest`, such as that of a load balancer. A caller that uses one \
              gets a certificate for it from the cluster's CA. Give all nodes the same names.",
    },
    Field {
        key: "api.prefer_certificate",
        kind: Kind::Choice(&["cluster", "operator"]),
        default: "cluster",
        doc: "Which certificate `api.grpc` and `api.rest` serve at the node's own names: `localhost`, the host of \
              `cluster.advertise`, and `api.names`. `cluster`: one from the cluster's CA. `operator`: yours, if it \
              covers the name.",
    },
    Field {
        key: "api.http",
        kind: Kind::Listener,
        default: "127.0.0.1:7948",
        doc: "The address for monitoring over HTTP: `/metrics` (Prometheus), `/healthz` (liveness: the process runs), \
              `/readyz` (readiness: the node can serve clients). Everybody who can reach this address can read them.",
    },
    Field {
        key: "limits.memory_mib",
        kind: Kind::Integer { min: 0, max: 1 << 24, unit: "MiB" },
        default: "0",
        doc: "The memory of this node, from which the defaults of the other limits follow. From 256 MiB on, they add up \
              to less than this. 0: the cgroup's limit or the machine's memory, whichever is less. Set it if the node \
              shares its machine with other programs.",
    },
    Field {
        key: "limits.connections",
        kind: Kind::Integer { min: 1, max: 10_000_000, unit: "connections" },
        default: "100000",
        doc: "Maximum number of client connections to this node. More are closed at once and counted. Each needs a \
              file descriptor, and the node needs some for itself, so raise the process's limit (`LimitNOFILE`) too. \
              By default, connections also get at most a sixth of `limits.memory_mib`: 3 KiB each, \
              plus 4 KiB with TLS and 8 KiB for a hub.",
    },
    Field {
        key: "limits.connections_per_address",
        kind: Kind::Integer { min: 1, max: 10_000_000, unit: "connections" },
        default: "20000",
        doc: "Maximum number of client connections from one source address, so that no address can use up \
              `limits.connections`. More are closed at once and counted. IPv6 addresses count by their /64. Behind a \
              proxy that speaks the PROXY protocol, the client's address counts. Behind any other proxy, the proxy's \
              own address counts: then set this as high as `limits.connections`.",
    },
    Field {
        key: "limits.buffer_mib",
        kind: Kind::Integer { min: 16, max: 1 << 24, unit: "MiB" },
        default: "2048",
        doc: "Memory for messages that wait on this node for slow clients and for other nodes, of all brokers \
              together. One broker may use as much as it leaves free for the others. Above that, its messages are \
              dropped for clients that already have some waiting, and counted as `node_memory`. \
              The default is at most an eighth of `limits.memory_mib`.",
    },
    Field {
        key: "limits.client_mib",
        kind: Kind::Integer { min: 16, max: 1 << 24, unit: "MiB" },
        default: "4096",
        doc: "Memory for subscriptions, connected sessions, wills, unfinished packets and requests, and the buffers of \
              connections, of all brokers together. A broker that is alone may use half of it. Above its share, its \
              new subscriptions and sessions are refused, and connections that need more are closed. \
              The default is at most an eighth of `limits.memory_mib`.",
    },
    Field {
        key: "limits.session_mib",
        kind: Kind::Integer { min: 16, max: 1 << 24, unit: "MiB" },
        default: "1048576",
        doc: "Memory for the persistent sessions in this node's shards, connected or not, with their filters and \
              open QoS 2 handshakes, and for delayed or large wills. A broker that is alone may use 7/8 of it. Above \
              its share, its new sessions and their new subscriptions are refused. A replica keeps what any node has \
              accepted, so give all nodes the same value. The default is at most 7/32 of `limits.memory_mib`, and at \
              most twice `limits.client_mib` if that is set.",
    },
    Field {
        key: "limits.unauthenticated_mib",
        kind: Kind::Integer { min: 16, max: 1 << 24, unit: "MiB" },
        default: "256",
        doc: "Memory for connections that have not authenticated yet, at all listeners and at the ports of the \
              administration API together. When it is used up, large connections are closed first, and then the \
              oldest. \
              The default is at most 1/32 of `limits.memory_mib`.",
    },
    Field {
        key: "limits.retained_mib",
        kind: Kind::Integer { min: 16, max: 1 << 24, unit: "MiB" },
        default: "2048",
        doc: "Memory for the index of the retained messages of all brokers. The messages may take up to 16 times as \
              much on disk. A namespace that is alone may use half of each. Above \
              its share, this node refuses its new retained messages. Every node keeps what any node has accepted, so \
              give all nodes the same value. \
              The default is at most 3/32 of `limits.memory_mib`.",
    },
    Field {
        key: "limits.transfer_mib",
        kind: Kind::Integer { min: 64, max: 2048, unit: "MiB" },
        default: "2048",
        doc: "Memory for the requests, conversions and uploads of ingests, bodies of push subscriptions, and responses of \
              webhooks and event handlers, all together. Each of these five gets a fixed part. Ingests seal a segment at \
              about a twentieth of this, even if their seal size is larger. The default is an eighth of `limits.memory_mib`, within the range.",
    },
    Field {
        key: "limits.admission_delay_ms",
        kind: Kind::Integer { min: 50, max: 2000, unit: "milliseconds" },
        default: "250",
        doc: "Under overload, the node admits as much work as the cluster finishes in this time, plus a margin for \
              connects and for the round trips between nodes. Other clients wait. Raise it if a sync of the disks takes \
              longer than a quarter of it.",
    },
    Field {
        key: "limits.sys_interval",
        kind: Kind::Integer { min: 0, max: 86_400, unit: "seconds" },
        default: "10",
        doc: "How often the node publishes the statistics of each broker below `$SYS/`, to clients that subscribe and \
              whose token allows it. 0: never.",
    },
    Field {
        key: "log.level",
        kind: Kind::Text,
        default: "rookery=info",
        doc: "What is logged: `error`, `warn`, `info`, `debug`, `trace` or `off`, or a level for each module, such as \
              `info,rookery_raft=debug`. The default logs what the node itself reports. `info` adds the libraries, \
              which write many lines while another node is offline.",
    },
    Field {
        key: "log.format",
        kind: Kind::Choice(&["text", "json"]),
        default: "text",
        doc: "`text` for people, `json` for collectors (one object a line).",
    },
    Field {
        key: "outbound.allow",
        kind: Kind::Networks,
        default: "",
        doc: "Networks that these requests may go to besides public addresses, for servers of your own. `http://` URLs work \
              only for these. Every tenant can then make the node send requests there. `rookery dev` allows loopback.",
    },
    Field {
        key: "outbound.ca",
        kind: Kind::Path,
        default: "",
        doc: "PEM file with more CAs to trust for these requests, besides the system's. The node reads it when it \
              starts.",
    },
    Field {
        key: "ingest.folder",
        kind: Kind::Path,
        default: "",
        doc: "An ingest that is created without a destination delivers to `NAMESPACE/BROKER/NAME` in this directory, \
              on every node. Every tenant can then fill its disk. Empty: each ingest needs a destination. `rookery \
              dev` sets it.",
    },
    Field {
        key: "ingest.region",
        kind: Kind::Domain,
        default: "local",
        doc: "A label such as `eu-west` that follows the prefix in the keys of delivered objects. Give all nodes the \
              same one, and change it only while no ingest has a backlog.",
    },
    Field {
        key: "ingest.backlog_mib",
        kind: Kind::Integer { min: 1, max: 1 << 24, unit: "MiB" },
        default: "1024",
        doc: "Maximum backlog of one ingest on this node's disk: data without a commit marker. Above it, the node \
              applies backpressure: it responds with 503 and stops reading from the ingest's connections. It decides \
              how long a destination may be down unnoticed. Clients also wait when their namespace has four times as \
              much, or their account eight times. All writes stop at five and ten times: keep that well below the size \
              of the disk.",
    },
    Field {
        key: "backup.to",
        kind: Kind::Path,
        default: "",
        doc: "Where scheduled backups go: an existing directory, or `s3://BUCKET/PREFIX`. One of the nodes with this \
              setting makes each backup. For S3, the node uses its own credentials, `AWS_REGION` and \
              `AWS_ENDPOINT_URL`. Empty: this node makes none.",
    },
    Field {
        key: "backup.every",
        kind: Kind::Integer { min: 1, max: 366 * 86_400, unit: "seconds" },
        default: "21600",
        doc: "Time between two backups, such as `\"6h\"`. A failed backup is tried again within about 5 minutes.",
    },
    Field {
        key: "backup.keep",
        kind: Kind::Integer { min: 0, max: 10_000, unit: "backups" },
        default: "28",
        doc: "How many backups of this cluster to keep in `backup.to`. Older ones are deleted after each good backup. \
              0: delete none.",
    },
    Field {
        key: "backup.key",
        kind: Kind::KeySource,
        default: "",
        doc: "Where this node reads the keys for encrypted backups, in the format of `cluster.sealing_key`. The first key \
              encrypts, and `rookery cluster restore` tries all. Keep a copy outside the cluster. Empty: backups are not \
              encrypted.",
    },
];
