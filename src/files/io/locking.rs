//! Acquires file locks and waits for them. A lock is a record of the log, so its holder has applied
//! every earlier change.

use std::ops::Range;
use std::time::{Duration, Instant};

use faasm_types::id::{Incarnation, NodeId};
use faasm_util::clock;
use faasm_wire::consensus::SessionId;

use crate::change::{Inode, TreeChange};
use crate::error::FileError;
use crate::locks::{FLOCK, FileLock, LockOwner};
use crate::mount::TreeMount;

/// The initial and the maximum interval at which a waiter polls a contended lock.
const POLL_INTERVAL: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(100));
/// How long the release of a completed call's locks is retried while the log is unavailable.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// The session of all locks in a private tree.
const PRIVATE_SESSION: SessionId =
    SessionId { node: NodeId(0), incarnation: Incarnation(0), opened: 0 };

/// A request for a lock by an owner on this node.
#[derive(Debug, Clone)]
pub struct LockRequest {
    /// The file or directory.
    pub file: Inode,
    /// The owner's id, unique on this node.
    pub owner: u64,
    /// The session of the locks that the owner already has on the file.
    pub session: Option<SessionId>,
    /// The byte range, or [`FLOCK`].
    pub range: Range<u64>,
    pub exclusive: bool,
}

impl TreeMount {
    /// Acquires a lock, waiting for conflicting ones until the deadline. Returns its session.
    pub async fn lock_file(
        &self,
        request: &LockRequest,
        deadline: Instant,
    ) -> Result<SessionId, FileError> {
        let file = request.file;
        loop {
            let lock = self.lock_for_request(request)?;
            let (owner, start, end) = (lock.owner, lock.start, lock.end);
            // As on Linux, `flock` unlocks first, so that two upgrades cannot deadlock.
            let converts = request.range == FLOCK && request.session.is_some();
            let unlock = converts.then_some(TreeChange::Unlock { file, owner, start, end });
            let changes = unlock.into_iter().chain([TreeChange::Lock { file, lock }]).collect();
            match self.commit_changes(changes, Vec::new(), None).await?.pop() {
                Some(Ok(_)) => return Ok(owner.session),
                Some(Err(FileError::Locked)) => {}
                Some(Err(error)) => return Err(error),
                None => return Err(FileError::Unavailable),
            }
            self.wait_for_unlock(request, deadline).await?;
        }
    }

    /// Waits until no lock conflicts with the request, or fails with `Locked` at the deadline. It
    /// acquires nothing, so it can be abandoned at any time.
    pub async fn wait_for_unlock(
        &self,
        request: &LockRequest,
        deadline: Instant,
    ) -> Result<(), FileError> {
        let mut delay = POLL_INTERVAL.0;
        loop {
            let unlocked = self.unlocked.notified();
            if self.conflicting_lock(request).await?.is_none() {
                return Ok(());
            }
            if clock::now() >= deadline {
                return Err(FileError::Locked);
            }
            tokio::select! {
                () = unlocked => {}
                () = tokio::time::sleep(delay) => delay = (delay * 2).min(POLL_INTERVAL.1),
            }
        }
    }

    /// The conflicting lock with the lowest offset. Releases the locks of expired sessions.
    pub async fn conflicting_lock(
        &self,
        request: &LockRequest,
    ) -> Result<Option<FileLock>, FileError> {
        self.refresh().await?;
        // Without a session this node holds no locks, so any placeholder will do.
        let requested = self.lock_for_request(request).or_else(|_| {
            let session = Some(PRIVATE_SESSION);
            self.lock_for_request(&LockRequest { session, ..request.clone() })
        })?;
        loop {
            let first = self.with_tree(|tree| {
                let conflicts = tree.locks().conflicts(request.file, &requested);
                conflicts.min_by_key(|held| held.start).cloned()
            });
            match (&self.log, first.as_ref().map(|held| held.owner.session)) {
                (Some(log), Some(session)) if log.is_session_expired(session) => {
                    self.commit_change(TreeChange::Release { session, owner: None }).await?;
                }
                _ => return Ok(first),
            }
        }
    }

    /// Releases an owner's locks in a range. Fails if the owner had lost its locks.
    pub async fn unlock_file(
        &self,
        file: Inode,
        owner: LockOwner,
        Range { start, end }: Range<u64>,
    ) -> Result<(), FileError> {
        let unlocked = self.commit_change(TreeChange::Unlock { file, owner, start, end }).await;
        self.unlocked.notify_waiters();
        unlocked.map(drop)
    }

    /// Releases all locks of a completed call's owner, retrying as long as its session lasts.
    pub async fn release_locks(&self, owner: LockOwner) {
        let deadline = clock::now() + RELEASE_TIMEOUT;
        let release = TreeChange::Release { session: owner.session, owner: Some(owner.id) };
        while let Err(error) = self.commit_change(release.clone()).await {
            tracing::warn!(%error, "failed to release the file locks of a call");
            let is_expired =
                self.shared_log().map_or(true, |log| log.is_session_expired(owner.session));
            if is_expired || clock::now() >= deadline {
                break;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        self.unlocked.notify_waiters();
    }

    /// The session in which a request of unknown outcome may have acquired a lock.
    pub fn latest_session(&self) -> Result<SessionId, FileError> {
        let Some(log) = &self.log else { return Ok(PRIVATE_SESSION) };
        log.latest_session().ok_or(FileError::Unavailable)
    }

    /// The session in which this node currently acquires locks.
    fn lock_session(&self) -> Result<SessionId, FileError> {
        let Some(log) = &self.log else { return Ok(PRIVATE_SESSION) };
        log.session().ok_or(FileError::Unavailable)
    }

    fn lock_for_request(&self, request: &LockRequest) -> Result<FileLock, FileError> {
        let session = request.session.map_or_else(|| self.lock_session(), Ok)?;
        let (owner, exclusive) = (LockOwner { session, id: request.owner }, request.exclusive);
        Ok(FileLock { owner, start: request.range.start, end: request.range.end, exclusive })
    }
}
