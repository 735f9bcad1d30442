//! A draining node *relays* requests to endpoints: it coordinates their calls, which run elsewhere.
//! A proxy may never stop sending them, so they do not delay the drain. Instead, the relay is closed
//! just before the node is removed, and the calls in flight get a grace period. The same holds for
//! writes through the API, such as uploads.

use std::sync::Arc;
use std::time::Duration;

use faasm_calls::role::CallRole;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::NodeId;
use faasm_util::clock;
use faasm_wire::calls::CallRequest;

use super::Records;

/// How long a removal waits for relayed calls. It is what a stopping node gives its calls.
const GRACE_PERIOD: Duration = Duration::from_secs(10);
/// How long a relay stays closed. It outlasts the removal, and expires in case that fails.
const CLOSED_LEASE: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Records {
    /// The active calls for which a drain waits.
    pub fn undrained_call_count(&self) -> usize {
        self.count_active_calls(|root| {
            !matches!(&root.spec.role, CallRole::Endpoint(_, Some(exchange)) if exchange.is_relayed)
        })
    }

    pub fn is_relay_closed(&self) -> bool {
        !self.calls.node.scheduler.accepts_remote_calls()
            && self.relay_closed_until.lock().is_some_and(|until| clock::now() < until)
    }

    pub(super) fn check_relay_open(&self) -> Result<(), CallError> {
        if self.is_relay_closed() {
            let detail = "this node is being removed; use another node";
            return Err(CallError::new(Errno::Unavailable, detail));
        }
        Ok(())
    }

    /// Admits a write. A removal of this node waits until the returned guard is dropped.
    pub fn begin_write(&self) -> Result<impl Send + use<>, CallError> {
        // Taken first, so that a node that closes its relay either rejects the write or waits for it.
        let pending = self.pending_writes.clone();
        self.check_relay_open().map(|()| pending)
    }

    /// Rejects further requests while this node is draining. Returns whether it has none left.
    pub fn close_relay_here(&self) -> bool {
        *self.relay_closed_until.lock() = Some(clock::now() + CLOSED_LEASE);
        self.calls.accounts.admitting() == 0
            && self.active_call_count() == 0
            && Arc::strong_count(&self.pending_writes) == 1
    }

    /// Closes the relay of a node that supports protocol version 13. Returns whether its calls
    /// completed within the grace period.
    pub async fn close_relay(&self, node: NodeId) -> bool {
        let deadline = clock::now() + GRACE_PERIOD;
        if node != self.calls.node.me {
            return self
                .calls
                .node
                .poll_until_done(node, || CallRequest::CloseRelay, deadline)
                .await;
        }
        while !self.close_relay_here() {
            if clock::now() >= deadline {
                return false;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        true
    }
}
