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

pub fn write(dir: &DiskPath, seq: u64) -> io::Result<()> {
    dir.join(FILE).replace_atomically(seq.to_string().as_bytes())
}

/// Removes the file before anything that follows the record can reach the replica's files.
pub fn remove(dir: &DiskPath) -> io::Result<()> {
    dir.join(FILE).remove_durably()
}
