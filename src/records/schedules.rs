//! Schedules, which create a call at each due time. Like a delayed call, a schedule is a row
//! without a coordinator. When it is due, the primary of its shard creates the call and then
//! advances the schedule. The call's id is derived from the schedule and the due time, so it is
//! created exactly once even if a node fails between the two steps.
//!
//! A paused schedule is due at [`PAUSED_DUE_MS`], which never comes.

use bytes::Bytes;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, FunctionKey, Name};
use faasm_util::clock::now_ms;
use faasm_wire::calls::records::{CallRow, ListRows, RowOp, RowPhase, RowResponse, RowWriter};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::call_store::FIRST_FENCING_TOKEN;
pub use super::cron::{RuleError, ScheduleRule};
pub use super::encoding::LastRun;
use super::encoding::{ScheduleOrigin, StoredSpec};
use super::{InvokeRequest, Invoker, Records};

/// How many times a change is tried while the schedule fires or other requests change it.
const MAX_UPDATE_ATTEMPTS: usize = 32;
const CONCURRENT_READS: usize = 16;
/// A schedule's first fencing token is below this, which leaves enough tokens to fire every second
/// for a century.
const INITIAL_TOKEN_RANGE: u64 = 1 << 30;
/// The due time of a paused schedule.
pub const PAUSED_DUE_MS: u64 = u64::MAX;

/// A schedule as it is listed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScheduleSummary {
    pub user: String,
    pub name: String,
    /// The function that it calls.
    pub function: String,
    pub rule: ScheduleRule,
    /// The next due time, in milliseconds since 1970; `None` while it is paused.
    pub next_ms: Option<u64>,
    pub last_run: Option<LastRun>,
}

impl ScheduleSummary {
    fn new(row: CallRow, rule: ScheduleRule, last_run: Option<LastRun>) -> Self {
        let CallRow { user, name: function, schedule: name, due_ms, .. } = row;
        let next_ms = (due_ms != PAUSED_DUE_MS).then_some(due_ms);
        Self { user, name, function, rule, next_ms, last_run }
    }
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

pub(super) fn schedule_id(records: &Records, user: &Name, name: &str) -> CallId {
    let since_ms = records.calls.node.consensus.user_created_ms(user);
    hash_id(&[b"schedule", user.as_str().as_bytes(), &since_ms.to_le_bytes(), name.as_bytes()])
}

/// Adds a schedule, or atomically replaces the one with this name. Each of its calls uses
/// `request`. A replaced schedule keeps its last result, and stays paused if it was.
pub async fn add(
    invoker: &Invoker,
    name: &Name,
    rule: ScheduleRule,
    request: InvokeRequest,
) -> Result<ScheduleSummary, CallError> {
    let records = &invoker.records;
    let next_ms = || next_due_ms(&rule);
    let call = schedule_id(records, &request.key.user, name.as_str());
    let input = request.input.clone();
    let (row, stored_spec) = invoker.waiting_row(request, next_ms()?)?;
    // Each call starts its own trace.
    let schedule = Some(rule.clone());
    let mut spec = StoredSpec { schedule, trace: String::new(), caller_span: 0, ..stored_spec };
    let mut stored_spec = spec.encode(&input);
    // A late request about a deleted schedule of this name must not match the new one's token.
    let fencing_token = FIRST_FENCING_TOKEN + (row.requested_us % INITIAL_TOKEN_RANGE) as u32;
    let writer = RowWriter { node: row.coordinator, requested_us: row.requested_us };
    let mut new =
        CallRow { call, schedule: name.to_string(), fencing_token, ..row }.written_by(writer);
    for _ in 0..MAX_UPDATE_ATTEMPTS {
        let (old, old_spec) = records.rows.peek(call).await?.unzip();
        // A schedule whose spec is damaged can still be replaced.
        let last_run = old_spec.and_then(|bytes| StoredSpec::decode(&bytes).ok()?.0.last_run);
        if last_run != spec.last_run {
            spec.last_run = last_run;
            stored_spec = spec.encode(&input);
            // The chunks that an earlier attempt has staged belong to a different spec.
            new = new.written_by(records.new_writer());
        }
        new.due_ms = next_ms()?;
        let is_written = match old {
            None => records.rows.add(&new, &stored_spec).await?.is_none(),
            Some(old) => {
                if old.due_ms == PAUSED_DUE_MS {
                    new.due_ms = PAUSED_DUE_MS;
                } else if old.phase == RowPhase::Waiting
                    && rule.last(old.due_ms)? == Some(old.due_ms)
                {
                    // A time that has not fired yet stays due if the new rule has it too.
                    new.due_ms = new.due_ms.min(old.due_ms);
                }
                records.rows.replace(&old, &new, &stored_spec).await?
            }
        };
        if is_written {
            return Ok(ScheduleSummary::new(new, rule, spec.last_run));
        }
    }
    Err(modified_concurrently())
}

fn next_due_ms(rule: &ScheduleRule) -> Result<u64, CallError> {
    let never_due = || CallError::new(Errno::Inval, format!("`{}` would never fire", rule.cron));
    rule.next(now_ms())?.ok_or_else(never_due)
}

fn modified_concurrently() -> CallError {
    CallError::new(Errno::Again, "the schedule is being modified concurrently; try again")
}

/// Reads a schedule with the first chunk of its spec, unless it is still being added.
async fn find(records: &Records, key: &FunctionKey) -> Result<Option<(CallRow, Bytes)>, CallError> {
    let found = records.rows.peek(schedule_id(records, &key.user, key.name.as_str())).await?;
    Ok(found.filter(|(row, _)| row.phase != RowPhase::Preparing))
}

/// Pauses a schedule, or resumes it at its next due time from now. Does nothing if it is already in
/// that state. Returns `None` if there is no such schedule.
pub async fn set_paused(
    records: &Records,
    key: &FunctionKey,
    paused: bool,
) -> Result<Option<ScheduleSummary>, CallError> {
    for _ in 0..MAX_UPDATE_ATTEMPTS {
        let Some((row, first_chunk)) = find(records, key).await? else { return Ok(None) };
        let StoredSpec { schedule, last_run, .. } = StoredSpec::decode(&first_chunk)?.0;
        let Some(rule) = schedule else { return Ok(None) };
        if (row.due_ms == PAUSED_DUE_MS) == paused {
            return Ok(Some(ScheduleSummary::new(row, rule, last_run)));
        }
        let due_ms = if paused { PAUSED_DUE_MS } else { next_due_ms(&rule)? };
        // The response cannot tell this change from a concurrent one, so the row is read again.
        let op = RowOp::Reschedule { fencing_token: row.fencing_token, due_ms, prior_attempts: 0 };
        records.rows.change(&row, op).await?;
    }
    Err(modified_concurrently())
}

/// Creates an additional call of a schedule now, even if it is paused. Returns `None` if there is
/// no such schedule.
pub async fn run_now(records: &Records, key: &FunctionKey) -> Result<Option<CallId>, CallError> {
    let node = &records.calls.node;
    let _admission = records.calls.accounts.begin_admission()?;
    for _ in 0..MAX_UPDATE_ATTEMPTS {
        let Some((row, first_chunk)) = find(records, key).await? else { return Ok(None) };
        let function = FunctionKey::new(&row.user, &row.name);
        let function = function.map_err(|error| CallError::new(Errno::Io, error.to_string()))?;
        records.calls.accounts.function(&function)?;
        let Some((spec, input)) = whole_spec(records, &row, &first_chunk).await? else { continue };
        let call = CallId(node.random_u128());
        create_call(records, &row, (call, now_ms()), spec, &input).await?;
        return Ok(Some(call));
    }
    Err(modified_concurrently())
}

/// Reads the rest of a schedule's spec. Returns `None` if the schedule changed between two chunks.
pub(super) async fn whole_spec(
    records: &Records,
    row: &CallRow,
    first_chunk: &Bytes,
) -> Result<Option<(StoredSpec, Bytes)>, CallError> {
    if first_chunk.len() as u64 >= row.spec_len {
        return StoredSpec::decode(first_chunk).map(Some);
    }
    match records.rows.read_spec(row).await {
        Ok(spec) => Ok(Some(spec)),
        Err(error) => match records.rows.get(row.call).await? {
            Some((current, _)) if current.fencing_token == row.fencing_token => Err(error),
            _ => Ok(None),
        },
    }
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

/// The names of at most `limit` schedules that call a function, in order.
pub async fn names_calling(
    records: &Records,
    function: &FunctionKey,
    limit: u32,
) -> Result<Vec<String>, CallError> {
    let (user, name) = (function.user.to_string(), function.name.to_string());
    let list = ListRows { user, name, phases: Vec::new(), schedules: true, after: None, limit };
    let rows = records.rows.list(list).await?.into_iter();
    let mut names: Vec<_> =
        rows.filter(|row| !is_orphaned(records, row)).map(|row| row.schedule).collect();
    names.sort();
    Ok(names)
}

/// `None` if the schedule was removed since it was listed.
async fn summary(records: &Records, call: CallId) -> Result<Option<ScheduleSummary>, CallError> {
    let Some((row, first_chunk)) = records.rows.peek(call).await? else { return Ok(None) };
    if is_orphaned(records, &row) {
        return Ok(None);
    }
    let StoredSpec { schedule, last_run, .. } = StoredSpec::decode(&first_chunk)?.0;
    Ok(schedule.map(|rule| ScheduleSummary::new(row, rule, last_run)))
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
    create_call(records, row, (call, due_ms), stored_spec, input).await?;
    let fencing_token = row.fencing_token;
    let op = match rule.next(now_ms.max(due_ms))? {
        Some(due_ms) => RowOp::Reschedule { fencing_token, due_ms, prior_attempts: 0 },
        // The rule has no further due times.
        None => RowOp::Withdraw { fencing_token },
    };
    records.rows.change(row, op).await?;
    Ok(())
}

/// Creates a call of the schedule in `row`, which some node adopts once it is due.
async fn create_call(
    records: &Records,
    row: &CallRow,
    (call, due_ms): (CallId, u64),
    stored_spec: StoredSpec,
    input: &Bytes,
) -> Result<(), CallError> {
    let scheduled_by =
        Some(ScheduleOrigin { name: row.schedule.clone(), created_us: row.requested_us });
    let mut stored_spec =
        StoredSpec { schedule: None, last_run: None, scheduled_by, ..stored_spec };
    let mut new_call = CallRow {
        call,
        schedule: String::new(),
        requested_us: due_ms * 1000,
        fencing_token: FIRST_FENCING_TOKEN,
        due_ms,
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
    Ok(())
}
