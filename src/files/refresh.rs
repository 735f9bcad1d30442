//! Brings a node's tree up to date with its log. A refresh never writes, so it works even when the
//! quota is exhausted.

use std::sync::Weak;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Mutex as AsyncMutex, mpsc, watch};

use super::applied::MountState;
use super::error::FileError;
use super::follow::FollowedStep;
use super::mount::TreeMount;
use super::nearby::NearbyBytes;
use super::newest::NewestTree;

/// The maximum size of one read from the log.
const READ: u64 = 1 << 20;
/// A caller applies at most this many bytes of the log on its own thread, which may also serve
/// heartbeats or HTTP requests. Anything larger is left to the mount's runtime.
const MAX_INLINE: u64 = 32 << 10;
/// The maximum number of logs that one refresh goes through.
const MAX_LOGS: u32 = 50;

/// Coalesces concurrent refreshes.
pub struct RefreshState {
    /// Held while the log is read.
    pub(super) following: AsyncMutex<()>,
    /// The sequence number of the latest refresh request.
    asked: AtomicU64,
    /// The sequence number up to which requests are complete, and their result.
    answered: watch::Sender<(u64, Result<(), FileError>)>,
    /// Wakes the refresh task.
    questions: Option<mpsc::Sender<()>>,
    pub(super) newest: Mutex<NewestTree>,
}

impl RefreshState {
    /// `wakeup` leads to [`run_refresher`]; a private tree has none.
    pub fn new(questions: Option<mpsc::Sender<()>>) -> Self {
        let (asked, answered) = (AtomicU64::new(0), watch::Sender::new((0, Ok(()))));
        Self {
            following: AsyncMutex::default(),
            asked,
            answered,
            questions,
            newest: Mutex::default(),
        }
    }

    /// Fails all current and future refreshes.
    pub fn fail_all(&self) {
        self.answer(u64::MAX, Err(FileError::Unavailable));
    }

    fn answer(&self, up_to: u64, result: Result<(), FileError>) {
        self.answered.send_modify(|answered| {
            if answered.0 < up_to {
                *answered = (up_to, result);
            }
        });
    }
}

impl TreeMount {
    /// Applies all changes that were acknowledged before this call. One request to the log's
    /// primary serves all callers that arrived before it was sent and, during a read lease, later
    /// callers too.
    pub async fn refresh(&self) -> Result<(), FileError> {
        let state = &self.refreshes;
        let Some(questions) = &state.questions else { return Ok(()) };
        if state.newest.lock().is_known(Instant::now()) {
            return Ok(());
        }
        let asked = state.asked.fetch_add(1, Ordering::AcqRel) + 1;
        if let Ok(_one) = state.following.try_lock()
            && let Some(done) = self.answer(MAX_INLINE).await
        {
            return done;
        }
        // Wait for the refresh task, because a long queue for the lock would delay commits.
        let mut answered = state.answered.subscribe();
        // If the channel is full, a wake-up is already pending and covers this request.
        if let Err(mpsc::error::TrySendError::Closed(())) = questions.try_send(()) {
            return Err(FileError::Unavailable);
        }
        let answer = answered.wait_for(|(answered, _)| *answered >= asked).await;
        answer.map_or(Err(FileError::Unavailable), |answer| answer.1)
    }

    /// Catches up on behalf of all waiters. Returns `None` if that would read more than `limit`
    /// bytes.
    async fn answer(&self, limit: u64) -> Option<Result<(), FileError>> {
        let all = self.refreshes.asked.load(Ordering::Acquire);
        let done = match self.catch_up(limit).await {
            Ok(false) => return None,
            done => done.map(drop),
        };
        self.refreshes.answer(all, done);
        Some(done)
    }

    /// Reads the log to its end, or returns false if more than `limit` bytes are left. The caller
    /// must hold `replay_lock`.
    pub(super) async fn catch_up(&self, limit: u64) -> Result<bool, FileError> {
        debug_assert!(
            self.refreshes.following.try_lock().is_err(),
            "the caller holds the replay lock"
        );
        let log = self.keeper()?;
        for _ in 0..MAX_LOGS {
            let ((at, off), sealed) = {
                let state = self.state.lock();
                (state.followed.next(), state.followed.sealed())
            };
            let is_quiet = self.refreshes.newest.lock().is_quiet(Instant::now());
            let (len, until) = match is_quiet {
                true => log.watch(at).await?.unzip(),
                false => (log.len(at).await?, None),
            };
            let Some(len) = len.filter(|len| *len >= off) else {
                let newest = log.newest().await?;
                match sealed {
                    // Nobody has written to this tree.
                    None if (at, off, newest) == (0, 0, 0) => self.finish_image(),
                    // The next log does not exist yet, so nothing has changed since the seal.
                    Some(old) if newest <= old && log.len(old).await?.is_some() => {}
                    _ => {
                        self.state.lock().followed.begin(newest);
                        continue;
                    }
                }
                return Ok(true);
            };
            if len - off > limit {
                return Ok(false);
            }
            if self.read_log(at, off, len).await? {
                let is_changed = self.state.lock().followed.was_changed();
                let mut newest = self.refreshes.newest.lock();
                newest.know(until.flatten());
                // The initial read of a log does not count as a change.
                if off > 0 && len > off && is_changed {
                    newest.change(Instant::now());
                }
                return Ok(true);
            }
        }
        Err(FileError::Unavailable)
    }

    /// Reads a log from an offset up to `len`. Returns false if the tree continues in another log.
    async fn read_log(&self, at: u64, mut off: u64, len: u64) -> Result<bool, FileError> {
        while off < len {
            let bytes = match self.keeper()?.read(at, off, READ.min(len - off)).await {
                Ok(bytes) if !bytes.is_empty() => bytes,
                // The log was deleted in the meantime.
                Ok(_) | Err(FileError::Missing) => return Ok(false),
                Err(error) => return Err(error),
            };
            off += bytes.len() as u64;
            self.take(bytes)?;
            if self.state.lock().followed.sealed().is_some() {
                return Ok(false);
            }
        }
        self.finish_image();
        Ok(true)
    }

    /// Applies the next bytes of the log. The tree is locked for one record at a time.
    pub(super) fn take(&self, mut bytes: Bytes) -> Result<(), FileError> {
        debug_assert!(
            self.refreshes.following.try_lock().is_err(),
            "the caller holds the replay lock"
        );
        loop {
            let mut state = self.state.lock();
            let step = state.followed.step(&mut bytes).map_err(|error| {
                tracing::error!(%error, "failed to decode the log of a file tree");
                FileError::Unavailable
            })?;
            let Some(step) = step else { return Ok(()) };
            self.react(state, step);
        }
    }

    fn finish_image(&self) {
        let mut state = self.state.lock();
        if let Some(step) = state.followed.finish_image() {
            self.react(state, step);
        }
    }

    fn react(&self, mut state: MutexGuard<'_, MountState>, step: FollowedStep) {
        match step {
            FollowedStep::Record(record) => {
                let unused = state.applied(record);
                drop(state);
                if let Some(log) = self.log.as_ref().filter(|_| !unused.is_empty()) {
                    log.forget(unused);
                }
            }
            FollowedStep::Restored { skipped, old } => {
                if skipped {
                    state.skipped_records();
                    *self.nearby.lock() = NearbyBytes::default();
                }
                drop(state);
                drop(old);
            }
        }
    }
}

/// The refresh task, which catches up for callers that found the lock taken or too much to read.
pub(super) async fn answer_questions(mount: Weak<TreeMount>, mut questions: mpsc::Receiver<()>) {
    while questions.recv().await.is_some() {
        let Some(mount) = mount.upgrade() else { return };
        let state = &mount.refreshes;
        let _one = state.following.lock().await;
        if state.answered.borrow().0 < state.asked.load(Ordering::Acquire) {
            mount.answer(u64::MAX).await;
        }
    }
}
