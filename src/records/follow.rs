//! Streams the log of a running call, from any node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_jobs::JobRun;
use faasm_types::errno::CallError;
use faasm_types::id::{Attempt, CallId, NodeId};
use faasm_util::backoff::Backoff;
use faasm_wire::calls::{CallReply, CallRequest, INLINE_MAX, PayloadKind};

use super::Records;
use super::root::RootCall;
use super::stored::StoredRecord;

/// The initial and maximum polling interval while a call prints nothing.
const POLL_BACKOFF: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(100));

/// A position in the log of one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogPosition {
    pub attempt: u32,
    pub offset: u64,
}

/// Reads a call's log in chunks. If the call is retried, the next attempt's log follows. That of a job
/// with checkpoints follows from the point to which it was rolled back.
pub struct LogFollower {
    records: Arc<Records>,
    call: CallId,
    attempt: Attempt,
    /// The number of bytes read from the log of `attempt`.
    offset: usize,
    source: LogSource,
    /// The initial and maximum polling interval.
    polling: (Duration, Duration),
    /// Whether it ends with `attempt`, so that its reader always knows its position.
    is_single_attempt: bool,
    /// Whether another attempt may continue the log after its end.
    has_checkpoints: bool,
}

enum LogSource {
    /// A job that was launched here.
    Job(Arc<JobRun>),
    /// The node that runs the call.
    Node(NodeId),
    /// The call's record, which says where the call runs or has the rest of the log.
    Record,
    /// The whole log has been read.
    Finished,
}

impl LogFollower {
    /// Starts to follow a call. Fails with `FAASM_ENOENT` if no node knows it.
    pub async fn open(records: &Arc<Records>, call: CallId) -> Result<Self, CallError> {
        records.record(call).await?;
        Ok(Self::new(records.clone(), call))
    }

    /// Follows only the current attempt, for a reader that had reached `position`. Also returns the
    /// position at which it starts.
    pub async fn open_at(
        records: &Arc<Records>,
        call: CallId,
        position: LogPosition,
    ) -> Result<(Self, LogPosition), CallError> {
        let mut follower = Self::new(records.clone(), call);
        (follower.attempt, follower.is_single_attempt) = (Attempt(position.attempt), true);
        follower.offset = usize::try_from(position.offset).unwrap_or(usize::MAX);
        follower.locate(&records.find_record(call).await?);
        let position = LogPosition { attempt: follower.attempt.0, offset: follower.offset as u64 };
        Ok((follower, position))
    }

    fn new(records: Arc<Records>, call: CallId) -> Self {
        let run = records.jobs.launched(call).filter(|run| run.spec.checkpoints.is_none());
        let source = run.map_or(LogSource::Record, LogSource::Job);
        Self {
            records,
            call,
            attempt: Attempt(0),
            offset: 0,
            source,
            polling: POLL_BACKOFF,
            is_single_attempt: false,
            has_checkpoints: false,
        }
    }

    /// Returns the next chunk, or `None` at the end of the log.
    pub async fn next(&mut self) -> Result<Option<Bytes>, CallError> {
        let mut backoff = Backoff::new(self.polling.0, self.polling.1);
        loop {
            let (chunk, is_eof) = match &self.source {
                LogSource::Finished => return Ok(None),
                LogSource::Job(run) => run.output.wait_and_read(self.offset, INLINE_MAX).await,
                LogSource::Node(node) => match self.read_from_node(*node).await {
                    Some((CallReply::Data(is_eof), chunk)) => (chunk, is_eof),
                    _ => self.read_from_record().await?,
                },
                LogSource::Record => self.read_from_record().await?,
            };
            if is_eof {
                let may_continue = self.has_checkpoints
                    && !self.is_single_attempt
                    && !matches!(self.source, LogSource::Finished);
                self.source = if may_continue { LogSource::Record } else { LogSource::Finished };
            }
            if !chunk.is_empty() {
                self.offset += chunk.len();
                return Ok(Some(chunk));
            }
            match self.records.root(self.call) {
                _ if matches!(self.source, LogSource::Finished) => {}
                Some(root) => {
                    _ = tokio::time::timeout(backoff.next_delay(), root.settled.wait()).await
                }
                None => tokio::time::sleep(backoff.next_delay()).await,
            }
        }
    }

    async fn read_from_node(&self, node: NodeId) -> Option<(CallReply, Bytes)> {
        let Self { ref records, call, attempt, offset, .. } = *self;
        match node == records.calls.node.me {
            true => Some(records.read_local_log(call, attempt, offset as u64)),
            false => {
                records
                    .calls
                    .node
                    .request(node, CallRequest::Follow(call, attempt, offset as u64))
                    .await
            }
        }
    }

    /// Moves to the latest attempt that has a log, and to its node. Returns whether it is a new one.
    fn locate(&mut self, StoredRecord { record, .. }: &StoredRecord) -> bool {
        let history = record.details.checkpoints.as_deref();
        self.has_checkpoints |= history.is_some();
        let latest = match self.has_checkpoints {
            true => history.and_then(|history| history.attempt).map(Attempt),
            false => Some(record.attempt),
        };
        let next = latest.filter(|latest| *latest > self.attempt);
        if let Some(next) = next {
            let kept = history.map(|it| it.log_offset_after(self.attempt.0, self.offset as u64));
            (self.attempt, self.offset) = (next, kept.unwrap_or(0) as usize);
        }
        let run = self.records.jobs.launched(self.call).filter(|run| run.has_begun(self.attempt.0));
        let remote = record.node.map_or(LogSource::Record, LogSource::Node);
        self.source = run.map_or(remote, LogSource::Job);
        next.is_some()
    }

    /// Finds out where the call runs, or returns the rest of its log if that is stored.
    async fn read_from_record(&mut self) -> Result<(Bytes, bool), CallError> {
        let stored = self.records.find_record(self.call).await?;
        let record = &stored.record;
        let is_over = self.locate(&stored) && self.is_single_attempt;
        let is_suspended = record.details.checkpoints.as_ref().is_some_and(|it| it.suspended);
        let log = match self.records.jobs.store() {
            _ if is_over => Bytes::new(),
            _ if stored.is_complete() => self.records.payload(&stored, PayloadKind::Log).await?,
            Some(store) if is_suspended && self.is_behind_checkpoint(&stored) => {
                let storage = record.details.checkpoints.as_ref().and_then(|it| it.storage);
                let job = store.job(&record.user, storage.unwrap_or(self.call));
                let log = self.records.jobs.saved_log(job).await?;
                return Ok((log.slice(self.offset.min(log.len())..), false));
            }
            _ => {
                return Ok((Bytes::new(), self.is_single_attempt && record.attempt > self.attempt));
            }
        };
        self.source = LogSource::Finished;
        Ok((log.slice(self.offset.min(log.len())..), true))
    }

    fn is_behind_checkpoint(&self, stored: &StoredRecord) -> bool {
        let last = stored.record.details.checkpoints.as_ref().and_then(|history| history.last);
        last.is_some_and(|last| (self.offset as u64) < last.log_offset)
    }
}

/// A non-durable call with a streamed log. Dropping it before it completes cancels the call.
pub struct StreamedCall {
    root: Arc<RootCall>,
    follower: LogFollower,
}

impl StreamedCall {
    pub(super) fn new(records: Arc<Records>, root: Arc<RootCall>) -> Self {
        Self { follower: LogFollower::new(records, root.spec.call), root }
    }

    /// Replaces the initial and maximum polling interval.
    pub(super) fn polling_at(mut self, polling: (Duration, Duration)) -> Self {
        self.follower.polling = polling;
        self
    }

    pub fn call(&self) -> CallId {
        self.root.spec.call
    }

    /// Returns the next chunk of the log, or `None` once the call's outcome is recorded.
    pub async fn next(&mut self) -> Option<Bytes> {
        let chunk = self.follower.next().await.ok().flatten();
        if chunk.is_none() {
            self.root.settled.wait().await;
        }
        chunk
    }
}

impl Drop for StreamedCall {
    fn drop(&mut self) {
        if !self.root.settled.initialized() {
            self.follower.records.calls.cancel_tree(self.call());
        }
    }
}

impl Records {
    /// Reads the log of an attempt on this node, starting at offset `from`.
    pub fn read_local_log(&self, call: CallId, attempt: Attempt, from: u64) -> (CallReply, Bytes) {
        let from = usize::try_from(from).unwrap_or(usize::MAX);
        let Some(live) = self.calls.live(call).filter(|live| live.attempt == attempt) else {
            return (CallReply::Unknown, Bytes::new());
        };
        let (chunk, is_eof) = match self.jobs.launched(call) {
            Some(run) => run.output.read(from, INLINE_MAX),
            None => (live.control.log_text(from, INLINE_MAX), false),
        };
        (CallReply::Data(is_eof), chunk)
    }
}
