//! Supervises the thread that drives this node's shard replicas.
//!
//! | Driver | Supervisor |
//! |---|---|
//! | Exits because the node is stopping | Stops |
//! | Panics | Restarts it from disk, at most [`MAX_RESTARTS`] times |
//! | Cannot be restarted, or its log has failed | Records the reason and stops |
//!
//! During a restart, requests wait in the inbox. After a permanent failure, they are rejected with
//! the recorded reason, and the node shuts down.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::driver::{DriverLife, DriverShared, ShardDriver, ShardInput};
use super::quota::QuotaUsers;
use super::store::{ShardStore, StoreError, StoreOptions};
use crate::actor::panic_text;
use crate::consensus::Consensus;
use crate::id::{Incarnation, NodeId};
use crate::net::Net;

/// A driver that has panicked more often than this would most likely panic again.
pub const MAX_RESTARTS: DriverLife = 3;
const RESTART_PAUSE: Duration = Duration::from_millis(500);
/// How long to wait for background work to release the store of a driver that panicked.
const RELEASE: Duration = Duration::from_secs(30);
/// The timeout of one Raft read barrier, after which it is retried.
const BARRIER: Duration = Duration::from_secs(5);
const LOOK: Duration = Duration::from_millis(20);

/// Everything needed to create a driver. The supervisor keeps it for restarts.
#[derive(Clone)]
pub struct DriverParts {
    pub me: NodeId,
    pub start: Incarnation,
    pub store: StoreOptions,
    pub net: Net,
    /// Provides the shard table, sessions and locks.
    pub consensus: Consensus,
    /// Runs background tasks and blocking work.
    pub runtime: tokio::runtime::Handle,
    pub shared: Arc<DriverShared>,
    /// The quota of each user, in bytes.
    pub user_bytes: u64,
    /// Users who have recently written to this node's shards.
    pub writers: QuotaUsers,
    /// Closes when the last clone of this setup is dropped.
    pub inbox: Arc<Mutex<Receiver<ShardInput>>>,
    /// The number of restarts so far.
    pub life: DriverLife,
}

pub enum ShardSupervisorEvent {
    Ended(DriverEnd),
    /// The restart delay has elapsed.
    Restart,
}

pub enum DriverEnd {
    /// The node is stopping.
    Stopped,
    /// The store failed, so a restart cannot succeed.
    Fatal(StoreError),
    Panicked(String),
}

pub struct ShardSupervisor;

impl Actor for ShardSupervisor {
    type Msg = ShardSupervisorEvent;
    type State = DriverParts;
    type Arguments = (DriverParts, ShardStore);

    async fn pre_start(
        &self,
        myself: ActorRef<ShardSupervisorEvent>,
        (parts, store): Self::Arguments,
    ) -> Result<DriverParts, ActorProcessingErr> {
        start(&myself, parts.clone(), Some(store))?;
        Ok(parts)
    }

    async fn handle(
        &self,
        myself: ActorRef<ShardSupervisorEvent>,
        event: ShardSupervisorEvent,
        parts: &mut DriverParts,
    ) -> Result<(), ActorProcessingErr> {
        let shared = &parts.shared;
        // Stopping the supervisor drops the inbox, so that no request waits in it forever.
        let give_up = |why: &str| {
            tracing::error!(error = why, "the shard driver has failed and will not be restarted");
            shared.give_up(why);
            myself.stop(None);
        };
        match event {
            ShardSupervisorEvent::Ended(DriverEnd::Stopped) => myself.stop(None),
            _ if shared.stopped() => myself.stop(None),
            ShardSupervisorEvent::Ended(DriverEnd::Fatal(error)) => give_up(&error.to_string()),
            ShardSupervisorEvent::Ended(DriverEnd::Panicked(why)) if parts.life >= MAX_RESTARTS => {
                give_up(&format!("the shard driver panicked {} times: {why}", MAX_RESTARTS + 1));
            }
            ShardSupervisorEvent::Ended(DriverEnd::Panicked(why)) => {
                tracing::error!(error = %why, "the shard driver panicked; restarting it");
                parts.life += 1;
                myself.send_after(RESTART_PAUSE, || ShardSupervisorEvent::Restart);
            }
            ShardSupervisorEvent::Restart => {
                if let Err(error) = start(&myself, parts.clone(), None) {
                    give_up(&format!("failed to restart the shard driver thread: {error}"));
                }
            }
        }
        Ok(())
    }
}

fn start(
    supervisor: &ActorRef<ShardSupervisorEvent>,
    parts: DriverParts,
    store: Option<ShardStore>,
) -> std::io::Result<()> {
    let supervisor = supervisor.clone();
    std::thread::Builder::new().name("shards".into()).spawn(move || {
        let end = run(parts, store.map(Arc::new));
        // Sending fails only if the supervisor has already stopped.
        let _ = supervisor.send_message(ShardSupervisorEvent::Ended(end));
    })?;
    Ok(())
}

/// Runs one driver until it exits, and closes its store.
fn run(parts: DriverParts, mut store: Option<Arc<ShardStore>>) -> DriverEnd {
    let (shared, runtime) = (parts.shared.clone(), parts.runtime.clone());
    let ran = catch_unwind(AssertUnwindSafe(|| {
        let again = store.is_none();
        let store = match &store {
            Some(store) => store.clone(),
            None => store.insert(Arc::new(ShardStore::open(parts.store.clone(), 0)?)).clone(),
        };
        if again {
            runtime.block_on(parts.hear_what_was_agreed());
        }
        let mut driver = ShardDriver::new(parts, store);
        if again {
            driver.table_changed(Instant::now());
        }
        driver.run();
        Ok(())
    }));
    let why = match ran {
        Ok(Ok(())) => return DriverEnd::Stopped,
        Ok(Err(error)) => return DriverEnd::Fatal(error),
        Err(panic) => panic_text(panic.as_ref()),
    };
    shared.serve_none();
    match store.map(|store| runtime.block_on(release(store))) {
        Some(Err(error)) => DriverEnd::Fatal(error),
        _ => DriverEnd::Panicked(why),
    }
}

/// Closes the store of a driver that panicked, once the reads and checkpoints that it started have
/// finished. The next driver cannot open the store before that. Fails if the log has failed.
async fn release(mut store: Arc<ShardStore>) -> Result<(), StoreError> {
    let until = Instant::now() + RELEASE;
    loop {
        store = match Arc::try_unwrap(store) {
            Ok(store) if store.has_failed() => {
                return Err(StoreError::Log(
                    "a write failed before the shard driver panicked".into(),
                ));
            }
            Ok(_) => return Ok(()),
            Err(_) if Instant::now() >= until => {
                return Err(StoreError::Log("timed out waiting for its files to be closed".into()));
            }
            Err(store) => store,
        };
        tokio::time::sleep(LOOK).await;
    }
}

impl DriverParts {
    /// Waits until this node has applied every shard change that the previous driver may have
    /// proposed, or until the node stops.
    async fn hear_what_was_agreed(&self) {
        let barrier = || self.consensus.read_barrier(Instant::now() + BARRIER);
        while !self.shared.stopped() && barrier().await.is_err() {
            tokio::time::sleep(LOOK).await;
        }
    }
}

#[cfg(test)]
#[path = "actor_tests.rs"]
mod tests;
