//! The framing and encryption of records. A record is a byte of flags, a 64-bit length and a body.
//! The state has checksums of its own.

use std::borrow::Cow;

use bytes::Bytes;
use faasm_cipher::{Cipher, CipherKey};

pub const PREFIX_BYTES: usize = 9;
const JOURNAL_FLAG: u8 = 1;
const ENCRYPTED_FLAG: u8 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordKind {
    /// A part of the instance's state, which only the same function version can use.
    Image,
    /// What the actor has received and has yet to do.
    Journal,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActorRecord {
    pub kind: RecordKind,
    pub bytes: Bytes,
}

/// Encodes and decodes the records of one checkpoint and its log.
#[derive(Default)]
pub struct RecordCodec(Option<Cipher>);

impl RecordCodec {
    /// Random nonces are safe for 2^32 records per key. An actor may commit more than that, but
    /// not between two checkpoints, each of which has a new `salt`.
    pub fn encrypted(key: &CipherKey, salt: u64) -> Self {
        let material = [&key.0[..], &salt.to_le_bytes()].concat();
        let key = blake3::derive_key("faasm actor 1 record key", &material);
        Self(Some(Cipher::aes_256_gcm(&key)))
    }

    /// The prefix and the body of a record that starts at `offset` in its value.
    pub fn encode<'a>(
        &self,
        record: &'a ActorRecord,
        offset: u64,
    ) -> ([u8; PREFIX_BYTES], Cow<'a, [u8]>) {
        let mut flags = if record.kind == RecordKind::Journal { JOURNAL_FLAG } else { 0 };
        let mut body = Cow::Borrowed(&record.bytes[..]);
        if let Some(cipher) = &self.0 {
            flags |= ENCRYPTED_FLAG;
            body = cipher.encrypt(&with_flags(flags, offset), &body).into();
        }
        (with_flags(flags, body.len() as u64), body)
    }

    /// Returns `None` if the flags are unknown, or the record does not decrypt at this offset.
    pub fn decode(&self, flags: u8, offset: u64, mut bytes: Bytes) -> Option<ActorRecord> {
        let kind = match flags & !ENCRYPTED_FLAG {
            0 => RecordKind::Image,
            JOURNAL_FLAG => RecordKind::Journal,
            _ => return None,
        };
        if flags & ENCRYPTED_FLAG != 0 {
            bytes = self.0.as_ref()?.decrypt(&with_flags(flags, offset), &bytes).ok()?.into();
        }
        Some(ActorRecord { kind, bytes })
    }
}

fn with_flags(flags: u8, number: u64) -> [u8; PREFIX_BYTES] {
    let mut bytes = [flags; PREFIX_BYTES];
    bytes[1..].copy_from_slice(&number.to_le_bytes());
    bytes
}

/// The flags and the length of the body.
pub fn decode_prefix([flags, len @ ..]: [u8; PREFIX_BYTES]) -> (u8, u64) {
    (flags, u64::from_le_bytes(len))
}
