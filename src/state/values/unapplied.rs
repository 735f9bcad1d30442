//! Tracks records that are logged but not yet applied. Later writes are decided against the state
//! that these records will produce, so writes can be pipelined.

use std::collections::HashMap;

use faasm_wire::consensus::SessionId;
use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{ByteExtent, ValueVersion};

use super::change::{ShardChangeRecord, WriteEffect, batch_len};
use super::staged::{StageId, StagedBytes};
use super::table::{AppendedElements, KEY_COST, KeyEntry, ShardValues, StoredValue};

/// The properties of a value that decisions depend on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ValueSummary {
    pub version: ValueVersion,
    pub len: u64,
    pub elements: AppendedElements,
}

/// The state of a key after all logged records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ProjectedKey {
    /// The last unapplied record for the key, or 0 if there is none.
    pub pending: u64,
    /// The highest fencing token.
    pub token: u64,
    pub value: Option<ValueSummary>,
}

/// The state of a push's staged data after all logged records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProjectedStage {
    /// The last unapplied record for the push, or 0 if there is none.
    pub pending: u64,
    /// The bytes staged, or `None` if the data is absent, consumed or discarded.
    pub len: Option<u64>,
    /// The highest end offset in the value.
    pub end: u64,
}

#[derive(Debug, Default)]
pub struct UnappliedRecords {
    keys: HashMap<StateKey, ProjectedKey>,
    staged: HashMap<StageId, ProjectedStage>,
    writes: HashMap<(SessionId, u64), u64>,
    /// The unapplied push of staged data: its record, key and size.
    staged_push: Option<(u64, StateKey, u64)>,
    last: u64,
    /// For each user, upper bounds on the stored bytes and the staged bytes that these records add.
    charged: HashMap<String, (u64, u64)>,
}

impl ShardValues {
    pub fn projected_key(&self, key: &StateKey) -> ProjectedKey {
        self.unapplied.keys.get(key).copied().unwrap_or_else(|| {
            let entry = self.keys.get(key);
            let value = entry.and_then(|entry| entry.value.as_ref()).map(summarize);
            ProjectedKey {
                pending: 0,
                token: entry.map_or(0, |entry: &KeyEntry| entry.token),
                value,
            }
        })
    }

    pub fn projected_stage(&self, id: StageId) -> ProjectedStage {
        self.unapplied.staged.get(&id).copied().unwrap_or_else(|| {
            let staged = self.staged.get(&id);
            ProjectedStage {
                pending: 0,
                len: staged.map(StagedBytes::bytes),
                end: staged.map_or(0, StagedBytes::end),
            }
        })
    }

    /// The record of a write, if it is logged but not applied.
    pub fn pending_write(&self, session: SessionId, number: u64) -> Option<u64> {
        self.unapplied.writes.get(&(session, number)).copied()
    }

    /// The record and key of the unapplied push of staged data, if any.
    pub(super) fn staged_push(&self) -> Option<(u64, &StateKey)> {
        self.unapplied.staged_push.as_ref().map(|(seq, key, _)| (*seq, key))
    }

    /// All records up to this one are tracked or applied.
    pub fn logged_through(&self) -> u64 {
        self.unapplied.last.max(self.applied)
    }

    /// Upper bounds on the stored bytes and the staged bytes that unapplied records add for a user.
    pub(super) fn charged(&self, user: &str) -> (u64, u64) {
        let (added, staged) = self.unapplied.charged.get(user).copied().unwrap_or_default();
        let staged_push =
            self.unapplied.staged_push.as_ref().filter(|(_, key, _)| key.user == user);
        (added + staged_push.map_or(0, |(.., bytes)| *bytes), staged)
    }

    /// Tracks a newly logged record, so that later decisions take it into account.
    pub fn track_logged(&mut self, seq: u64, change: &ShardChangeRecord) {
        if seq == self.logged_through() + 1 {
            self.unapplied.last = seq;
        }
        if let Some((user, added)) = charge(change) {
            match self.unapplied.charged.get_mut(user) {
                Some(charged) => *charged = (charged.0 + added.0, charged.1 + added.1),
                None => drop(self.unapplied.charged.insert(user.to_owned(), added)),
            }
        }
        match change {
            ShardChangeRecord::Fence { key, token } => {
                let mut projected = self.projected_key(key);
                projected.pending = seq;
                projected.token = projected.token.max(*token);
                self.unapplied.keys.insert(key.clone(), projected);
            }
            ShardChangeRecord::Write { id, key, token, version, effect } => {
                self.unapplied.writes.insert((id.session, id.number), seq);
                let mut projected = self.projected_key(key);
                projected.pending = seq;
                projected.token = projected.token.max(token.unwrap_or(0));
                projected.value = value_after_write(projected.value, seq, *version, effect);
                if let WriteEffect::Push { staged: Some(push), .. } = effect {
                    let bytes = self.projected_stage((id.session, *push)).len.unwrap_or(0);
                    self.track_unstage((id.session, *push), seq);
                    self.unapplied.staged_push = Some((seq, key.clone(), bytes));
                }
                if let WriteEffect::Stage { push, at, extents } = effect {
                    self.track_stage((id.session, *push), seq, *at, extents);
                }
                if let WriteEffect::Unstage { push } = effect {
                    self.track_unstage((id.session, *push), seq);
                }
                self.unapplied.keys.insert(key.clone(), projected);
            }
            ShardChangeRecord::Unstage { pushes } => {
                pushes.iter().for_each(|id| self.track_unstage(*id, seq));
            }
            ShardChangeRecord::ForgetSessions { .. } | ShardChangeRecord::Digest => {}
            ShardChangeRecord::Rows(change) => self.rows.track_logged(seq, change),
        }
    }

    fn track_unstage(&mut self, id: StageId, seq: u64) {
        self.unapplied.staged.insert(id, ProjectedStage { pending: seq, len: None, end: 0 });
    }

    fn track_stage(&mut self, id: StageId, seq: u64, at: u64, extents: &[ByteExtent]) {
        let len: u64 = extents.iter().map(|extent| extent.len).sum();
        let end = extents.iter().filter_map(ByteExtent::end).max().unwrap_or(0);
        let end = end.max(self.projected_stage(id).end);
        self.unapplied.staged.insert(id, ProjectedStage { pending: seq, len: Some(at + len), end });
    }

    /// Stops tracking a record that has been applied.
    pub(super) fn untrack_applied(&mut self, seq: u64, change: &ShardChangeRecord) {
        if let Some(key) = change.key()
            && self.unapplied.keys.get(key).is_some_and(|projected| projected.pending <= seq)
        {
            self.unapplied.keys.remove(key);
        }
        if let Some((user, added)) = charge(change)
            && let Some(charged) = self.unapplied.charged.get_mut(user)
        {
            *charged = (charged.0.saturating_sub(added.0), charged.1.saturating_sub(added.1));
            if *charged == (0, 0) {
                self.unapplied.charged.remove(user);
            }
        }
        if self.unapplied.staged_push.as_ref().is_some_and(|(staged_push, ..)| *staged_push == seq)
        {
            self.unapplied.staged_push = None;
        }
        let mut untrack = |id: StageId| {
            if self.unapplied.staged.get(&id).is_some_and(|projected| projected.pending <= seq) {
                self.unapplied.staged.remove(&id);
            }
        };
        match change {
            ShardChangeRecord::Write { id, effect, .. } => {
                match effect {
                    WriteEffect::Stage { push, .. }
                    | WriteEffect::Push { staged: Some(push), .. }
                    | WriteEffect::Unstage { push } => {
                        untrack((id.session, *push));
                    }
                    _ => {}
                }
                self.unapplied.writes.remove(&(id.session, id.number));
            }
            ShardChangeRecord::Unstage { pushes } => pushes.iter().copied().for_each(untrack),
            ShardChangeRecord::Rows(change) => self.rows.untrack_applied(seq, change),
            ShardChangeRecord::Fence { .. }
            | ShardChangeRecord::ForgetSessions { .. }
            | ShardChangeRecord::Digest => {}
        }
    }

    /// Stops tracking all records, because they may never be applied.
    pub fn clear_unapplied(&mut self) {
        self.unapplied = UnappliedRecords::default();
        self.rows.clear_unapplied();
    }
}

/// The user that a record charges, with upper bounds on the stored bytes and the staged bytes that
/// it adds.
fn charge(change: &ShardChangeRecord) -> Option<(&str, (u64, u64))> {
    let ShardChangeRecord::Write { key, effect, .. } = change else { return None };
    let sum = |extents: &[ByteExtent]| extents.iter().map(|extent| extent.len).sum();
    let bytes: u64 = match effect {
        WriteEffect::Create { .. } => 0,
        WriteEffect::Stage { extents, .. } | WriteEffect::Push { extents, .. } => sum(extents),
        WriteEffect::Append { len, .. } => *len,
        WriteEffect::AppendBatch { lengths, .. } => batch_len(lengths),
        WriteEffect::Clear | WriteEffect::Delete | WriteEffect::Unstage { .. } => return None,
    };
    let bytes = bytes.saturating_add(KEY_COST);
    let staged = matches!(effect, WriteEffect::Stage { .. });
    Some((&key.user, if staged { (0, bytes) } else { (bytes, 0) }))
}

pub(super) fn summarize(value: &StoredValue) -> ValueSummary {
    ValueSummary { version: value.version, len: value.len, elements: value.elements }
}

/// The value after a write, or `None` if it does not exist then.
pub(super) fn value_after_write(
    previous: Option<ValueSummary>,
    seq: u64,
    version: ValueVersion,
    effect: &WriteEffect,
) -> Option<ValueSummary> {
    let elements = previous.map_or_else(AppendedElements::default, |previous| previous.elements);
    match effect {
        WriteEffect::Create { len } => {
            Some(ValueSummary { version, len: *len, elements: AppendedElements::default() })
        }
        WriteEffect::Stage { .. } | WriteEffect::Unstage { .. } => previous,
        WriteEffect::Push { len, clears_elements, .. } => {
            let elements = if *clears_elements { AppendedElements::default() } else { elements };
            Some(ValueSummary { version, len: *len, elements })
        }
        WriteEffect::Append { at, index, preceding_bytes, len, .. } => {
            let file = if *index == 0 { seq } else { elements.file };
            let (bytes, end) = (preceding_bytes + len, at + len);
            let elements = AppendedElements { file, count: index + 1, bytes, end };
            Some(ValueSummary { version, len: end, elements })
        }
        WriteEffect::AppendBatch { at, index, preceding_bytes, lengths, .. } => {
            let file = if *index == 0 { seq } else { elements.file };
            let (count, len) = (index + lengths.len() as u64, batch_len(lengths));
            let elements =
                AppendedElements { file, count, bytes: preceding_bytes + len, end: at + len };
            Some(ValueSummary { version, len: at + len, elements })
        }
        WriteEffect::Clear => {
            Some(ValueSummary { version, len: 0, elements: AppendedElements::default() })
        }
        WriteEffect::Delete => None,
    }
}
