//! File trees: the file system that functions, MPI ranks and users share.
//!
//! A tree is a replicated state machine over a shared log, as in Tango. Every node that uses the
//! tree replays the same log of changes, so the order of the log decides all races. As in a
//! log-structured file system, data is never updated in place. Small writes are stored in the log
//! itself, and large ones in *pieces*: immutable objects to which the log refers. A *pack* is a
//! piece that holds the data of several files. The state stores the logs and the pieces; see
//! [`log::TreeLog`].
//!
//! File data has close-to-open consistency, as in NFS. Each node has one write-back cache per file,
//! shared by all descriptors on that node. Closing a file flushes it, and opening a file first
//! catches up with the log. Unlike in NFS, a flush sends only the ranges that were written, appends
//! get their offset from the log and so never overlap, and an unlinked file stays readable on all
//! nodes.
//!
//! Why this is safe:
//! - Applying a record is deterministic. A change names a directory by its inode, and is validated
//!   when it is applied, not when it is sent. All nodes therefore compute the same tree and the
//!   same results.
//! - A record is retried until it is applied, and the tree ignores duplicates of its id, so it
//!   takes effect at most once.
//! - A piece is stored before any record refers to it (except in a lazy upload, where readers wait
//!   for it), and is deleted only when no file does and no pin keeps it. A reader that finds data
//!   missing catches up with the log and retries.
//! - Data stays dirty until the record that stores it is applied, so a failed or cancelled flush
//!   loses nothing.
//! - Locks are records of the log too. A write under a lock carries the node's session as a fencing
//!   token, and is rejected if another node has released that session's locks.
//! - Compaction first seals the log, after which further records in it are ignored. Any node may
//!   then create the next log from a snapshot of the tree; creation is atomic, and only one node
//!   succeeds.
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`change`], `conditional` | The changes, their preconditions, and the format of the log |
//! | `locks`, `metadata`, `error` | The lock table, and the results of operations |
//! | [`log`], `trees` | The traits that the state implements |
//! | [`tree`] | The state machine that applies changes. Pure |
//! | `cache` | The cached and the unflushed data of files |
//! | `mount` | One node's handle of a tree, which it keeps in step with the log |
//! | `io` | Reads, writes and locks of open files |
//! | `transfer` | Uploads, downloads and exports |
//! | [`bulk`] | Walks and planned changes of many entries |
//! | `job` | The working directory of an MPI job, its checkpoints and its results |

pub mod bulk;
mod cache;
pub mod change;
mod conditional;
mod error;
mod io;
mod job;
mod locks;
pub mod log;
mod metadata;
mod mount;
mod transfer;
pub mod tree;
mod trees;

pub use cache::file::{CachedFile, FileWriter};
pub use conditional::{ConditionalAction, EntryCondition, EntryGuard, VersionSet};
pub use error::FileError;
pub use io::locking::LockRequest;
pub use io::patch::MAX_PATCH_RANGES;
pub use job::checkpoint::{TreeCheckpoint, TreeCheckpointError, TreeCheckpoints};
pub use job::client_paths::ClientPaths;
pub use job::{JobDirectory, JobInput, JobResults, TreeListing};
pub use locks::{FLOCK, FileLock, LockOwner, RECORD_LOCKS};
pub use metadata::{FileKind, FileMetadata};
pub use mount::TreeMount;
pub use mount::notice::FirstChangeHook;
pub use mount::private::SavedPrivateTree;
pub use transfer::export::{CopyBatch, ExportedEntry, FileCopy, MAX_COPY_CHUNK, TreeExport};
pub use transfer::pin::{PinnedReadError, PinnedTree};
pub use transfer::put::{
    FileUpload, MAX_INLINE_FILE, MAX_PUT_SIZE, PIECE_SIZE, PutDestination, PutParts,
};
pub use transfer::stage::{FileStaging, PackedFile, SparseFile, StagedFile};
pub use transfer::stream::FileSnapshot;
pub use tree::paths::{MAX_PATH, ResolvedTreePath};
pub use trees::FileTrees;
