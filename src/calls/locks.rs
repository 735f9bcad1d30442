//! Calls and global locks. A call that waits for another one, which waits for a lock, counts as
//! waiting for that lock too: so deadlocks are found.
//!
//! A call is *involved* when it asks for a lock, or when a call below it waits for one: that call's
//! node tells the nodes above, once. Only involved calls report for whose end they wait, and only
//! when the wait takes a while. So a tree that uses no locks pays nothing.

use std::pin::pin;
use std::sync::Weak;
use std::time::Duration;

use super::Calls;
use super::live::LiveCall;
use super::ports::FunctionRegistry;
use super::tree::TreeEvent;
use crate::consensus::LockListener;
use crate::id::CallId;

/// How long a call waits before its wait is reported to the cluster: most waits are over by then.
const GRACE: Duration = Duration::from_millis(3);

/// A wait that was reported; its end is reported when this is dropped.
struct ReportedWait<'a>(&'a dyn FunctionRegistry, CallId);

impl Drop for ReportedWait<'_> {
    fn drop(&mut self) {
        self.0.resumes(self.1);
    }
}

/// Waits for the end of one of a call's children, and reports the wait if locks depend on it.
pub(super) async fn reported<T>(
    registry: &dyn FunctionRegistry,
    live: &LiveCall,
    children: impl FnOnce() -> Vec<CallId>,
    wait: impl Future<Output = T>,
) -> T {
    let mut wait = pin!(wait);
    let involved = async {
        live.involved().await;
        tokio::time::sleep(GRACE).await;
    };
    tokio::select! {
        biased;
        done = &mut wait => return done,
        () = involved => {}
    }
    registry.awaits(live.spec.call, children());
    let _known = ReportedWait(registry, live.spec.call);
    wait.await
}

/// Tells calls what consensus says about their locks.
pub struct CallLockListener(pub Weak<Calls>);

impl LockListener for CallLockListener {
    fn asks(&self, call: CallId) {
        if let Some(live) = self.0.upgrade().and_then(|calls| calls.live(call)) {
            live.involve();
        }
    }

    fn queued(&self, call: CallId) {
        if let Some(calls) = self.0.upgrade() {
            calls.handle(TreeEvent::WaitsForLock(call));
        }
    }
}
