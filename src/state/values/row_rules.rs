//! The state transitions of a durable call's row, as pure functions.
//!
//! A transition is idempotent: when it has already happened, the request succeeds without a change.
//! A request with a stale fencing token is answered with the current row.

use faasm_wire::calls::records::{
    CallRow, RowBodyUpdate, RowChange, RowOp, RowPhase, RowResponse, RowWriter,
};

/// If a schedule fires this long after the staging of its replacement began, the writer is presumed
/// to have failed and the staged bytes are discarded.
const SCHEDULE_STAGING_TIMEOUT_MS: u64 = 600_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RowDecision {
    Respond(RowResponse),
    /// Make this change durable, and then decide again.
    Change(Box<RowChange>),
}

/// Decides a request whose payload has `bytes` bytes.
pub fn decide(row: Option<&CallRow>, op: &RowOp, bytes: u64) -> RowDecision {
    if let RowOp::Accept(new) = op {
        return match row {
            Some(row) if is_same_request(row, new) => success(row),
            Some(row) => conflict(row),
            None => {
                let new = CallRow { spec_len: bytes, outcome_len: 0, ..CallRow::clone(new) };
                put(new, RowBodyUpdate::AppendSpec)
            }
        };
    }
    let Some(row) = row else { return RowDecision::Respond(RowResponse::Missing) };
    match *op {
        RowOp::Accept(_) | RowOp::Get | RowOp::Read { .. } => success(row),
        RowOp::Append { fencing_token, offset } => {
            append_fragment(row, fencing_token, offset, bytes)
        }
        RowOp::Prepared { fencing_token } => match row.phase {
            RowPhase::Preparing if row.fencing_token == fencing_token => {
                let phase = if row.session == 0 { RowPhase::Waiting } else { RowPhase::Running };
                put(CallRow { phase, ..row.clone() }, RowBodyUpdate::Keep)
            }
            _ => succeed_if(row, row.fencing_token == fencing_token),
        },
        RowOp::Complete { fencing_token, offset, ended_ms, code, node } => {
            if row.is_completed() || row.fencing_token != fencing_token {
                // The shard's primary uses the same fencing token when it fails a call whose
                // coordinator it considers lost, so the token alone does not identify a retry.
                let is_retry = (row.fencing_token, row.ended_ms, row.code, row.node)
                    == (fencing_token, ended_ms, code, node);
                return succeed_if(row, row.is_completed() && is_retry);
            }
            let failed = code != 0;
            let phase = if failed { RowPhase::Failed } else { RowPhase::Succeeded };
            let Some(end) = offset.checked_add(bytes) else { return conflict(row) };
            let (spec_len, update) = match (row.outcome_len == offset, failed) {
                (true, false) => (0, RowBodyUpdate::FinishOutcome),
                (true, true) => (row.spec_len, RowBodyUpdate::AppendOutcome),
                // The coordinator reports a different outcome than the one that is partly stored.
                (false, _) if offset == 0 => (row.spec_len, RowBodyUpdate::ReplaceOutcome),
                (false, _) => return conflict(row),
            };
            let row = row.clone();
            put(CallRow { phase, ended_ms, code, node, spec_len, outcome_len: end, ..row }, update)
        }
        RowOp::TakeOver { fencing_token, coordinator, session, prior_attempts } => {
            if row.is_completed() || row.fencing_token != fencing_token {
                let is_next = row.fencing_token.checked_sub(1) == Some(fencing_token);
                return succeed_if(row, is_next && row.is_coordinated_by(coordinator, session));
            }
            let (phase, fencing_token) = (RowPhase::Running, fencing_token + 1);
            let row = CallRow { outcome_len: 0, ..row.clone() };
            let row = CallRow { phase, fencing_token, coordinator, session, prior_attempts, ..row };
            put(row, RowBodyUpdate::ClearOutcome)
        }
        RowOp::Reschedule { fencing_token, due_ms, prior_attempts } => {
            if row.is_completed() || row.fencing_token != fencing_token {
                let is_next = row.fencing_token.checked_sub(1) == Some(fencing_token);
                return succeed_if(row, is_next && row.session == 0);
            }
            let (phase, fencing_token, session) = (RowPhase::Waiting, fencing_token + 1, 0);
            let is_staging = !row.schedule.is_empty()
                && row.due_ms < row.writer().requested_us / 1000 + SCHEDULE_STAGING_TIMEOUT_MS;
            let row =
                CallRow { phase, fencing_token, session, due_ms, prior_attempts, ..row.clone() };
            match is_staging {
                true => put(row, RowBodyUpdate::Keep),
                false => put(CallRow { outcome_len: 0, ..row }, RowBodyUpdate::ClearOutcome),
            }
        }
        RowOp::Retry { fencing_token, prior_attempts } => {
            match row.is_completed() || row.fencing_token != fencing_token {
                true => conflict(row),
                false if row.prior_attempts >= prior_attempts => success(row),
                false => put(CallRow { prior_attempts, ..row.clone() }, RowBodyUpdate::Keep),
            }
        }
        RowOp::Stage { .. } | RowOp::Replace { .. } if row.schedule.is_empty() => conflict(row),
        RowOp::Stage { writer, offset } => stage(row, writer, offset, bytes),
        RowOp::Replace { fencing_token, staged, ref new } => {
            replace(row, fencing_token, new, (staged, bytes))
        }
        RowOp::Withdraw { fencing_token } => {
            match row.is_completed() || row.fencing_token != fencing_token {
                true => conflict(row),
                false => RowDecision::Change(Box::new(RowChange::Delete(vec![row.call]))),
            }
        }
    }
}

fn append_fragment(row: &CallRow, fencing_token: u32, from: u64, bytes: u64) -> RowDecision {
    if row.is_completed() || row.fencing_token != fencing_token {
        return conflict(row);
    }
    let is_preparing = row.phase == RowPhase::Preparing;
    let stored = if is_preparing { row.spec_len } else { row.outcome_len };
    if from.checked_add(bytes).is_some_and(|end| end <= stored) {
        return success(row);
    }
    if stored != from {
        return conflict(row);
    }
    let mut row = row.clone();
    match is_preparing {
        true => row.spec_len += bytes,
        false => row.outcome_len += bytes,
    }
    put(row, if is_preparing { RowBodyUpdate::AppendSpec } else { RowBodyUpdate::AppendOutcome })
}

fn stage(row: &CallRow, writer: RowWriter, from: u64, bytes: u64) -> RowDecision {
    let staged = if row.writer() == writer { row.outcome_len } else { 0 };
    let end = from.saturating_add(bytes);
    if end <= staged {
        return success(row);
    }
    if from != staged {
        return conflict(row);
    }
    let update =
        if from == 0 { RowBodyUpdate::ReplaceOutcome } else { RowBodyUpdate::AppendOutcome };
    put(CallRow { outcome_len: end, ..row.clone() }.written_by(writer), update)
}

/// A replaced schedule keeps its creation time, which determines its position in listings and is
/// part of the ids of its calls. So a listing cannot miss it, and no occurrence fires twice.
fn replace(
    row: &CallRow,
    fencing_token: u32,
    new: &CallRow,
    (staged, bytes): (u64, u64),
) -> RowDecision {
    let is_writer = row.writer() == new.writer();
    if row.fencing_token != fencing_token {
        let is_retry = is_writer && row.outcome_len == 0 && row.fencing_token > fencing_token;
        return succeed_if(row, is_retry);
    }
    if staged > 0 && !(is_writer && row.outcome_len == staged) {
        return conflict(row);
    }
    let replaced = CallRow {
        call: row.call,
        requested_us: row.requested_us,
        fencing_token: fencing_token + 1,
        spec_len: staged + bytes,
        outcome_len: 0,
        ..new.clone()
    };
    let update =
        if staged == 0 { RowBodyUpdate::ReplaceSpec } else { RowBodyUpdate::CommitStagedSpec };
    put(replaced, update)
}

/// Whether `new` is a retry of the request that created the row.
fn is_same_request(row: &CallRow, new: &CallRow) -> bool {
    row.fencing_token == new.fencing_token
        && row.is_coordinated_by(new.coordinator, new.session)
        && row.requested_us == new.requested_us
}

fn put(row: CallRow, update: RowBodyUpdate) -> RowDecision {
    RowDecision::Change(Box::new(RowChange::Put(row, update)))
}

fn succeed_if(row: &CallRow, condition: bool) -> RowDecision {
    if condition { success(row) } else { conflict(row) }
}

fn success(row: &CallRow) -> RowDecision {
    RowDecision::Respond(RowResponse::Done(row.clone()))
}

fn conflict(row: &CallRow) -> RowDecision {
    RowDecision::Respond(RowResponse::Conflict(row.clone()))
}
