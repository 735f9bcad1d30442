//! The format of backups, which a node writes and the command line verifies. It is logical:
//! it describes users, functions, values, files and calls, and not how a node stores them.
//! `docs/internals/backup.md` is its specification.
//!
//! | File | Purpose |
//! |---|---|
//! | `record` | The records and their JSON |
//! | `codec` | Framing, checksums and the order of sections. Pure |
//! | `key` | The backup key, and the encryption of secrets |
//! | `totals` | What a backup contains |

mod codec;
mod key;
pub mod record;
#[cfg(test)]
mod tests;
mod totals;

pub use codec::{BackupDecoder, BackupEncoder, BackupEntry, BackupFormatError, MAX_PAYLOAD};
pub use key::{BackupKey, InvalidBackupKey};
pub use totals::BackupTotals;
