//! The requests of ranks to their launcher, on the ranks' node.
//!
//! A spawn or a connection may take longer than a request between nodes may, so the request and its
//! reply are two one-way messages. They are lost only with the connection, which aborts the rank.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use faasm_instance::ranks::ProcessManager;
use faasm_types::id::{CallId, NodeId};
use faasm_wire::jobs::{JobMessage, RankRequestId};
use faasm_wire::mpi::RankAssignment;
use faasm_wire::mpi::processes::{ProcessError, ProcessRequest, ProcessResult};
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;

use super::Jobs;

/// The launcher, the job, and the request.
type RequestKey = (NodeId, CallId, RankRequestId);

/// The requests that wait for a reply. Each blocks a guest thread, which bounds their number.
#[derive(Default)]
pub struct PendingRequests {
    last_number: u64,
    by_key: HashMap<RequestKey, oneshot::Sender<ProcessResult>>,
}

impl PendingRequests {
    /// Delivers a reply, unless its rank has stopped waiting.
    pub fn complete(&mut self, key: RequestKey, result: ProcessResult) {
        if let Some(sender) = self.by_key.remove(&key) {
            let _ = sender.send(result);
        }
    }
}

/// Removes a request from the table when its rank stops waiting.
struct RequestGuard<'a>(&'a Jobs, RequestKey);

impl Drop for RequestGuard<'_> {
    fn drop(&mut self) {
        self.0.requests.lock().by_key.remove(&self.1);
    }
}

/// One rank's channel to its launcher.
pub(super) struct LauncherClient {
    jobs: Arc<Jobs>,
    launcher: NodeId,
    job: CallId,
    attempt: u32,
    rank: u32,
}

impl LauncherClient {
    pub fn new(jobs: Arc<Jobs>, launcher: NodeId, assignment: &RankAssignment) -> Arc<Self> {
        let (job, attempt, rank) = (assignment.world, assignment.attempt, assignment.job_rank());
        Arc::new(Self { jobs, launcher, job, attempt, rank })
    }

    fn send(&self, message: JobMessage) -> Result<(), ProcessError> {
        let is_sent = self.jobs.notify(self.launcher, self.job, message, &[]);
        is_sent.then_some(()).ok_or(ProcessError::Unavailable)
    }

    async fn exchange(&self, request: ProcessRequest, timeout: Option<Duration>) -> ProcessResult {
        let (sender, mut reply) = oneshot::channel();
        let key = {
            let mut pending = self.jobs.requests.lock();
            pending.last_number += 1;
            let (attempt, rank, number) = (self.attempt, self.rank, pending.last_number);
            let key = (self.launcher, self.job, RankRequestId { attempt, rank, number });
            pending.by_key.insert(key, sender);
            key
        };
        let _guard = RequestGuard(&self.jobs, key);
        self.send(JobMessage::Request(key.2, Box::new(request)))?;
        if let Some(timeout) = timeout {
            match tokio::time::timeout(timeout, &mut reply).await {
                Ok(result) => return result.unwrap_or(Err(ProcessError::Unavailable)),
                Err(_) => self.send(JobMessage::Expire(key.2))?,
            }
        }
        reply.await.unwrap_or(Err(ProcessError::Unavailable))
    }
}

impl ProcessManager for LauncherClient {
    fn request(
        &self,
        request: ProcessRequest,
        timeout: Option<Duration>,
    ) -> BoxFuture<'_, ProcessResult> {
        Box::pin(self.exchange(request, timeout))
    }
}
