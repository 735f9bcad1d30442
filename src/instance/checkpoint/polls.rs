//! The host's side of the stop points outside MPI: the polls in loops, and sleeps.
//!
//! During a stop, the host sets the thread's global whenever a host call returns, which a safepoint
//! causes every few microseconds. The next poll then parks like an MPI call.

use std::pin::pin;
use std::time::Duration;

use faasm_rewrite::resumable::{POLL_IMPORT, POLL_MODULE};
use futures_util::future::{Either, select};
use tokio::time::{Instant, sleep_until};
use wasmtime::{Linker, Result, StoreContextMut, Val};

use super::unwinder::{ThreadPolls, unwind};
use crate::host::imports;
use crate::host::waits::{self, Interrupted};
use crate::{Guest, InstanceState};

/// How often a sleep that is a stop point checks for a stop.
const SLEEP_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl InstanceState {
    /// Whether the rank's module has polls. So do those of all the other initial ranks.
    pub fn has_polls(&self) -> bool {
        self.polls().is_some()
    }

    /// Whether the job was started with `--checkpoint-anywhere`.
    pub fn stops_anywhere(&self) -> bool {
        self.polls().is_some_and(|polls| polls.is_anywhere)
    }

    fn polls(&self) -> Option<ThreadPolls> {
        self.unwinder.as_ref()?.polls
    }

    fn should_poll(&self) -> bool {
        let gate = self.unwinder.as_ref().and_then(|unwinder| unwinder.gate.as_ref());
        gate.is_some_and(|gate| gate.wants_poll()) && self.stoppable().is_some()
    }
}

/// Makes the thread call the host at its next poll, if the rank is to stop.
#[inline]
pub fn request_poll(store: &mut StoreContextMut<'_, InstanceState>) -> Result<()> {
    match store.data().polls() {
        Some(polls) if store.data().should_poll() => polls.is_requested.set(store, Val::I32(1)),
        _ => Ok(()),
    }
}

pub(super) fn add_import(linker: &mut Linker<InstanceState>) -> Result<()> {
    imports!(linker, POLL_MODULE, |caller| {
        async POLL_IMPORT() -> () => {
            let Some(polls) = caller.data().polls() else { return Ok(()) };
            polls.is_requested.set(&mut caller, Val::I32(0))?;
            park(&mut caller).await.map(drop)
        };
    });
    Ok(())
}

/// Parks the thread if the rank is to stop, and can be saved here. Returns whether it unwinds.
async fn park(caller: &mut Guest<'_>) -> Result<bool> {
    if !caller.data().should_poll() {
        return Ok(false);
    }
    let unwinder = caller.data_mut().unwinder()?;
    let (saver, gate) =
        (unwinder.saver, unwinder.gate.clone().expect("the gate has asked for a poll"));
    if caller.data().checkpoint_obstacle().is_some() || saver.has_obstacle(caller.data_mut()) {
        gate.delay_polls();
        return Ok(false);
    }
    let unwinding = pin!(caller.data().stop_requested());
    match waits::block(caller, select(gate.park(), unwinding)).await {
        Either::Left(_) => Ok(false),
        Either::Right(_) => unwind(caller).map(|()| true),
    }
}

/// Sleeps until `deadline`, unless the thread unwinds first. It then repeats the host call, which gets
/// the deadline back from [`take_sleep_deadline`].
pub async fn sleep_or_stop(
    caller: &mut Guest<'_>,
    deadline: Instant,
) -> Result<Result<(), Interrupted>> {
    loop {
        let next = deadline.min(Instant::now() + SLEEP_POLL_INTERVAL);
        let slept = waits::interruptible(caller, sleep_until(next)).await;
        if slept.is_err() || next == deadline {
            return Ok(slept);
        }
        if park(caller).await? {
            caller.data_mut().unwinder()?.wait_deadline = Some(deadline);
            return Ok(Ok(()));
        }
    }
}

pub fn take_sleep_deadline(state: &mut InstanceState) -> Option<Instant> {
    state.unwinder.as_mut()?.wait_deadline.take()
}
