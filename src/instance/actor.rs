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

use super::run_next::{QueuedGuests, RunNextExecutor};

/// An actor costs 7 µs and 9 KiB, which pays off if it runs many calls. With more live calls than
/// this, nearly all are blocked, and actors would account for a sixth of their memory.
const MAX_ACTORS: usize = 256;

/// The pool of actors that run instances.
pub struct InstanceActors {
    idle: ArrayQueue<ActorRef<QueuedGuests>>,
    spawned: AtomicUsize,
    pub executor: Arc<RunNextExecutor>,
    guest_runtime: Handle,
    supervisor: std::sync::OnceLock<ActorCell>,
}

impl InstanceActors {
    /// Starts the supervisor on the guest runtime. Actors are spawned on demand.
    pub fn start(guest_runtime: Handle) -> Result<Arc<Self>, ractor::SpawnErr> {
        let pool = Arc::new_cyclic(|pool: &Weak<Self>| {
            let pool = pool.clone();
            let assign = move |guests| {
                if let Some(pool) = pool.upgrade() {
                    pool.assign(guests);
                }
            };
            Self {
                idle: ArrayQueue::new(MAX_ACTORS),
                spawned: AtomicUsize::new(0),
                executor: RunNextExecutor::new(guest_runtime.clone(), Box::new(assign)),
                guest_runtime,
                supervisor: std::sync::OnceLock::new(),
            }
        });
        let _guest = pool.guest_runtime.enter();
        let handler = InstanceSupervisor { pool: pool.clone() };
        let (supervisor, _) = ractor::ActorRuntime::spawn_instant(None, handler, ())?;
        // This cannot fail: nothing else sets the cell.
        let _ = pool.supervisor.set(supervisor.get_cell());
        Ok(pool.clone())
    }

    /// Hands guests to an idle actor, a new actor or, if the pool is full, a plain task.
    fn assign(self: &Arc<Self>, mut task: QueuedGuests) {
        while let Some(actor) = self.idle.pop() {
            match actor.cast(task) {
                Ok(()) => return,
                // The actor was stopped while idle.
                Err(MessagingErr::SendErr(unsent)) => task = unsent,
                // Dropping the task notifies its caller.
                Err(_) => return,
            }
        }
        let increment = |spawned| (spawned < MAX_ACTORS).then_some(spawned + 1);
        if self.spawned.fetch_update(Ordering::Relaxed, Ordering::Relaxed, increment).is_err() {
            let executor = self.executor.clone();
            self.guest_runtime.spawn(async move { executor.run(task).await });
        } else if let Some(actor) = self.spawn_actor() {
            // On failure the task is dropped, which notifies its caller.
            let _ = actor.cast(task);
        }
    }

    #[cfg(test)]
    pub fn idle(&self) -> usize {
        self.idle.len()
    }

    fn spawn_actor(self: &Arc<Self>) -> Option<ActorRef<QueuedGuests>> {
        let supervisor = self.supervisor.get()?.clone();
        let _guest = self.guest_runtime.enter();
        let handler = InstanceActor { pool: self.clone() };
        let spawned = ractor::ActorRuntime::spawn_linked_instant(None, handler, (), supervisor);
        match spawned {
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
    pool: Arc<InstanceActors>,
}

impl Actor for InstanceActor {
    type Msg = QueuedGuests;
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
        self.pool.executor.run(task).await;
        // The queue has capacity for every actor.
        let _ = self.pool.idle.push(myself);
        Ok(())
    }
}

/// Replaces instance actors that failed.
struct InstanceSupervisor {
    pool: Arc<InstanceActors>,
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
            if let Some(fresh) = self.pool.spawn_actor() {
                let _ = self.pool.idle.push(fresh);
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
    async fn guests_can_outnumber_actors_and_a_panic_affects_only_one() {
        let (actors, guests) = (InstanceActors::start(Handle::current()).unwrap(), 2 * MAX_ACTORS);
        let (barrier, (sender, mut ended)) =
            (Arc::new(Barrier::new(guests)), mpsc::channel(guests));
        for guest in 0..guests {
            let (barrier, sender) = (barrier.clone(), sender.clone());
            actors.executor.start(Box::pin(async move {
                barrier.wait().await;
                assert!(guest + 1 < guests, "simulated bug");
                sender.send(()).await.unwrap();
            }));
        }
        drop(sender);
        let mut count = 0;
        while timeout(Duration::from_secs(60), ended.recv()).await.unwrap().is_some() {
            count += 1;
        }
        assert_eq!((count, actors.spawned.load(Ordering::Relaxed)), (guests - 1, MAX_ACTORS));
    }
}
