//! The table of advisory file locks, with the semantics of `flock` and `fcntl`. Pure.

use std::collections::BTreeMap;
use std::ops::Range;

use faasm_types::id::NodeId;
use faasm_wire::consensus::SessionId;
use rkyv::{Archive, Deserialize, Serialize};

use crate::change::Inode;
use crate::error::FileError;

const MAX_LOCKS_PER_FILE: usize = 10_000;
/// The offsets that `fcntl` can lock.
pub const RECORD_LOCKS: Range<u64> = 0..1 << 63;
/// The range that represents a `flock` lock. It is disjoint from [`RECORD_LOCKS`], because on Linux
/// the two kinds of lock do not conflict.
pub const FLOCK: Range<u64> = u64::MAX - 1..u64::MAX;

/// The holder of a lock: an open file description, or a whole instance.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug,
)]
pub struct LockOwner {
    /// The locks expire with this session.
    pub session: SessionId,
    /// Unique on the session's node.
    pub id: u64,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct FileLock {
    pub owner: LockOwner,
    pub start: u64,
    /// Exclusive.
    pub end: u64,
    /// True for a write lock, and false for a read lock.
    pub exclusive: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileLocks {
    held: BTreeMap<Inode, Vec<FileLock>>,
    /// For each node, the newest session whose locks were released because it had expired.
    evicted: BTreeMap<NodeId, SessionId>,
}

impl FileLocks {
    /// The locks of other owners that conflict with this one.
    pub fn conflicts<'a>(
        &'a self,
        file: Inode,
        requested: &'a FileLock,
    ) -> impl Iterator<Item = &'a FileLock> {
        self.held.get(&file).into_iter().flatten().filter(|held| {
            held.owner != requested.owner
                && held.start < requested.end
                && requested.start < held.end
                && (held.exclusive || requested.exclusive)
        })
    }

    /// Whether an owner has any lock on a file.
    pub fn holds(&self, file: Inode, owner: LockOwner) -> bool {
        self.held.get(&file).is_some_and(|held| held.iter().any(|lock| lock.owner == owner))
    }

    /// Acquires a lock, replacing the owner's locks in that range and merging it with the owner's
    /// adjacent locks of the same type.
    pub fn lock(&mut self, file: Inode, mut requested: FileLock) -> Result<(), FileError> {
        self.check_session(requested.owner.session)?;
        if requested.start >= requested.end {
            return Err(FileError::Invalid);
        }
        if self.conflicts(file, &requested).next().is_some() {
            return Err(FileError::Locked);
        }
        if self.held.get(&file).is_some_and(|held| held.len() >= MAX_LOCKS_PER_FILE) {
            return Err(FileError::NoSpace);
        }
        self.unlock(file, requested.owner, requested.start..requested.end);
        let held = self.held.entry(file).or_default();
        held.retain(|lock| {
            let merges = (lock.owner, lock.exclusive) == (requested.owner, requested.exclusive)
                && (lock.end == requested.start || lock.start == requested.end);
            if merges {
                (requested.start, requested.end) =
                    (requested.start.min(lock.start), requested.end.max(lock.end));
            }
            !merges
        });
        held.push(requested);
        Ok(())
    }

    /// Releases an owner's locks in a range.
    pub fn unlock(&mut self, file: Inode, owner: LockOwner, range: Range<u64>) {
        let Some(held) = self.held.get_mut(&file) else { return };
        let mut remainders = Vec::new();
        held.retain(|lock| {
            let is_disjoint = lock.end <= range.start || range.end <= lock.start;
            if lock.owner != owner || is_disjoint {
                return true;
            }
            if lock.start < range.start {
                remainders.push(FileLock { end: range.start, ..lock.clone() });
            }
            if range.end < lock.end {
                remainders.push(FileLock { start: range.end, ..lock.clone() });
            }
            false
        });
        held.append(&mut remainders);
        if held.is_empty() {
            self.held.remove(&file);
        }
    }

    /// Releases all locks of an owner.
    pub fn release(&mut self, owner: LockOwner) {
        self.remove(|holder| holder == owner);
    }

    /// Releases the locks of an expired session and of its node's earlier sessions. From then on,
    /// [`check_session`](Self::check_session) fails for them.
    pub fn evict(&mut self, session: SessionId) {
        if self.check_session(session).is_ok() {
            self.evicted.insert(session.node, session);
            self.remove(|holder| {
                holder.session.node == session.node && holder.session.opened <= session.opened
            });
        }
    }

    /// Fails if the locks of this session were released by another node.
    pub fn check_session(&self, session: SessionId) -> Result<(), FileError> {
        match self.evicted.get(&session.node) {
            Some(evicted) if session.opened <= evicted.opened => Err(FileError::LockLost),
            _ => Ok(()),
        }
    }

    /// The newest evicted session of each node.
    pub fn evicted(&self) -> impl Iterator<Item = SessionId> + '_ {
        self.evicted.values().copied()
    }

    fn remove(&mut self, matches: impl Fn(LockOwner) -> bool) {
        self.held.retain(|_, held| {
            held.retain(|lock| !matches(lock.owner));
            !held.is_empty()
        });
    }

    pub fn all(&self) -> impl Iterator<Item = (Inode, &Vec<FileLock>)> + '_ {
        self.held.iter().map(|(file, held)| (*file, held))
    }

    /// Restores the locks of a file from a snapshot.
    pub fn restore(&mut self, file: Inode, held: Vec<FileLock>) {
        self.held.insert(file, held);
    }
}

#[cfg(test)]
mod tests {
    use faasm_types::id::Incarnation;

    use super::*;

    fn owner(id: u64) -> LockOwner {
        let session = SessionId { node: NodeId(1), incarnation: Incarnation(1), opened: 1 };
        LockOwner { session, id }
    }

    fn lock(id: u64, range: Range<u64>, exclusive: bool) -> FileLock {
        FileLock { owner: owner(id), start: range.start, end: range.end, exclusive }
    }

    #[test]
    fn overlapping_locks_conflict_unless_both_are_shared() {
        let mut locks = FileLocks::default();
        let mut takes = |file, lock| locks.lock(file, lock).is_ok();
        assert!(takes(1, lock(1, 0..10, false)));
        assert!(takes(1, lock(2, 5..15, false)));
        assert!(!takes(1, lock(3, 9..10, true)) && takes(1, lock(3, 15..20, true)));
        assert!(!takes(1, lock(1, 0..10, true)), "the other one reads there");
        assert!(takes(1, lock(1, 0..5, true)), "where nobody else is it can become one");
        assert!(!takes(1, lock(2, 0..1, false)) && takes(2, lock(2, 0..1, true)));
        locks.unlock(1, owner(1), 2..3);
        assert_eq!(locks.lock(1, lock(4, 2..3, true)), Ok(()));
        assert_eq!(locks.lock(1, lock(4, 3..4, true)), Err(FileError::Locked));
        locks.release(owner(1));
        assert_eq!(locks.lock(1, lock(4, 0..5, true)), Ok(()));
    }

    #[test]
    fn adjacent_locks_of_one_owner_and_type_merge() {
        let mut locks = FileLocks::default();
        for (range, exclusive) in [(0..5, true), (10..15, true), (5..10, true), (15..20, false)] {
            locks.lock(1, lock(1, range, exclusive)).unwrap();
        }
        let everything = lock(2, RECORD_LOCKS, true);
        let found: Vec<_> = locks.conflicts(1, &everything).cloned().collect();
        assert_eq!(found, [lock(1, 0..15, true), lock(1, 15..20, false)]);
    }

    #[test]
    fn an_evicted_session_loses_its_locks_and_takes_no_more() {
        let mut locks = FileLocks::default();
        locks.lock(1, lock(1, FLOCK, true)).unwrap();
        locks.evict(owner(1).session);
        assert!(!locks.holds(1, owner(1)));
        assert_eq!(locks.lock(1, lock(2, FLOCK, true)), Err(FileError::LockLost));
        assert_eq!(locks.check_session(SessionId { opened: 2, ..owner(1).session }), Ok(()));
    }
}
