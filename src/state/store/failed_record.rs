//! The file that names the record whose application has found a replica damaged.
//!
//! A replay cannot verify what a record overwrites, because the files may be ahead of it. Without
//! this file, a restart would therefore apply that record and give the damage a valid checksum.

use std::io;

use super::disk::{DiskPath, if_found};

const FILE: &str = "failed-record";

/// Reads the file in a replica's directory, if it exists and is intact.
pub fn read(dir: &DiskPath) -> io::Result<Option<u64>> {
    let bytes = if_found(dir.join(FILE).read())?;
    Ok(bytes.and_then(|bytes| String::from_utf8_lossy(&bytes).parse().ok()))
}

/// Removes the file of a replica that is being replaced. The sync that completes the replacement
/// makes this durable.
pub fn discard(dir: &DiskPath) -> io::Result<()> {
    if_found(dir.join(FILE).remove_file()).map(drop)
}

/// A change to the file, which is repeated until it succeeds.
#[derive(Debug, Clone, Copy)]
pub enum FailedRecordChange {
    Write(u64),
    /// It must precede anything that follows the record into the replica's files.
    Remove,
}

impl FailedRecordChange {
    pub fn perform(self, dir: &DiskPath) -> io::Result<()> {
        match self {
            Self::Write(seq) => dir.join(FILE).replace_atomically(seq.to_string().as_bytes()),
            Self::Remove => dir.join(FILE).remove_durably(),
        }
    }
}
