//! Configuration: the definition of a cluster, and one options struct per component. An options
//! file lists only the settings that differ from the defaults.
//!
//! The doc comments of the options are user documentation: `scripts/fix` copies them into
//! `docs/reference/settings.md`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

mod actors;
mod address;
pub mod ca_bundle;
mod load;
mod memory;
mod monitor;
mod net;
mod objects;
pub mod pem;
mod placement;
mod quantity;
pub mod reference;
mod state;
pub mod text;
mod tls;
pub mod units;
mod web;

use faasm_types::id::{ClusterId, NodeId};

use self::quantity::{OptionalSizeSetting, SizeSetting, TimeSetting};
pub use actors::ActorOptions;
pub use address::{AddressError, Host, HostPort, LocalAddresses};
pub use load::{ConfigError, ConfigProblem, MAX_NODES, read_toml};
pub use memory::MemoryOptions;
pub use monitor::{MonitorOptions, OtlpEndpoint};
pub use net::{MAX_EXECUTORS, NetOptions};
pub use objects::ObjectOptions;
pub use placement::{InvalidZone, PlacementOptions, parse_zone};
pub use state::StateOptions;
pub use tls::CertificateFiles;
pub use web::WebOptions;

/// The complete startup configuration of one node.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    pub cluster: ClusterConfig,
    /// This node's id in `cluster`.
    pub node: NodeId,
    /// Holds the node's log, blobs and certificates; created if missing.
    pub data_dir: PathBuf,
    pub options: NodeOptions,
}

impl NodeConfig {
    /// The directory with the node's certificate, its key and the CA certificate.
    pub fn certs_dir(&self) -> PathBuf {
        certs_dir(&self.data_dir)
    }
}

/// The certificate directory within a node's data directory.
pub fn certs_dir(data_dir: &std::path::Path) -> PathBuf {
    data_dir.join("certs")
}

/// The definition of a cluster, read from a file such as `cluster/local.toml`.
#[derive(Debug, Clone, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ClusterConfig {
    /// A display name.
    pub name: String,
    /// Generated when the cluster is created. Nodes with a different cluster id are rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The BLAKE3 hash of the initial admin token, in hexadecimal. If unset, there is no such
    /// token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin_token_hash: Option<String>,
    /// The ids of the initial members, in order. If empty, all of `nodes` are initial members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub founders: Vec<u64>,
    /// The first three nodes are voters, or only the first if there are fewer than three.
    pub nodes: Vec<NodeAddress>,
}

/// The addresses that a node advertises, and its zone.
#[derive(Debug, Clone, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct NodeAddress {
    /// Node ids start at 1.
    pub id: u64,
    /// The address for other nodes. Port 0 picks a free port (one-node clusters and tests only).
    pub quic: HostPort,
    /// The address for clients.
    pub http: HostPort,
    /// Takes precedence over the setting `placement.zone`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
}

impl ClusterConfig {
    /// The cluster id, if it is set and valid.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.id.as_deref().and_then(|id| id.parse().ok())
    }

    /// The initial members.
    pub fn founders(&self) -> Vec<NodeId> {
        match self.founders.is_empty() {
            true => self.nodes.iter().map(|node| NodeId(node.id)).collect(),
            false => self.founders.iter().map(|id| NodeId(*id)).collect(),
        }
    }

    /// The initial voters: the first three founders, or only the first if there are fewer.
    pub fn voters(&self) -> Vec<NodeId> {
        let mut founders = self.founders();
        founders.truncate(if founders.len() >= 3 { 3 } else { 1 });
        founders
    }

    pub fn node(&self, id: NodeId) -> Option<&NodeAddress> {
        self.nodes.iter().find(|n| n.id == id.0)
    }
}

/// The settings of a node, by component.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub struct NodeOptions {
    /// The memory limit.
    pub memory: MemoryOptions,
    /// Connections between nodes.
    pub net: NetOptions,
    /// Raft and node sessions.
    pub consensus: ConsensusOptions,
    /// Replica placement.
    // The default is not written to files, which the previous release must be able to read.
    #[serde(skip_serializing_if = "PlacementOptions::is_default")]
    pub placement: PlacementOptions,
    /// Function instances.
    pub function: FunctionOptions,
    /// Call placement and queueing.
    pub scheduler: SchedulerOptions,
    /// Calls and their records.
    pub calls: CallOptions,
    /// Objects.
    pub objects: ObjectOptions,
    /// Actors.
    pub actors: ActorOptions,
    /// The blob store.
    #[serde(alias = "files")]
    pub blobs: BlobOptions,
    /// The state store.
    pub state: StateOptions,
    /// The HTTP API.
    pub gateway: GatewayOptions,
    /// HTTP endpoints.
    pub web: WebOptions,
    /// Tracing.
    pub monitor: MonitorOptions,
    /// Amounts of named resources, such as `{ db = 4 }`. Their sums over all nodes limit how many of
    /// a user's Python tasks and actors hold each at once.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub resources: BTreeMap<String, f64>,
    /// The directory in which the nodes of one user share large compiled modules. Not a setting:
    /// the command line sets it for the nodes that it starts.
    #[serde(skip)]
    pub artifact_cache: Option<PathBuf>,
    /// Not a setting: the command line sets it from the options of `faasm node`.
    #[serde(skip)]
    pub addresses: LocalAddresses,
}

/// Settings of Raft and of node sessions.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub struct ConsensusOptions {
    /// The duration of a Raft tick, at least 10 ms. The leader sends a heartbeat every 2 ticks, and
    /// an election starts after 10 to 20 ticks without one. A lower value replaces a failed leader
    /// sooner, but may mistake a busy or slow leader for a failed one.
    #[serde(with = "TimeSetting")]
    pub tick: Duration,
    /// How long a node's session remains valid after a renewal was sent, at least 10 ticks. A lower
    /// value detects failures sooner, but may mistake a pause for a failure. It should exceed the
    /// duration of a leader election (a little over 20 ticks); otherwise every change of leader
    /// briefly stalls all nodes.
    #[serde(with = "TimeSetting")]
    pub session: Duration,
    /// The number of applied Raft entries after which a snapshot is taken and the log is compacted.
    /// A lower value shortens restarts, but writes more to disk. A node that falls further behind
    /// catches up from a snapshot.
    pub snapshot_after: u64,
    /// How long a voter may be down before another node is promoted to replace it. A lower value
    /// restores fault tolerance sooner, but may replace nodes that are only restarting. A worker node is
    /// removed after this time.
    #[serde(with = "TimeSetting")]
    pub replace_after: Duration,
}

impl Default for ConsensusOptions {
    fn default() -> Self {
        Self {
            tick: Duration::from_millis(100),
            session: Duration::from_secs(3),
            snapshot_after: 10_000,
            replace_after: Duration::from_secs(60),
        }
    }
}

/// Settings of function instances.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub struct FunctionOptions {
    /// The number of threads that run functions; 0 means one per core.
    pub workers: usize,
    /// The maximum number of concurrent instances on the node. It is reduced automatically if
    /// `vm.max_map_count` allows fewer.
    pub instances: usize,
    /// The maximum private memory of all instances, as a percentage of `memory.limit`. By default
    /// they may use what the other budgets leave, up to 70%.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_percent: Option<u8>,
    /// The size of each of the in-memory caches of compiled modules, layers and snapshots. Larger
    /// caches avoid reloading them.
    /// Defaults to 4%, 3% and 7% of `memory.limit`, up to 512 MiB each.
    #[serde(with = "OptionalSizeSetting", skip_serializing_if = "Option::is_none")]
    pub module_cache: Option<u64>,
    /// The destinations that functions may connect to if no admin has set network rules for their
    /// user, for example `["*:443"]`. If unset, the functions of users are limited to `*:*`, which
    /// excludes the cluster's nodes and the local machine, and the functions of admins are not
    /// limited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network: Option<Vec<String>>,
    /// The maximum number of sockets that functions may have open on the node. A user can open
    /// another socket only while holding fewer than remain free, so that no user can take them all.
    pub sockets: usize,
    /// The network bandwidth of each user's functions on the node, in bytes sent and received per
    /// second; 0 means unlimited.
    #[serde(with = "SizeSetting")]
    pub network_rate: u64,
    /// Whether modules with threads may run. They need shared memories, which wasmtime's security
    /// policy does not cover. Set it to the same value on all nodes.
    pub threads: bool,
    /// Whether to write the names of guests' functions to /tmp/perf-PID.map, for Linux's `perf`. The
    /// file has the functions of all users, and only grows.
    pub perf_map: bool,
    /// Whether instances may reuse memory pages that the node has wiped itself, which makes starts
    /// faster. If false, all pages are returned to the kernel after each call.
    pub warm_pool: bool,
    /// Scales how long threads busy-poll before they sleep, from 0 to 1000; at 100 they poll for up
    /// to 16 times the cost of a wake-up. A lower value saves CPU time, and increases the latency of remote calls and MPI
    /// messages. 0 turns busy-polling off.
    pub busy_poll_percent: u32,
}

impl Default for FunctionOptions {
    fn default() -> Self {
        Self {
            workers: 0,
            instances: 12_000,
            memory_percent: None,
            module_cache: None,
            network: None,
            sockets: 4096,
            network_rate: 1 << 30,
            threads: true,
            perf_map: false,
            warm_pool: true,
            busy_poll_percent: 100,
        }
    }
}

/// Settings of call placement and queueing.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub struct SchedulerOptions {
    /// The number of calls that may be starting concurrently, per worker thread
    /// (`function.workers`). Further calls wait in the queue.
    pub slots_per_worker: usize,
    /// The maximum number of queued calls per user on a node; further calls are rejected with
    /// `FAASM_EFULL`.
    pub queue_per_user: usize,
    /// The interval at which a node reports its load to the other nodes. A lower value gives
    /// placement more recent data, but sends more messages.
    #[serde(with = "TimeSetting")]
    pub report: Duration,
}

impl Default for SchedulerOptions {
    fn default() -> Self {
        Self { slots_per_worker: 4, queue_per_user: 10_000, report: Duration::from_millis(100) }
    }
}

/// Settings of calls and their records.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub struct CallOptions {
    /// The maximum nesting depth of chained calls.
    pub depth: u32,
    /// The maximum number of children that one call may chain.
    pub children: u32,
    /// The maximum number of active calls per user on a node; 0 means seven eighths of the node's
    /// instance limit, so that no user can take all instances.
    pub live_per_user: usize,
    /// How long the record of a completed call is retained. Does not apply to durable calls.
    #[serde(with = "TimeSetting")]
    pub record_age: Duration,
    /// The maximum number of call records retained on a node.
    pub records: usize,
    /// The maximum memory on a node for inputs and outputs of calls outside of instances, including
    /// outputs that clients have not read yet. One user may use half of it.
    /// Defaults to half of `memory.limit`, up to 4 GiB.
    #[serde(with = "OptionalSizeSetting", skip_serializing_if = "Option::is_none")]
    pub held_bytes: Option<u64>,
    /// The maximum total size of the outputs and logs that are retained with call records.
    /// Defaults to 8% of `memory.limit`, up to 2 GiB.
    #[serde(with = "OptionalSizeSetting", skip_serializing_if = "Option::is_none")]
    pub record_bytes: Option<u64>,
    /// The maximum disk space for objects, outputs of chained calls and replies of actors that do
    /// not fit in memory, and for checkpoints in progress. One user may use half of it for objects,
    /// and half for the rest.
    #[serde(with = "SizeSetting")]
    pub spill_bytes: usize,
    /// How long running calls get to complete, and jobs to store a checkpoint, when the node is
    /// stopped. The node's supervisor must wait 12 s longer. Defaults to 10 s.
    #[serde(with = "TimeSetting", skip_serializing_if = "is_default_shutdown_grace")]
    pub shutdown_grace: Duration,
    /// Whether the MPI jobs that this node launches wait for free cores and memory, as with `faasm mpirun
    /// --queue`, unless they have `--oversubscribe`. Off by default.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub queue_jobs: bool,
}

const DEFAULT_SHUTDOWN_GRACE: Duration = Duration::from_secs(10);

/// The default is not written to files, which the previous release must be able to read.
fn is_default_shutdown_grace(grace: &Duration) -> bool {
    *grace == DEFAULT_SHUTDOWN_GRACE
}

impl Default for CallOptions {
    fn default() -> Self {
        Self {
            depth: 64,
            children: 100_000,
            live_per_user: 0,
            record_age: Duration::from_secs(600),
            records: 100_000,
            held_bytes: None,
            record_bytes: None,
            spill_bytes: 64 << 30,
            shutdown_grace: DEFAULT_SHUTDOWN_GRACE,
            queue_jobs: false,
        }
    }
}

/// Settings of the blob store.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub struct BlobOptions {
    /// The number of replicas of each blob, limited by the number of nodes. More replicas tolerate
    /// more failures, but use more disk space. After `faasm nodes replicas 5`, it is at least 5.
    pub copies: usize,
    /// The disk space for caching blobs of which this node is not a replica. A larger cache avoids
    /// downloads from other nodes.
    #[serde(with = "SizeSetting")]
    pub cache_bytes: u64,
    /// The disk space that the blob store leaves free. The Raft log, compiled modules and logs
    /// share the disk, and a node stops if its Raft log cannot grow. When the reserve is reached,
    /// cached blobs are evicted first, then uploads are rejected.
    #[serde(with = "SizeSetting")]
    pub reserve_bytes: u64,
    /// The rate at which a node sends blobs to the nodes that lack them, in bytes per second. A
    /// higher value restores redundancy sooner, but leaves less bandwidth for calls.
    #[serde(with = "SizeSetting")]
    pub repair_rate: u64,
    /// The rate at which blobs are read to detect corruption, in bytes per second. A higher value
    /// detects it sooner, but uses more disk bandwidth. The default scrubs a terabyte in a day and
    /// a half, using 0.5% of a core.
    #[serde(with = "SizeSetting")]
    pub scrub_rate: u64,
    /// The minimum interval between two scrubs of all blobs. The first scrub begins within a minute
    /// of startup.
    #[serde(with = "TimeSetting")]
    pub scrub_period: Duration,
    /// Stores blobs in an S3 bucket instead of on the nodes. Must be the same on all nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3Options>,
    /// Whether the blobs are deleted when the node stops, so that writes need no fsync. Not a
    /// setting: the command line sets it for a temporary node.
    #[serde(skip)]
    pub is_temporary: bool,
    /// Whether the node only caches blobs. Not a setting: it is true of a worker node.
    #[serde(skip)]
    pub is_cache: bool,
    /// The memory for blobs in flight, in bytes. Not a setting: the node derives it from its
    /// memory limit.
    #[serde(skip)]
    pub transfer_bytes: u64,
}

impl Default for BlobOptions {
    fn default() -> Self {
        Self {
            copies: 3,
            cache_bytes: 4 << 30,
            reserve_bytes: 512 << 20,
            repair_rate: 64 << 20,
            scrub_rate: 8 << 20,
            scrub_period: Duration::from_secs(24 * 3600),
            s3: None,
            is_temporary: false,
            is_cache: false,
            transfer_bytes: u64::MAX,
        }
    }
}

/// An S3 bucket. Unless `keys_file` is set, the credentials come from the node's environment:
/// `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY` and, optionally, `AWS_SESSION_TOKEN`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub struct S3Options {
    /// The bucket in which blobs are stored instead of on the nodes. It must exist, and must be the
    /// same on all nodes.
    pub bucket: String,
    /// The URL of the S3 service. Defaults to the AWS endpoint of the region.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// The region used to sign requests.
    pub region: String,
    /// A prefix for all object keys, so that a bucket can be shared.
    pub prefix: String,
    /// The absolute path of a credentials file in the format of the AWS tools. It is read for every
    /// request, so that temporary credentials can be rotated while the node is running.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys_file: Option<PathBuf>,
    /// Whether an `http://` endpoint is allowed. Anyone who can observe the network can then read
    /// blobs.
    pub allow_http: bool,
}

impl Default for S3Options {
    fn default() -> Self {
        Self {
            bucket: String::new(),
            endpoint: None,
            region: "us-east-1".to_owned(),
            prefix: "faasm".to_owned(),
            keys_file: None,
            allow_http: false,
        }
    }
}

/// Settings of the HTTP API.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub struct GatewayOptions {
    /// The maximum size of a request body.
    #[serde(with = "SizeSetting")]
    pub body_bytes: usize,
    /// The maximum total size of the request bodies held in memory; further requests receive 503
    /// with Retry-After.
    /// Defaults to half of `memory.limit`, up to 1 GiB.
    #[serde(with = "OptionalSizeSetting", skip_serializing_if = "Option::is_none")]
    pub bodies_bytes: Option<u64>,
    /// The maximum number of requests in flight; further requests receive 503 with Retry-After.
    pub requests: usize,
    /// The maximum number of open connections; further connections receive 503 and are closed.
    pub connections: usize,
    /// The maximum number of requests in flight per user; further requests receive 429 with
    /// Retry-After. 0 means a fifth of `requests`, so that it takes five users to saturate a node.
    pub requests_per_user: usize,
    /// The maximum number of connections per user; further connections receive 429 and are closed.
    /// 0 means half of `connections`, so that other users can still connect.
    pub connections_per_user: usize,
    /// The maximum number of connections per IP address, which also limits clients that have not
    /// sent a request yet. 0 means three quarters of `connections`.
    pub connections_per_address: usize,
    /// Whether to use TLS on loopback addresses too. Other addresses always use TLS.
    pub tls: bool,
    /// The absolute path of your own certificate chain for clients, in PEM. It is reloaded when it
    /// changes, and implies `tls`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_cert: Option<PathBuf>,
    /// The absolute path of the unencrypted private key of `tls_cert`, in PEM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_key: Option<PathBuf>,
    /// Further DNS names and IP addresses for the certificate that the cluster issues to this node,
    /// as in `["faasm.example.org"]`.
    #[schemars(with = "Vec<String>")]
    pub tls_names: Vec<Host>,
    /// Host names, besides `localhost` and loopback addresses, under which requests without a token
    /// are accepted while the cluster has no users, as in `["faasm.test"]`.
    pub allowed_hosts: Vec<String>,
    /// Whether requests on loopback need a token even while the cluster has no users. Otherwise
    /// every account of the machine is an admin until then.
    // The default is not written to files, which the previous release must be able to read.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schemars(extend("default" = false))]
    pub require_token: bool,
}

impl GatewayOptions {
    /// The effective value of `requests_per_user`.
    pub fn max_requests_per_user(&self) -> usize {
        limit_or_default(self.requests_per_user, self.requests / 5)
    }

    /// The effective value of `connections_per_user`.
    pub fn max_connections_per_user(&self) -> usize {
        limit_or_default(self.connections_per_user, self.connections / 2)
    }

    /// The effective value of `connections_per_address`.
    pub fn max_connections_per_address(&self) -> usize {
        limit_or_default(self.connections_per_address, self.connections - self.connections / 4)
    }
}

/// Returns `limit`, or `default` if `limit` is 0; never less than 1.
fn limit_or_default(limit: usize, default: usize) -> usize {
    if limit == 0 { default.max(1) } else { limit }
}

impl Default for GatewayOptions {
    fn default() -> Self {
        Self {
            body_bytes: 256 << 20,
            bodies_bytes: None,
            requests: 10_000,
            connections: 10_000,
            requests_per_user: 0,
            connections_per_user: 0,
            connections_per_address: 0,
            tls: false,
            tls_cert: None,
            tls_key: None,
            tls_names: Vec::new(),
            allowed_hosts: Vec::new(),
            require_token: false,
        }
    }
}
