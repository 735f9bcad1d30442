//! Tracks records that are logged but not yet applied. Later writes are decided against the state
//! that these records will produce, so writes can be pipelined.

use std::collections::HashMap;

use super::change::{ShardChangeRecord, WriteEffect};
use super::staged::{StageId, StagedBytes};
use super::table::{AppendedElements, KEY_COST, KeyEntry, ShardValues, StoredValue};
use crate::wire::consensus::SessionId;
use crate::wire::shards::StateKey;
use crate::wire::state::{ByteExtent, ValueVersion};

/// The properties of a value that decisions depend on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ValueBrief {
    pub version: ValueVersion,
    pub len: u64,
    pub elements: AppendedElements,
}

/// The state of a key after all logged records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeyHead {
    /// The last unapplied record for the key, or 0 if there is none.
    pub pending: u64,
    /// The highest fencing token.
    pub token: u64,
    pub value: Option<ValueBrief>,
}

/// The state of a push's staged data after all logged records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StageHead {
    /// The last unapplied record for the push, or 0 if there is none.
    pub pending: u64,
    /// The bytes staged, or `None` if the data is absent, consumed or discarded.
    pub len: Option<u64>,
    /// The highest end offset in the value.
    pub reach: u64,
}

#[derive(Debug, Default)]
pub struct LoggedHead {
    keys: HashMap<StateKey, KeyHead>,
    staged: HashMap<StageId, StageHead>,
    writes: HashMap<(SessionId, u64), u64>,
    /// The unapplied push of staged data: its record, key and size.
    long: Option<(u64, StateKey, u64)>,
    last: u64,
    /// For each user, upper bounds on the stored bytes and the staged bytes that these records add.
    charged: HashMap<String, (u64, u64)>,
}

impl ShardValues {
    pub fn key_head(&self, key: &StateKey) -> KeyHead {
        self.head.keys.get(key).copied().unwrap_or_else(|| {
            let entry = self.keys.get(key);
            let value = entry.and_then(|entry| entry.value.as_ref()).map(brief);
            KeyHead { pending: 0, token: entry.map_or(0, |entry: &KeyEntry| entry.token), value }
        })
    }

    pub fn stage_head(&self, id: StageId) -> StageHead {
        self.head.staged.get(&id).copied().unwrap_or_else(|| {
            let staged = self.staged.get(&id);
            StageHead {
                pending: 0,
                len: staged.map(StagedBytes::bytes),
                reach: staged.map_or(0, StagedBytes::reach),
            }
        })
    }

    /// The record of a write, if it is logged but not applied.
    pub fn pending_write(&self, session: SessionId, number: u64) -> Option<u64> {
        self.head.writes.get(&(session, number)).copied()
    }

    /// The record and key of the unapplied push of staged data, if any.
    pub(super) fn long(&self) -> Option<(u64, &StateKey)> {
        self.head.long.as_ref().map(|(seq, key, _)| (*seq, key))
    }

    /// The last record that is tracked or applied.
    pub fn logged_through(&self) -> u64 {
        self.head.last.max(self.applied)
    }

    /// Upper bounds on the stored bytes and the staged bytes that unapplied records add for a user.
    pub(super) fn charged(&self, user: &str) -> (u64, u64) {
        let (more, staged) = self.head.charged.get(user).copied().unwrap_or_default();
        let long = self.head.long.as_ref().filter(|(_, key, _)| key.user == user);
        (more + long.map_or(0, |(.., bytes)| *bytes), staged)
    }

    /// Tracks a newly logged record, so that later decisions take it into account.
    pub fn note(&mut self, seq: u64, change: &ShardChangeRecord) {
        self.head.last = seq;
        if let Some((user, more)) = charge(change) {
            match self.head.charged.get_mut(user) {
                Some(charged) => *charged = (charged.0 + more.0, charged.1 + more.1),
                None => drop(self.head.charged.insert(user.to_owned(), more)),
            }
        }
        match change {
            ShardChangeRecord::Fence { key, token } => {
                let mut head = self.key_head(key);
                head.pending = seq;
                head.token = head.token.max(*token);
                self.head.keys.insert(key.clone(), head);
            }
            ShardChangeRecord::Write { id, key, token, version, does } => {
                self.head.writes.insert((id.session, id.number), seq);
                let mut head = self.key_head(key);
                head.pending = seq;
                head.token = head.token.max(token.unwrap_or(0));
                head.value = after(head.value, seq, *version, does);
                if let WriteEffect::Push { staged: Some(push), .. } = does {
                    let bytes = self.stage_head((id.session, *push)).len.unwrap_or(0);
                    self.note_gone((id.session, *push), seq);
                    self.head.long = Some((seq, key.clone(), bytes));
                }
                if let WriteEffect::Stage { push, at, extents } = does {
                    self.note_stage((id.session, *push), seq, *at, extents);
                }
                if let WriteEffect::Unstage { push } = does {
                    self.note_gone((id.session, *push), seq);
                }
                self.head.keys.insert(key.clone(), head);
            }
            ShardChangeRecord::Unstage { pushes } => {
                pushes.iter().for_each(|id| self.note_gone(*id, seq));
            }
            ShardChangeRecord::Forget { .. } => {}
            ShardChangeRecord::Rows(change) => self.rows.note(seq, change),
        }
    }

    fn note_gone(&mut self, id: StageId, seq: u64) {
        self.head.staged.insert(id, StageHead { pending: seq, len: None, reach: 0 });
    }

    fn note_stage(&mut self, id: StageId, seq: u64, at: u64, extents: &[ByteExtent]) {
        let len: u64 = extents.iter().map(|extent| extent.len).sum();
        let reach = extents.iter().filter_map(ByteExtent::end).max().unwrap_or(0);
        let reach = reach.max(self.stage_head(id).reach);
        self.head.staged.insert(id, StageHead { pending: seq, len: Some(at + len), reach });
    }

    /// Stops tracking a record that has been applied.
    pub(super) fn settle_head(&mut self, seq: u64, change: &ShardChangeRecord) {
        if let Some(key) = change.key()
            && self.head.keys.get(key).is_some_and(|head| head.pending <= seq)
        {
            self.head.keys.remove(key);
        }
        if let Some((user, more)) = charge(change)
            && let Some(charged) = self.head.charged.get_mut(user)
        {
            *charged = (charged.0.saturating_sub(more.0), charged.1.saturating_sub(more.1));
            if *charged == (0, 0) {
                self.head.charged.remove(user);
            }
        }
        if self.head.long.as_ref().is_some_and(|(long, ..)| *long == seq) {
            self.head.long = None;
        }
        let mut settle = |id: StageId| {
            if self.head.staged.get(&id).is_some_and(|head| head.pending <= seq) {
                self.head.staged.remove(&id);
            }
        };
        match change {
            ShardChangeRecord::Write { id, does, .. } => {
                match does {
                    WriteEffect::Stage { push, .. }
                    | WriteEffect::Push { staged: Some(push), .. }
                    | WriteEffect::Unstage { push } => {
                        settle((id.session, *push));
                    }
                    _ => {}
                }
                self.head.writes.remove(&(id.session, id.number));
            }
            ShardChangeRecord::Unstage { pushes } => pushes.iter().copied().for_each(settle),
            ShardChangeRecord::Rows(change) => self.rows.settle(seq, change),
            ShardChangeRecord::Fence { .. } | ShardChangeRecord::Forget { .. } => {}
        }
    }

    /// Stops tracking all records, because they may never be applied.
    pub fn forget_head(&mut self) {
        self.head = LoggedHead::default();
        self.rows.forget_logged();
    }
}

/// The user that a record charges, with upper bounds on the stored bytes and the staged bytes that
/// it adds.
fn charge(change: &ShardChangeRecord) -> Option<(&str, (u64, u64))> {
    let ShardChangeRecord::Write { key, does, .. } = change else { return None };
    let sum = |extents: &[ByteExtent]| extents.iter().map(|extent| extent.len).sum();
    let bytes: u64 = match does {
        WriteEffect::Create { .. } => 0,
        WriteEffect::Stage { extents, .. } | WriteEffect::Push { extents, .. } => sum(extents),
        WriteEffect::Append { len, .. } => *len,
        WriteEffect::Clear | WriteEffect::Delete | WriteEffect::Unstage { .. } => return None,
    };
    let bytes = bytes.saturating_add(KEY_COST);
    let staged = matches!(does, WriteEffect::Stage { .. });
    Some((&key.user, if staged { (0, bytes) } else { (bytes, 0) }))
}

pub(super) fn brief(value: &StoredValue) -> ValueBrief {
    ValueBrief { version: value.version, len: value.len, elements: value.elements }
}

/// The value after a write, or `None` if it does not exist then.
pub(super) fn after(
    was: Option<ValueBrief>,
    seq: u64,
    version: ValueVersion,
    does: &WriteEffect,
) -> Option<ValueBrief> {
    let elements = was.map_or_else(AppendedElements::default, |was| was.elements);
    match does {
        WriteEffect::Create { len } => {
            Some(ValueBrief { version, len: *len, elements: AppendedElements::default() })
        }
        WriteEffect::Stage { .. } | WriteEffect::Unstage { .. } => was,
        WriteEffect::Push { len, forget, .. } => {
            let elements = if *forget { AppendedElements::default() } else { elements };
            Some(ValueBrief { version, len: *len, elements })
        }
        WriteEffect::Append { at, index, before, len, .. } => {
            let file = if *index == 0 { seq } else { elements.file };
            let (bytes, end) = (before + len, at + len);
            let elements = AppendedElements { file, count: index + 1, bytes, end };
            Some(ValueBrief { version, len: end, elements })
        }
        WriteEffect::Clear => {
            Some(ValueBrief { version, len: 0, elements: AppendedElements::default() })
        }
        WriteEffect::Delete => None,
    }
}
