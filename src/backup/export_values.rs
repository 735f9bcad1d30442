//! Writes one version of each value to a backup.

use faasm_handles::{ComponentError, NodeHandles};
use faasm_state::export::WrittenParts;
use faasm_state::global::StateError;
use faasm_state::stream::GlobalValue;
use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{ByteExtent, ListedValue, MAX_VALUE, OpRejection, ValueVersion};
use futures_util::{StreamExt, stream};

use crate::error::{BackupError, state_error};
use crate::format::MAX_PAYLOAD;
use crate::format::record::{BackupRecord, MissingItem};
use crate::shared::{OutageRetries, list_values};
use crate::sink::RecordSink;

/// Values whose first fragment is read ahead, because each needs a request to its primary.
const CONCURRENT_READS: usize = 16;
/// How often a value is started again because its primary has lost the version.
const MAX_ATTEMPTS: usize = 10;

#[derive(Debug, thiserror::Error)]
enum CopyError {
    #[error(transparent)]
    Read(#[from] StateError),
    #[error(transparent)]
    Write(#[from] BackupError),
}

pub async fn export(handles: &NodeHandles, sink: &mut RecordSink) -> Result<(), BackupError> {
    let mut after = None;
    loop {
        let page = list_values(handles, "", after).await?;
        let Some(last) = page.last() else { return Ok(()) };
        after = Some(last.key.clone());
        let (global, runtime) = (handles.state.global(), handles.net.runtime().clone());
        let reads = stream::iter(page).map(move |ListedValue { key, stat }| {
            let value = GlobalValue::new(global.clone(), key);
            // A task, so that no read stays in flight while the client is stalled.
            runtime.spawn(async move {
                // The listing shows that a value has no elements only for the version it lists.
                // After an error, the general path reads the value again and reports it.
                let first = match stat.appended {
                    0 => value.read_written((0, MAX_VALUE), None).await.ok(),
                    _ => None,
                };
                (value, first.filter(|first| first.version == stat.version))
            })
        });
        let mut reads = reads.buffered(CONCURRENT_READS).boxed();
        while let Some(read) = reads.next().await {
            let (value, first) = read.map_err(ComponentError::internal)?;
            export_value(handles, &value, first, sink).await?;
        }
    }
}

/// `first` is the start of a version without elements, if that has been read.
async fn export_value(
    handles: &NodeHandles,
    value: &GlobalValue,
    mut first: Option<WrittenParts>,
    sink: &mut RecordSink,
) -> Result<(), BackupError> {
    let what = format!("value {:?}", value.key().to_string());
    let mut retries = OutageRetries::default();
    let mut lost_versions = 0;
    while lost_versions < MAX_ATTEMPTS {
        let mut copy = ValueCopy { value, sink: &mut *sink, is_open: false };
        let error = match copy.run(first.take()).await {
            Ok(()) => return Ok(()),
            Err(CopyError::Write(error)) => return Err(error),
            Err(CopyError::Read(error)) => error,
        };
        if copy.is_open {
            sink.push(BackupRecord::Discard, &[]).await?;
        }
        match error {
            StateError::Rejected(OpRejection::Missing) => return Ok(()),
            StateError::Rejected(OpRejection::Retry) => lost_versions += 1,
            StateError::Rejected(OpRejection::Damaged { .. }) => {
                return sink.push_missing(MissingItem::damaged(what)).await;
            }
            error => retries.pause(handles, state_error(&what, &error)).await?,
        }
    }
    let reason = "it is overwritten faster than it can be read; pause its writers, or write the \
                  backup to a faster destination";
    Err(state_error(what, &StateError::Unavailable(reason.into())))
}

/// One attempt to copy a value.
struct ValueCopy<'a> {
    value: &'a GlobalValue,
    sink: &'a mut RecordSink,
    /// Whether the backup has the beginning of the value.
    is_open: bool,
}

impl ValueCopy<'_> {
    async fn run(&mut self, first: Option<WrittenParts>) -> Result<(), CopyError> {
        if let Some(first) = first {
            return self.copy_plain(first).await;
        }
        let mut page = self.value.elements(0, None).await?;
        let (version, count) = (page.version, page.count);
        if count == 0 {
            return self
                .copy_plain(self.value.read_written((0, MAX_VALUE), Some(version)).await?)
                .await;
        }
        let (mut copied, mut offset) = (0, 0);
        loop {
            for run in adjacent_runs(&page.elements) {
                offset = self.copy_elements(run, offset, version).await?;
            }
            copied += page.elements.len() as u64;
            if copied >= count {
                break;
            }
            page = self.value.elements(copied, Some(version)).await?;
            if page.count != count || page.elements.is_empty() {
                return Err(StateError::Rejected(OpRejection::Retry).into());
            }
        }
        self.copy_rest(self.value.read_written((offset, MAX_VALUE), Some(version)).await?).await
    }

    /// Copies a value without elements, as one record if it is small.
    async fn copy_plain(&mut self, first: WrittenParts) -> Result<(), CopyError> {
        let payload = match &first.parts[..] {
            _ if first.next_offset < first.len => return self.copy_rest(first).await,
            [] => &[][..],
            [(0, bytes)] => bytes,
            _ => return self.copy_rest(first).await,
        };
        let StateKey { user, key } = StateKey::clone(self.value.key());
        Ok(self.sink.push(BackupRecord::Value { user, key, size: first.len }, payload).await?)
    }

    /// Copies from `first` to the end, and closes the value.
    async fn copy_rest(&mut self, first: WrittenParts) -> Result<(), CopyError> {
        for (offset, bytes) in &first.parts {
            self.push(BackupRecord::Data { offset: *offset }, bytes).await?;
        }
        self.copy_range(first.next_offset, first.len, first.version).await?;
        self.push(BackupRecord::CloseValue { size: first.len }, &[]).await
    }

    async fn copy_range(
        &mut self,
        mut from: u64,
        end: u64,
        at: ValueVersion,
    ) -> Result<(), CopyError> {
        while from < end {
            let read = self.value.read_written((from, end), Some(at)).await?;
            for (offset, bytes) in &read.parts {
                self.push(BackupRecord::Data { offset: *offset }, bytes).await?;
            }
            from = read.next_offset;
        }
        Ok(())
    }

    /// Copies adjacent elements, after the data between `from` and them. Returns their end.
    async fn copy_elements(
        &mut self,
        run: &[ByteExtent],
        from: u64,
        at: ValueVersion,
    ) -> Result<u64, CopyError> {
        let (offset, len) = (run[0].off, run.iter().map(|element| element.len).sum::<u64>());
        self.copy_range(from, offset, at).await?;
        let (mut payload, mut next) = (vec![0; len as usize], offset);
        while next < offset + len {
            let read = self.value.read_written((next, offset + len), Some(at)).await?;
            for (start, bytes) in &read.parts {
                payload[(start - offset) as usize..][..bytes.len()].copy_from_slice(bytes);
            }
            next = read.next_offset;
        }
        let lengths = run.iter().map(|element| element.len as u32).collect();
        self.push(BackupRecord::Elements { offset, lengths }, &payload).await?;
        Ok(offset + len)
    }

    /// Writes a record, and opens the value before the first.
    async fn push(&mut self, record: BackupRecord, payload: &[u8]) -> Result<(), CopyError> {
        if !std::mem::replace(&mut self.is_open, true) {
            let StateKey { user, key } = StateKey::clone(self.value.key());
            self.sink.push(BackupRecord::OpenValue { user, key }, &[]).await?;
        }
        Ok(self.sink.push(record, payload).await?)
    }
}

/// Splits elements into runs that have no gaps and fit into one payload.
fn adjacent_runs(mut elements: &[ByteExtent]) -> Vec<&[ByteExtent]> {
    let mut runs = Vec::new();
    while let Some(first) = elements.first() {
        let continues = |pair: &&[ByteExtent]| {
            pair[0].end() == Some(pair[1].off)
                && pair[1].off + pair[1].len - first.off <= MAX_PAYLOAD as u64
        };
        let (run, rest) = elements.split_at(1 + elements.windows(2).take_while(continues).count());
        runs.push(run);
        elements = rest;
    }
    runs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_end_at_gaps_and_at_the_payload_limit() {
        let max = MAX_PAYLOAD as u64;
        let elements = [(0, 3), (3, 0), (3, 4), (10, 5), (15, max), (15 + max, 1)];
        let elements = elements.map(|(off, len)| ByteExtent { off, len });
        let lengths: Vec<usize> = adjacent_runs(&elements).iter().map(|run| run.len()).collect();
        assert_eq!(lengths, [3, 1, 1, 1]);
    }
}
