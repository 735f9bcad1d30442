//! The last result of a schedule. It is stored in the schedule's spec, because the record of the
//! call may expire long before the schedule is due again.

use std::sync::Arc;
use std::time::Duration;

use faasm_types::errno::{CallError, Errno};
use faasm_types::id::Name;
use faasm_util::backoff::Backoff;
use faasm_util::clock;
use faasm_wire::calls::record_details::BriefResult;
use faasm_wire::calls::records::{CallRow, RowWriter};

use super::Records;
use super::call_store::CallStoreError;
use super::encoding::{LastRun, ScheduleOrigin, StoredSpec};
use super::schedules::{schedule_id, whole_spec};

/// How many times a result is written while other requests change the schedule. The call's outcome
/// waits for this, so the pauses add up to only a few seconds.
const MAX_ATTEMPTS: usize = 8;
const RETRY_BACKOFF: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));
/// A replacement that began to be staged this many microseconds ago is presumed to have failed.
const STAGING_GRACE_US: u64 = 60_000_000;
/// How long a result waits for disk space. This bounds the waiting results of a frequent schedule.
const DEFERRAL_TIMEOUT: Duration = Duration::from_secs(600);
const DEFERRAL_BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// A result that a full disk has kept out of its schedule.
pub(super) struct DeferredResult {
    user: String,
    origin: ScheduleOrigin,
    run: LastRun,
    staged_by: Option<RowWriter>,
}

impl DeferredResult {
    /// Repeats the write. The result must be final, or it could replace its own correction.
    pub async fn store(self, records: Arc<Records>) {
        let Self { user, origin, run, mut staged_by } = self;
        let deadline = tokio::time::Instant::now() + DEFERRAL_TIMEOUT;
        let mut backoff = Backoff::new(DEFERRAL_BACKOFF.0, DEFERRAL_BACKOFF.1);
        while tokio::time::Instant::now() < deadline {
            tokio::time::sleep(backoff.next_delay()).await;
            if let Ok(true) = try_record(&records, &user, &origin, &run, &mut staged_by).await {
                return;
            }
        }
        let (user, schedule) = (&user, &origin.name);
        tracing::warn!(user, schedule, call = %run.call, "gave up storing a schedule's result");
    }
}

/// Stores the result of the call in `row` in the schedule that created it. A failure is only
/// logged, because the call must complete even if the schedule's shard is unavailable. Returns the
/// result if the disk is full.
pub(super) async fn record_result(
    records: &Records,
    row: &CallRow,
    origin: &ScheduleOrigin,
    result: BriefResult,
) -> Option<DeferredResult> {
    records.schedule_metrics.count_run(&row.user, &origin.name, result.code);
    let run = LastRun {
        call: row.call,
        due_ms: row.requested_us / 1000,
        fencing_token: row.fencing_token,
        ended_ms: clock::now_ms(),
        result,
    };
    let mut backoff = Backoff::new(RETRY_BACKOFF.0, RETRY_BACKOFF.1);
    let mut error = CallError::new(Errno::Again, "the schedule is being modified concurrently");
    let mut staged_by = None;
    for _ in 0..MAX_ATTEMPTS {
        match try_record(records, &row.user, origin, &run, &mut staged_by).await {
            Ok(true) => return None,
            Ok(false) => tokio::time::sleep(backoff.next_delay()).await,
            Err(failure) => {
                error = failure;
                break;
            }
        }
    }
    let (user, schedule) = (&row.user, &origin.name);
    tracing::warn!(user, schedule, call = %row.call, %error, "failed to store a schedule's result");
    let deferred = DeferredResult { user: user.clone(), origin: origin.clone(), run, staged_by };
    (error.code == Errno::Full).then_some(deferred)
}

/// Returns `false` if another request is changing the schedule. `staged_by` is the writer of the
/// previous attempt. Each attempt has its own, because it may write a different spec.
async fn try_record(
    records: &Records,
    user: &str,
    origin: &ScheduleOrigin,
    run: &LastRun,
    staged_by: &mut Option<RowWriter>,
) -> Result<bool, CallError> {
    let user = Name::new(user).map_err(|error| CallError::new(Errno::Inval, error.to_string()))?;
    let found = records.rows.peek(schedule_id(records, &user, &origin.name)).await?;
    // The schedule may have been deleted, and its name reused.
    let found = found.filter(|(schedule, _)| schedule.requested_us == origin.created_us);
    let Some((schedule, first_chunk)) = found else { return Ok(true) };
    // A result from the future stems from a wrong clock, and would block all others until then.
    let is_past = |last: &LastRun| last.due_ms <= clock::now_ms() + clock::MAX_SKEW_MS;
    let last_run = StoredSpec::decode(&first_chunk)?.0.last_run.filter(is_past);
    if last_run.is_some_and(|last| last.supersedes(run)) {
        return Ok(true);
    }
    // Writing would discard the chunks that a user's replacement has staged.
    let staging_us = clock::now_us().abs_diff(schedule.writer().requested_us);
    let is_staging = schedule.outcome_len > 0 && Some(schedule.writer()) != *staged_by;
    if is_staging && staging_us < STAGING_GRACE_US {
        return Ok(false);
    }
    let Some((mut spec, input)) = whole_spec(records, &schedule, &first_chunk).await? else {
        return Ok(false);
    };
    spec.last_run = Some(run.clone());
    let new = schedule.clone().written_by(records.new_writer());
    *staged_by = Some(new.writer());
    Ok(records.rows.replace(&schedule, &new, &spec.encode(&input)).await?)
}

impl Records {
    /// Fails a durable call that is not running, and stores the result in its schedule, if any.
    /// Returns `false` if a node has adopted the call meanwhile.
    pub(super) async fn fail_row(
        self: &Arc<Self>,
        row: &CallRow,
        error: CallError,
    ) -> Result<bool, CallStoreError> {
        let result = BriefResult::from(&Err(error.clone()));
        let history = self.final_history(row).await?;
        if !self.rows.fail(row, error, history).await? {
            return Ok(false);
        }
        // A failed call keeps its spec. Another outcome may have been written first.
        match self.rows.peek(row.call).await {
            Ok(Some((failed, spec))) if failed.code == result.code => {
                let origin = StoredSpec::decode(&spec).ok().and_then(|(spec, _)| spec.scheduled_by);
                if let Some(origin) = origin
                    && let Some(deferred) = record_result(self, &failed, &origin, result).await
                {
                    self.calls.node.spawn(deferred.store(self.clone()));
                }
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(call = %row.call, %error, "failed to read a failed call"),
        }
        Ok(true)
    }
}
