//! The cluster version, which makes rolling upgrades possible, as in CockroachDB and Kafka.
//!
//! A build supports a range of protocol versions. Every node announces its range through Raft when
//! it starts, and behaves as the cluster version prescribes, whatever its build could do. An admin
//! raises that version once all members run the new build. Until then, any node can return to the
//! previous build.
//!
//! Why an old build never meets a format that it cannot read:
//! - The state machine raises the version only if every member has a session, and announced support
//!   for it in the incarnation that holds that session.
//! - A node records the version in its data directory before it uses anything that the version
//!   allows, and a build checks that record before it opens any other file.
//! - A node that was downgraded at the last moment stops at the log entry that raises the version,
//!   which precedes all entries that depend on it.
//!
//! | file | responsibility |
//! |---|---|
//! | `table`, `apply` | the replicated version, and each member's range |
//! | `marker` | the version in the data directory |
//! | `handle` | the announcement, and the version that this node may rely on |

mod apply;
mod handle;
pub mod marker;
pub(super) mod table;

pub use handle::VersionNotAdopted;
