//! The format of a blob file: a header, followed by the blob. Pure.
//!
//! | Offset | Bytes | Content |
//! |---|---|---|
//! | 0 | 4 | `FSMB` |
//! | 4 | 2 | Format version, little endian |
//! | 6 | 2 | Zero |
//! | 8 | 8 | Length of the blob, little endian |
//! | 16 | | The blob |

use bytes::Bytes;
use faasm_types::id::BlobHash;

use super::MAX_BLOB;

pub const HEADER_LEN: usize = 16;
/// The format version that this build writes, and the newest that it can read.
pub const VERSION: u16 = 1;

const MAGIC: [u8; 4] = *b"FSMB";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BlobFormatError {
    /// The file is modified or truncated.
    #[error("{0}")]
    Corrupt(String),
    /// A newer build wrote the file, so it must stay in place.
    #[error("file format version {0} is not supported; this build reads up to version {VERSION}")]
    Newer(u16),
}

/// The header of a blob of `len` bytes.
pub fn header(len: u64) -> [u8; HEADER_LEN] {
    let mut out = [0; HEADER_LEN];
    out[..4].copy_from_slice(&MAGIC);
    out[4..6].copy_from_slice(&VERSION.to_le_bytes());
    out[8..].copy_from_slice(&len.to_le_bytes());
    out
}

/// The length of the blob in a file of `file_len` bytes, or `None` if that size is invalid.
pub fn blob_len(file_len: u64) -> Option<u64> {
    file_len.checked_sub(HEADER_LEN as u64).filter(|len| *len <= MAX_BLOB)
}

/// Verifies the header, length and hash of a file, and returns the blob in it. Hashing takes about
/// 1 ms per megabyte.
pub fn decode(hash: &BlobHash, file: &Bytes) -> Result<Bytes, BlobFormatError> {
    let mut verifier = BlobVerifier::default();
    verifier.update(file);
    verifier.finish(hash)?;
    Ok(file.slice(HEADER_LEN..))
}

/// Verifies a file incrementally.
#[derive(Default)]
pub struct BlobVerifier {
    header: Vec<u8>,
    body_len: u64,
    hasher: blake3::Hasher,
}

impl BlobVerifier {
    pub fn update(&mut self, chunk: &[u8]) {
        let (head, body) = chunk.split_at(chunk.len().min(HEADER_LEN - self.header.len()));
        self.header.extend_from_slice(head);
        self.hasher.update(body);
        self.body_len += body.len() as u64;
    }

    /// Completes the verification at the end of the file.
    pub fn finish(self, hash: &BlobHash) -> Result<(), BlobFormatError> {
        let corrupt = |reason: String| Err(BlobFormatError::Corrupt(reason));
        let Some(head) = self.header.first_chunk::<HEADER_LEN>() else {
            return corrupt(format!("the header is truncated at offset {}", self.header.len()));
        };
        if head[..4] != MAGIC {
            return corrupt("invalid magic number".to_owned());
        }
        let version = u16::from_le_bytes([head[4], head[5]]);
        if version > VERSION {
            return Err(BlobFormatError::Newer(version));
        }
        if *head != header(self.body_len) {
            let len = self.body_len;
            return corrupt(format!("the header does not match the content length of {len}"));
        }
        if *self.hasher.finalize().as_bytes() != hash.0 {
            return corrupt("the content does not match its hash".to_owned());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(blob: &[u8]) -> Vec<u8> {
        let mut file = header(blob.len() as u64).to_vec();
        file.extend_from_slice(blob);
        file
    }

    #[test]
    fn what_is_written_is_read_back() {
        for blob in [&b""[..], b"x", &[7; 5000]] {
            let read = decode(&BlobHash::of(blob), &file(blob).into());
            assert_eq!(read.as_deref(), Ok(blob));
        }
    }

    #[test]
    fn every_flipped_bit_and_every_truncation_is_found() {
        let blob = b"a blob of some bytes";
        let hash = BlobHash::of(blob);
        let whole = file(blob);
        for at in 0..whole.len() * 8 {
            let mut flipped = whole.clone();
            flipped[at / 8] ^= 1 << (at % 8);
            assert!(decode(&hash, &flipped.into()).is_err(), "bit {at} went unnoticed");
        }
        for len in 0..whole.len() {
            let cut = Bytes::copy_from_slice(&whole[..len]);
            assert!(
                matches!(decode(&hash, &cut), Err(BlobFormatError::Corrupt(_))),
                "cut to {len}"
            );
        }
        let mut longer = whole;
        longer.push(0);
        assert!(decode(&hash, &longer.into()).is_err());
    }

    #[test]
    fn verification_is_independent_of_the_chunk_size() {
        let blob = [7; 100];
        let file = file(&blob);
        for size in 1..=file.len() {
            let mut verifier = BlobVerifier::default();
            file.chunks(size).for_each(|chunk| verifier.update(chunk));
            assert_eq!(verifier.finish(&BlobHash::of(&blob)), Ok(()), "pieces of {size}");
        }
    }

    #[test]
    fn a_newer_format_is_distinguished_from_corruption() {
        let mut newer = file(b"x");
        newer[4] = 2;
        assert_eq!(decode(&BlobHash::of(b"x"), &newer.into()), Err(BlobFormatError::Newer(2)));
    }

    #[test]
    fn invalid_file_sizes_are_rejected() {
        assert_eq!(blob_len(15), None);
        assert_eq!(blob_len(16), Some(0));
        assert_eq!(blob_len(16 + MAX_BLOB), Some(MAX_BLOB));
        assert_eq!(blob_len(17 + MAX_BLOB), None);
    }
}
