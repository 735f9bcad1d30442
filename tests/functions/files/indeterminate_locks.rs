//! A lock request that fails with `EIO` and takes effect later must not leave the file locked.

use std::sync::Arc;

use bytes::Bytes;
use faasm::budget::ByteBudget;
use faasm::files::TreeMount;
use faasm::id::Name;
use faasm::state::fake::{MemoryPrimary, tree_log};
use faasm::state::global::{Destination, GlobalTier, StateError, StateFuture};
use faasm::wire::function::FunctionSettings;
use faasm::wire::state::{OpRejection, OwnerResponse, ValueOp, WriteOp, WriteOutcome};
use parking_lot::Mutex;
use tokio::runtime::{Handle, Runtime};

use super::World;

/// `FakeSessions` treats the session of node 1 as expired.
const LIVE_NODE: u64 = 2;

enum Fault {
    /// The write gets no reply, and is applied just before the next one that succeeds.
    Delay,
    FullDisk,
}

struct FaultyPrimary {
    values: Arc<MemoryPrimary>,
    runtime: Handle,
    /// The faults of the next writes.
    faults: Mutex<std::vec::IntoIter<Fault>>,
    delayed: Mutex<Option<(Destination, WriteOp, Bytes)>>,
}

impl GlobalTier for FaultyPrimary {
    fn runtime(&self) -> Handle {
        self.runtime.clone()
    }

    fn read(&self, to: Destination, op: ValueOp) -> StateFuture<'_, (OwnerResponse, Bytes)> {
        self.values.read(to, op)
    }

    fn write(
        &self,
        to: Destination,
        write: WriteOp,
        body: Bytes,
    ) -> StateFuture<'_, (u64, WriteOutcome)> {
        let fault = self.faults.lock().next();
        Box::pin(async move {
            match fault {
                Some(Fault::Delay) => {
                    *self.delayed.lock() = Some((to, write, body));
                    Err(StateError::Indeterminate("the primary did not respond".into()))
                }
                Some(Fault::FullDisk) => Err(StateError::Rejected(OpRejection::NoSpace)),
                None => {
                    let delayed = self.delayed.lock().take();
                    if let Some((to, write, body)) = delayed {
                        self.values.write(to, write, body).await?;
                    }
                    self.values.write(to, write, body).await
                }
            }
        })
    }
}

/// Runs `flock_steps` once for each list of steps, and returns the results of all steps.
fn run_calls(faults: Vec<Fault>, calls: &[&[&str]]) -> Vec<String> {
    let runtime = Runtime::new().expect("the runtime should start");
    let primary = Arc::new(FaultyPrimary {
        values: MemoryPrimary::new(),
        runtime: runtime.handle().clone(),
        faults: Mutex::default(),
        delayed: Mutex::default(),
    });
    let (world, user) = (World::new(), Name::new("alice").unwrap());
    let log = tree_log(primary.clone(), &user, LIVE_NODE);
    let mount = TreeMount::with_log(log, ByteBudget::new(1 << 20), runtime.handle());
    world.trees.0.lock().insert(user, mount);
    world.passes(("alice", "files"), &["write", "lock", "x"], &FunctionSettings::default());
    *primary.faults.lock() = faults.into_iter();
    let settings = FunctionSettings { stdout_is_output: true, ..FunctionSettings::default() };
    let outputs = calls.iter().map(|it| world.passes(("alice", "flock_steps"), it, &settings));
    outputs.collect::<String>().lines().map(str::to_owned).collect()
}

#[test]
fn an_unlock_releases_the_lock_of_a_failed_request() {
    let faults = vec![Fault::Delay, Fault::FullDisk];
    let results = run_calls(faults, &[&["lock", "other", "unlock", "other"]]);
    assert_eq!(results, ["EIO", "EAGAIN", "ok", "ok"]);
}

#[test]
fn the_lock_of_a_failed_request_is_released_with_its_call_after_a_rejected_retry() {
    let faults = vec![Fault::Delay, Fault::FullDisk, Fault::FullDisk];
    let results = run_calls(faults, &[&["lock", "lock"], &["lock"]]);
    assert_eq!(results, ["EIO", "ENOLCK", "ok"]);
}
