//! Backs up and restores schedules and durable calls.

use bytes::{Bytes, BytesMut};
use faasm_handles::NodeHandles;
use faasm_records::transfer::{ImportedAs, StoredSpec, TransferredCall};
use faasm_types::errno::Errno;
use faasm_types::id::CallId;
use faasm_util::plural::counted;
use faasm_wire::actors::MessageKind;
use faasm_wire::calls::records::{CallRow, ListRows, MAX_ROWS, RowPhase};
use faasm_wire::function::FunctionLimits;
use futures_util::future::try_join_all;

use crate::call_format::{from_backup, to_backup};
use crate::error::{BackupError, about, invalid_record};
use crate::format::MAX_PAYLOAD;
use crate::format::record::{BackupRecord, MissingItem};
use crate::shared::{WritePool, outlast_outage, retain_members};
use crate::sink::RecordSink;
use crate::source::RecordSource;

/// Calls are read concurrently, up to this many and until they reach this size.
const CONCURRENT_READS: usize = 32;
const MAX_READ_BYTES: u64 = 8 << 20;

/// The next page of the schedules or the calls in these phases.
pub async fn list(
    handles: &NodeHandles,
    (schedules, phases): (bool, Vec<RowPhase>),
    after: Option<(u64, CallId)>,
) -> Result<Vec<CallRow>, BackupError> {
    let (user, name) = (String::new(), String::new());
    let list = ListRows { user, name, phases, schedules, after, limit: MAX_ROWS };
    let read = || async {
        let page = handles.records.list_rows(list.clone()).await;
        page.map_err(|error| about("the list of calls", error))
    };
    outlast_outage(handles, read).await
}

/// Schedules come first: one that fires in the meantime is then due again in the restored cluster,
/// where the id of its call prevents a duplicate. In the other order, the call would be lost.
///
/// Returns the calls that are damaged, because release 0.4 does not accept their names in this section.
pub async fn export(
    handles: &NodeHandles,
    sink: &mut RecordSink,
) -> Result<Vec<MissingItem>, BackupError> {
    let mut damaged = Vec::new();
    for schedules in [true, false] {
        let mut after = None;
        loop {
            let page = list(handles, (schedules, Vec::new()), after).await?;
            let Some(last) = page.last() else { break };
            after = Some((last.requested_us, last.call));
            let (mut group, mut bytes) = (Vec::new(), 0);
            for row in page {
                bytes += row.spec_len + row.outcome_len;
                group.push(row);
                if group.len() == CONCURRENT_READS || bytes >= MAX_READ_BYTES {
                    damaged.extend(export_group(handles, std::mem::take(&mut group), sink).await?);
                    bytes = 0;
                }
            }
            damaged.extend(export_group(handles, group, sink).await?);
        }
    }
    Ok(damaged)
}

/// Reads a call, unless it has been deleted. The inner error means that it is damaged.
async fn read_call(
    handles: &NodeHandles,
    row: &CallRow,
) -> Result<Result<Option<TransferredCall>, MissingItem>, BackupError> {
    let what = match row.schedule.as_str() {
        "" => format!("call {}", row.call),
        name => format!("schedule {}/{name}", row.user),
    };
    match handles.records.export_call(row.call).await {
        Ok(call) => Ok(Ok(call)),
        Err(error) if error.code == Errno::Io => Ok(Err(MissingItem::damaged(what))),
        Err(error) => Err(about(what, error)),
    }
}

/// Returns the calls that are damaged.
async fn export_group(
    handles: &NodeHandles,
    rows: Vec<CallRow>,
    sink: &mut RecordSink,
) -> Result<Vec<MissingItem>, BackupError> {
    let mut damaged = Vec::new();
    let mut reads = Vec::new();
    for row in &rows {
        reads.push(outlast_outage(handles, move || read_call(handles, row)));
    }
    for read in try_join_all(reads).await? {
        let call = match read {
            Ok(Some(call)) if !wakes_actor(&call) => call,
            Ok(_) => continue,
            Err(item) => {
                damaged.push(item);
                continue;
            }
        };
        let (record, payloads) = to_backup(call)?;
        sink.push(BackupRecord::Call(Box::new(record)), &[]).await?;
        for payload in &payloads {
            for part in payload.chunks(MAX_PAYLOAD) {
                sink.push(BackupRecord::CallData, part).await?;
            }
        }
    }
    Ok(damaged)
}

/// A restore creates these calls from the actors. Duplicates could exceed the limit on calls.
fn wakes_actor(call: &TransferredCall) -> bool {
    let target = call.spec.as_ref().and_then(|(spec, _)| spec.actor.as_ref());
    target.is_some_and(|target| matches!(target.kind, MessageKind::Wake(_)))
}

/// Returns warnings.
pub async fn restore(
    handles: &NodeHandles,
    source: &mut RecordSource,
) -> Result<Vec<String>, BackupError> {
    let mut pool = WritePool::new(handles);
    let (mut retried, mut failed, mut jobs, mut unpinned) = (0, 0, 0, 0);
    while let Some(entry) = source.next_in_section().await? {
        let BackupRecord::Call(record) = entry.record else {
            return Err(BackupError::MisplacedRecord);
        };
        let input = read_payload(source, record.input_len).await?;
        let output = read_payload(source, record.output_len).await?;
        let log = read_payload(source, record.log_len).await?;
        let (what, bytes) = (format!("call {}", record.id), input.len() + output.len() + log.len());
        let mut call =
            from_backup(*record, [input, output, log]).map_err(|error| about(&what, error))?;
        if let Some((spec, _)) = &mut call.spec {
            unpinned += u64::from(unpin(handles, spec) && call.outcome.is_none());
        }
        retried += u64::from(call.imported_as() == ImportedAs::Retried);
        failed += u64::from(call.imported_as() == ImportedAs::Failed);
        jobs += u64::from(call.imported_as() == ImportedAs::WithoutCheckpoints);
        let records = handles.records.clone();
        pool.start(bytes, async move {
            records.import_call(call).await.map_err(|error| about(what, error))
        })
        .await?;
    }
    pool.drain().await?;
    let warnings = [
        (retried, "running call", "started again as a retry"),
        (
            failed,
            "running call",
            "had no retries left and failed with FAASM_EHOSTLOST; see `faasm retry`",
        ),
        (jobs, "running or suspended job", "failed, because a backup has no checkpoints"),
        (
            unpinned,
            "waiting or scheduled call",
            "lost a pin to a node that this cluster does not have",
        ),
    ];
    let warnings = warnings.into_iter().filter(|(count, ..)| *count > 0);
    Ok(warnings.map(|(count, what, event)| format!("{} {event}", counted(count, what))).collect())
}

/// Removes the nodes that this cluster does not have. Returns whether there were any.
fn unpin(handles: &NodeHandles, spec: &mut StoredSpec) -> bool {
    let mut is_changed = retain_members(handles, &mut spec.pin);
    if let Some(job) = &mut spec.ranks {
        let mut hosts = job.hosts.iter().map(|host| host.node.0).collect();
        // The remaining hosts may have too few slots.
        if retain_members(handles, &mut hosts) {
            job.hosts.clear();
            is_changed = true;
        }
    }
    is_changed
}

async fn read_payload(source: &mut RecordSource, len: u64) -> Result<Bytes, BackupError> {
    if len > 2 * FunctionLimits::MAX_OUTPUT {
        return Err(invalid_record(format!("the backup has a call with {len} bytes of data")));
    }
    let mut bytes = BytesMut::new();
    while (bytes.len() as u64) < len {
        let entry = source.next().await?;
        if entry.record != BackupRecord::CallData {
            return Err(BackupError::MisplacedRecord);
        }
        bytes.extend_from_slice(&entry.payload);
    }
    Ok(bytes.freeze())
}
