//! Backup and restore of a whole cluster, each as one stream of records.
//! `docs/internals/backup.md` explains what a backup guarantees.
//!
//! | File | Purpose |
//! |---|---|
//! | `format/` | The records, their framing and their encryption |
//! | `export`, `sink` | Writing a backup |
//! | `cut` | The instant at which it has all actors |
//! | `restore`, `source`, `marker` | Restoring one, and resuming after an interruption |
//! | `restore_watch` | Tells the readiness probe that a restore is incomplete |
//! | `users`, `functions`, `actors`, `calls` | Both directions, for each kind of object |
//! | `call_format` | Converts calls to and from their records. Pure |
//! | `export_values`, `export_files`, `restore_values`, `restore_files` | The data |
//! | `shared` | Listings, Raft commands and concurrent writes |
//! | `error` | Errors and their codes |

mod actors;
mod call_format;
mod calls;
mod cut;
mod error;
mod export;
mod export_files;
mod export_values;
pub mod format;
mod functions;
mod marker;
mod restore;
mod restore_files;
mod restore_values;
mod restore_watch;
mod shared;
mod sink;
mod source;
mod users;

pub use error::BackupError;
pub use export::export;
pub use marker::{abandon_restore, is_restoring, restore_status};
pub use restore::restore;
pub use restore_watch::RestoreWatch;
pub use shared::tree_owners;
