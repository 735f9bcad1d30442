//! Decodes the records of a stream.

use bytes::Bytes;
use faasm_types::errno::CallError;
use futures_util::StreamExt;
use futures_util::stream::{BoxStream, Fuse};

use crate::error::BackupError;
use crate::format::record::{BackupRecord, BackupSection};
use crate::format::{BackupDecoder, BackupEntry, BackupKey};

/// The bytes of a backup, in chunks of a bounded size.
pub type BackupInput = BoxStream<'static, Result<Bytes, CallError>>;

pub struct RecordSource {
    input: Fuse<BackupInput>,
    decoder: BackupDecoder,
}

impl RecordSource {
    pub fn new(input: BackupInput, key: Option<BackupKey>) -> Self {
        let decoder = BackupDecoder::new(BackupSection::RESTORE_ORDER, key);
        Self { input: input.fuse(), decoder }
    }

    /// The next record, which must exist.
    pub async fn next(&mut self) -> Result<BackupEntry, BackupError> {
        loop {
            if let Some(entry) = self.decoder.next_entry()? {
                return Ok(entry);
            }
            let Some(chunk) = self.input.next().await else {
                self.decoder.finish()?;
                return Err(BackupError::MisplacedRecord);
            };
            self.decoder.push(&chunk.map_err(BackupError::Input)?);
        }
    }

    /// Reads the rest of the input, or as much of it as arrives in time.
    pub async fn discard_rest(&mut self) {
        while let Some(Ok(_)) = self.input.next().await {}
    }

    /// The next record of the current section, or `None` at its end.
    pub async fn next_in_section(&mut self) -> Result<Option<BackupEntry>, BackupError> {
        Ok(Some(self.next().await?).filter(|entry| entry.record != BackupRecord::SectionEnd))
    }
}
