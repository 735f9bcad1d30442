//! Drains a node's calls at shutdown. All peers first confirm that they send no more calls, so that
//! none is in flight when the connections close. The running calls then get a grace period.

use std::time::Duration;

use faasm_calls::tree::{CancelScope, TreeEvent};
use faasm_instance::TerminationReason;
use faasm_util::clock;
use faasm_wire::calls::CallRequest;
use futures_util::future::join_all;

use super::CallService;

/// How long peers may take to confirm that they send no more calls.
const PEER_CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);
/// Queued durable calls may start only in this fraction of the grace period. With a backlog, some
/// would otherwise start just before its end, and fail.
const START_WINDOW_DIVISOR: u32 = 10;
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long aborted calls may take to terminate and to record their outcomes.
const ABORT_TIMEOUT: Duration = Duration::from_secs(1);

impl CallService {
    /// Stops admitting calls, gives running calls `grace` to complete, and then aborts them. Calls
    /// that have not started move to other nodes, which also take over large outputs.
    pub async fn drain(&self, grace: Duration) {
        let node = &self.calls.node;
        let start = clock::now();
        node.scheduler.stop_accepting();
        let leaving = || CallRequest::Leaving(node.scheduler.load());
        let confirm = |to| node.poll_until_done(to, leaving, start + PEER_CONFIRM_TIMEOUT);
        if join_all(node.connected().into_keys().map(confirm)).await.contains(&false) {
            tracing::info!("a peer did not confirm the shutdown and may still send calls");
        }
        self.wait_until_idle(clock::remaining(start + grace / START_WINDOW_DIVISOR)).await;
        // Repeated, because a call that another node rejects returns to this node's queue.
        while self.is_busy() && clock::now() < start + grace {
            self.calls.return_queued_durable_calls();
            tokio::time::sleep(IDLE_POLL_INTERVAL).await;
        }
        if self.is_busy() && !grace.is_zero() {
            tracing::warn!(
                "aborting the calls and jobs that are still running; `calls.shutdown_grace` sets \
                 how long they get to complete or to store a checkpoint"
            );
        }
        self.calls.handle(TreeEvent::Cancel(CancelScope::All, TerminationReason::Stopping));
        self.wait_until_idle(ABORT_TIMEOUT).await;
        self.calls.handle(TreeEvent::AbandonRoots(TerminationReason::Stopping));
        self.wait_until_idle(ABORT_TIMEOUT).await;
        self.calls.payloads.hand_over().await;
    }

    fn is_busy(&self) -> bool {
        self.calls.accounts.admitting() + self.records.active_call_count() > 0
    }

    async fn wait_until_idle(&self, timeout: Duration) {
        let deadline = clock::now() + timeout;
        while self.is_busy() && clock::now() < deadline {
            tokio::time::sleep(IDLE_POLL_INTERVAL).await;
        }
    }
}
