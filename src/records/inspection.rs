//! Details of a call that its record may not have: its input, and its children while it runs.

use bytes::Bytes;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, Name};
use faasm_wire::calls::record_details::MAX_RETAINED_REQUEST;
use faasm_wire::calls::records::CallRow;
use faasm_wire::calls::{CallPhase, CallRecord, CallReply, CallRequest};

use super::Records;
use super::encoding::StoredSpec;
use super::lookup::HEDGE_DELAY;

/// The arguments and input with which a root call was invoked.
pub struct CallInput {
    /// The function, as `user/name`.
    pub function: String,
    pub args: Vec<String>,
    /// The size of the input in bytes.
    pub len: u64,
    source: InputSource,
}

enum InputSource {
    Record(Bytes),
    /// The spec of this durable call.
    Row(CallRow),
}

impl Records {
    /// Adds the children so far to the record of a running call. They are omitted if its node does
    /// not respond promptly, so that the rest of the record is still available.
    pub async fn with_live_children(&self, mut record: CallRecord) -> CallRecord {
        let node = &self.calls.node;
        let (CallPhase::Running, Some(host)) = (record.phase, record.node) else { return record };
        if host == node.me {
            record.details.children = self.calls.live(record.call).and_then(|live| live.children());
            return record;
        }
        let request = node.request(host, CallRequest::Children(record.call));
        let response = tokio::time::timeout(HEDGE_DELAY, request).await;
        if let Ok(Some((CallReply::Children(children), _))) = response {
            record.details.children = children;
        }
        record
    }

    /// Finds the input of a call, or fails with `FAASM_ENOENT` if it is not retained.
    pub async fn input(&self, call: CallId) -> Result<CallInput, CallError> {
        let record = self.record(call).await?;
        let function = format!("{}/{}", record.user, record.name);
        if let Some(request) = record.details.request {
            let len = request.input.len() as u64;
            let source = InputSource::Record(request.input.into());
            return Ok(CallInput { function, args: request.args, len, source });
        }
        // A durable call keeps its spec until it succeeds.
        let row = self.rows.peek(call).await?.filter(|(row, _)| row.spec_len > 0);
        if let Some((row, first_chunk)) = row {
            let (spec, input_start) = StoredSpec::decode(&first_chunk)?;
            let len = row.spec_len.saturating_sub((first_chunk.len() - input_start.len()) as u64);
            if !spec.job {
                let source = InputSource::Row(row);
                return Ok(CallInput { function, args: spec.args, len, source });
            }
        }
        let reason = if record.parent.is_some() || record.job.is_some() || record.http.is_some() {
            "chained calls, MPI jobs and endpoint calls do not keep it".to_owned()
        } else {
            let limit = MAX_RETAINED_REQUEST >> 10;
            format!("above {limit} KiB, only durable calls that have not succeeded keep it")
        };
        Err(CallError::new(Errno::NoEnt, format!("the call's input is not retained: {reason}")))
    }

    /// Reads the bytes of an input.
    pub async fn read_input(&self, input: CallInput) -> Result<Bytes, CallError> {
        let row = match input.source {
            InputSource::Record(bytes) => return Ok(bytes),
            InputSource::Row(row) => row,
        };
        let user = Name::new(&row.user);
        let user = user.map_err(|error| CallError::new(Errno::NoEnt, error.to_string()))?;
        let bytes = async { Ok(self.rows.read_spec(&row).await?.1) };
        self.charge_to_user(&user, row.call, input.len, bytes).await
    }
}
