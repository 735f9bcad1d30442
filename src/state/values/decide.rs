//! The primary's decision on each operation: whether it is allowed, and what to log for it.

use bytes::Bytes;

use super::change::{ShardChangeRecord, WriteEffect};
use super::head::KeyHead;
use super::read::ReadPlan;
use super::row_rules::{self, RowDecision};
use super::rows::RowPlace;
use super::sessions::WriteStatus;
use super::staged::StagedBytes;
use super::table::{KEY_COST, ShardValues};
use crate::plural::counted;
use crate::wire::locks::LockMode;
use crate::wire::records::{MAX_ROW_PIECE, RowAnswer, RowRequest};
use crate::wire::shards::StateKey;
use crate::wire::state::{
    ByteExtent, CHUNK, MAX_EXTENTS, MAX_PIECE, MAX_STAGED, MAX_VALUE, OpRefusal, OwnerAnswer,
    OwnerRequest, PushOp, ValueOp, ValueVersion, WriteCondition, WriteId, WriteOp, WriteOutcome,
};

/// What the primary must do about an operation.
#[derive(Debug)]
pub enum OpDecision {
    Answer(OwnerAnswer),
    /// Log this record and [track](ShardValues::track_logged) it. Respond with its outcome when it
    /// is applied.
    Append(Bytes),
    /// Log this record and track it. Decide again when it is applied.
    Fence(Bytes),
    /// Decide again when this logged record is applied.
    After(u64),
    Read(ReadPlan),
    /// Respond with these fragments of a durable call, skipping the given number of leading bytes.
    Row(RowAnswer, Vec<RowPlace>, u64),
}

/// The position of the next record, and the limits that apply to it.
pub struct NextRecord<'a> {
    pub epoch: u64,
    pub seq: u64,
    /// In milliseconds.
    pub now: u64,
    /// Returns the bytes left in a user's quota.
    pub room: &'a dyn Fn(&str) -> u64,
    /// The bytes that the user may still stage.
    pub staging: u64,
    /// Returns whether the disk has capacity for this many bytes.
    pub space: &'a dyn Fn(u64) -> bool,
}

impl NextRecord<'_> {
    fn generation(&self) -> u64 {
        (self.epoch << 40) | self.seq
    }
}

/// A write that is being decided.
struct WriteQuestion<'a> {
    key: &'a StateKey,
    id: WriteId,
    /// The length of the payload.
    bytes: u64,
    /// The key's state after all logged records.
    head: KeyHead,
    next: &'a NextRecord<'a>,
}

type ResolvedWrite = Result<(ValueVersion, WriteEffect), OpRefusal>;

impl ShardValues {
    /// Decides an operation. The caller has already checked the global lock, and that this node is
    /// the shard's primary.
    pub fn decide(
        &mut self,
        ask: &OwnerRequest,
        body: &Bytes,
        next: &NextRecord<'_>,
    ) -> OpDecision {
        if !ask.key.is_valid() && !ask.key.is_of_files() {
            return refuse(OpRefusal::Invalid("invalid key".into()));
        }
        if self.logged_through() + 1 != next.seq {
            // The log has a record that is neither tracked nor applied, so any decision could be
            // stale.
            return refuse(OpRefusal::NotOwner);
        }
        if let ValueOp::Row(row_request) = &ask.op {
            return self.decide_row(row_request, body, next);
        }
        let head = self.key_head(&ask.key);
        if let ValueOp::Write { id, .. } = &ask.op {
            match self.sessions.find(id) {
                WriteStatus::Done(written) => {
                    return OpDecision::Answer(OwnerAnswer::Written(written));
                }
                WriteStatus::Outside => {
                    return refuse(OpRefusal::Invalid(
                        "the write's sequence number is outside the session's window".into(),
                    ));
                }
                WriteStatus::New => {}
            }
            if let Some(seq) = self.pending_write(id.session, id.number) {
                return OpDecision::After(seq);
            }
        }
        // An unapplied push of staged data blocks writes to its value, and other such pushes.
        let long = self.long().map(|(seq, key)| (seq, *key == ask.key));
        if let (Some((seq, same)), ValueOp::Write { write, .. }) = (long, &ask.op) {
            match write {
                WriteOp::Stage { .. } => {}
                WriteOp::Push(push) if same || push.staged.is_some() => {
                    return OpDecision::After(seq);
                }
                _ if same => return OpDecision::After(seq),
                _ => {}
            }
        }
        match self.resolve(ask, body, &head, next) {
            Err(refusal) => self.settled(ask, &head, || refuse(refusal)),
            Ok(Some(change)) => {
                let needed = body.len() as u64 * 2 + (64 << 10);
                // Operations that free space may use the disk's reserve.
                let frees = matches!(
                    &change,
                    ShardChangeRecord::Write {
                        does: WriteEffect::Delete
                            | WriteEffect::Clear
                            | WriteEffect::Unstage { .. },
                        ..
                    } | ShardChangeRecord::Fence { .. }
                );
                if !frees && !(next.space)(needed + self.staged_by(&change)) {
                    return refuse(OpRefusal::NoSpace);
                }
                OpDecision::Append(change.encode(body))
            }
            Ok(None) => {
                let token = ask.proof.map_or(0, |proof| proof.token);
                let known = self.keys.get(&ask.key).map_or(0, |entry| entry.token);
                if token > known && head.token >= token {
                    return OpDecision::After(head.pending);
                }
                if token > known {
                    let before = long.filter(|(_, same)| *same);
                    return before.map_or_else(|| fence(ask), |(seq, _)| OpDecision::After(seq));
                }
                self.plan(ask, next.now)
            }
        }
    }

    /// Decides a request for the row of a durable call.
    fn decide_row(&self, request: &RowRequest, body: &Bytes, next: &NextRecord<'_>) -> OpDecision {
        if let Some(seq) = self.rows.pending(request.call) {
            return OpDecision::After(seq);
        }
        let bytes = body.len() as u64;
        if body.len() > MAX_ROW_PIECE {
            return refuse(OpRefusal::Invalid(
                "the payload of a durable call request is too large".into(),
            ));
        }
        let stored = self.rows.get(request.call);
        match row_rules::decide(stored.map(|stored| &stored.row), &request.op, bytes) {
            RowDecision::Answer(answer) => {
                let (places, skip) = self.rows.beside(request).unwrap_or_default();
                OpDecision::Row(answer, places, skip)
            }
            RowDecision::Change(change) => {
                let adds = request.op.needs_quota();
                let (user, room) = (&request.user, (next.room)(&request.user));
                if adds && bytes.saturating_add(KEY_COST) > room {
                    let left = counted(room, "byte");
                    return refuse(OpRefusal::TooBig(format!(
                        "the quota of {user} has {left} left, and the inputs and outputs of \
                         durable calls count towards it; remove values or files, or ask an \
                         administrator to raise state.user_bytes"
                    )));
                }
                if adds && !(next.space)(2 * bytes + (64 << 10)) {
                    return refuse(OpRefusal::NoSpace);
                }
                OpDecision::Fence(ShardChangeRecord::Rows(change).encode(body))
            }
        }
    }

    /// The number of staged bytes that applying `change` will copy.
    fn staged_by(&self, change: &ShardChangeRecord) -> u64 {
        match change {
            ShardChangeRecord::Write {
                id,
                does: WriteEffect::Push { staged: Some(push), fresh, .. },
                ..
            } => {
                // A staging file that becomes the value's file is not copied.
                let whole =
                    self.staged.get(&(id.session, *push)).is_some_and(StagedBytes::is_whole);
                let copied = if *fresh && whole { None } else { Some(()) };
                copied.and_then(|()| self.stage_head((id.session, *push)).len).unwrap_or(0)
            }
            _ => 0,
        }
    }

    /// Delays a response until the key's logged records are applied and the request's fencing token
    /// is recorded.
    fn settled(
        &self,
        ask: &OwnerRequest,
        head: &KeyHead,
        answer: impl FnOnce() -> OpDecision,
    ) -> OpDecision {
        if head.pending > 0 {
            return OpDecision::After(head.pending);
        }
        match ask.proof {
            Some(proof) if proof.token > head.token => fence(ask),
            _ => answer(),
        }
    }

    /// Returns the change to log, or `None` for a read.
    fn resolve(
        &self,
        ask: &OwnerRequest,
        body: &Bytes,
        head: &KeyHead,
        next: &NextRecord<'_>,
    ) -> Result<Option<ShardChangeRecord>, OpRefusal> {
        if ask.proof.is_some_and(|proof| proof.token < head.token) {
            return Err(OpRefusal::LockLost);
        }
        let ValueOp::Write { id, write } = &ask.op else { return Ok(None) };
        if ask.proof.is_some_and(|proof| proof.mode == LockMode::Read) {
            return Err(OpRefusal::ReadLock);
        }
        let bytes = body.len() as u64;
        let asked = WriteQuestion { key: &ask.key, id: *id, bytes, head: *head, next };
        let (version, does) = self.resolve_write(&asked, write)?;
        let token = ask.proof.map(|proof| proof.token);
        Ok(Some(ShardChangeRecord::Write { id: *id, key: ask.key.clone(), token, version, does }))
    }

    fn resolve_write(&self, asked: &WriteQuestion<'_>, write: &WriteOp) -> ResolvedWrite {
        let WriteQuestion { bytes, head, next, .. } = *asked;
        let made = ValueVersion { generation: next.generation(), seq: next.seq };
        let changed = |was: ValueVersion| ValueVersion { seq: next.seq, ..was };
        let carries = matches!(
            write,
            WriteOp::Stage { .. } | WriteOp::Push(_) | WriteOp::Append | WriteOp::AppendUnmetered
        );
        if bytes > MAX_PIECE as u64 || (!carries && bytes > 0) {
            return Err(OpRefusal::Invalid(
                "the write's payload is too large or unexpected".into(),
            ));
        }
        match write {
            WriteOp::Create { len } => {
                if head.value.is_some() {
                    return Err(OpRefusal::Exists);
                }
                check_len(*len)?;
                asked.check_quota(0, 0)?;
                Ok((made, WriteEffect::Create { len: *len }))
            }
            WriteOp::Stage { push, extents } => self.resolve_stage(asked, *push, extents),
            WriteOp::Unstage { push } => {
                let staged = self.stage_head((asked.id.session, *push)).len;
                staged.ok_or(OpRefusal::Missing)?;
                Ok((staged_beside(head), WriteEffect::Unstage { push: *push }))
            }
            WriteOp::Push(push) => self.resolve_push(asked, push),
            WriteOp::Append | WriteOp::AppendUnmetered => {
                let value = head.value;
                let at = value.map_or(0, |value| value.len);
                let elements = value.map(|value| value.elements).unwrap_or_default();
                check_len(at + bytes)?;
                if *write == WriteOp::Append || !asked.key.is_of_files() {
                    asked.check_quota(bytes, 0)?;
                }
                let (index, before) = (elements.count, elements.bytes);
                let does =
                    WriteEffect::Append { at, index, before, len: bytes, fresh: value.is_none() };
                Ok((value.map_or(made, |value| changed(value.version)), does))
            }
            WriteOp::ClearAppended => {
                let value = head.value.ok_or(OpRefusal::Missing)?;
                Ok((changed(value.version), WriteEffect::Clear))
            }
            WriteOp::Delete { only } => {
                let version = head.value.map(|value| value.version);
                check_only(*only, version)?;
                Ok((version.ok_or(OpRefusal::Missing)?, WriteEffect::Delete))
            }
        }
    }

    fn resolve_stage(
        &self,
        asked: &WriteQuestion<'_>,
        push: u64,
        extents: &[ByteExtent],
    ) -> ResolvedWrite {
        let WriteQuestion { key, id, bytes, head, .. } = *asked;
        let end = check_extents(extents, bytes)?;
        check_len(end)?;
        asked.check_staging(bytes)?;
        let staged = self.stage_head((id.session, push));
        let at = match staged.len {
            Some(len) => len,
            None if push == id.number => 0,
            None => return Err(OpRefusal::Again),
        };
        if at + bytes > MAX_STAGED {
            return Err(OpRefusal::TooBig(format!("a push can stage at most {MAX_STAGED} bytes")));
        }
        if self.staged.get(&(id.session, push)).is_some_and(|staged| staged.key != *key) {
            return Err(OpRefusal::Invalid("the staged data belongs to a different value".into()));
        }
        Ok((staged_beside(head), WriteEffect::Stage { push, at, extents: extents.to_vec() }))
    }

    fn resolve_push(&self, asked: &WriteQuestion<'_>, push: &PushOp) -> ResolvedWrite {
        let WriteQuestion { key, id, bytes, head, next } = *asked;
        let mut end = check_extents(&push.extents, bytes)?;
        let version = head.value.map(|value| value.version);
        check_only(push.only, version)?;
        if version.is_none() && !push.create {
            return Err(OpRefusal::Missing);
        }
        let mut size = bytes;
        if let Some(number) = push.staged {
            let staged = self.stage_head((id.session, number));
            size += staged.len.ok_or(OpRefusal::Again)?;
            end = end.max(staged.reach);
            if self.staged.get(&(id.session, number)).is_some_and(|staged| staged.key != *key) {
                return Err(OpRefusal::Invalid(
                    "the staged data belongs to a different value".into(),
                ));
            }
        }
        let fresh = push.replace || version.is_none();
        let was = if fresh { 0 } else { head.value.map_or(0, |value| value.len) };
        let least = if push.create { was } else { 0 };
        let len = push.len.map_or(was.max(end), |len| len.max(least));
        if end > len {
            return Err(OpRefusal::Invalid("the write extends past the end of the value".into()));
        }
        check_len(len)?;
        // Overwriting existing chunks uses no more quota, so it is always allowed.
        let grows = fresh || end > was || self.fills_gaps(key, push, size);
        if grows && !key.is_compaction_output() {
            let freed = if fresh { self.cost(key) } else { 0 };
            asked.check_quota(size, freed)?;
        }
        let appended = head.value.map_or(0, |value| value.elements.end);
        let forget = fresh || len < appended;
        let seq = next.seq;
        let version = version.map_or(ValueVersion { generation: next.generation(), seq }, |v| {
            ValueVersion { seq, ..v }
        });
        let extents = push.extents.clone();
        Ok((version, WriteEffect::Push { staged: push.staged, extents, len, fresh, forget }))
    }

    /// Whether a push may write chunks that are not yet allocated.
    fn fills_gaps(&self, key: &StateKey, push: &PushOp, size: u64) -> bool {
        let Some(value) = self.keys.get(key).and_then(|entry| entry.value.as_ref()) else {
            return true;
        };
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
    pub fn overdue(
        &self,
        now: u64,
        is_over: &dyn Fn(crate::wire::consensus::SessionId) -> bool,
    ) -> Option<Bytes> {
        let late = |since: u64| now.saturating_sub(since) >= STAGED_MS;
        let pushes: Vec<_> = self
            .staged
            .iter()
            .filter(|(id, staged)| late(staged.since) || is_over(id.0))
            .map(|(id, _)| *id)
            .filter(|id| self.stage_head(*id).pending == 0)
            .take(MAX_EXTENTS)
            .collect();
        (!pushes.is_empty()).then(|| ShardChangeRecord::Unstage { pushes }.encode(&[]))
    }

    /// Builds the record that discards the write outcomes of ended sessions. The caller must
    /// already be rejecting their writes, because a retry would otherwise be applied twice.
    pub fn forget(
        &self,
        is_over: &dyn Fn(crate::wire::consensus::SessionId) -> bool,
    ) -> Option<Bytes> {
        let over = self.sessions.all.keys().copied().filter(|session| is_over(*session));
        let sessions: Vec<_> = over.take(MAX_EXTENTS).collect();
        (!sessions.is_empty()).then(|| ShardChangeRecord::Forget { sessions }.encode(&[]))
    }
}

impl WriteQuestion<'_> {
    /// Staged data has its own allowance, as large as the quota, so that any value can be replaced.
    fn check_staging(&self, more: u64) -> Result<(), OpRefusal> {
        let (user, room) = (&self.key.user, self.next.staging);
        if more.saturating_add(KEY_COST) <= room || self.key.is_compaction_output() {
            return Ok(());
        }
        let (left, timeout) = (counted(room, "byte"), STAGED_MS / 1000);
        Err(OpRefusal::TooBig(format!(
            "unfinished pushes and uploads of {user} have {left} left, but this write needs \
             {more}; a push or upload cannot exceed the user's quota, and abandoned ones are \
             discarded after {timeout} s"
        )))
    }

    /// Checks that a write which adds `more` bytes and releases `freed` stays within the user's
    /// quota.
    fn check_quota(&self, more: u64, freed: u64) -> Result<(), OpRefusal> {
        let (user, room) = (&self.key.user, (self.next.room)(&self.key.user));
        let more = more.saturating_add(if self.head.value.is_none() { KEY_COST } else { 0 });
        if more.saturating_sub(freed) <= room {
            return Ok(());
        }
        let left = counted(room, "byte");
        Err(OpRefusal::TooBig(format!(
            "the quota of {user} has {left} left, but this write needs {more} (each value counts \
             as {KEY_COST} bytes, plus {CHUNK} for each chunk with data); remove values, or ask an \
             administrator to raise state.user_bytes"
        )))
    }
}

/// The value's current version, which staging leaves unchanged, or zeros if there is no value.
fn staged_beside(head: KeyHead) -> ValueVersion {
    head.value.map_or(ValueVersion { generation: 0, seq: 0 }, |value| value.version)
}

/// Staged data is discarded this long after its last fragment arrived.
pub const STAGED_MS: u64 = 60_000;

fn refuse(refusal: OpRefusal) -> OpDecision {
    OpDecision::Answer(OwnerAnswer::Refused(refusal))
}

fn fence(ask: &OwnerRequest) -> OpDecision {
    let token = ask.proof.map_or(0, |proof| proof.token);
    OpDecision::Fence(ShardChangeRecord::Fence { key: ask.key.clone(), token }.encode(&[]))
}

fn check_len(len: u64) -> Result<(), OpRefusal> {
    if len <= MAX_VALUE {
        return Ok(());
    }
    Err(OpRefusal::TooBig(format!(
        "a value of {len} bytes would exceed the limit of {MAX_VALUE} bytes"
    )))
}

/// Validates the extents against the payload length `bytes`, and returns their highest end offset.
fn check_extents(extents: &[ByteExtent], bytes: u64) -> Result<u64, OpRefusal> {
    let invalid = |why: &str| OpRefusal::Invalid(why.into());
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

fn check_only(only: WriteCondition, version: Option<ValueVersion>) -> Result<(), OpRefusal> {
    let fits = match only {
        WriteCondition::Any => true,
        WriteCondition::Generation(wanted) => {
            return match version {
                Some(version) if version.generation == wanted => Ok(()),
                _ => Err(OpRefusal::Stale),
            };
        }
        WriteCondition::Version(wanted) => version == Some(wanted),
        WriteCondition::Exists => version.is_some(),
        WriteCondition::Missing => version.is_none(),
    };
    if fits { Ok(()) } else { Err(OpRefusal::Mismatch(version)) }
}

/// A write's outcome, without chunk hashes.
pub(super) fn written(version: ValueVersion, len: u64, at: u64) -> WriteOutcome {
    WriteOutcome { version, len, at, parts: Vec::new() }
}
