//! Dynamic MPI processes: what ranks request from their job's launcher, and how the job grows.
//!
//! A spawn adds ranks to the same job. Each rank has a *job rank*, which is unique in the attempt:
//! the initial ranks keep their rank in `MPI_COMM_WORLD`, and spawned ones get the next numbers.

use faasm_types::id::{BlobHash, NodeId};
use rkyv::{Archive, Deserialize, Serialize};

/// Maximum number of ranks that one attempt of a job starts. A context has 20 bits for a job rank.
pub const MAX_JOB_RANKS: u32 = (1 << 20) - 1;
/// Maximum length of a port name or a service name, in bytes.
pub const MAX_SERVICE_NAME: usize = 1023;

/// A request from a rank to its launcher.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum ProcessRequest {
    Spawn(SpawnRequest),
    Port(PortRequest),
}

/// A request about the job's ports and service names.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum PortRequest {
    Open,
    Close(Vec<u8>),
    /// Waits at this port for a client.
    Accept(Vec<u8>, GroupOffer),
    /// Waits at this port for a server.
    Connect(Vec<u8>, GroupOffer),
    /// Publishes a service name and its port name.
    Publish(Vec<u8>, Vec<u8>),
    Unpublish(Vec<u8>),
    Lookup(Vec<u8>),
}

/// One side of a new intercommunicator.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct GroupOffer {
    /// An unused context that this side has allocated.
    pub context: u64,
    /// Job ranks, in the order of the group.
    pub members: Vec<u32>,
}

/// Starts ranks that share a new `MPI_COMM_WORLD`, either all of them or none.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct SpawnRequest {
    pub parents: GroupOffer,
    pub commands: Vec<SpawnCommand>,
    /// How long to wait for capacity.
    pub timeout_ms: u64,
}

/// One program of a spawn.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct SpawnCommand {
    pub process: ProcessOptions,
    /// The arguments of `main` after the program's name, and environment variables as in a call.
    pub args: Vec<String>,
    /// The acceptable numbers of ranks, the preferred one first.
    pub sizes: Vec<u32>,
    /// The nodes to use, each with an optional limit on its ranks. Empty means those of the job.
    pub hosts: Vec<(NodeId, Option<u32>)>,
    /// Whether ranks are assigned to nodes round-robin. `None` means as in the job.
    pub map_by_node: Option<bool>,
}

/// What a spawned rank runs, and what it inherits from its command.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ProcessOptions {
    /// The name of one of the user's functions, unless there is a `module`.
    pub name: String,
    pub module: Option<ModuleFile>,
    /// The absolute path of the working directory.
    pub directory: String,
    /// Keys and values for `MPI_INFO_ENV`.
    pub info: Vec<(String, String)>,
}

/// A module in the job's file tree.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct ModuleFile {
    pub inode: u64,
    pub hash: BlobHash,
    pub size: u64,
}

/// The part of a rank's assignment that only a spawned rank has.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct SpawnedRank {
    /// The job rank of rank 0 in its `MPI_COMM_WORLD`.
    pub first: u32,
    /// The number of ranks with which the job started.
    pub initial_ranks: u32,
    /// The index of its command, which is `MPI_APPNUM`.
    pub app: u32,
    pub parents: GroupOffer,
    pub process: ProcessOptions,
}

/// The successful result of a [`ProcessRequest`].
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum ProcessReply {
    Done,
    /// The job rank of the first child, and the number of children of each command.
    Spawned(u32, Vec<u32>),
    PortName(Vec<u8>),
    /// The other side of a connection.
    Connected(GroupOffer),
}

/// Why a [`ProcessRequest`] failed.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProcessError {
    #[error("the program does not run as a job; start it with mpirun")]
    NoJob,
    #[error("the job's launcher is unreachable, or the job is terminating")]
    Unavailable,
    #[error("the request exceeds a limit of the job: {0}")]
    Limit(String),
    #[error(
        "`{0}` is neither a module in the job's files nor a function of the user; send the \
         module with --file, or upload it"
    )]
    UnknownProgram(String),
    #[error("no capacity for the new ranks in time ({0}); spawn fewer, or raise `timeout`")]
    NoCapacity(String),
    #[error("the port is not open in this job")]
    UnknownPort,
    #[error("the port was closed")]
    PortClosed,
    #[error("no peer arrived at the port in time; raise the info key `timeout`")]
    TimedOut,
    #[error("the service name is not published in this job")]
    UnknownService,
    #[error("the service name is already published with another port")]
    ServiceExists,
}

pub type ProcessResult = Result<ProcessReply, ProcessError>;

/// Announces new ranks to a node, before any of them starts. It has all that a node needs to join
/// the job.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct JobExpansion {
    pub attempt: u32,
    /// The node of each initial rank.
    pub initial: Vec<NodeId>,
    /// The ranks that have not terminated, as far as the launcher knows, in ascending order.
    pub running: Vec<(u32, NodeId)>,
    /// The job rank of the first new rank.
    pub first: u32,
    /// The node of each new rank.
    pub added: Vec<NodeId>,
}

impl JobExpansion {
    /// Whether its sizes and numbers are possible.
    pub fn is_valid(&self) -> bool {
        let max = crate::mpi::MAX_RANKS as usize;
        (1..=max).contains(&self.initial.len())
            && self.running.len() + self.added.len() <= max
            && self.first as usize >= self.initial.len()
            && self.first as usize + self.added.len() <= MAX_JOB_RANKS as usize
            && self.running.is_sorted_by(|a, b| a.0 < b.0)
            && self.running.last().is_none_or(|(rank, _)| *rank < self.first)
    }

    /// The running and the new ranks, with their nodes.
    pub fn ranks(&self) -> impl Iterator<Item = (u32, NodeId)> {
        self.running.iter().copied().chain((self.first..).zip(self.added.iter().copied()))
    }
}
