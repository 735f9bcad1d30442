//! The actors that run instances.
//!
//! | child | on failure | on shutdown |
//! |---|---|---|
//! | `InstanceSupervisor` | guests keep running, but failed actors are no longer replaced | stopped with the runtime |
//! | `InstanceActor`: one per live instance, plus idle ones, up to [`MAX_ACTORS`] | its call fails with `FAASM_EFAILED`, and the supervisor adds an idle actor | dropped with the runtime; its call fails with `FAASM_EFAILED` |
//! | a plain task for each further instance | its call fails with `FAASM_EFAILED` | the same |

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use crossbeam_queue::ArrayQueue;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, MessagingErr, SupervisionEvent};
use tokio::runtime::Handle;

use super::carrier::{CarriedGuests, GuestCarriers};

/// An actor costs 7 µs and 9 KiB, which pays off if it runs many calls. With more live calls than
/// this, nearly all are blocked, and actors would account for a sixth of their memory.
const MOST_ACTORS: usize = 256;

/// The pool of actors that run instances.
pub struct InstanceActors {
    idle: ArrayQueue<ActorRef<CarriedGuests>>,
    hired: AtomicUsize,
    pub carriers: Arc<GuestCarriers>,
    guest: Handle,
    supervisor: std::sync::OnceLock<ActorCell>,
}

impl InstanceActors {
    /// Starts the supervisor on the guest runtime. Actors are spawned on demand.
    pub fn start(guest: Handle) -> Result<Arc<Self>, ractor::SpawnErr> {
        let crew = Arc::new_cyclic(|crew: &Weak<Self>| {
            let crew = crew.clone();
            let assign = move |guests| {
                if let Some(crew) = crew.upgrade() {
                    crew.assign(guests);
                }
            };
            Self {
                idle: ArrayQueue::new(MOST_ACTORS),
                hired: AtomicUsize::new(0),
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
        // This cannot fail: nothing else sets the cell.
        let _ = crew.supervisor.set(supervisor.get_cell());
        Ok(crew.clone())
    }

    /// Hands guests to an idle actor, a new actor or, if the pool is full, a plain task.
    fn assign(self: &Arc<Self>, mut task: CarriedGuests) {
        while let Some(actor) = self.idle.pop() {
            match actor.cast(task) {
                Ok(()) => return,
                // The actor was stopped while idle.
                Err(MessagingErr::SendErr(unsent)) => task = unsent,
                // Dropping the task notifies its caller.
                Err(_) => return,
            }
        }
        let one_more = |hired| (hired < MOST_ACTORS).then_some(hired + 1);
        if self.hired.fetch_update(Ordering::Relaxed, Ordering::Relaxed, one_more).is_err() {
            let carriers = self.carriers.clone();
            self.guest.spawn(async move { carriers.carry(task).await });
        } else if let Some(actor) = self.hire() {
            // On failure the task is dropped, which notifies its caller.
            let _ = actor.cast(task);
        }
    }

    /// The number of idle actors.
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
                tracing::error!(%error, "failed to spawn an instance actor");
                None
            }
        }
    }
}

/// Runs calls one after another, each in its own instance. While a call is blocked, the actor also
/// runs the calls that it chained, until they block or yield.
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
        // The queue has capacity for every actor.
        let _ = self.crew.idle.push(myself);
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
            tracing::error!(actor = %actor.get_id(), %error, "instance actor failed");
            if let Some(fresh) = self.crew.hire() {
                let _ = self.crew.idle.push(fresh);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::{Barrier, mpsc};
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn more_guests_than_actors_wait_at_once_and_one_that_panics_ends_alone() {
        let (actors, guests) = (InstanceActors::start(Handle::current()).unwrap(), 2 * MOST_ACTORS);
        let (all_wait, (tell, mut ended)) = (Arc::new(Barrier::new(guests)), mpsc::channel(guests));
        for guest in 0..guests {
            let (all_wait, tell) = (all_wait.clone(), tell.clone());
            actors.carriers.start(Box::pin(async move {
                all_wait.wait().await;
                assert!(guest + 1 < guests, "simulated bug");
                tell.send(()).await.unwrap();
            }));
        }
        drop(tell);
        let mut count = 0;
        while timeout(Duration::from_secs(60), ended.recv()).await.unwrap().is_some() {
            count += 1;
        }
        assert_eq!((count, actors.hired.load(Ordering::Relaxed)), (guests - 1, MOST_ACTORS));
    }
}
