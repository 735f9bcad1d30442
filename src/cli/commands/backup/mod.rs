//! `faasm backup` and `faasm restore`. A node produces and consumes the backup; these commands
//! verify it and move it between the node and its [`location`].

mod create;
mod download;
mod key_file;
mod location;
mod output;
mod output_file;
mod restore;
mod s3;
mod s3_parts;
mod s3_retry;
mod verify;

pub use create::{BackupArgs, run as create};
pub use restore::{RestoreArgs, run as restore};
