//! Encodes records and hands them to the response, with backpressure from the client.

use bytes::Bytes;
use faasm_handles::ComponentError;
use tokio::sync::mpsc;

use crate::error::BackupError;
use crate::format::BackupEncoder;
use crate::format::record::{BackupRecord, MissingItem};

/// Small records are sent together, in chunks of about this size.
const CHUNK_BYTES: usize = 256 << 10;

pub struct RecordSink {
    pub encoder: BackupEncoder,
    pub chunks: mpsc::Sender<Bytes>,
}

impl RecordSink {
    pub async fn push(&mut self, record: BackupRecord, payload: &[u8]) -> Result<(), BackupError> {
        self.encoder.push(&record, payload).map_err(ComponentError::internal)?;
        if self.encoder.buffered() >= CHUNK_BYTES { self.flush().await } else { Ok(()) }
    }

    pub async fn push_missing(&mut self, item: MissingItem) -> Result<(), BackupError> {
        tracing::warn!(what = item.what, reason = item.reason, "a backup is incomplete");
        self.push(BackupRecord::Missing(item), &[]).await
    }

    pub async fn flush(&mut self) -> Result<(), BackupError> {
        let sent = self.chunks.send(self.encoder.take()).await;
        sent.map_err(|_| BackupError::Disconnected)
    }
}
