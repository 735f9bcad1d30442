//! Instances that have been reset to their snapshot, and wait for a call.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::Snapshot;
use crate::errno::{CallError, Errno};
use crate::id::Name;
use crate::instance::task::{CallDescription, CallHost, ChainTarget};
use crate::instance::wasm_instance::WasmInstance;

/// The most idle instances per worker, each of which keeps at most 8 MiB resident. It is several
/// times the number of calls that start at once.
const IDLE_PER_WORKER: usize = 16;

struct IdleInstance {
    snapshot: Arc<Snapshot>,
    /// Two users may have the same snapshot, but never the same instance.
    user: Name,
    instance: WasmInstance,
}

pub struct IdleInstances {
    /// The most recently used instance is last.
    instances: Mutex<VecDeque<IdleInstance>>,
    limit: usize,
    /// Instances are dropped on its blocking threads.
    control: Handle,
}

impl IdleInstances {
    /// Unless `is_enabled`, no instance is kept.
    pub fn new(workers: usize, is_enabled: bool, control: Handle) -> Self {
        let limit = if is_enabled { workers * IDLE_PER_WORKER } else { 0 };
        Self { instances: Mutex::default(), limit, control }
    }

    pub fn take(&self, snapshot: &Arc<Snapshot>, user: &Name) -> Option<WasmInstance> {
        let mut instances = self.instances.lock();
        let matches = |it: &IdleInstance| Arc::ptr_eq(&it.snapshot, snapshot) && it.user == *user;
        let position = instances.iter().rposition(matches)?;
        instances.remove(position).map(|idle| idle.instance)
    }

    /// Drops the instances whose last call does not satisfy `keep`, outside the lock.
    pub fn retain(&self, keep: impl Fn(&CallDescription) -> bool) {
        let mut instances = self.instances.lock();
        let (kept, dropped): (VecDeque<_>, VecDeque<_>) =
            instances.drain(..).partition(|idle| keep(&idle.instance.store.data().call));
        *instances = kept;
        drop(instances);
        drop(dropped);
    }

    /// Resets a detached instance and keeps it, in place of the least recently used one if
    /// necessary.
    pub fn recycle(&self, mut instance: WasmInstance) {
        let surplus = match (self.limit > 0).then(|| instance.reset()).flatten() {
            Some((snapshot, user)) => {
                let mut instances = self.instances.lock();
                instances.push_back(IdleInstance { snapshot, user, instance });
                let is_over_limit = instances.len() > self.limit;
                is_over_limit.then(|| instances.pop_front()).flatten().map(|idle| idle.instance)
            }
            None => Some(instance),
        };
        if let Some(instance) = surplus {
            self.control.spawn_blocking(move || drop(instance));
        }
    }
}

/// The host of an idle instance, which has no call. It runs no code, so nothing calls these methods.
pub struct DetachedHost;

impl CallHost for DetachedHost {
    fn chain(&self, _: ChainTarget<'_>, _: Bytes) -> BoxFuture<'_, Result<u32, CallError>> {
        ready(Err(CallError::new(Errno::Inval, "the instance has no call"))).boxed()
    }
    fn wait(&self, _: u32, _: Option<Duration>) -> BoxFuture<'_, Result<u8, Errno>> {
        ready(Err(Errno::Inval)).boxed()
    }
    fn wait_any(&self, _: Vec<u32>, _: Option<Duration>) -> BoxFuture<'_, Result<u32, Errno>> {
        ready(Err(Errno::Inval)).boxed()
    }
    fn output(&self, _: u32) -> BoxFuture<'_, Result<Bytes, Errno>> {
        ready(Err(Errno::Inval)).boxed()
    }
    fn cancel(&self, _: u32) -> Result<(), Errno> {
        Err(Errno::Inval)
    }
    fn error_text(&self, _: u32) -> Result<String, Errno> {
        Err(Errno::Inval)
    }
    fn on_blocked(&self) {}
    fn on_resumed(&self) {}
    fn on_long_running(&self) {}
    fn on_started(&self) {}
}
