//! The actor that owns this node's shard replicas: their store, the thread that drives them, and the
//! task that tells that thread which shards the node holds. Reads and writes bypass its mailbox, and
//! go to the driver's bounded inbox.
//!
//! | Driver | Actor |
//! |---|---|
//! | Exits because the node is stopping | Stops |
//! | Panics | Restarts it from disk, at most [`MAX_RESTARTS`] times |
//! | Cannot be restarted, or its log has failed | Records the reason and stops |
//!
//! During a restart, requests wait in the inbox. After a permanent failure, they are rejected with
//! the recorded reason, and the node shuts down. A panic in the watchers is also a permanent
//! failure, because the driver would never learn of another failover.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use faasm_util::actor::{CaughtPanic, catch_panic, panic_text};
use faasm_util::clock;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::runtime::Handle;
use tokio::task::AbortHandle;

use super::watchers::{READ_BARRIER_TIMEOUT, watch_cluster};
use super::{ShardDriver, ShardDriverGeneration, ShardDriverSetup};
use crate::store::{ShardStore, StoreError};

/// A driver that has panicked more often than this would most likely panic again.
pub const MAX_RESTARTS: ShardDriverGeneration = 3;
const RESTART_DELAY: Duration = Duration::from_millis(500);
/// How long to wait for background work to release the store of a driver that panicked.
const STORE_RELEASE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub enum ShardOwnerEvent {
    Exited(ShardDriverExit),
    /// The restart delay has elapsed.
    Restart,
    WatcherPanicked(CaughtPanic),
}

pub enum ShardDriverExit {
    /// The node is stopping.
    Stopped,
    /// The store failed, so a restart cannot succeed.
    Fatal(StoreError),
    Panicked(String),
}

pub struct ShardOwnerActor;

pub struct ShardOwnerState {
    setup: ShardDriverSetup,
    runtime: Handle,
    watchers: AbortHandle,
}

impl Drop for ShardOwnerState {
    fn drop(&mut self) {
        self.watchers.abort();
    }
}

impl Actor for ShardOwnerActor {
    type Msg = ShardOwnerEvent;
    type State = ShardOwnerState;
    type Arguments = (ShardDriverSetup, ShardStore, Handle);

    async fn pre_start(
        &self,
        myself: ActorRef<ShardOwnerEvent>,
        (setup, store, runtime): Self::Arguments,
    ) -> Result<ShardOwnerState, ActorProcessingErr> {
        start(&myself, setup.clone(), runtime.clone(), Some(store))?;
        let watchers = catch_panic(watch_cluster(&setup));
        let watchers = runtime.spawn(async move {
            if let Err(panic) = watchers.await {
                // Sending fails only if the actor has already stopped.
                let _ = myself.send_message(ShardOwnerEvent::WatcherPanicked(panic));
            }
        });
        Ok(ShardOwnerState { setup, runtime, watchers: watchers.abort_handle() })
    }

    async fn handle(
        &self,
        myself: ActorRef<ShardOwnerEvent>,
        event: ShardOwnerEvent,
        state: &mut ShardOwnerState,
    ) -> Result<(), ActorProcessingErr> {
        let setup = &mut state.setup;
        let shared = &setup.shared;
        // Stopping the actor drops the inbox, so that no request waits in it forever.
        let fail = |reason: &str| {
            tracing::error!(
                error = reason,
                "the shard driver has failed and will not be restarted"
            );
            shared.fail_permanently(reason);
            myself.stop(None);
        };
        match event {
            ShardOwnerEvent::Exited(ShardDriverExit::Stopped) => myself.stop(None),
            _ if shared.stopped() => myself.stop(None),
            ShardOwnerEvent::Exited(ShardDriverExit::Fatal(error)) => fail(&error.to_string()),
            ShardOwnerEvent::Exited(ShardDriverExit::Panicked(reason))
                if setup.generation >= MAX_RESTARTS =>
            {
                fail(&format!("the shard driver panicked {} times: {reason}", MAX_RESTARTS + 1));
            }
            ShardOwnerEvent::Exited(ShardDriverExit::Panicked(reason)) => {
                tracing::error!(error = %reason, "the shard driver panicked; restarting it");
                setup.generation += 1;
                myself.send_after(RESTART_DELAY, || ShardOwnerEvent::Restart);
            }
            ShardOwnerEvent::WatcherPanicked(panic) => {
                fail(&format!("the shard driver's watchers panicked: {panic}"));
            }
            ShardOwnerEvent::Restart => {
                if let Err(error) = start(&myself, setup.clone(), state.runtime.clone(), None) {
                    fail(&format!("failed to restart the shard driver thread: {error}"));
                }
            }
        }
        Ok(())
    }
}

fn start(
    owner: &ActorRef<ShardOwnerEvent>,
    setup: ShardDriverSetup,
    runtime: Handle,
    store: Option<ShardStore>,
) -> std::io::Result<()> {
    let owner = owner.clone();
    std::thread::Builder::new().name("shards".into()).spawn(move || {
        let exit = run(setup, &runtime, store.map(Arc::new));
        // Sending fails only if the actor has already stopped.
        let _ = owner.send_message(ShardOwnerEvent::Exited(exit));
    })?;
    Ok(())
}

/// Runs one driver until it exits, and closes its store.
fn run(
    setup: ShardDriverSetup,
    runtime: &Handle,
    mut store: Option<Arc<ShardStore>>,
) -> ShardDriverExit {
    let shared = setup.shared.clone();
    let result = catch_unwind(AssertUnwindSafe(|| {
        let is_restart = store.is_none();
        let store = match &store {
            Some(store) => store.clone(),
            None => store.insert(Arc::new(ShardStore::open(setup.store.clone(), 0)?)).clone(),
        };
        if is_restart {
            runtime.block_on(setup.catch_up_with_raft());
        }
        let mut driver = ShardDriver::new(setup, store);
        if is_restart {
            driver.on_table_changed(clock::now());
        }
        driver.run();
        Ok(())
    }));
    let reason = match result {
        Ok(Ok(())) => return ShardDriverExit::Stopped,
        Ok(Err(error)) => return ShardDriverExit::Fatal(error),
        Err(panic) => panic_text(panic.as_ref()),
    };
    shared.stop_serving();
    match store.map(|store| runtime.block_on(close_store(store))) {
        Some(Err(error)) => ShardDriverExit::Fatal(error),
        _ => ShardDriverExit::Panicked(reason),
    }
}

/// Closes the store of a driver that panicked, once the reads and checkpoints that it started have
/// finished. The next driver cannot open the store before that. Fails if the log has failed.
async fn close_store(mut store: Arc<ShardStore>) -> Result<(), StoreError> {
    let deadline = clock::now() + STORE_RELEASE_TIMEOUT;
    loop {
        store = match Arc::try_unwrap(store) {
            Ok(store) if store.has_failed() => {
                let reason = "a write failed before the shard driver panicked";
                return Err(StoreError::Log(reason.into()));
            }
            Ok(_) => return Ok(()),
            Err(_) if clock::now() >= deadline => {
                return Err(StoreError::Log("timed out waiting for its files to be closed".into()));
            }
            Err(store) => store,
        };
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl ShardDriverSetup {
    /// Waits until this node has applied every shard change that the previous driver may have
    /// proposed, or until the node stops.
    pub async fn catch_up_with_raft(&self) {
        let barrier = || self.ports.consensus.read_barrier(clock::now() + READ_BARRIER_TIMEOUT);
        while !self.shared.stopped() && !barrier().await {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
#[path = "actor_tests.rs"]
mod tests;
