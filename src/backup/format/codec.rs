//! Frames the records of a backup. Pure.
//!
//! ```text
//! backup = "FAASMBAK" version:u32 header (section record* section_end){4} end
//! frame  = head_len:u32 payload_len:u32 head payload checksum[16]
//! ```
//!
//! A checksum covers its frame and the previous checksum, so a frame that is missing, repeated or
//! moved is detected. Each section continues the chain from the header, which lets a restore send
//! the sections in another order without encoding them again.

use bytes::{Buf, Bytes, BytesMut};
use faasm_cipher::Cipher;

use super::key::BackupKey;
use super::record::{BackupHeader, BackupRecord, BackupSection};

const MAGIC: &[u8; 8] = b"FAASMBAK";
const VERSION: u32 = 1;
const PREAMBLE_LEN: usize = MAGIC.len() + 4;
const LENGTHS_LEN: usize = 8;
const CHECKSUM_LEN: usize = 16;
/// The most bytes in one payload, which bounds the memory of a reader.
pub const MAX_PAYLOAD: usize = 1 << 20;
/// The most bytes in the JSON of one record. The largest is a call with its arguments.
const MAX_HEAD: usize = 8 << 20;

type Checksum = [u8; CHECKSUM_LEN];

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BackupFormatError {
    #[error("not a faasm backup; if it is compressed or encrypted, unpack it first")]
    NotABackup,
    #[error(
        "the backup has format {0}, but this build reads only format {VERSION}; it is damaged, or \
         needs a newer faasm"
    )]
    UnsupportedVersion(u32),
    #[error("the backup is damaged at byte {offset}: {reason}")]
    Damaged { offset: u64, reason: &'static str },
    #[error("the backup is truncated: it ends after {0} bytes, without an end marker")]
    Truncated(u64),
    #[error("the record at byte {offset} cannot be read, and may need a newer faasm: {reason}")]
    UnknownRecord { offset: u64, reason: String },
    #[error("the cluster could not complete the backup: {0}")]
    Failed(String),
    #[error("the cluster could not complete the backup: {0}")]
    Outage(String),
    #[error("a record of {0} bytes exceeds the limit of the backup format")]
    RecordTooLarge(usize),
}

fn checksum(previous: &[u8], frame: &[u8]) -> Checksum {
    let mut checksum = [0; CHECKSUM_LEN];
    blake3::Hasher::new().update(previous).update(frame).finalize_xof().fill(&mut checksum);
    checksum
}

fn preamble() -> Vec<u8> {
    [&MAGIC[..], &VERSION.to_le_bytes()].concat()
}

pub struct BackupEncoder {
    buffer: BytesMut,
    cipher: Cipher,
    header_checksum: Checksum,
    previous: Checksum,
}

impl BackupEncoder {
    /// Begins a backup. The header's `key_id` must be that of `key`.
    pub fn new(header: BackupHeader, key: &BackupKey) -> Result<Self, BackupFormatError> {
        debug_assert_eq!(header.key_id, key.id());
        let previous = checksum(&[], &preamble());
        let (buffer, cipher) = (BytesMut::from(&preamble()[..]), key.cipher(&header.id));
        let mut encoder = Self { buffer, cipher, header_checksum: previous, previous };
        encoder.push(&BackupRecord::Header(header), &[])?;
        encoder.header_checksum = encoder.previous;
        Ok(encoder)
    }

    /// Appends a record. A confidential payload is encrypted, and bound to the JSON of the record.
    pub fn push(&mut self, record: &BackupRecord, payload: &[u8]) -> Result<(), BackupFormatError> {
        let head = serde_json::to_vec(record).expect("a record is representable as JSON");
        if head.len() > MAX_HEAD || payload.len() > MAX_PAYLOAD {
            return Err(BackupFormatError::RecordTooLarge(head.len() + payload.len()));
        }
        let is_encrypted = record.is_confidential() && !payload.is_empty();
        let encrypted = is_encrypted.then(|| self.cipher.encrypt(&head, payload));
        let payload = encrypted.as_deref().unwrap_or(payload);
        let start = self.buffer.len();
        self.buffer.extend_from_slice(&(head.len() as u32).to_le_bytes());
        self.buffer.extend_from_slice(&(payload.len() as u32).to_le_bytes());
        self.buffer.extend_from_slice(&head);
        self.buffer.extend_from_slice(payload);
        self.previous = checksum(&self.previous, &self.buffer[start..]);
        self.buffer.extend_from_slice(&self.previous);
        if matches!(record, BackupRecord::SectionEnd) {
            self.previous = self.header_checksum;
        }
        Ok(())
    }

    /// The number of bytes that [`take`](Self::take) would return.
    pub fn buffered(&self) -> usize {
        self.buffer.len()
    }

    /// Removes and returns the bytes that were encoded so far.
    pub fn take(&mut self) -> Bytes {
        std::mem::take(&mut self.buffer).freeze()
    }
}

/// A verified record.
#[derive(Debug, Clone, PartialEq)]
pub struct BackupEntry {
    pub record: BackupRecord,
    pub payload: Bytes,
    /// The payload is encrypted and the decoder lacks the key, so `payload` is empty.
    pub lacks_key: bool,
}

/// What the decoder expects next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DecoderPhase {
    Preamble,
    Header,
    /// The section with this index, or the end marker.
    Between(usize),
    Within(usize),
    Ended,
}

pub struct BackupDecoder {
    buffer: BytesMut,
    /// The offset of the buffer in the backup.
    offset: u64,
    order: [BackupSection; 4],
    phase: DecoderPhase,
    key: Option<BackupKey>,
    cipher: Option<Cipher>,
    header_checksum: Checksum,
    previous: Checksum,
}

impl BackupDecoder {
    /// Expects the sections in this order. A key that is not the backup's is ignored.
    pub fn new(order: [BackupSection; 4], key: Option<BackupKey>) -> Self {
        let previous = checksum(&[], &preamble());
        Self {
            buffer: BytesMut::new(),
            offset: 0,
            order,
            phase: DecoderPhase::Preamble,
            key,
            cipher: None,
            header_checksum: previous,
            previous,
        }
    }

    /// Adds input. Call [`next_entry`](Self::next_entry) until it returns `None` before adding more.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// The offset after the last entry that was returned.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns the next entry, or `None` if it needs more input.
    pub fn next_entry(&mut self) -> Result<Option<BackupEntry>, BackupFormatError> {
        if self.phase == DecoderPhase::Preamble && !self.read_preamble()? {
            return Ok(None);
        }
        if self.phase == DecoderPhase::Ended && !self.buffer.is_empty() {
            return Err(self.damaged("data follows the end marker"));
        }
        let Some(mut lengths) = self.buffer.get(..LENGTHS_LEN) else { return Ok(None) };
        let (head_len, payload_len) =
            (lengths.get_u32_le() as usize, lengths.get_u32_le() as usize);
        if head_len > MAX_HEAD || payload_len > MAX_PAYLOAD + Cipher::OVERHEAD {
            return Err(self.damaged("a record has an impossible length"));
        }
        let len = LENGTHS_LEN + head_len + payload_len;
        let Some(stored) = self.buffer.get(len..len + CHECKSUM_LEN) else { return Ok(None) };
        let computed = checksum(&self.previous, &self.buffer[..len]);
        if stored != computed {
            return Err(self.damaged("a checksum does not match"));
        }
        self.previous = computed;
        let frame = self.buffer.split_to(len + CHECKSUM_LEN).freeze();
        let head = &frame[LENGTHS_LEN..LENGTHS_LEN + head_len];
        let record: BackupRecord = serde_json::from_slice(head).map_err(|error| {
            BackupFormatError::UnknownRecord { offset: self.offset, reason: error.to_string() }
        })?;
        self.advance(&record)?;
        let (mut payload, mut lacks_key) = (frame.slice(LENGTHS_LEN + head_len..len), false);
        if record.is_confidential() && !payload.is_empty() {
            let plain = self.cipher.as_ref().map(|cipher| cipher.decrypt(head, &payload).ok());
            lacks_key = plain.is_none();
            let plain = plain.unwrap_or(Some(Vec::new()));
            payload = plain.ok_or_else(|| self.damaged("a secret cannot be decrypted"))?.into();
        }
        self.offset += frame.len() as u64;
        Ok(Some(BackupEntry { record, payload, lacks_key }))
    }

    /// Checks, at the end of the input, that the backup was complete.
    pub fn finish(&self) -> Result<(), BackupFormatError> {
        match self.phase {
            DecoderPhase::Ended if self.buffer.is_empty() => Ok(()),
            DecoderPhase::Ended => Err(self.damaged("data follows the end marker")),
            _ => Err(BackupFormatError::Truncated(self.offset + self.buffer.len() as u64)),
        }
    }

    fn read_preamble(&mut self) -> Result<bool, BackupFormatError> {
        if !MAGIC.starts_with(&self.buffer[..self.buffer.len().min(MAGIC.len())]) {
            return Err(BackupFormatError::NotABackup);
        }
        let Some(mut version) = self.buffer.get(MAGIC.len()..PREAMBLE_LEN) else {
            return Ok(false);
        };
        match version.get_u32_le() {
            VERSION => self.buffer.advance(PREAMBLE_LEN),
            other => return Err(BackupFormatError::UnsupportedVersion(other)),
        }
        (self.offset, self.phase) = (PREAMBLE_LEN as u64, DecoderPhase::Header);
        Ok(true)
    }

    /// Checks that a record may appear here.
    fn advance(&mut self, record: &BackupRecord) -> Result<(), BackupFormatError> {
        use {BackupRecord as R, DecoderPhase as P};
        self.phase = match (self.phase, record) {
            (_, R::Failure { message, is_outage: true }) => {
                return Err(BackupFormatError::Outage(message.clone()));
            }
            (_, R::Failure { message, .. }) => {
                return Err(BackupFormatError::Failed(message.clone()));
            }
            (P::Header, R::Header(header)) => {
                let key = self.key.take().filter(|key| key.id() == header.key_id);
                self.cipher = key.map(|key| key.cipher(&header.id));
                self.header_checksum = self.previous;
                P::Between(0)
            }
            (P::Between(at), R::Section(name)) if self.order.get(at) == Some(name) => P::Within(at),
            (P::Between(at), R::End) if at == self.order.len() => P::Ended,
            (P::Within(at), R::SectionEnd) => {
                self.previous = self.header_checksum;
                P::Between(at + 1)
            }
            (P::Within(at), record) if !matches!(record, R::Header(_) | R::Section(_) | R::End) => {
                P::Within(at)
            }
            _ => return Err(self.damaged("a section is missing or out of order")),
        };
        Ok(())
    }

    fn damaged(&self, reason: &'static str) -> BackupFormatError {
        BackupFormatError::Damaged { offset: self.offset, reason }
    }
}
