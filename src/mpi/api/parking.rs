//! The points at which an MPI call stops for a checkpoint: before it starts, and while it waits for
//! point-to-point requests.
//!
//! To be saved, the rank abandons the call and unwinds its stack. It later repeats the call with
//! the same arguments, which then takes over the requests that it had started.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;

use faasm_instance::InstanceState;
use futures_util::future::{Either, select};

use crate::api::context::CallContext;
use crate::api::handler::MpiHandler;
use crate::engine::RankRequest;
use crate::error::{MpiError, Result};
use crate::stop::{CallClass, CallPhase, GatedCall};

/// Name prefixes of the functions whose state cannot be saved.
const UNSUPPORTED: &[&str] = &[
    "MPIX_Comm_agree",
    "MPIX_Comm_iagree",
    "MPIX_Comm_revoke",
    "MPIX_Comm_shrink",
    "MPI_Comm_accept",
    "MPI_Comm_connect",
    "MPI_Comm_spawn",
    "MPI_Open_port",
    "MPI_Precv_init",
    "MPI_Psend_init",
    "MPI_Publish_name",
];

/// The same for the synchronizing functions outside the chapter on collectives. An omission only
/// makes a stop slower.
const SYNCHRONIZING: &[&str] = &[
    "MPI_Comm_create",
    "MPI_Comm_dup",
    "MPI_Comm_split",
    "MPI_File_",
    "MPI_Finalize",
    "MPI_Intercomm_",
    "MPI_Win_fence",
    "MPI_Win_lock",
];

pub fn class_of(function: &str) -> CallClass {
    let is_among = |prefixes: &[&str]| prefixes.iter().any(|prefix| function.starts_with(prefix));
    if is_among(UNSUPPORTED) {
        CallClass::Unsupported
    } else if is_among(SYNCHRONIZING) || super::coll::TABLE.iter().any(|row| row.0 == function) {
        CallClass::Synchronizing
    } else {
        CallClass::Plain
    }
}

/// The use of a [stoppable barrier](super::p2p::stoppable_barrier) by an MPI function.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BarrierUse {
    None,
    /// It is `MPI_Barrier`.
    Instead,
    /// It is another blocking collective. Early ranks then wait where they can be saved, but no rank
    /// returns early any more, so this is not the default.
    Before,
}

impl BarrierUse {
    pub fn of(function: &str) -> Self {
        let is_blocking = |(name, handler): &(&str, MpiHandler)| {
            *name == function && matches!(handler, MpiHandler::Start(_))
        };
        match function {
            "MPI_Barrier" => Self::Instead,
            _ if super::coll::TABLE.iter().any(is_blocking) => Self::Before,
            _ => Self::None,
        }
    }

    /// The module decides, because all ranks of a job have to agree, whatever the versions of their nodes.
    pub fn applies(self, state: &InstanceState) -> bool {
        match self {
            Self::None => false,
            Self::Instead => state.has_polls(),
            Self::Before => state.stops_anywhere(),
        }
    }
}

/// Ends a handler whose call is abandoned. The dispatcher then unwinds the rank's stack.
#[derive(Debug, thiserror::Error)]
#[error("the MPI call was abandoned for a checkpoint")]
pub struct CallAbandoned;

impl CallContext<'_> {
    /// Opens a call of a job with checkpoints. If this returns `false`, it must [`Self::park`].
    pub(super) fn enter_gate(&mut self, class: CallClass) -> bool {
        let (thread, function) = (self.thread(), self.function_name());
        // A signal handler may call MPI before the thread has repeated its own call.
        let is_outermost = self.state().callback_depth == 0;
        let resumed = is_outermost.then(|| self.rank().interrupted.remove(&thread)).flatten();
        let (call, may_proceed) =
            self.rank().endpoint.gate().enter(function, class, resumed.is_none());
        self.resumed = resumed.unwrap_or_default();
        let may_proceed = may_proceed || !self.can_stop(&call);
        self.gated = Some(call);
        may_proceed
    }

    pub(super) fn leave_gate(&mut self, call: GatedCall) {
        if self.rank().endpoint.gate().is_mandatory() {
            self.report_obstacle();
        }
        call.leave();
    }

    pub(super) async fn park(&mut self) -> Result<()> {
        let call = self.gated.clone().expect("only a call that has entered the gate parks");
        self.wait_or_abandon(&self.resumed.clone(), call.proceed()).await
    }

    /// Records that the rank polls for something, which a parked rank may have to do.
    pub fn note_miss(&self) {
        self.gated.iter().for_each(GatedCall::on_miss);
    }

    /// Returns the requests that this call had started before it was abandoned, if any.
    pub fn take_resumed(&mut self) -> Vec<Arc<RankRequest>> {
        std::mem::take(&mut self.resumed)
    }

    /// Like [`Self::wait`], but the rank can be saved meanwhile. So far, the call must have had no
    /// effect except to start the requests in `started`.
    pub async fn wait_or_stop<F: Future + Send>(
        &mut self,
        started: &[Arc<RankRequest>],
        future: F,
    ) -> Result<F::Output>
    where
        F::Output: Send,
    {
        self.set_awaited(started);
        let (mut future, call) = (pin!(future), self.gated.clone());
        let done_or_stopping = poll_fn(|task| match (future.as_mut().poll(task), &call) {
            (Poll::Pending, Some(call)) => call.poll_stoppable(task).map(|()| None),
            (polled, _) => polled.map(Some),
        });
        match self.wait(done_or_stopping).await {
            Some(output) => Ok(output),
            // Boxed, so that it adds nothing to the futures of other jobs.
            None => Box::pin(self.wait_during_stop(started, future)).await,
        }
    }

    async fn wait_during_stop<T: Send>(
        &mut self,
        started: &[Arc<RankRequest>],
        mut future: Pin<&mut (dyn Future<Output = T> + Send + '_)>,
    ) -> Result<T> {
        let call = self.gated.clone().expect("only a call that has entered the gate stops");
        // The obstacle may be another thread's, and be gone long before this wait ends.
        while !self.can_stop(&call) {
            let done_or_stoppable = poll_fn(|task| match future.as_mut().poll(task) {
                Poll::Pending => call.poll_stoppable(task).map(|()| None),
                polled => polled.map(Some),
            });
            if let Some(output) = self.wait(done_or_stoppable).await {
                return Ok(output);
            }
        }
        call.set_phase(CallPhase::Waiting);
        let done = async {
            let output = future.await;
            // The launcher may already count this rank as stopped.
            call.set_phase(CallPhase::Parked(CallClass::Plain));
            call.proceed().await;
            output
        };
        self.wait_or_abandon(started, done).await
    }

    async fn wait_or_abandon<T: Send>(
        &mut self,
        started: &[Arc<RankRequest>],
        future: impl Future<Output = T> + Send,
    ) -> Result<T> {
        let (future, unwinding) = (pin!(future), pin!(self.state().stop_requested()));
        if let Either::Left((output, _)) = self.wait(select(future, unwinding)).await {
            return Ok(output);
        }
        let thread = self.thread();
        self.rank().interrupted.insert(thread, started.to_vec());
        Err(MpiError::Terminate(wasmtime::Error::new(CallAbandoned)))
    }

    /// If the rank holds something that cannot be saved, lets the call proceed.
    fn can_stop(&mut self, call: &GatedCall) -> bool {
        let has_obstacle = self.report_obstacle();
        if has_obstacle {
            call.proceed_now();
        }
        !has_obstacle
    }

    /// Tells the gate what keeps the rank from being saved, and returns whether anything does.
    fn report_obstacle(&mut self) -> bool {
        let own = self.rank().checkpoint_obstacle();
        let obstacle = own.map(str::to_owned).or_else(|| self.state().checkpoint_obstacle());
        let has_obstacle = obstacle.is_some();
        self.rank().endpoint.gate().rank().set_obstacle(obstacle);
        has_obstacle
    }
}
