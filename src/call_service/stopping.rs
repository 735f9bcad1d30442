//! Drains a node's calls at shutdown. All peers first confirm that they send no more calls, so that
//! none is in flight when the connections close. The running calls then get a grace period.

use std::time::Duration;

use futures_util::future::join_all;

use super::CallService;
use crate::calls::tree::{CancelScope, TreeEvent};
use crate::clock;
use crate::instance::EndReason;
use crate::wire::calls::CallRequest;

/// How long peers may take to confirm that they send no more calls.
const TOLD: Duration = Duration::from_secs(2);
const LOOK: Duration = Duration::from_millis(5);
/// How long aborted calls may take to terminate and to record their outcomes.
const ENDING: Duration = Duration::from_secs(1);

impl CallService {
    /// Stops admitting calls, gives running calls `grace` to complete, and then aborts them. Calls
    /// that have not started move to other nodes, which also take over large outputs.
    pub async fn drain(&self, grace: Duration) {
        let node = &self.calls.node;
        let begun = clock::now();
        node.scheduler.stop_accepting();
        let leaving = || CallRequest::Leaving(node.scheduler.load());
        let told = node.connected().into_keys().map(|to| node.insist(to, leaving, begun + TOLD));
        if join_all(told).await.contains(&false) {
            tracing::info!("a peer did not confirm the shutdown and may still send calls");
        }
        self.wait_until_idle(clock::left(begun + grace)).await;
        self.calls.handle(TreeEvent::Cancel(CancelScope::All, EndReason::Stopping));
        self.wait_until_idle(ENDING).await;
        self.calls.handle(TreeEvent::AbandonRoots(EndReason::Stopping));
        self.wait_until_idle(ENDING).await;
        self.calls.payloads.hand_over().await;
    }

    async fn wait_until_idle(&self, most: Duration) {
        let until = clock::now() + most;
        while self.calls.accounts.entering() + self.records.living_here() > 0
            && clock::now() < until
        {
            tokio::time::sleep(LOOK).await;
        }
    }
}
