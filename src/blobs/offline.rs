//! Inspects the blobs of a node that is not running.

use std::io;
use std::path::Path;

use faasm_types::id::BlobHash;

use super::disk::path_of;
use super::format;

/// Whether the blob directory `dir` has an intact copy of a blob. Reads the whole blob.
pub fn has_intact_blob(dir: &Path, hash: &BlobHash) -> io::Result<bool> {
    match std::fs::read(dir.join(path_of(hash).to_string())) {
        Ok(file) => Ok(format::decode(hash, &file.into()).is_ok()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}
