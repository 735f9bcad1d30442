//! The primary's decision on each operation: whether it is allowed, and what to log for it.

use bytes::Bytes;
use faasm_util::plural::counted;
use faasm_util::rlimits::FileSizeLimit;
use faasm_wire::calls::records::{MAX_ROW_FRAGMENT, RowRequest, RowResponse};
use faasm_wire::consensus::SessionId;
use faasm_wire::consensus::locks::LockMode;
use faasm_wire::state::repair::StoredItem;
use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{
    ByteExtent, CHUNK, MAX_EXTENTS, MAX_FRAGMENT, MAX_STAGED, MAX_VALUE, OpRejection, OwnerRequest,
    OwnerResponse, PushOp, ValueOp, ValueVersion, WriteCondition, WriteId, WriteOp, WriteOutcome,
};

use super::apply::BOUND_BYTES;
use super::change::{ShardChangeRecord, WriteEffect, batch_len};
use super::damage::lost_item;
use super::read::ReadPlan;
use super::row_rules::{self, RowDecision};
use super::rows::RowFragment;
use super::sessions::WriteStatus;
use super::staged::{StageId, StagedBytes};
use super::table::{KEY_COST, ShardValues};
use super::unapplied::ProjectedKey;

/// What the primary must do about an operation.
#[derive(Debug)]
pub enum OpDecision {
    Respond(OwnerResponse),
    /// Log this record and [track](ShardValues::track_logged) it. Respond with its outcome when it
    /// is applied.
    Append(Bytes),
    /// Log this record and track it. Decide again when it is applied.
    AppendAndRetry(Bytes),
    /// Decide again when this logged record is applied.
    WaitFor(u64),
    Read(ReadPlan),
    /// Respond with these fragments of a durable call, skipping the given number of leading bytes.
    Row(RowResponse, Vec<RowFragment>, u64),
}

/// The position of the next record, and the limits that apply to it.
pub struct DecisionContext<'a> {
    pub epoch: u64,
    pub seq: u64,
    /// In milliseconds.
    pub now: u64,
    /// Returns the bytes left in a user's quota.
    pub quota_left: &'a dyn Fn(&str) -> u64,
    /// The bytes that the user may still stage.
    pub staging_left: u64,
    /// Returns whether the disk has capacity for this many bytes.
    pub has_space: &'a dyn Fn(u64) -> bool,
    pub file_size_limit: Option<FileSizeLimit>,
}

impl DecisionContext<'_> {
    fn generation(&self) -> u64 {
        (self.epoch << 40) | self.seq
    }

    /// Checks that a file can be written up to `end`. A record that is logged but cannot be applied
    /// would block its shard for all users.
    fn check_file_size(&self, end: u64) -> Result<(), OpRejection> {
        match self.file_size_limit {
            Some(limit) if end.next_multiple_of(CHUNK) > limit.bytes => Err(OpRejection::TooBig(
                format!("this write needs a file of {end} bytes on a node where {limit}"),
            )),
            _ => Ok(()),
        }
    }
}

/// A write that is being decided.
struct CandidateWrite<'a> {
    key: &'a StateKey,
    id: WriteId,
    /// The length of the payload.
    bytes: u64,
    /// The key's state after all logged records.
    projected: ProjectedKey,
    context: &'a DecisionContext<'a>,
}

type ResolvedWrite = Result<(ValueVersion, WriteEffect), OpRejection>;

impl ShardValues {
    /// Decides an operation. The caller has already checked the global lock, and that this node is
    /// the shard's primary.
    pub fn decide(
        &mut self,
        request: &OwnerRequest,
        body: &Bytes,
        context: &DecisionContext<'_>,
    ) -> OpDecision {
        if !request.key.is_valid() && !request.key.is_file_key() {
            return reject(OpRejection::Invalid("invalid key".into()));
        }
        if self.logged_through() + 1 != context.seq {
            // The log has a record that is neither tracked nor applied, so any decision could be
            // stale.
            return reject(OpRejection::NotOwner);
        }
        if let ValueOp::Row(row_request) = &request.op {
            return self.decide_row(row_request, body, context);
        }
        let projected = self.projected_key(&request.key);
        if let ValueOp::Write { id, .. } = &request.op {
            match self.sessions.status(id) {
                WriteStatus::Done(outcome) => {
                    return OpDecision::Respond(OwnerResponse::Written(outcome));
                }
                WriteStatus::OutsideWindow => {
                    let reason = "the write's sequence number is outside the session's window";
                    return reject(OpRejection::Invalid(reason.into()));
                }
                WriteStatus::New => {}
            }
            if let Some(seq) = self.pending_write(id.session, id.number) {
                return OpDecision::WaitFor(seq);
            }
        }
        // An unapplied push of staged data blocks writes to its value, and other such pushes.
        let staged_push = self.staged_push().map(|(seq, key)| (seq, *key == request.key));
        if let (Some((seq, is_same_key)), ValueOp::Write { write, .. }) = (staged_push, &request.op)
        {
            match write {
                WriteOp::Stage { .. } => {}
                WriteOp::Push(push) if is_same_key || push.staged.is_some() => {
                    return OpDecision::WaitFor(seq);
                }
                _ if is_same_key => return OpDecision::WaitFor(seq),
                _ => {}
            }
        }
        match self.resolve(request, body, &projected, context) {
            Err(rejection) => self.respond_when_stable(request, &projected, || reject(rejection)),
            Ok(Some(change)) => {
                let needed = body.len() as u64 * 2 + (64 << 10);
                // Operations that free space may use the disk's reserve.
                let frees_space = matches!(
                    &change,
                    ShardChangeRecord::Write {
                        effect: WriteEffect::Delete
                            | WriteEffect::Clear
                            | WriteEffect::Unstage { .. },
                        ..
                    } | ShardChangeRecord::Fence { .. }
                );
                if !frees_space && !(context.has_space)(needed + self.staged_copy_bytes(&change)) {
                    return reject(OpRejection::NoSpace);
                }
                OpDecision::Append(change.encode(body))
            }
            Ok(None) => {
                let token = request.proof.map_or(0, |proof| proof.token);
                let stored_token = self.keys.get(&request.key).map_or(0, |entry| entry.token);
                if token > stored_token && projected.token >= token {
                    return OpDecision::WaitFor(projected.pending);
                }
                if token > stored_token {
                    return match staged_push {
                        Some((seq, true)) => OpDecision::WaitFor(seq),
                        _ => fence_record(request),
                    };
                }
                self.plan_read(request, context.now)
            }
        }
    }

    /// Decides a request for the row of a durable call.
    fn decide_row(
        &self,
        request: &RowRequest,
        body: &Bytes,
        context: &DecisionContext<'_>,
    ) -> OpDecision {
        if let Some(seq) = self.rows.pending(request.call) {
            return OpDecision::WaitFor(seq);
        }
        let bytes = body.len() as u64;
        if body.len() > MAX_ROW_FRAGMENT {
            let reason = "the payload of a durable call request is too large";
            return reject(OpRejection::Invalid(reason.into()));
        }
        let stored = self.rows.get(request.call);
        match row_rules::decide(stored.map(|stored| &stored.row), &request.op, bytes) {
            RowDecision::Respond(response) => {
                let (fragments, skip) = self.rows.response_fragments(request).unwrap_or_default();
                OpDecision::Row(response, fragments, skip)
            }
            RowDecision::Change(change) => {
                let needs_quota = request.op.needs_quota();
                let (user, remaining) = (&request.user, (context.quota_left)(&request.user));
                if needs_quota && bytes.saturating_add(KEY_COST) > remaining {
                    let left = counted(remaining, "byte");
                    return reject(OpRejection::TooBig(format!(
                        "the quota of {user} has {left} left, and the inputs and outputs of \
                         durable calls count towards it; remove values or files, or ask an \
                         administrator to raise state.user_bytes"
                    )));
                }
                if needs_quota && !(context.has_space)(2 * bytes + (64 << 10)) {
                    return reject(OpRejection::NoSpace);
                }
                OpDecision::AppendAndRetry(ShardChangeRecord::Rows(change).encode(body))
            }
        }
    }

    /// The number of staged bytes that applying `change` will copy.
    fn staged_copy_bytes(&self, change: &ShardChangeRecord) -> u64 {
        let ShardChangeRecord::Write { id, effect, .. } = change else { return 0 };
        let WriteEffect::Push { staged: Some(push), fresh, .. } = effect else { return 0 };
        let stage = (id.session, *push);
        // A staging file that becomes the value's file is not copied.
        let is_linked = *fresh && self.staged.get(&stage).is_some_and(StagedBytes::is_linkable);
        if is_linked { 0 } else { self.projected_stage(stage).len.unwrap_or(0) }
    }

    /// Delays a response until the key's logged records are applied and the request's fencing token
    /// is recorded.
    fn respond_when_stable(
        &self,
        request: &OwnerRequest,
        projected: &ProjectedKey,
        response: impl FnOnce() -> OpDecision,
    ) -> OpDecision {
        if projected.pending > 0 {
            return OpDecision::WaitFor(projected.pending);
        }
        match request.proof {
            Some(proof) if proof.token > projected.token => fence_record(request),
            _ => response(),
        }
    }

    /// Returns the change to log, or `None` for a read.
    fn resolve(
        &self,
        request: &OwnerRequest,
        body: &Bytes,
        projected: &ProjectedKey,
        context: &DecisionContext<'_>,
    ) -> Result<Option<ShardChangeRecord>, OpRejection> {
        if request.proof.is_some_and(|proof| proof.token < projected.token) {
            return Err(OpRejection::LockLost);
        }
        let ValueOp::Write { id, write } = &request.op else { return Ok(None) };
        if request.proof.is_some_and(|proof| proof.mode == LockMode::Read) {
            return Err(OpRejection::ReadLock);
        }
        let bytes = body.len() as u64;
        let candidate =
            CandidateWrite { key: &request.key, id: *id, bytes, projected: *projected, context };
        let (version, effect) = self.resolve_write(&candidate, write)?;
        let (key, token) = (request.key.clone(), request.proof.map(|proof| proof.token));
        Ok(Some(ShardChangeRecord::Write { id: *id, key, token, version, effect }))
    }

    fn resolve_write(&self, candidate: &CandidateWrite<'_>, write: &WriteOp) -> ResolvedWrite {
        let CandidateWrite { bytes, projected, context, .. } = *candidate;
        let created = ValueVersion { generation: context.generation(), seq: context.seq };
        let changed = |was: ValueVersion| ValueVersion { seq: context.seq, ..was };
        let has_payload = matches!(
            write,
            WriteOp::Stage { .. }
                | WriteOp::Push(_)
                | WriteOp::Append
                | WriteOp::AppendUnmetered
                | WriteOp::AppendBatch { .. }
        );
        if bytes > MAX_FRAGMENT as u64 || (!has_payload && bytes > 0) {
            let reason = "the write's payload is too large or unexpected";
            return Err(OpRejection::Invalid(reason.into()));
        }
        match write {
            WriteOp::Create { len } => {
                if projected.value.is_some() {
                    return Err(OpRejection::Exists);
                }
                check_len(*len)?;
                candidate.check_quota(0, 0)?;
                Ok((created, WriteEffect::Create { len: *len }))
            }
            WriteOp::Stage { push, extents } => self.resolve_stage(candidate, *push, extents),
            WriteOp::Unstage { push } => {
                let staged = self.projected_stage((candidate.id.session, *push)).len;
                staged.ok_or(OpRejection::Missing)?;
                Ok((current_version(projected), WriteEffect::Unstage { push: *push }))
            }
            WriteOp::Push(push) => self.resolve_push(candidate, push),
            WriteOp::Append | WriteOp::AppendUnmetered | WriteOp::AppendBatch { .. } => {
                self.check_not_lost(candidate)?;
                let value = projected.value;
                let at = value.map_or(0, |value| value.len);
                let elements = value.map(|value| value.elements).unwrap_or_default();
                check_len(at + bytes)?;
                let added = match write {
                    WriteOp::AppendBatch { lengths } => lengths.len() as u64,
                    _ => 1,
                };
                context
                    .check_file_size((at + bytes).max((elements.count + added) * BOUND_BYTES))?;
                if *write != WriteOp::AppendUnmetered || !candidate.key.is_file_key() {
                    candidate.check_quota(bytes, 0)?;
                }
                let (index, preceding_bytes) = (elements.count, elements.bytes);
                let fresh = value.is_none();
                let effect = match write {
                    WriteOp::AppendBatch { lengths } => {
                        check_batch(lengths, bytes)?;
                        let lengths = lengths.clone();
                        WriteEffect::AppendBatch { at, index, preceding_bytes, lengths, fresh }
                    }
                    _ => WriteEffect::Append { at, index, preceding_bytes, len: bytes, fresh },
                };
                Ok((value.map_or(created, |value| changed(value.version)), effect))
            }
            WriteOp::ClearAppended => {
                let value = projected.value.ok_or(OpRejection::Missing)?;
                Ok((changed(value.version), WriteEffect::Clear))
            }
            WriteOp::Delete { condition } => {
                let version = projected.value.map(|value| value.version);
                check_condition(*condition, version)?;
                Ok((version.ok_or(OpRejection::Missing)?, WriteEffect::Delete))
            }
        }
    }

    fn resolve_stage(
        &self,
        candidate: &CandidateWrite<'_>,
        push: u64,
        extents: &[ByteExtent],
    ) -> ResolvedWrite {
        let CandidateWrite { key, id, bytes, projected, .. } = *candidate;
        let end = check_extents(extents, bytes)?;
        check_len(end)?;
        candidate.check_staging(bytes)?;
        let staged = self.projected_stage((id.session, push));
        let at = match staged.len {
            Some(len) => len,
            None if push == id.number => 0,
            None => return Err(OpRejection::Retry),
        };
        if at + bytes > MAX_STAGED {
            let reason = format!("a push can stage at most {MAX_STAGED} bytes");
            return Err(OpRejection::TooBig(reason));
        }
        candidate.context.check_file_size(end.max(at + bytes))?;
        self.check_staged_key((id.session, push), key)?;
        Ok((current_version(projected), WriteEffect::Stage { push, at, extents: extents.to_vec() }))
    }

    fn check_staged_key(&self, id: StageId, key: &StateKey) -> Result<(), OpRejection> {
        if self.staged.get(&id).is_none_or(|staged| staged.key == *key) {
            return Ok(());
        }
        Err(OpRejection::Invalid("the staged data belongs to a different value".into()))
    }

    fn resolve_push(&self, candidate: &CandidateWrite<'_>, push: &PushOp) -> ResolvedWrite {
        let CandidateWrite { key, id, bytes, projected, context } = *candidate;
        let mut end = check_extents(&push.extents, bytes)?;
        let version = projected.value.map(|value| value.version);
        check_condition(push.condition, version)?;
        if version.is_none() && !push.create {
            return Err(OpRejection::Missing);
        }
        let mut size = bytes;
        if let Some(number) = push.staged {
            let staged = self.projected_stage((id.session, number));
            size += staged.len.ok_or(OpRejection::Retry)?;
            end = end.max(staged.end);
            self.check_staged_key((id.session, number), key)?;
        }
        let fresh = push.replace || version.is_none();
        let old_len = if fresh { 0 } else { projected.value.map_or(0, |value| value.len) };
        let min_len = if push.create { old_len } else { 0 };
        let len = push.len.map_or(old_len.max(end), |len| len.max(min_len));
        if end > len {
            return Err(OpRejection::Invalid("the write extends past the end of the value".into()));
        }
        check_len(len)?;
        context.check_file_size(end)?;
        if !fresh && size < len {
            self.check_not_lost(candidate)?;
        }
        // Overwriting existing chunks uses no more quota, so it is always allowed.
        let grows = fresh || end > old_len || self.fills_gaps(key, push, size);
        if grows && !key.is_compaction_output() {
            let freed = if fresh { self.cost(key) } else { 0 };
            candidate.check_quota(size, freed)?;
        }
        let appended = projected.value.map_or(0, |value| value.elements.end);
        let clears_elements = fresh || len < appended;
        let generation = version.map_or(context.generation(), |version| version.generation);
        let (staged, extents) = (push.staged, push.extents.clone());
        let effect = WriteEffect::Push { staged, extents, len, fresh, clears_elements };
        Ok((ValueVersion { generation, seq: context.seq }, effect))
    }

    /// Rejects a change to a part of a value that is known to be unreadable.
    fn check_not_lost(&self, candidate: &CandidateWrite<'_>) -> Result<(), OpRejection> {
        if candidate.projected.value.is_some() && self.damage.is_lost(candidate.key) {
            return Err(lost_item(&StoredItem::Value(candidate.key.clone()), false));
        }
        Ok(())
    }

    /// Whether a push may write chunks that are not yet allocated.
    fn fills_gaps(&self, key: &StateKey, push: &PushOp, size: u64) -> bool {
        let Some(value) = self.value(key) else { return true };
        if push.staged.is_some() {
            return value.chunks.count() * CHUNK < size.max(value.len);
        }
        push.extents.iter().filter(|extent| extent.len > 0).any(|extent| {
            let last = (extent.off + extent.len - 1) / CHUNK;
            (extent.off / CHUNK..=last).any(|chunk| value.chunks.get(chunk).is_none())
        })
    }

    /// Builds the record that discards staged data which has expired or whose session has ended, if
    /// there is any.
    pub fn expired_staging_record(
        &self,
        now: u64,
        has_ended: &dyn Fn(SessionId) -> bool,
    ) -> Option<Bytes> {
        let is_expired = |since: u64| now.saturating_sub(since) >= STAGING_TIMEOUT_MS;
        let pushes: Vec<_> = self
            .staged
            .iter()
            .filter(|(id, staged)| is_expired(staged.last_write_ms) || has_ended(id.0))
            .map(|(id, _)| *id)
            .filter(|id| self.projected_stage(*id).pending == 0)
            .take(MAX_EXTENTS)
            .collect();
        (!pushes.is_empty()).then(|| ShardChangeRecord::Unstage { pushes }.encode(&[]))
    }

    /// Builds the record that discards the write outcomes of ended sessions. The caller must
    /// already be rejecting their writes, because a retry would otherwise be applied twice.
    pub fn ended_sessions_record(&self, has_ended: &dyn Fn(SessionId) -> bool) -> Option<Bytes> {
        let ended = self.sessions.all.keys().copied().filter(|session| has_ended(*session));
        let sessions: Vec<_> = ended.take(MAX_EXTENTS).collect();
        (!sessions.is_empty()).then(|| ShardChangeRecord::ForgetSessions { sessions }.encode(&[]))
    }
}

impl CandidateWrite<'_> {
    /// Staged data has its own allowance, as large as the quota, so that any value can be replaced.
    fn check_staging(&self, needed: u64) -> Result<(), OpRejection> {
        let (user, remaining) = (&self.key.user, self.context.staging_left);
        if needed.saturating_add(KEY_COST) <= remaining || self.key.is_compaction_output() {
            return Ok(());
        }
        let (left, timeout) = (counted(remaining, "byte"), STAGING_TIMEOUT_MS / 1000);
        Err(OpRejection::TooBig(format!(
            "unfinished pushes and uploads of {user} have {left} left, but this write needs \
             {needed}; a push or upload cannot exceed the user's quota, and abandoned ones are \
             discarded after {timeout} s"
        )))
    }

    /// Checks that a write which adds `needed` bytes and releases `freed` stays within the user's
    /// quota.
    fn check_quota(&self, needed: u64, freed: u64) -> Result<(), OpRejection> {
        let (user, remaining) = (&self.key.user, (self.context.quota_left)(&self.key.user));
        let needed =
            needed.saturating_add(if self.projected.value.is_none() { KEY_COST } else { 0 });
        if needed.saturating_sub(freed) <= remaining {
            return Ok(());
        }
        let left = counted(remaining, "byte");
        Err(OpRejection::TooBig(format!(
            "the quota of {user} has {left} left, but this write needs {needed} (each value counts \
             as {KEY_COST} bytes, plus {CHUNK} for each chunk with data); remove values, or ask an \
             administrator to raise state.user_bytes"
        )))
    }
}

/// The value's current version, which staging leaves unchanged, or zeros if there is no value.
fn current_version(projected: ProjectedKey) -> ValueVersion {
    projected.value.map_or(ValueVersion { generation: 0, seq: 0 }, |value| value.version)
}

/// Staged data is discarded this long after its last fragment arrived.
pub const STAGING_TIMEOUT_MS: u64 = 60_000;

fn reject(rejection: OpRejection) -> OpDecision {
    OpDecision::Respond(OwnerResponse::Rejected(rejection))
}

fn fence_record(request: &OwnerRequest) -> OpDecision {
    let token = request.proof.map_or(0, |proof| proof.token);
    let fence = ShardChangeRecord::Fence { key: request.key.clone(), token };
    OpDecision::AppendAndRetry(fence.encode(&[]))
}

fn check_len(len: u64) -> Result<(), OpRejection> {
    if len <= MAX_VALUE {
        return Ok(());
    }
    let reason = format!("a value of {len} bytes would exceed the limit of {MAX_VALUE} bytes");
    Err(OpRejection::TooBig(reason))
}

/// Validates the extents against the payload length `bytes`, and returns their highest end offset.
fn check_extents(extents: &[ByteExtent], bytes: u64) -> Result<u64, OpRejection> {
    let invalid = |reason: &str| OpRejection::Invalid(reason.into());
    if extents.len() > MAX_EXTENTS {
        return Err(invalid("too many extents"));
    }
    let mut end = 0_u64;
    let mut sum = 0_u64;
    for extent in extents {
        let last = extent.end().filter(|end| *end <= MAX_VALUE);
        end = end.max(last.ok_or_else(|| invalid("an extent exceeds the maximum value size"))?);
        sum = sum.saturating_add(extent.len);
    }
    if sum != bytes {
        return Err(invalid("the extents do not add up to the payload length"));
    }
    Ok(end)
}

fn check_batch(lengths: &[u32], bytes: u64) -> Result<(), OpRejection> {
    if (1..=MAX_EXTENTS).contains(&lengths.len()) && batch_len(lengths) == bytes {
        return Ok(());
    }
    Err(OpRejection::Invalid("invalid number or lengths of elements".into()))
}

fn check_condition(
    condition: WriteCondition,
    version: Option<ValueVersion>,
) -> Result<(), OpRejection> {
    let is_met = match condition {
        WriteCondition::Any => true,
        WriteCondition::Generation(expected) => {
            return match version {
                Some(version) if version.generation == expected => Ok(()),
                _ => Err(OpRejection::Stale),
            };
        }
        WriteCondition::Version(expected) => version == Some(expected),
        WriteCondition::Exists => version.is_some(),
        WriteCondition::Missing => version.is_none(),
    };
    if is_met { Ok(()) } else { Err(OpRejection::Mismatch(version)) }
}

/// A write's outcome, without chunk hashes.
pub(super) fn write_outcome(version: ValueVersion, len: u64, at: u64) -> WriteOutcome {
    WriteOutcome { version, len, offset: at, partial_chunks: Vec::new() }
}
