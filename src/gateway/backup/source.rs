//! Decodes the records of a request body.

use axum::body::Body;
use faasm_api::backup::record::{BackupRecord, BackupSection};
use faasm_api::backup::{BackupDecoder, BackupEntry, BackupKey, MAX_PAYLOAD};

use super::shared::misplaced_record;
use crate::body::{BodyBudget, BodyChunks};
use crate::error::ApiError;

pub struct RecordSource {
    body: BodyChunks,
    decoder: BackupDecoder,
}

impl RecordSource {
    pub fn new(body: Body, budget: &BodyBudget, key: Option<BackupKey>) -> Self {
        let decoder = BackupDecoder::new(BackupSection::RESTORE_ORDER, key);
        Self { body: BodyChunks::new(body, budget), decoder }
    }

    /// The next record, which must exist.
    pub async fn next(&mut self) -> Result<BackupEntry, ApiError> {
        let invalid =
            |error: faasm_api::backup::BackupFormatError| ApiError::invalid(error.to_string());
        loop {
            if let Some(entry) = self.decoder.next_entry().map_err(invalid)? {
                return Ok(entry);
            }
            match self.body.next(MAX_PAYLOAD).await? {
                Some(chunk) => self.decoder.push(&chunk.bytes),
                None => {
                    return Err(self.decoder.finish().err().map_or_else(misplaced_record, invalid));
                }
            }
        }
    }

    /// Reads the rest of the body, or as much of it as arrives in time.
    pub async fn discard_rest(&mut self) {
        while let Ok(Some(_)) = self.body.next(MAX_PAYLOAD).await {}
    }

    /// The next record of the current section, or `None` at its end.
    pub async fn next_in_section(&mut self) -> Result<Option<BackupEntry>, ApiError> {
        Ok(Some(self.next().await?).filter(|entry| entry.record != BackupRecord::SectionEnd))
    }
}
