//! Creates the calls that a guest chains, and slows down a guest that chains them faster than the
//! cluster starts them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_instance::ChainTarget;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{Attempt, CallId, FunctionKey, Name};
use faasm_util::clock;
use faasm_wire::calls::CallEntry;
use faasm_wire::calls::scheduling::SchedulingOptions;
use futures_util::future::BoxFuture;

use super::Calls;
use super::completion::PendingCall;
use super::live::LiveCall;
use super::messages::check_not_actor;
use super::spec::CallSpec;

/// How long a parent waits for a backlog to shrink. The wait must end, because the running calls
/// may be waiting for the parent.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(1);
/// The backlog keeps the cores busy for much longer than this.
const BACKLOG_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long a parent waits for one particular child before that child overtakes its siblings.
const EXPEDITE_DELAY: Duration = Duration::from_millis(100);

impl Calls {
    pub(super) fn create_child(
        self: &Arc<Self>,
        parent: &Arc<LiveCall>,
        spec: Arc<CallSpec>,
    ) -> Result<PendingCall, CallError> {
        let permit = self.accounts.acquire_permit(&spec)?;
        Ok(self.create(spec, Attempt(0), permit, Some(parent.clone())))
    }

    /// Validates a guest's request for a child.
    pub(super) fn chained_spec(
        &self,
        parent: &LiveCall,
        target: ChainTarget<'_>,
        input: Bytes,
        options: SchedulingOptions,
    ) -> Result<Arc<CallSpec>, CallError> {
        let (function, start) = match target {
            ChainTarget::Table(index) => (parent.spec.function(), CallEntry::Table(index)),
            ChainTarget::Name(name) | ChainTarget::Ranks(name, _) => {
                let name = Name::new(name)
                    .map_err(|error| CallError::new(Errno::Inval, error.to_string()))?;
                let key = FunctionKey { user: parent.spec.key.user.clone(), name };
                (self.accounts.function(&key)?, CallEntry::Main)
            }
        };
        if start == CallEntry::Main {
            check_not_actor(&function.key, &function.entry)?;
        }
        let call = CallId(self.node.random_u128());
        let share = self.accounts.budget.reserve(&parent.spec.user, input.len())?;
        let mut spec = parent.child_spec(call, function, start, input);
        spec.share = Some(share);
        spec.scheduling.parent = parent.ticket();
        if let ChainTarget::Ranks(_, ranks) = target {
            spec.role = self.jobs()?.chained_job_role(&spec, ranks)?;
        }
        spec.apply_options(&self.node, options)?;
        spec.check_feasible(&self.node)?;
        Ok(Arc::new(spec))
    }

    /// If an awaited child is queued, returns a future that lets it start after a while. The
    /// siblings that have the cores may run until the parent has this child's result.
    pub(super) fn expedite_later(&self, child: CallId) -> Option<BoxFuture<'_, ()>> {
        if self.node.scheduler.queue_len() == 0 || !self.live(child)?.is_queued() {
            return None;
        }
        Some(Box::pin(async move {
            tokio::time::sleep(EXPEDITE_DELAY).await;
            self.node.scheduler.expedite(child);
        }))
    }

    /// Whether a parent's latest child is still queued, and its user is close to the node's limits.
    pub(super) fn has_backlog(&self, latest_child: CallId) -> bool {
        self.live(latest_child)
            .is_some_and(|child| child.is_queued() && self.accounts.is_near_limit(&child.spec.user))
    }

    /// Waits until [`Self::has_backlog`] is false. Returns `false` if that takes too long.
    pub(super) async fn wait_for_backlog(&self, latest_child: CallId) -> bool {
        let deadline = clock::now() + BACKLOG_TIMEOUT;
        while clock::now() < deadline {
            tokio::time::sleep(BACKLOG_POLL_INTERVAL).await;
            if !self.has_backlog(latest_child) {
                return true;
            }
        }
        false
    }
}
