//! The file that names the record whose application has found a replica damaged.
//!
//! A replay cannot verify what a record overwrites, because the files may be ahead of it. Without
//! this file, a restart would therefore apply that record and give the damage a valid checksum.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use faasm_consensus::membership::identity::replace_atomically;

use super::files::is_not_found;

const FILE: &str = "failed-record";

/// Reads the file in a replica's directory, if it exists and is intact.
pub fn read(dir: &Path) -> io::Result<Option<u64>> {
    match fs::read(dir.join(FILE)) {
        Err(error) if is_not_found(&error) => Ok(None),
        bytes => Ok(String::from_utf8_lossy(&bytes?).parse().ok()),
    }
}

pub fn write(dir: &Path, seq: u64) -> io::Result<()> {
    replace_atomically(dir, &dir.join(FILE), seq.to_string().as_bytes())
}

/// Removes the file before anything that follows the record can reach the replica's files.
pub fn remove(dir: &Path) -> io::Result<()> {
    match fs::remove_file(dir.join(FILE)) {
        Err(error) if is_not_found(&error) => Ok(()),
        removed => removed.and_then(|()| File::open(dir)?.sync_all()),
    }
}
