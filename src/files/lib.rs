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
//! | File | Responsibility |
//! |---|---|
//! | `change` | The changes, and the format of the log |
//! | `tree`, `directory`, `extents`, `usage` | The state machine that applies changes. Pure |
//! | `conditional` | Changes with a precondition. Pure |
//! | `paths` | Path resolution. Pure |
//! | `locks`, `locking` | The lock table, and waiting for locks |
//! | `mount` | One node's handle of a tree |
//! | `replay`, `refresh`, `applied` | Keeping the tree and the cache in step with the log |
//! | `lease` | The read lease that lets a node skip a refresh. Pure |
//! | `commit`, `notice` | Appending this node's changes to the log |
//! | `dedup` | Detection of duplicate records. Pure |
//! | `file`, `read`, `write` | Open files |
//! | `cache`, `dirty`, `pages` | The cached and the unflushed data of a file. Pure |
//! | `gather`, `read_ahead` | Fetching data with few requests |
//! | `flush` | Write-back |
//! | `maintenance` | Periodic flushes, cache eviction and garbage collection |
//! | `compact` | Log compaction |
//! | `patch` | Atomic multi-range writes, for databases |
//! | `put`, `stage` | Atomic uploads of one file, and of many |
//! | `stream` | Reading one version of a file without caching it |
//! | `pin`, `export` | Keeping one instant of a tree, and reading all of it |
//! | `log`, `trees` | The traits that the state implements |
//! | `job`, `client_paths` | The working directory of an MPI job, and its results |
//! | `lazy`, `content_cache` | Lazy upload of a job's input files |

mod applied;
mod cache;
pub mod change;
mod client_paths;
mod commit;
mod compact;
pub mod conditional;
mod content_cache;
mod dedup;
mod directory;
mod dirty;
mod error;
pub mod export;
mod extents;
mod file;
mod flush;
mod gather;
mod job;
pub mod lazy;
mod lease;
mod locking;
pub mod locks;
pub mod log;
mod maintenance;
mod mount;
mod notice;
pub mod pages;
mod patch;
mod paths;
pub mod pin;
pub mod put;
mod read;
mod read_ahead;
mod refresh;
mod replay;
pub mod stage;
pub mod stream;
pub mod tree;
mod trees;
mod usage;
mod write;

pub use client_paths::ClientPaths;
pub use error::FileError;
pub use file::{CachedFile, FileKind, FileMetadata, FileWriter};
pub use job::{JobDirectory, JobInput, JobResults, TreeListing};
pub use locking::LockRequest;
pub use mount::TreeMount;
pub use notice::FirstChangeHook;
pub use patch::MAX_PATCH_RANGES;
pub use paths::{MAX_PATH, ResolvedTreePath};
pub use trees::FileTrees;
