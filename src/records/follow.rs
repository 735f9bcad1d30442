//! Streams the log of a running call, from any node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::Records;
use super::root::RootCall;
use crate::backoff::Backoff;
use crate::errno::CallError;
use crate::id::{Attempt, CallId, NodeId};
use crate::jobs::JobRun;
use crate::wire::calls::{CallReply, CallRequest, INLINE_MAX, PayloadKind};

/// The initial and maximum polling interval while a call prints nothing.
const POLL: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(100));

/// Reads a call's log in chunks. If the call is retried, the next attempt's log follows.
pub struct LogFollower {
    records: Arc<Records>,
    call: CallId,
    attempt: Attempt,
    /// The number of bytes read from the log of `attempt`.
    at: usize,
    source: FollowedLog,
}

enum FollowedLog {
    /// A job that was launched here.
    Job(Arc<JobRun>),
    /// The node that runs the call.
    Node(NodeId),
    /// The call's record, which says where the call runs or has the rest of the log.
    Record,
    /// The whole log has been read.
    Over,
}

impl LogFollower {
    /// Starts to follow a call. Fails with `FAASM_ENOENT` if no node knows it.
    pub async fn of(records: &Arc<Records>, call: CallId) -> Result<Self, CallError> {
        records.record(call).await?;
        Ok(Self::new(records.clone(), call))
    }

    fn new(records: Arc<Records>, call: CallId) -> Self {
        let source = records.jobs.launched(call).map_or(FollowedLog::Record, FollowedLog::Job);
        Self { records, call, attempt: Attempt(0), at: 0, source }
    }

    /// Returns the next chunk, or `None` at the end of the log.
    pub async fn next(&mut self) -> Result<Option<Bytes>, CallError> {
        let mut backoff = Backoff::new(POLL.0, POLL.1);
        loop {
            let (part, over) = match &self.source {
                FollowedLog::Over => return Ok(None),
                FollowedLog::Job(run) => run.output.next(self.at, INLINE_MAX).await,
                FollowedLog::Node(node) => match self.ask(*node).await {
                    Some((CallReply::Text(over), part)) => (part, over),
                    _ => self.look_up().await?,
                },
                FollowedLog::Record => self.look_up().await?,
            };
            if over {
                self.source = FollowedLog::Over;
            }
            if !part.is_empty() {
                self.at += part.len();
                return Ok(Some(part));
            }
            match self.records.root(self.call) {
                _ if over => {}
                Some(root) => _ = tokio::time::timeout(backoff.pause(), root.settled.wait()).await,
                None => tokio::time::sleep(backoff.pause()).await,
            }
        }
    }

    async fn ask(&self, node: NodeId) -> Option<(CallReply, Bytes)> {
        let Self { ref records, call, attempt, at, .. } = *self;
        match node == records.calls.node.me {
            true => Some(records.printed_here(call, attempt, at as u64)),
            false => {
                records.calls.node.ask(node, CallRequest::Follow(call, attempt, at as u64)).await
            }
        }
    }

    /// Finds out where the call runs, or returns the rest of its log if it has completed.
    async fn look_up(&mut self) -> Result<(Bytes, bool), CallError> {
        let stored = self.records.stored(self.call).await?;
        if stored.record.attempt > self.attempt {
            self.attempt = stored.record.attempt;
            self.at = 0;
        }
        self.source = stored.record.node.map_or(FollowedLog::Record, FollowedLog::Node);
        if !stored.has_ended() {
            return Ok((Bytes::new(), false));
        }
        let log = self.records.payload(&stored, PayloadKind::Log).await?;
        Ok((log.slice(self.at.min(log.len())..), true))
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

    pub fn call(&self) -> CallId {
        self.root.spec.call
    }

    /// Returns the next chunk of the log, or `None` once the call's outcome is recorded.
    pub async fn next(&mut self) -> Option<Bytes> {
        let part = self.follower.next().await.ok().flatten();
        if part.is_none() {
            self.root.settled.wait().await;
        }
        part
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
    pub fn printed_here(&self, call: CallId, attempt: Attempt, from: u64) -> (CallReply, Bytes) {
        let from = usize::try_from(from).unwrap_or(usize::MAX);
        let Some(live) = self.calls.live(call).filter(|live| live.attempt == attempt) else {
            return (CallReply::Unknown, Bytes::new());
        };
        let (part, over) = match self.jobs.launched(call) {
            Some(run) => run.output.read(from, INLINE_MAX),
            None => (live.control.printed(from, INLINE_MAX), false),
        };
        (CallReply::Text(over), part)
    }
}
