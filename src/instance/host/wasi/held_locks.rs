//! The file locks that an instance holds, and which of them are released when a descriptor is
//! closed.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};

use faasm_files::change::Inode;
use faasm_files::{FileError, LockOwner, TreeMount};
use faasm_wire::consensus::SessionId;
use futures_util::future::join_all;

use super::descriptors::{DescriptorTable, OpenFile};

/// Who owns a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockScope {
    /// The instance, with this process id. Closing any descriptor of the file releases the lock.
    Process(i32),
    /// The open file. Closing its last descriptor releases the lock.
    OpenFile,
    /// The instance, for modules that import `file_lock`, which does not say whether `flock` or
    /// `fcntl` was called. The lock lasts as long as either would: until its open file is closed.
    Unspecified,
}

/// A file or directory that can be locked.
#[derive(Clone)]
pub struct LockTarget {
    pub mount: Arc<TreeMount>,
    pub file: Inode,
}

impl LockTarget {
    fn is_same(&self, other: &Self) -> bool {
        self.file == other.file && Arc::ptr_eq(&self.mount, &other.mount)
    }
}

/// An open file through which an owner holds locks, or is waiting for one.
#[derive(Clone)]
pub struct LockClaim {
    pub target: LockTarget,
    /// The owner's id.
    pub id: u64,
    /// The session of the locks, if any are held.
    session: Option<SessionId>,
    open: Weak<OpenFile>,
    scope: LockScope,
    /// The number of requests in flight.
    pending: u32,
    /// A request has failed as indeterminate, so the owner may hold a lock that it is unaware of.
    is_in_doubt: bool,
}

impl LockClaim {
    /// The owner in the tree. Without a known session, a lock may still exist in the current one.
    pub fn owner(&self) -> Result<LockOwner, FileError> {
        let session = self.session.map_or_else(|| self.target.mount.latest_session(), Ok)?;
        Ok(LockOwner { session, id: self.id })
    }

    fn belongs_to(&self, id: u64, target: &LockTarget) -> bool {
        self.id == id && self.target.is_same(target)
    }
}

/// The file locks of an instance.
#[derive(Default)]
pub struct HeldLocks {
    /// The instance's id as an owner, once it has needed one.
    process: Option<u64>,
    /// At most a few for each open file.
    claims: Vec<LockClaim>,
}

/// A new owner id. Its lower half is what `F_GETLK` reports as the holder's process id.
fn new_owner(pid: i32) -> u64 {
    static OWNERS: AtomicU32 = AtomicU32::new(0);
    u64::from(OWNERS.fetch_add(1, Ordering::Relaxed)) << 32 | u64::from(pid.cast_unsigned())
}

/// The process id of a lock's owner; -1 for an open file.
pub fn pid_of(owner: LockOwner) -> i32 {
    (owner.id as u32).cast_signed()
}

impl HeldLocks {
    pub fn is_empty(&self) -> bool {
        self.claims.is_empty()
    }

    /// Whether it holds or awaits a lock on this inode of any tree.
    pub fn has_lock_on(&self, file: Inode) -> bool {
        self.claims.iter().any(|claim| claim.target.file == file)
    }

    /// The id of the owner, and the session of the locks that it has on the target.
    pub fn owner(
        &mut self,
        open: &Arc<OpenFile>,
        target: &LockTarget,
        scope: LockScope,
    ) -> (u64, Option<SessionId>) {
        let id = match scope {
            LockScope::Process(pid) => *self.process.get_or_insert_with(|| new_owner(pid)),
            LockScope::Unspecified => *self.process.get_or_insert_with(|| new_owner(0)),
            LockScope::OpenFile => {
                let is_own = |claim: &&LockClaim| {
                    claim.scope == scope && claim.open.as_ptr() == Arc::as_ptr(open)
                };
                self.claims.iter().find(is_own).map_or_else(|| new_owner(-1), |claim| claim.id)
            }
        };
        let own = self.claims.iter().filter(|claim| claim.belongs_to(id, target));
        (id, own.filter_map(|claim| claim.session).next())
    }

    /// The session in which an indeterminate request may have given the owner a lock on the target.
    pub fn session_in_doubt(&self, target: &LockTarget, id: u64) -> Option<SessionId> {
        let mut own = self.claims.iter().filter(|claim| claim.belongs_to(id, target));
        Some(own.find(|claim| claim.is_in_doubt)?.owner().ok()?.session)
    }

    /// Records a request before it is sent, so that the lock is released even if the call is
    /// aborted.
    pub fn begin_request(
        &mut self,
        open: &Arc<OpenFile>,
        target: &LockTarget,
        scope: LockScope,
        id: u64,
    ) {
        if let Some(claim) = self.claim(open, id) {
            claim.pending += 1;
            return;
        }
        let (target, open) = (target.clone(), Arc::downgrade(open));
        self.claims.push(LockClaim {
            target,
            id,
            session: None,
            open,
            scope,
            pending: 1,
            is_in_doubt: false,
        });
    }

    /// Records the result of a request: the session of an acquired lock, or `None` for an unlock.
    pub fn end_request(
        &mut self,
        open: &Arc<OpenFile>,
        id: u64,
        result: Result<Option<SessionId>, FileError>,
    ) {
        let Some(claim) = self.claim(open, id) else { return };
        claim.pending -= 1;
        claim.session = result.ok().flatten().or(claim.session);
        let target = claim.target.clone();
        if result == Err(FileError::Unavailable) {
            claim.is_in_doubt = true;
            return;
        }
        self.claims.retain_mut(|claim| {
            if !claim.belongs_to(id, &target) {
                return true;
            }
            // A successful commit settles the outcome of all earlier requests.
            if result.is_ok() && std::mem::take(&mut claim.is_in_doubt) {
                claim.session = claim.owner().ok().map(|owner| owner.session);
            }
            claim.session = claim.session.filter(|&session| {
                let owner = LockOwner { session, id };
                target.mount.with_tree(|tree| tree.locks().holds(target.file, owner))
            });
            claim.session.is_some() || claim.pending > 0 || claim.is_in_doubt
        });
    }

    fn claim(&mut self, open: &Arc<OpenFile>, id: u64) -> Option<&mut LockClaim> {
        let open = Arc::as_ptr(open);
        self.claims.iter_mut().find(|claim| claim.id == id && claim.open.as_ptr() == open)
    }

    /// Returns the next claim to release, because a descriptor of `closed` was closed or because
    /// its open file has no descriptors left. The same claim is returned until
    /// [`mark_released`](Self::mark_released) is called.
    pub fn next_to_release(
        &mut self,
        table: &DescriptorTable,
        closed: Option<&LockTarget>,
    ) -> Option<LockClaim> {
        let has_ended = |claim: &LockClaim| match claim.scope {
            LockScope::Process(_) if closed.is_some_and(|closed| claim.target.is_same(closed)) => {
                true
            }
            _ => !table.contains(claim.open.as_ptr()),
        };
        // A claim that is only waiting has nothing to release yet; `end_request` handles it.
        let is_due =
            |claim: &LockClaim| (claim.pending == 0 || claim.session.is_some()) && has_ended(claim);
        loop {
            let index = self.claims.iter().position(is_due)?;
            let claim = self.claims[index].clone();
            let shares =
                |other: &LockClaim| other.belongs_to(claim.id, &claim.target) && !has_ended(other);
            if claim.scope != LockScope::Unspecified || !self.claims.iter().any(shares) {
                return Some(claim);
            }
            self.claims.remove(index);
        }
    }

    /// Records that the claim's owner no longer holds any lock on its target.
    pub fn mark_released(&mut self, ended: &LockClaim) {
        self.claims.retain_mut(|claim| {
            let is_same = claim.belongs_to(ended.id, &ended.target);
            claim.session = claim.session.filter(|_| !is_same);
            !is_same || claim.pending > 0
        });
    }

    /// Returns the session that fences writes to this tree: they are rejected if its locks were
    /// lost.
    pub fn fence(&self, mount: &Arc<TreeMount>) -> Option<SessionId> {
        let on_mount = self.claims.iter().filter(|claim| Arc::ptr_eq(&claim.target.mount, mount));
        on_mount.filter_map(|claim| claim.session).min_by_key(|session| session.opened)
    }

    /// Whether the instance still holds a lock on `file` after it has unlocked `released`.
    pub fn keeps(&self, file: &LockTarget, released: &LockTarget) -> bool {
        let holds = |claim: &LockClaim| claim.session.is_some() && claim.target.is_same(file);
        !file.is_same(released) && self.claims.iter().any(holds)
    }

    /// Fails if the instance has lost a lock that it has not released yet.
    pub fn check(&self) -> Result<(), FileError> {
        self.claims.iter().try_for_each(|claim| {
            let Some(session) = claim.session else { return Ok(()) };
            claim.target.mount.with_tree(|tree| tree.locks().check_session(session))
        })
    }

    /// Releases all locks when the instance terminates.
    pub async fn release(self) {
        let mut owners: Vec<_> = self
            .claims
            .iter()
            // The locks of an expired session are released by the next node that requests them.
            .filter_map(|claim| Some((claim.owner().ok()?, &claim.target.mount)))
            .collect();
        owners.sort_by_key(|(owner, mount)| (*owner, Arc::as_ptr(mount)));
        owners.dedup_by_key(|(owner, mount)| (*owner, Arc::as_ptr(mount)));
        join_all(owners.into_iter().map(|(owner, mount)| mount.release_locks(owner))).await;
    }
}
