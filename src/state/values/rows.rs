//! The rows of the durable calls in one shard. Their payloads are appended to segment files, each
//! of which is removed when it holds no live fragment.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::apply::{ApplyFault, FileId, ShardFileSystem};
use crate::id::{CallId, NodeId};
use crate::wire::records::{
    CallRow, ListRows, MAX_ROW_PIECE, RowBytes, RowChange, RowOp, RowRequest,
};

/// A new segment file is started when the current one reaches this size.
const FULL: u64 = if cfg!(test) { 256 << 10 } else { 8 << 20 };
/// Imported segment files are numbered from here, above every record's sequence number.
pub const IMPORTED: u64 = 1 << 63;
/// The bytes that each row counts towards its user's quota, in addition to its payloads.
const ROW_COST: u64 = 256;
/// The most rows that one record removes.
const MAX_FORGOTTEN: usize = 4_096;

/// The location and checksum of one fragment of a row's payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RowPlace {
    /// The segment file, identified by the record that created it.
    pub file: u64,
    pub off: u64,
    pub len: u64,
    pub hash: u64,
}

/// A row with the locations of its payloads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredRow {
    pub row: CallRow,
    /// The last record that changed the row.
    pub seq: u64,
    /// The fragments of the spec, which describes how to run the call.
    pub order: Vec<RowPlace>,
    /// The fragments of the call's outcome.
    pub end: Vec<RowPlace>,
}

/// A segment file.
#[derive(Debug, Clone, Copy, Default)]
struct RowFile {
    len: u64,
    /// The number of fragments that rows still refer to.
    needed: usize,
}

#[derive(Debug, Default)]
pub struct CallRows {
    all: BTreeMap<CallId, StoredRow>,
    files: BTreeMap<u64, RowFile>,
    /// The segment file that is being appended to.
    current: Option<u64>,
    /// Unfinished calls with their due times, by coordinator and session.
    open: BTreeMap<(NodeId, u64), BTreeSet<(u64, CallId)>>,
    /// Completed calls, ordered by expiry time.
    ended: BTreeSet<(u64, CallId)>,
    users: HashMap<String, UserRows>,
    /// Rows that changed since the last checkpoint.
    pub dirty: BTreeSet<CallId>,
    /// Segment files without live fragments.
    doomed: Vec<u64>,
    /// The last unapplied record for each row.
    logged: HashMap<CallId, u64>,
}

#[derive(Debug, Default)]
struct UserRows {
    by_time: BTreeSet<(u64, CallId)>,
    bytes: u64,
}

/// The index key of calls that have no coordinator.
const NOBODY: (NodeId, u64) = (NodeId(0), 0);

fn cost(row: &CallRow) -> u64 {
    ROW_COST + row.order + row.end
}

/// The coordinator and session that are responsible for an unfinished call.
fn answers(row: &CallRow) -> (NodeId, u64) {
    if row.session == 0 { NOBODY } else { (row.home, row.session) }
}

/// When a completed call's row expires, in milliseconds.
fn kept_until(row: &CallRow) -> u64 {
    row.ended_ms.saturating_add(row.keep_ms)
}

impl CallRows {
    pub fn get(&self, call: CallId) -> Option<&StoredRow> {
        self.all.get(&call)
    }

    /// The rows whose ids are greater than `call`, in order.
    pub fn after(&self, call: Option<CallId>) -> impl Iterator<Item = &StoredRow> {
        use std::ops::Bound::{Excluded, Unbounded};
        let from = call.map_or(Unbounded, Excluded);
        self.all.range((from, Unbounded)).map(|(_, stored)| stored)
    }

    /// The last unapplied record for a row, if any.
    pub fn pending(&self, call: CallId) -> Option<u64> {
        self.logged.get(&call).copied()
    }

    /// Tracks a newly logged change.
    pub fn note(&mut self, seq: u64, change: &RowChange) {
        for call in calls(change) {
            self.logged.insert(*call, seq);
        }
    }

    /// Stops tracking a change that has been applied.
    pub fn settle(&mut self, seq: u64, change: &RowChange) {
        for call in calls(change) {
            if self.logged.get(call).is_some_and(|logged| *logged <= seq) {
                self.logged.remove(call);
            }
        }
    }

    pub fn forget_logged(&mut self) {
        self.logged.clear();
    }

    /// The bytes that a user's rows count towards the quota.
    pub fn usage(&self, user: &str) -> u64 {
        self.users.get(user).map_or(0, |user| user.bytes)
    }

    /// Applies a change, except to rows that already reflect it or a later one.
    pub fn apply(
        &mut self,
        seq: u64,
        change: &RowChange,
        bytes: &Bytes,
        files: &mut dyn ShardFileSystem,
    ) -> Result<(), ApplyFault> {
        match change {
            RowChange::Put(row, bytes_are) => {
                let was = self.all.get(&row.call);
                if was.is_some_and(|was| was.seq >= seq) {
                    return Ok(());
                }
                let (mut order, mut end) =
                    was.map(|was| (was.order.clone(), was.end.clone())).unwrap_or_default();
                let place = match bytes.is_empty() {
                    true => None,
                    false => Some(self.write(seq, bytes, files)?),
                };
                match bytes_are {
                    RowBytes::Keep => {}
                    RowBytes::NoEnd => end.clear(),
                    RowBytes::Order => order.extend(place),
                    RowBytes::End => end.extend(place),
                    RowBytes::NewEnd => end = place.into_iter().collect(),
                    RowBytes::NewOrder => {
                        end.clear();
                        order = place.into_iter().collect();
                    }
                    RowBytes::StagedOrder => {
                        order = std::mem::take(&mut end);
                        order.extend(place);
                    }
                    RowBytes::LastEnd => {
                        order.clear();
                        end.extend(place);
                    }
                }
                self.put(StoredRow { row: row.clone(), seq, order, end });
            }
            RowChange::Forget(calls) => {
                for call in calls {
                    if self.all.get(call).is_some_and(|was| was.seq < seq) {
                        self.remove(*call);
                    }
                }
            }
        }
        for file in self.doomed.drain(..) {
            files.doom(FileId::Rows(file));
        }
        Ok(())
    }

    /// Appends a fragment to the current segment file. If a new file is needed, it is numbered
    /// `name`.
    pub fn write(
        &mut self,
        name: u64,
        bytes: &[u8],
        files: &dyn ShardFileSystem,
    ) -> Result<RowPlace, ApplyFault> {
        let current = self.current.and_then(|name| Some((name, *self.files.get(&name)?)));
        let (file, off) = match current {
            Some((name, file)) if file.len < FULL => (name, file.len),
            _ => (name, 0),
        };
        if let Some((name, RowFile { needed: 0, .. })) = current.filter(|(name, _)| *name != file) {
            self.files.remove(&name);
            self.doomed.push(name);
        }
        self.current = Some(file);
        files.write(FileId::Rows(file), off, bytes)?;
        let len = bytes.len() as u64;
        self.files.entry(file).or_default().len = off + len;
        Ok(RowPlace { file, off, len, hash: xxh3_64(bytes) })
    }

    /// Inserts or replaces a row, and updates the indexes and the counts of live fragments.
    pub fn put(&mut self, stored: StoredRow) {
        for place in stored.order.iter().chain(&stored.end) {
            let file = self.files.entry(place.file).or_default();
            file.needed += 1;
            file.len = file.len.max(place.off + place.len);
        }
        let call = stored.row.call;
        self.remove(call);
        let row = &stored.row;
        match row.is_over() {
            true => drop(self.ended.insert((kept_until(row), call))),
            false => drop(self.open.entry(answers(row)).or_default().insert((row.due_ms, call))),
        }
        let user = match self.users.get_mut(&stored.row.user) {
            Some(user) => user,
            None => self.users.entry(stored.row.user.clone()).or_default(),
        };
        user.by_time.insert((stored.row.requested_us, call));
        user.bytes += cost(&stored.row);
        self.all.insert(call, stored);
    }

    /// Call this after loading all rows, to discard the bookkeeping that loading produced.
    pub fn loaded(&mut self) {
        self.current = None;
        self.doomed.clear();
        self.dirty.clear();
    }

    pub fn remove(&mut self, call: CallId) {
        self.dirty.insert(call);
        let Some(was) = self.all.remove(&call) else { return };
        self.ended.remove(&(kept_until(&was.row), call));
        let by = answers(&was.row);
        if let Some(open) = self.open.get_mut(&by) {
            open.remove(&(was.row.due_ms, call));
            if open.is_empty() {
                self.open.remove(&by);
            }
        }
        if let Some(user) = self.users.get_mut(&was.row.user) {
            user.by_time.remove(&(was.row.requested_us, call));
            user.bytes = user.bytes.saturating_sub(cost(&was.row));
            if user.by_time.is_empty() {
                self.users.remove(&was.row.user);
            }
        }
        for place in was.order.iter().chain(&was.end) {
            let file =
                self.files.get_mut(&place.file).expect("a file with live fragments is tracked");
            file.needed -= 1;
            if file.needed == 0 && Some(place.file) != self.current {
                self.files.remove(&place.file);
                self.doomed.push(place.file);
            }
        }
    }

    /// The segment files that are in use.
    pub fn files(&self) -> BTreeSet<u64> {
        self.files.keys().copied().collect()
    }

    /// The fragments to send with the response to a request, and the number of leading bytes to
    /// skip.
    pub fn beside(&self, request: &RowRequest) -> Option<(Vec<RowPlace>, u64)> {
        let stored = self.get(request.call)?;
        let (places, from) = match request.op {
            RowOp::Get => (&stored.end, 0),
            RowOp::Read { order, from } => (if order { &stored.order } else { &stored.end }, from),
            _ => return None,
        };
        Some(Self::pieces(places, from, MAX_ROW_PIECE as u64))
    }

    /// The fragments that overlap `max_len` bytes starting at `from`, and the number of leading
    /// bytes to skip.
    pub fn pieces(places: &[RowPlace], from: u64, most: u64) -> (Vec<RowPlace>, u64) {
        let (mut at, mut skip, mut found) = (0, 0, Vec::new());
        for place in places {
            let end = at + place.len;
            if end > from && at < from.saturating_add(most) {
                if found.is_empty() {
                    skip = from.saturating_sub(at);
                }
                found.push(*place);
            }
            at = end;
        }
        (found, skip)
    }

    /// Rows that need a coordinator: theirs has lost its session, or they have none and are due.
    pub fn deserted(
        &self,
        now_ms: u64,
        is_over: &dyn Fn(NodeId, u64) -> bool,
        most: usize,
    ) -> Vec<CallRow> {
        let open = self.open.iter().filter(|(by, _)| **by == NOBODY || is_over(by.0, by.1));
        let open = open.flat_map(|(by, open)| {
            let due = move |(at, _): &&(u64, CallId)| *by != NOBODY || *at <= now_ms;
            open.iter().take_while(due)
        });
        let rows = open.filter_map(|(_, call)| self.all.get(call));
        rows.map(|stored| stored.row.clone()).take(most).collect()
    }

    /// The change that removes expired rows, and the oldest completed rows above the per-user and
    /// per-shard limits.
    pub fn overdue(&self, now_ms: u64, (of_user, of_all): (usize, usize)) -> Option<RowChange> {
        let old =
            self.ended.iter().take_while(|(until, _)| *until <= now_ms).map(|(_, call)| *call);
        let mut gone: BTreeSet<CallId> = old.take(MAX_FORGOTTEN).collect();
        let surplus = self.all.len().saturating_sub(of_all);
        gone.extend(self.ended.iter().map(|(_, call)| *call).take(surplus));
        for user in self.users.values().filter(|user| user.by_time.len() > of_user) {
            let surplus = user.by_time.len() - of_user;
            let calls = user.by_time.iter().map(|(_, call)| *call);
            let ended =
                |call: &CallId| self.all.get(call).is_some_and(|stored| stored.row.is_over());
            gone.extend(calls.take(2 * surplus).filter(ended).take(surplus));
        }
        self.forget(gone.into_iter())
    }

    /// The change that removes a deleted user's rows for requests before `before_us`.
    pub fn of_removed(&self, user: &str, before_us: u64) -> Option<RowChange> {
        let calls = self.users.get(user)?.by_time.range(..(before_us, CallId(0)));
        self.forget(calls.map(|(_, call)| *call))
    }

    fn forget(&self, gone: impl Iterator<Item = CallId>) -> Option<RowChange> {
        let gone = gone.filter(|call| !self.logged.contains_key(call));
        let gone: Vec<CallId> = gone.take(MAX_FORGOTTEN).collect();
        (!gone.is_empty()).then_some(RowChange::Forget(gone))
    }

    /// Lists rows, newest first.
    pub fn list(&self, list: &ListRows) -> Vec<CallRow> {
        let mut found = Vec::new();
        let users =
            self.users.iter().filter(|(user, _)| list.user.is_empty() || **user == list.user);
        for (_, user) in users {
            let older = match list.after {
                None => user.by_time.range(..),
                Some(after) => user.by_time.range(..after),
            };
            let rows = older.rev().filter_map(|(_, call)| self.all.get(call)).map(|s| &s.row);
            let fits = rows.filter(|row| list.fits(row));
            found.extend(fits.take(list.most as usize).cloned());
        }
        list.cut(&mut found);
        found
    }
}

fn calls(change: &RowChange) -> &[CallId] {
    match change {
        RowChange::Put(row, _) => std::slice::from_ref(&row.call),
        RowChange::Forget(calls) => calls,
    }
}
