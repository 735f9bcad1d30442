//! Converts between a durable call as the nodes store it and its record in a backup. Pure.

use bytes::Bytes;
use faasm_handles::ComponentError;
use faasm_records::transfer::TransferredCall;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{Attempt, Incarnation, NodeId};
use faasm_wire::calls::records::{CallRow, RowPhase};
use faasm_wire::calls::{CallPhase, CallRecord, CallTimes, FunctionWork, PayloadRef};
use faasm_wire::jobs::{JobRecord, JobTraffic};

use crate::error::{BackupError, invalid_record};
use crate::format::record::{BackupCall, BackupCallState, BackupJob, BackupOutcome, BackupResult};

/// Returns the record, and the input, output and log.
pub fn to_backup(call: TransferredCall) -> Result<(BackupCall, [Bytes; 3]), BackupError> {
    let TransferredCall { row, spec, outcome } = call;
    let (spec, input) = spec.unzip();
    let (outcome, output, log) = match outcome {
        Some((record, output, log)) => (Some(outcome_of(record)?), output, log),
        None => (None, Bytes::new(), Bytes::new()),
    };
    let payloads = [input.unwrap_or_else(Bytes::new), output, log];
    let [input_len, output_len, log_len] = payloads.each_ref().map(|bytes| bytes.len() as u64);
    let record = BackupCall {
        id: row.call.to_string(),
        state: match row.phase {
            RowPhase::Preparing | RowPhase::Waiting => BackupCallState::Waiting,
            RowPhase::Running => BackupCallState::Running,
            RowPhase::Succeeded | RowPhase::Failed => BackupCallState::Completed,
        },
        user: row.user,
        function: row.name,
        schedule: row.schedule,
        requested_us: row.requested_us,
        due_ms: row.due_ms,
        ended_ms: row.ended_ms,
        retention_ms: row.retention_ms,
        fencing_token: row.fencing_token,
        prior_attempts: row.prior_attempts,
        coordinator: row.coordinator.0,
        spec: spec.map(serde_json::to_value).transpose().map_err(ComponentError::internal)?,
        outcome,
        input_len,
        output_len,
        log_len,
    };
    Ok((record, payloads))
}

/// The row has no session, and the import derives its result and lengths from the rest.
pub fn from_backup(
    call: BackupCall,
    [input, output, log]: [Bytes; 3],
) -> Result<TransferredCall, BackupError> {
    let is_completed = call.state == BackupCallState::Completed;
    if is_completed != call.outcome.is_some() || (!is_completed && call.spec.is_none()) {
        return Err(invalid_record("it lacks its parameters or its outcome"));
    }
    let row = CallRow {
        call: call.id.parse()?,
        user: call.user,
        name: call.function,
        schedule: call.schedule,
        requested_us: call.requested_us,
        phase: match call.state {
            BackupCallState::Running => RowPhase::Running,
            BackupCallState::Waiting | BackupCallState::Completed => RowPhase::Waiting,
        },
        fencing_token: call.fencing_token,
        prior_attempts: call.prior_attempts,
        coordinator: NodeId(call.coordinator),
        session: 0,
        due_ms: call.due_ms,
        ended_ms: call.ended_ms,
        retention_ms: call.retention_ms,
        code: 0,
        node: NodeId(call.coordinator),
        spec_len: 0,
        outcome_len: 0,
    };
    let spec = call.spec.map(serde_json::from_value).transpose();
    let spec = spec.map_err(|error| invalid_record(format!("invalid parameters: {error}")))?;
    let record = call.outcome.map(|outcome| record_of(&row, outcome)).transpose()?;
    let (spec, outcome) = (spec.map(|spec| (spec, input)), record.map(|it| (it, output, log)));
    Ok(TransferredCall { row, spec, outcome })
}

fn outcome_of(record: CallRecord) -> Result<BackupOutcome, BackupError> {
    let result = match record.result {
        Some(Ok(code)) => BackupResult::Returned(code),
        Some(Err(CallError { code, detail, .. })) => {
            BackupResult::Error { code: code.name().into(), detail }
        }
        None => {
            let detail = format!("completed call {} has no result", record.call);
            return Err(ComponentError::internal(detail).into());
        }
    };
    let work = record.work.into_iter().map(|it| (it.node.0, it.function, it.calls, it.busy_us));
    let job = record.job.map(|job| BackupJob {
        ranks: job.ranks,
        attempt: job.attempt,
        note: job.note,
        nodes: job.nodes.iter().map(|(node, ranks)| (node.0, *ranks)).collect(),
        traffic: job.traffic.iter().map(|it| (it.from, it.to, it.messages, it.bytes)).collect(),
        by_node: job.by_node,
    });
    let CallTimes { accepted_us, started_us, ended_us } = record.times;
    Ok(BackupOutcome {
        result,
        node: record.node.map(|node| node.0),
        attempt: record.attempt.0,
        accepted_us,
        started_us,
        ended_us,
        trace: format!("{:032x}", record.trace),
        work: work.collect(),
        job,
        details: record.details,
    })
}

fn record_of(row: &CallRow, outcome: BackupOutcome) -> Result<CallRecord, BackupError> {
    let BackupOutcome { accepted_us, started_us, ended_us, .. } = outcome;
    let result = match outcome.result {
        BackupResult::Returned(code) => Ok(code),
        BackupResult::Error { code, detail } => {
            let known = Errno::ALL.iter().find(|errno| errno.name() == code);
            let known =
                known.ok_or_else(|| invalid_record(format!("unknown error code {code:?}")))?;
            Err(CallError::from_released_form(*known, detail))
        }
    };
    let work = outcome.work.into_iter().map(|(node, function, calls, busy_us)| FunctionWork {
        node: NodeId(node),
        function,
        calls,
        busy_us,
    });
    let traffic = |(from, to, messages, bytes)| JobTraffic { from, to, messages, bytes };
    let job = outcome.job.map(|job| JobRecord {
        ranks: job.ranks,
        attempt: job.attempt,
        note: job.note,
        nodes: job.nodes.into_iter().map(|(node, ranks)| (NodeId(node), ranks)).collect(),
        traffic: job.traffic.into_iter().map(traffic).collect(),
        by_node: job.by_node,
    });
    let trace = u128::from_str_radix(&outcome.trace, 16);
    Ok(CallRecord {
        call: row.call,
        user: row.user.clone(),
        name: row.name.clone(),
        parent: None,
        coordinator: row.coordinator,
        coordinator_incarnation: Incarnation(0),
        coordinator_session: 0,
        node: outcome.node.map(NodeId),
        attempt: Attempt(outcome.attempt),
        phase: CallPhase::Done,
        result: Some(result),
        output: PayloadRef::Inline(0),
        log: PayloadRef::Inline(0),
        times: CallTimes { accepted_us, started_us, ended_us },
        requested_us: row.requested_us,
        work: work.collect(),
        trace: trace.map_err(|_| invalid_record("invalid trace id"))?,
        job,
        http: None,
        details: outcome.details,
    })
}
