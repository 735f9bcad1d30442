//! The end of a node's calls when it stops: first all others know that it takes none, so that none
//! is on its way here when the connections close; then what lives here gets its time.

use std::time::Duration;

use futures_util::future::join_all;

use super::CallService;
use crate::calls::tree::{CancelScope, TreeEvent};
use crate::clock;
use crate::instance::EndReason;
use crate::wire::calls::CallRequest;

/// How long the others may take to confirm that they send nothing here any more.
const TOLD: Duration = Duration::from_secs(2);
/// Between two looks whether calls still live.
const LOOK: Duration = Duration::from_millis(5);
/// How long calls that were ended may take to be over, and their rows to say so.
const ENDING: Duration = Duration::from_secs(1);

impl CallService {
    /// Takes no new calls, gives the living `grace` to end, then ends them. Those that had not begun
    /// run on other nodes, which also take over large outputs.
    pub async fn drain(&self, grace: Duration) {
        let node = &self.calls.node;
        let begun = clock::now();
        node.scheduler.stop_accepting();
        let leaving = || CallRequest::Leaving(node.scheduler.load());
        let told = node.connected().into_keys().map(|to| node.insist(to, leaving, begun + TOLD));
        if join_all(told).await.contains(&false) {
            tracing::info!("a node may still send calls to this one");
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
