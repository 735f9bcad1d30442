//! Produces a backup, section by section.

use std::future::ready;
use std::io;

use bytes::Bytes;
use faasm_handles::{ComponentError, NodeHandles};
use faasm_util::clock::now_ms;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use tokio::sync::mpsc;

use crate::cut::{self, ActorCut};
use crate::error::BackupError;
use crate::format::record::{BackupHeader, BackupRecord, BackupSection};
use crate::format::{BackupEncoder, BackupKey};
use crate::functions::RegistrySnapshot;
use crate::sink::RecordSink;
use crate::{actors, calls, export_files, export_values, functions, marker, shared, users};

/// Chunks that are encoded while the client receives earlier ones.
const QUEUED_CHUNKS: usize = 4;

/// The bytes of a backup. Polling the stream does the work, so dropping it cancels the backup.
pub async fn export(
    handles: NodeHandles,
    key: &BackupKey,
) -> Result<BoxStream<'static, io::Result<Bytes>>, BackupError> {
    shared::catch_up(&handles).await?;
    handles.consensus.await_cluster_version().await?;
    let header = BackupHeader {
        id: format!("{:032x}", rand::random::<u128>()),
        cluster: handles.cluster.to_string(),
        created_ms: now_ms(),
        release: env!("CARGO_PKG_VERSION").to_owned(),
        key_id: key.id(),
    };
    let id = header.id.clone();
    let encoder = BackupEncoder::new(header, key).map_err(ComponentError::internal)?;
    let (chunks, mut queued) = mpsc::channel(QUEUED_CHUNKS);
    let producer = produce(handles, RecordSink { encoder, chunks }, id);
    let producer = producer.into_stream().filter_map(|()| ready(None));
    let chunks = stream::poll_fn(move |context| queued.poll_recv(context));
    Ok(stream::select(chunks, producer).map(Ok).boxed())
}

async fn produce(handles: NodeHandles, mut sink: RecordSink, backup: String) {
    // The status has been sent, so a record tells the client what went wrong.
    let last = match write_sections(&handles, &mut sink).await {
        Ok(()) => BackupRecord::End,
        Err(error) => {
            let message = error.detail();
            tracing::warn!(backup, error = message, "backup failed");
            BackupRecord::Failure { message, is_outage: error.is_outage() }
        }
    };
    let is_complete = last == BackupRecord::End;
    if sink.push(last, &[]).await.is_ok() && sink.flush().await.is_ok() && is_complete {
        tracing::info!(backup, "backup sent");
    }
}

async fn write_sections(handles: &NodeHandles, sink: &mut RecordSink) -> Result<(), BackupError> {
    // A backup of a partly restored cluster would look complete, and could replace a good one.
    let stored = shared::outlast_outage(handles, || marker::StoredMarker::load(handles)).await?;
    if let Some(marker) = stored.incomplete() {
        return Err(BackupError::Restoring(marker.backup.clone()));
    }
    let mut versions = functions::ExportedVersions::new();
    let mut damaged_calls = Vec::new();
    // It is opened before the calls are read, so that actors remember those that they handle meanwhile.
    let mut cut = None;
    if cut::is_needed(handles, &RegistrySnapshot::read(handles)) {
        cut = Some(ActorCut::open(handles).await?);
    }
    for section in BackupSection::BACKUP_ORDER {
        sink.push(BackupRecord::Section(section), &[]).await?;
        sink.flush().await?;
        shared::catch_up(handles).await?;
        match section {
            BackupSection::Calls => damaged_calls = calls::export(handles, sink).await?,
            BackupSection::Users => users::export(handles, sink).await?,
            BackupSection::Functions => {
                let mut registry = RegistrySnapshot::read(handles);
                if cut.is_none() && cut::is_needed(handles, &registry) {
                    cut = Some(ActorCut::open(handles).await?);
                }
                if let Some(cut) = &cut {
                    registry = cut.take().await?;
                }
                versions = functions::export(handles, registry, sink).await?;
            }
            BackupSection::Data => {
                // First, so that the backup has the writes of every turn that it has.
                actors::export(handles, &std::mem::take(&mut versions), cut.take(), sink).await?;
                export_values::export(handles, sink).await?;
                export_files::export(handles, sink).await?;
                for call in damaged_calls.drain(..) {
                    sink.push_missing(call).await?;
                }
            }
        }
        sink.push(BackupRecord::SectionEnd, &[]).await?;
    }
    Ok(())
}
