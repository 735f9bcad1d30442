//! Schedules, which create a call at each due time. Like a delayed call, a schedule is a row
//! without a coordinator. When it is due, the primary of its shard creates the call and then
//! advances the schedule. The call's id is derived from the schedule and the due time, so it is
//! created exactly once even if a node fails between the two steps.

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::call_store::FIRST_FENCING_TOKEN;
pub use super::cron::{RuleError, ScheduleRule};
use super::encoding::StoredSpec;
use super::{InvokeRequest, Invoker, Records};
use crate::clock::now_ms;
use crate::errno::{CallError, Errno};
use crate::id::{CallId, FunctionKey, Name};
use crate::wire::records::{CallRow, ListRows, RowOp, RowPhase, RowResponse, RowWriter};

/// How many times a change is tried while the schedule fires or other requests change it.
const MAX_UPDATE_ATTEMPTS: usize = 32;
const CONCURRENT_READS: usize = 16;
/// A schedule's first fencing token is below this, which leaves enough tokens to fire every second
/// for a century.
const INITIAL_TOKEN_RANGE: u64 = 1 << 30;

/// A schedule as it is listed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScheduleSummary {
    pub user: String,
    pub name: String,
    /// The function that it calls.
    pub function: String,
    pub rule: ScheduleRule,
    /// The next due time, in milliseconds since 1970.
    pub next_ms: u64,
}

#[derive(Debug)]
pub struct SchedulePage {
    /// Sorted by user and name.
    pub schedules: Vec<ScheduleSummary>,
    /// Where the next page begins; `None` at the end.
    pub next: Option<(u64, CallId)>,
}

impl From<RuleError> for CallError {
    fn from(error: RuleError) -> Self {
        Self::new(Errno::Inval, error.to_string())
    }
}

fn hash_id(parts: &[&[u8]]) -> CallId {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(&(part.len() as u64).to_le_bytes()).update(part);
    }
    let mut id = [0; 16];
    id.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
    CallId(u128::from_le_bytes(id))
}

fn schedule_id(records: &Records, user: &Name, name: &str) -> CallId {
    let since_ms = records.calls.node.consensus.user_created_ms(user);
    hash_id(&[b"schedule", user.as_str().as_bytes(), &since_ms.to_le_bytes(), name.as_bytes()])
}

/// Adds a schedule, or atomically replaces the one with this name. Each of its calls uses
/// `request`. Returns the first due time.
pub async fn add(
    invoker: &Invoker,
    name: &Name,
    rule: ScheduleRule,
    request: InvokeRequest,
) -> Result<u64, CallError> {
    let records = &invoker.records;
    let never_due = || CallError::new(Errno::Inval, format!("`{}` would never fire", rule.cron));
    let next_ms = || rule.next(now_ms())?.ok_or_else(never_due);
    let call = schedule_id(records, &request.key.user, name.as_str());
    let input = request.input.clone();
    let (row, stored_spec) = invoker.waiting_row(request, next_ms()?)?;
    // Each call starts its own trace.
    let schedule = Some(rule.clone());
    let stored_spec = StoredSpec { schedule, trace: String::new(), caller_span: 0, ..stored_spec };
    let stored_spec = stored_spec.encode(&input);
    // A late request about a deleted schedule of this name must not match the new one's token.
    let fencing_token = FIRST_FENCING_TOKEN + (row.requested_us % INITIAL_TOKEN_RANGE) as u32;
    let writer = RowWriter { node: row.coordinator, requested_us: row.requested_us };
    let mut new =
        CallRow { call, schedule: name.to_string(), fencing_token, ..row }.written_by(writer);
    for _ in 0..MAX_UPDATE_ATTEMPTS {
        let old = records.rows.peek(call).await?.map(|(old, _)| old);
        new.due_ms = next_ms()?;
        let is_written = match old {
            None => records.rows.add(&new, &stored_spec).await?.is_none(),
            Some(old) => {
                // A time that has not fired yet stays due if the new rule has it too.
                if old.phase == RowPhase::Waiting && rule.last(old.due_ms)? == Some(old.due_ms) {
                    new.due_ms = new.due_ms.min(old.due_ms);
                }
                records.rows.replace(&old, &new, &stored_spec).await?
            }
        };
        if is_written {
            return Ok(new.due_ms);
        }
    }
    Err(CallError::new(Errno::Again, "the schedule is being modified concurrently; try again"))
}

/// Removes a schedule; returns whether there was one.
pub async fn remove(records: &Records, user: &Name, name: &Name) -> Result<bool, CallError> {
    let call = schedule_id(records, user, name.as_str());
    for _ in 0..MAX_UPDATE_ATTEMPTS {
        let Some((row, _)) = records.rows.get(call).await? else { return Ok(false) };
        if records.rows.withdraw(&row).await? == RowResponse::Missing {
            return Ok(true);
        }
    }
    Err(CallError::new(Errno::Again, "failed to remove the schedule: it is firing; try again"))
}

/// Lists at most `limit` schedules, of one user or of all. Fails rather than omit one.
pub async fn list(
    records: &Records,
    user: Option<&Name>,
    after: Option<(u64, CallId)>,
    limit: u32,
) -> Result<SchedulePage, CallError> {
    let user = user.map(Name::to_string).unwrap_or_default();
    let list =
        ListRows { user, name: String::new(), phases: Vec::new(), schedules: true, after, limit };
    let rows = records.rows.list(list).await?;
    let last = rows.last().filter(|_| rows.len() == limit as usize);
    let next = last.map(|row| (row.requested_us, row.call));
    let summaries = stream::iter(rows).map(|row| summary(records, row.call));
    let found: Vec<_> = summaries.buffer_unordered(CONCURRENT_READS).try_collect().await?;
    let mut schedules: Vec<_> = found.into_iter().flatten().collect();
    schedules.sort_by(|a, b| (&a.user, &a.name).cmp(&(&b.user, &b.name)));
    Ok(SchedulePage { schedules, next })
}

/// `None` if the schedule was removed since it was listed.
async fn summary(records: &Records, call: CallId) -> Result<Option<ScheduleSummary>, CallError> {
    let Some((row, first_chunk)) = records.rows.peek(call).await? else { return Ok(None) };
    if is_orphaned(records, &row) {
        return Ok(None);
    }
    let rule = StoredSpec::decode(&first_chunk)?.0.schedule;
    let CallRow { user, name: function, schedule: name, due_ms: next_ms, .. } = row;
    Ok(rule.map(|rule| ScheduleSummary { user, name, function, rule, next_ms }))
}

/// Whether the user who created a schedule was removed, even if the name has been reused.
fn is_orphaned(records: &Records, row: &CallRow) -> bool {
    let Ok(user) = Name::new(&row.user) else { return true };
    let consensus = &records.calls.node.consensus;
    // Only a node with a session is certain to know every user who has been issued a token.
    let since_ms = consensus.user_created_ms(&user);
    let is_gone = since_ms == 0 && consensus.session_is_live();
    (is_gone || since_ms * 1000 > row.requested_us)
        && schedule_id(records, &user, &row.schedule) != row.call
}

/// Creates the call of a due schedule, and advances the schedule. Of several missed times, only the
/// last one fires.
pub(super) async fn fire(
    records: &Records,
    row: &CallRow,
    mut stored_spec: StoredSpec,
    input: &Bytes,
) -> Result<(), CallError> {
    let Some(rule) = stored_spec.schedule.take() else { return Ok(()) };
    if is_orphaned(records, row) {
        // It must not call the functions of a later user of the same name.
        records.rows.withdraw(row).await?;
        return Ok(());
    }
    let now_ms = now_ms();
    let due_ms = rule.last(now_ms)?.map_or(row.due_ms, |last| last.max(row.due_ms));
    let (id, requested) = (row.call.0.to_le_bytes(), row.requested_us.to_le_bytes());
    let call = hash_id(&[b"due", &id, &requested, &due_ms.to_le_bytes()]);
    let mut new_call = CallRow {
        call,
        schedule: String::new(),
        requested_us: due_ms * 1000,
        fencing_token: FIRST_FENCING_TOKEN,
        ended_ms: 0,
        spec_len: 0,
        ..row.clone()
    };
    // The function may have been uploaded again since the schedule was added.
    let key = FunctionKey::new(&row.user, &row.name).ok();
    if let Some(entry) = key.and_then(|key| records.calls.node.consensus.function(&key)) {
        stored_spec.retries = entry.options.retries;
        new_call.retention_ms = entry.settings.retention_ms();
    }
    records.rows.add(&new_call, &stored_spec.encode(input)).await?;
    let fencing_token = row.fencing_token;
    let op = match rule.next(now_ms.max(due_ms))? {
        Some(due_ms) => RowOp::Reschedule { fencing_token, due_ms, prior_attempts: 0 },
        // The rule has no further due times.
        None => RowOp::Withdraw { fencing_token },
    };
    records.rows.change(row, op).await?;
    Ok(())
}
