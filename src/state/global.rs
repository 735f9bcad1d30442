//! The interfaces of the global tier: reads and writes at a key's primary, and global locks. Tests
//! of the local tier use an in-memory implementation.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
pub use faasm_consensus::LockError;
use faasm_net::ReplyBody;
use faasm_types::errno::Errno;
use faasm_types::id::CallId;
use faasm_wire::consensus::locks::{LockMode, LockProof};
use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{
    OpRejection, OwnerResponse, PullOp, ValueOp, ValueVersion, WriteOp, WriteOutcome,
};
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;

/// An operation on the global tier.
pub type StateFuture<'a, T> = BoxFuture<'a, Result<T, StateError>>;

/// The target and context of an operation.
#[derive(Debug, Clone)]
pub struct Destination {
    pub key: Arc<StateKey>,
    /// Present if the calling function holds the key's global lock.
    pub proof: Option<LockProof>,
    /// The request is retried until this time if no primary replies.
    pub deadline: Instant,
}

/// The lowest expected rate at which a push is merged into its value, in bytes per second.
const MIN_COMMIT_THROUGHPUT: u64 = 4 << 20;

/// The extra time that the commit of a push of this size may take.
pub fn commit_time(bytes: u64) -> Duration {
    Duration::from_millis(bytes.saturating_mul(1000) / MIN_COMMIT_THROUGHPUT)
}

impl Destination {
    /// Extends the deadline to at least `timeout` from now, so that each fragment of a large value
    /// has its own timeout.
    pub fn with_min_timeout(&self, timeout: Duration) -> Self {
        let deadline = self.deadline.max(Instant::now() + timeout);
        Self { deadline, ..self.clone() }
    }
}

/// Why an operation on the global tier failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    /// The primary rejected it. This never holds [`OpRejection::NotOwner`] or
    /// [`OpRejection::Unavailable`], which are retried until the deadline.
    #[error("{}", describe_rejection(.0))]
    Rejected(OpRejection),
    /// It could not be performed before the deadline.
    #[error("{0}")]
    Unavailable(String),
    /// A write was not acknowledged, but may have been or may still be applied.
    #[error("{0}")]
    Indeterminate(String),
}

fn describe_rejection(rejection: &OpRejection) -> String {
    match rejection {
        OpRejection::Damaged { reason, .. } => reason.clone(),
        other => format!("the shard's primary rejected the operation: {other:?}"),
    }
}

impl StateError {
    /// The error code for a guest.
    pub fn errno(&self) -> Errno {
        let Self::Rejected(rejection) = self else { return Errno::Unavailable };
        match rejection {
            OpRejection::Missing => Errno::NoEnt,
            OpRejection::Exists | OpRejection::Mismatch(_) => Errno::Exist,
            OpRejection::Stale => Errno::Stale,
            OpRejection::Retry => Errno::Again,
            OpRejection::Locked => Errno::Locked,
            OpRejection::LockLost => Errno::LockLost,
            OpRejection::ReadLock => Errno::Perm,
            OpRejection::NotOwner | OpRejection::Unavailable(_) => Errno::Unavailable,
            OpRejection::NoSpace | OpRejection::Damaged { .. } => Errno::Io,
            OpRejection::TooBig(_) => Errno::Quota,
            OpRejection::Invalid(_) => Errno::Inval,
        }
    }
}

/// Reads and writes at the primaries of keys. The implementation finds the primary and retries
/// unanswered requests. All attempts of a write have the same number, so it is applied once.
pub trait GlobalTier: Send + Sync + 'static {
    /// The runtime for writes that continue in the background. It must have timers.
    fn runtime(&self) -> Handle;

    /// Performs any [`ValueOp`] except a write, and returns the reply and its body. A rejection is
    /// returned as an error.
    fn read(&self, to: Destination, op: ValueOp) -> StateFuture<'_, (OwnerResponse, Bytes)>;

    /// Starts a pull. It may return before the body has arrived, so reading the body can still
    /// fail.
    fn pull(&self, to: Destination, op: PullOp) -> StateFuture<'_, (OwnerResponse, ReplyBody)> {
        let read = self.read(to, ValueOp::Pull(op));
        Box::pin(async { read.await.map(|(reply, bytes)| (reply, bytes.into())) })
    }

    /// The version and length of a value in this node's replica of its shard, if any. Never blocks.
    fn stored_version(&self, _key: &StateKey) -> Option<(ValueVersion, u64)> {
        None
    }

    /// Reads whole chunks of that version from this node's replica, and returns their hashes.
    /// Returns `None` if the version is no longer available. Blocks on the disk.
    fn read_stored(
        &self,
        _of: (&StateKey, ValueVersion),
        _chunks: Range<u64>,
        _into: &mut [u8],
    ) -> Option<Vec<u128>> {
        None
    }

    /// Performs a write whose extents are in `body`, and returns the number assigned to it.
    /// [`WriteOp::Stage`] with `push` 0 starts a push, which that number then identifies.
    fn write(
        &self,
        to: Destination,
        write: WriteOp,
        body: Bytes,
    ) -> StateFuture<'_, (u64, WriteOutcome)>;
}

/// The error code that a guest sees for a failed lock operation.
pub(crate) fn lock_errno(error: LockError) -> Errno {
    match error {
        LockError::TimedOut => Errno::TimedOut,
        LockError::Deadlock => Errno::DeadLk,
        LockError::NotHeld => Errno::Perm,
        LockError::Full => Errno::Full,
        LockError::Lost => Errno::LockLost,
        LockError::Invalid(_) | LockError::Unavailable(_) => Errno::Unavailable,
    }
}

/// Cluster-wide locks. When a call terminates, the component that terminates it releases its
/// remaining locks before the outcome is delivered.
pub trait GlobalLocks: Send + Sync + 'static {
    /// Acquires the lock for a call, or fails at the deadline. Dropping the future withdraws the
    /// request.
    fn lock(
        &self,
        key: Arc<StateKey>,
        mode: LockMode,
        call: CallId,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<LockProof, LockError>>;

    /// Releases the lock. It counts as released even if no reply arrives in time.
    fn unlock(
        &self,
        key: Arc<StateKey>,
        mode: LockMode,
        call: CallId,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(), LockError>>;

    /// Combines this node's wait-for graph with the waits for global locks, and returns the calls
    /// of one cycle in a deterministic order.
    fn find_cycle(&self, waits: BTreeMap<CallId, Vec<CallId>>) -> BoxFuture<'_, Vec<CallId>>;

    /// Whether a grant is still valid as far as this node knows, which it is until its session
    /// expires.
    fn is_held(&self, key: &StateKey, call: CallId, proof: LockProof) -> bool;
}
