//! Entry points for fuzzing the decoder of blob files.

use bytes::Bytes;
use faasm_types::id::BlobHash;

use super::format;

/// Encodes a blob as a file.
pub fn file(blob: &[u8]) -> Vec<u8> {
    [&format::header(blob.len() as u64)[..], blob].concat()
}

/// Verifies a file and returns the blob in it.
pub fn open(hash: &BlobHash, file: Vec<u8>) -> Result<Bytes, format::BlobFormatError> {
    format::decode(hash, &Bytes::from(file))
}
