//! Repairs schedules that a wrong clock has advanced too far. A schedule is never due later than
//! the next time of its rule, so a later due time is evidence that it was computed from a time in
//! the future. Each node checks the schedules of the shards whose primary it is.

use std::collections::HashMap;
use std::sync::Arc;

use faasm_types::errno::CallError;
use faasm_types::id::CallId;
use faasm_util::clock;
use faasm_wire::calls::records::{CallRow, MAX_ROWS, RowOp, RowPhase, RowResponse};
use tokio::sync::Mutex;

use super::Records;
use super::encoding::StoredSpec;
use super::schedules::PAUSED_DUE_MS;

/// A due time that was found to be correct.
#[derive(Clone, Copy)]
struct CheckedDueTime {
    due_ms: u64,
    checked_ms: u64,
}

pub struct ScheduleRepair {
    records: Arc<Records>,
    /// Saves reading the rule of an unchanged schedule. The lock allows one round at a time.
    checked: Arc<Mutex<HashMap<CallId, CheckedDueTime>>>,
}

impl ScheduleRepair {
    pub fn new(records: Arc<Records>) -> Self {
        Self { records, checked: Arc::default() }
    }

    /// Starts a round of checks in the background, unless one is in progress.
    pub fn start_round(&self) {
        let Ok(mut checked) = self.checked.clone().try_lock_owned() else { return };
        let records = self.records.clone();
        self.records.calls.node.spawn(async move {
            *checked = check_all(&records, &checked).await;
        });
    }
}

async fn check_all(
    records: &Records,
    previous: &HashMap<CallId, CheckedDueTime>,
) -> HashMap<CallId, CheckedDueTime> {
    let mut checked = HashMap::new();
    let mut after = None;
    loop {
        let rows = records.rows.0.served_schedules(after).await;
        let now_ms = clock::now_ms();
        for row in rows.iter().filter(|row| may_be_stuck(row, now_ms)) {
            let is_current =
                |known: &&CheckedDueTime| known.due_ms == row.due_ms && known.checked_ms <= now_ms;
            if let Some(known) = previous.get(&row.call).filter(is_current) {
                checked.insert(row.call, *known);
                continue;
            }
            match check(records, row, now_ms).await {
                Ok(true) => {
                    let correct = CheckedDueTime { due_ms: row.due_ms, checked_ms: now_ms };
                    checked.insert(row.call, correct);
                }
                Ok(false) => {}
                Err(error) => {
                    let schedule = &row.schedule;
                    tracing::debug!(schedule, %error, "failed to check a schedule; will retry");
                }
            }
        }
        match rows.last() {
            Some(last) if rows.len() == MAX_ROWS as usize => {
                after = Some((last.requested_us, last.call));
            }
            _ => return checked,
        }
    }
}

fn may_be_stuck(row: &CallRow, now_ms: u64) -> bool {
    row.phase == RowPhase::Waiting
        && row.due_ms != PAUSED_DUE_MS
        && row.due_ms > now_ms + clock::MAX_SKEW_MS
}

/// Returns whether the schedule's due time is correct, and reschedules it if it is not.
async fn check(records: &Records, row: &CallRow, now_ms: u64) -> Result<bool, CallError> {
    let found = records.rows.peek(row.call).await?;
    let Some((row, first_chunk)) = found.filter(|(current, _)| current.due_ms == row.due_ms) else {
        return Ok(false);
    };
    let Some(rule) = StoredSpec::decode(&first_chunk)?.0.schedule else { return Ok(true) };
    // A node whose clock is slightly ahead may have just fired the next time.
    if rule.next(now_ms + clock::MAX_SKEW_MS)?.is_none_or(|latest_ms| row.due_ms <= latest_ms) {
        return Ok(true);
    }
    let Some(due_ms) = rule.next(now_ms)? else { return Ok(true) };
    let op = RowOp::Reschedule { fencing_token: row.fencing_token, due_ms, prior_attempts: 0 };
    if let RowResponse::Done(_) = records.rows.change(&row, op).await? {
        tracing::warn!(
            user = row.user,
            schedule = row.schedule,
            old_due_ms = row.due_ms,
            due_ms,
            "repaired a schedule that a wrong clock had advanced too far"
        );
    }
    Ok(false)
}
