//! The format of backups, which the gateway writes and the command line verifies. It is logical:
//! it describes users, functions, values, files and calls, and not how a node stores them.
//! `docs/internals/backup.md` is its specification.
//!
//! | File | Purpose |
//! |---|---|
//! | `record` | The records and their JSON |
//! | `codec` | Framing, checksums and the order of sections. Pure |
//! | `key` | The backup key, and the encryption of secrets |
//! | `views` | The responses of the routes |

mod codec;
mod key;
pub mod record;
#[cfg(test)]
mod tests;
mod views;

pub use codec::{BackupDecoder, BackupEncoder, BackupEntry, BackupFormatError, MAX_PAYLOAD};
pub use key::{BackupKey, InvalidBackupKey, KEY_HEADER};
pub use views::{
    BackupStoredView, BackupTotals, RESTORE_HEADER, RESTORE_INCOMPLETE, RestoreStatusView,
    RestoredView,
};
