//! The record of the cut of all actors that a backup is taking. It ends with the session of the
//! backup's node. `docs/internals/backup.md` explains the protocol.

mod apply;
mod handle;
pub mod table;
