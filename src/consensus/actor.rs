//! The supervisor of the driver thread.
//!
//! - If the driver exits because the node is stopping, the supervisor exits too.
//! - If it panics (raft-rs panics on a violated invariant), it is restarted from the state on disk,
//!   at most [`MAX_RESTARTS`] times.
//! - If it returns an error (a disk failure, a lost log, or rejection by the cluster), it stays
//!   down. The node's session expires, and proposals fail with that error.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use faasm_util::actor::panic_text;
use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::core::ConsensusCore;
use super::driver::{RaftDriver, RaftDriverParts};
use super::raft::disk_thread::DiskThread;
use super::raft::fatal_error::FatalError;

/// The restart limit. A driver that panics this often would most likely panic again.
pub const MAX_RESTARTS: u32 = 3;
const RESTART_DELAY: Duration = Duration::from_millis(500);

pub enum SupervisorEvent {
    Exited(RaftDriverExit),
    /// The restart delay has elapsed.
    Restart,
}

pub enum RaftDriverExit {
    /// The node is stopping.
    Stopped,
    Fatal(FatalError),
    /// Contains the panic message.
    Panicked(String),
}

pub struct ConsensusSupervisor;

impl Actor for ConsensusSupervisor {
    type Msg = SupervisorEvent;
    type State = RaftDriverParts;
    type Arguments = (RaftDriverParts, ConsensusCore<DiskThread>);

    async fn pre_start(
        &self,
        myself: ActorRef<SupervisorEvent>,
        (parts, core): Self::Arguments,
    ) -> Result<RaftDriverParts, ActorProcessingErr> {
        spawn_driver(&myself, parts.clone(), Some(core))?;
        Ok(parts)
    }

    async fn handle(
        &self,
        myself: ActorRef<SupervisorEvent>,
        event: SupervisorEvent,
        parts: &mut RaftDriverParts,
    ) -> Result<(), ActorProcessingErr> {
        let shared = &parts.shared;
        match event {
            SupervisorEvent::Exited(RaftDriverExit::Stopped) => myself.stop(None),
            SupervisorEvent::Exited(_) if shared.is_stopping() => myself.stop(None),
            SupervisorEvent::Exited(RaftDriverExit::Fatal(fatal)) => {
                tracing::error!(error = %fatal, "consensus cannot continue");
                shared.fail(fatal.to_string());
            }
            SupervisorEvent::Exited(RaftDriverExit::Panicked(reason))
                if parts.settings.restarts >= MAX_RESTARTS =>
            {
                tracing::error!(error = %reason, "consensus driver panicked and reached its restart limit");
                let panics = MAX_RESTARTS + 1;
                shared.fail(format!("the consensus driver panicked {panics} times: {reason}"));
            }
            SupervisorEvent::Exited(RaftDriverExit::Panicked(reason)) => {
                parts.settings.restarts += 1;
                tracing::error!(error = %reason, "consensus driver panicked; restarting it");
                shared.set_live_until(None);
                myself.send_after(RESTART_DELAY, || SupervisorEvent::Restart);
            }
            SupervisorEvent::Restart if shared.is_stopping() => myself.stop(None),
            SupervisorEvent::Restart => {
                if let Err(error) = spawn_driver(&myself, parts.clone(), None) {
                    shared.fail(error.to_string());
                }
            }
        }
        Ok(())
    }
}

fn spawn_driver(
    supervisor: &ActorRef<SupervisorEvent>,
    parts: RaftDriverParts,
    core: Option<ConsensusCore<DiskThread>>,
) -> std::io::Result<()> {
    let supervisor = supervisor.clone();
    let thread = std::thread::Builder::new().name("faasm-raft".into());
    thread.spawn(move || {
        let run = || {
            let core = core.map_or_else(|| parts.open(), Ok)?;
            RaftDriver::new(parts, core).run()
        };
        let exit = match catch_unwind(AssertUnwindSafe(run)) {
            Ok(Ok(())) => RaftDriverExit::Stopped,
            Ok(Err(fatal)) => RaftDriverExit::Fatal(fatal),
            Err(panic) => RaftDriverExit::Panicked(panic_text(panic.as_ref())),
        };
        // Sending fails only if the supervisor has already stopped.
        let _ = supervisor.send_message(SupervisorEvent::Exited(exit));
    })?;
    Ok(())
}

#[cfg(test)]
#[path = "actor_tests.rs"]
mod tests;
