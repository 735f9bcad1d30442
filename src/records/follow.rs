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

/// The initial and maximum polling interval while a call prints nothing.
const POLL_BACKOFF: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(100));

/// Reads a call's log in chunks. If the call is retried, the next attempt's log follows.
pub struct LogFollower {
    records: Arc<Records>,
    call: CallId,
    attempt: Attempt,
    /// The number of bytes read from the log of `attempt`.
    offset: usize,
    source: LogSource,
    /// The initial and maximum polling interval.
    polling: (Duration, Duration),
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

    fn new(records: Arc<Records>, call: CallId) -> Self {
        let source = records.jobs.launched(call).map_or(LogSource::Record, LogSource::Job);
        Self { records, call, attempt: Attempt(0), offset: 0, source, polling: POLL_BACKOFF }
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
                self.source = LogSource::Finished;
            }
            if !chunk.is_empty() {
                self.offset += chunk.len();
                return Ok(Some(chunk));
            }
            match self.records.root(self.call) {
                _ if is_eof => {}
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

    /// Finds out where the call runs, or returns the rest of its log if it has completed.
    async fn read_from_record(&mut self) -> Result<(Bytes, bool), CallError> {
        let stored = self.records.find_record(self.call).await?;
        if stored.record.attempt > self.attempt {
            self.attempt = stored.record.attempt;
            self.offset = 0;
        }
        self.source = stored.record.node.map_or(LogSource::Record, LogSource::Node);
        if !stored.is_complete() {
            return Ok((Bytes::new(), false));
        }
        let log = self.records.payload(&stored, PayloadKind::Log).await?;
        Ok((log.slice(self.offset.min(log.len())..), true))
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
