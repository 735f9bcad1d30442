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

use super::Calls;
use super::live::LiveCall;
use super::ports::FunctionRegistry;
use super::tree::TreeEvent;
use crate::consensus::LockListener;
use crate::id::CallId;

/// How long a wait lasts before it is reported. Most waits are shorter.
const GRACE: Duration = Duration::from_millis(3);

/// Reports the end of a wait when dropped.
struct ReportedWait<'a>(&'a dyn FunctionRegistry, CallId);

impl Drop for ReportedWait<'_> {
    fn drop(&mut self) {
        self.0.resumes(self.1);
    }
}

/// Awaits one of a call's children, and reports the wait to the cluster if the call is tracked.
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

/// Forwards lock events from consensus to the call tree.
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
