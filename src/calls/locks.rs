//! Reports waits between calls, for deadlock detection. A call that awaits a child which waits for
//! a global lock is treated as waiting for that lock too.
//!
//! A call's waits are *tracked* once it requests a lock or a descendant waits for one; the
//! descendant's node notifies the ancestors' nodes, once. Only tracked calls report which children
//! they await, and only if the wait outlasts a grace period. A tree that uses no locks therefore
//! has no overhead.

use std::pin::pin;
use std::sync::Weak;
use std::time::Duration;

use faasm_consensus::LockListener;
use faasm_types::id::CallId;

use super::Calls;
use super::live::LiveCall;
use super::ports::ConsensusView;
use super::tree::TreeEvent;

/// How long a wait lasts before it is reported. Most waits are shorter.
const WAIT_REPORT_DELAY: Duration = Duration::from_millis(3);

/// Reports the end of a wait when dropped.
struct ReportedWait<'a>(&'a dyn ConsensusView, CallId);

impl Drop for ReportedWait<'_> {
    fn drop(&mut self) {
        self.0.report_resume(self.1);
    }
}

/// Awaits one of a call's children, and reports the wait to the cluster if the call is tracked.
pub(super) async fn wait_tracked<T>(
    consensus: &dyn ConsensusView,
    live: &LiveCall,
    children: impl FnOnce() -> Vec<CallId>,
    wait: impl Future<Output = T>,
) -> T {
    let mut wait = pin!(wait);
    let report_due = async {
        live.wait_tracking().await;
        tokio::time::sleep(WAIT_REPORT_DELAY).await;
    };
    tokio::select! {
        biased;
        done = &mut wait => return done,
        () = report_due => {}
    }
    consensus.report_wait(live.spec.call, children());
    let _reported = ReportedWait(consensus, live.spec.call);
    wait.await
}

/// Forwards lock events from consensus to the call tree.
pub struct CallLockListener(pub Weak<Calls>);

impl LockListener for CallLockListener {
    fn on_request(&self, call: CallId) {
        if let Some(live) = self.0.upgrade().and_then(|calls| calls.live(call)) {
            live.track_waits();
        }
    }

    fn on_queued(&self, call: CallId) {
        if let Some(calls) = self.0.upgrade() {
            calls.handle(TreeEvent::WaitsForLock(call));
        }
    }
}
