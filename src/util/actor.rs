//! Actor utilities: a supervisor that restarts a failed child, and panic handling.
//!
//! Actors are local ractor actors and are thin shells: they pass each message to a pure state
//! machine and perform its effects. State that must survive a failure lives in the component's
//! handle.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};

/// Keeps a child that fails immediately from restarting in a tight loop.
const RESTART_DELAY: Duration = Duration::from_millis(100);

/// Supervises one child, which it creates with a factory function.
struct RestartSupervisor<F> {
    factory: F,
}

#[derive(Debug)]
pub enum RestartMessage {
    /// Starts or restarts the child.
    Start,
}

/// An actor that is kept running until it is stopped.
#[derive(Debug, Clone)]
pub struct Supervised(ActorRef<RestartMessage>);

impl Supervised {
    /// Asks the actor and its supervisor to stop, without waiting for them.
    pub fn stop(&self) {
        self.0.stop_children(None);
        self.0.stop(None);
    }
}

/// Spawns an actor from a factory, under a supervisor that restarts it when it fails.
pub async fn spawn_supervised<A, F>(factory: F) -> Result<Supervised, ractor::SpawnErr>
where
    A: Actor<Arguments = ()>,
    F: Fn() -> A + Send + Sync + 'static,
{
    let (supervisor, _) = Actor::spawn(None, RestartSupervisor { factory }, ()).await?;
    Ok(Supervised(supervisor))
}

impl<A, F> Actor for RestartSupervisor<F>
where
    A: Actor<Arguments = ()>,
    F: Fn() -> A + Send + Sync + 'static,
{
    type Msg = RestartMessage;
    type State = ();
    type Arguments = ();

    async fn pre_start(
        &self,
        me: ActorRef<RestartMessage>,
        (): (),
    ) -> Result<(), ActorProcessingErr> {
        me.cast(RestartMessage::Start)?;
        Ok(())
    }

    async fn handle(
        &self,
        me: ActorRef<RestartMessage>,
        _: RestartMessage,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        Actor::spawn_linked(None, (self.factory)(), (), me.get_cell()).await?;
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        me: ActorRef<RestartMessage>,
        event: SupervisionEvent,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        if let SupervisionEvent::ActorFailed(child, error) = event {
            tracing::error!(actor = ?child.get_id(), %error, "an actor failed; restarting it");
            me.send_after(RESTART_DELAY, || RestartMessage::Start);
        }
        Ok(())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct CaughtPanic {
    pub message: String,
}

/// Runs a future that others wait for. If it panics, returns the panic's message, so that the
/// caller can fail the waiters instead of leaving them until their deadline.
pub async fn catch_panic<T>(work: impl Future<Output = T>) -> Result<T, CaughtPanic> {
    AssertUnwindSafe(work)
        .catch_unwind()
        .await
        .map_err(|panic| CaughtPanic { message: panic_text(&*panic) })
}

/// Extracts the message from a panic payload.
pub fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "no message".to_owned())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::sync::Notify;

    use super::*;

    /// Panics after its first start, and reports every start.
    struct FragileActor {
        starts: Arc<AtomicUsize>,
        started: Arc<Notify>,
    }

    impl Actor for FragileActor {
        type Msg = ();
        type State = ();
        type Arguments = ();

        async fn pre_start(&self, me: ActorRef<()>, (): ()) -> Result<(), ActorProcessingErr> {
            if self.starts.fetch_add(1, Ordering::SeqCst) == 0 {
                me.cast(())?;
            }
            self.started.notify_one();
            Ok(())
        }

        async fn handle(
            &self,
            _: ActorRef<()>,
            (): (),
            (): &mut (),
        ) -> Result<(), ActorProcessingErr> {
            panic!("as a bug would");
        }
    }

    #[tokio::test]
    async fn a_failed_actor_is_started_again_until_it_is_stopped() {
        let (starts, started) = (Arc::new(AtomicUsize::new(0)), Arc::new(Notify::new()));
        let (count, notify) = (starts.clone(), started.clone());
        let factory = move || FragileActor { starts: count.clone(), started: notify.clone() };
        let supervised = spawn_supervised(factory).await.expect("it starts");
        for _ in 0..2 {
            let again = tokio::time::timeout(Duration::from_secs(10), started.notified());
            again.await.expect("it starts, and again after it failed");
        }
        supervised.stop();
        assert_eq!(starts.load(Ordering::SeqCst), 2);
    }
}
