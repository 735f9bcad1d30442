//! The actors of this component.
//!
//! | child | on failure | on shutdown |
//! |---|---|---|
//! | `InstanceSupervisor` | the guests go on; failed actors are not replaced | stopped with the runtime |
//! | `InstanceActor`, one per live instance and some idle | its call ends with `FAASM_EFAILED`; the `InstanceSupervisor` adds a fresh idle one | dropped with the runtime; its call ends with `FAASM_EFAILED` |

use std::sync::{Arc, Weak};

use crossbeam_queue::ArrayQueue;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, MessagingErr, SupervisionEvent};
use tokio::runtime::Handle;

use super::carrier::{CarriedGuests, GuestCarriers};

/// Idle actors kept; each takes some 3 KiB, and a new one 7 µs.
const IDLE: usize = 1_024;

/// The actors that run instances: idle ones wait here for the next call.
pub struct InstanceActors {
    idle: ArrayQueue<ActorRef<CarriedGuests>>,
    /// How they run their guests.
    pub carriers: Arc<GuestCarriers>,
    guest: Handle,
    supervisor: std::sync::OnceLock<ActorCell>,
}

impl InstanceActors {
    /// Starts the supervisor on the guest runtime, with no actors yet.
    pub fn start(guest: Handle) -> Result<Arc<Self>, ractor::SpawnErr> {
        let crew = Arc::new_cyclic(|crew: &Weak<Self>| {
            let crew = crew.clone();
            let assign = move |guests| {
                if let Some(crew) = crew.upgrade() {
                    crew.assign(guests);
                }
            };
            Self {
                idle: ArrayQueue::new(IDLE),
                carriers: GuestCarriers::new(guest.clone(), Box::new(assign)),
                guest,
                supervisor: std::sync::OnceLock::new(),
            }
        });
        let _guest = crew.guest.enter();
        let (supervisor, _) = ractor::ActorRuntime::spawn_instant(
            None,
            InstanceSupervisor { crew: crew.clone() },
            (),
        )?;
        // This is the first and only time.
        let _ = crew.supervisor.set(supervisor.get_cell());
        Ok(crew.clone())
    }

    /// Hands guests to an idle actor, or to a new one.
    fn assign(self: &Arc<Self>, mut task: CarriedGuests) {
        while let Some(actor) = self.idle.pop() {
            match actor.cast(task) {
                Ok(()) => return,
                // It was stopped while idle.
                Err(MessagingErr::SendErr(unsent)) => task = unsent,
                // The task is dropped, which tells its caller.
                Err(_) => return,
            }
        }
        if let Some(actor) = self.hire() {
            // If it fails the task is dropped, which tells its caller.
            let _ = actor.cast(task);
        }
    }

    /// Actors that wait for a call.
    #[cfg(test)]
    pub fn idle(&self) -> usize {
        self.idle.len()
    }

    fn hire(self: &Arc<Self>) -> Option<ActorRef<CarriedGuests>> {
        let supervisor = self.supervisor.get()?.clone();
        let _guest = self.guest.enter();
        let handler = InstanceActor { crew: self.clone() };
        let hired = ractor::ActorRuntime::spawn_linked_instant(None, handler, (), supervisor);
        match hired {
            Ok((actor, _)) => Some(actor),
            Err(error) => {
                tracing::error!(%error, "no actor for an instance could be spawned");
                None
            }
        }
    }
}

/// Runs one call after the other, each in an instance of its own; and while its call waits, those
/// that this has chained, until they wait or compute for long.
struct InstanceActor {
    crew: Arc<InstanceActors>,
}

impl Actor for InstanceActor {
    type Msg = CarriedGuests;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Self::Msg>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(
        &self,
        myself: ActorRef<Self::Msg>,
        task: Self::Msg,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        self.crew.carriers.carry(task).await;
        if self.crew.idle.push(myself.clone()).is_err() {
            myself.stop(None);
        }
        Ok(())
    }
}

/// Replaces instance actors that failed.
struct InstanceSupervisor {
    crew: Arc<InstanceActors>,
}

impl Actor for InstanceSupervisor {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<()>,
        event: SupervisionEvent,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        if let SupervisionEvent::ActorFailed(actor, error) = event {
            tracing::error!(actor = %actor.get_id(), %error, "an instance's actor failed");
            if let Some(fresh) = self.crew.hire()
                && let Err(extra) = self.crew.idle.push(fresh)
            {
                extra.stop(None);
            }
        }
        Ok(())
    }
}
