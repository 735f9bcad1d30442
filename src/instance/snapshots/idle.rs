//! Instances that have been reset to their snapshot, and wait for a call.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::Name;
use faasm_util::budget::{ByteBudget, ByteShare};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::FunctionSnapshot;
use crate::task::{CallDescription, CallHost, ChainTarget};
use crate::wasm_instance::WasmInstance;

/// The most idle instances per worker, each of which keeps at most 8 MiB resident. It is several
/// times the number of calls that start at once.
const IDLE_PER_WORKER: usize = 16;

struct IdleInstance {
    snapshot: Arc<FunctionSnapshot>,
    /// Two users may have the same snapshot, but never the same instance.
    user: Name,
    instance: WasmInstance,
    _memory: ByteShare,
}

pub struct IdleInstances {
    /// The most recently used instance is last.
    instances: Mutex<VecDeque<IdleInstance>>,
    limit: usize,
    /// The budget for the private pages of the instances.
    budget: Arc<ByteBudget>,
    /// Instances are dropped on its blocking threads.
    control: Handle,
}

impl IdleInstances {
    /// Unless `is_enabled`, no instance is kept.
    pub fn new(
        workers: usize,
        is_enabled: bool,
        budget: Arc<ByteBudget>,
        control: Handle,
    ) -> Arc<Self> {
        let limit = if is_enabled { workers * IDLE_PER_WORKER } else { 0 };
        Arc::new(Self { instances: Mutex::default(), limit, budget, control })
    }

    pub fn take(&self, snapshot: &Arc<FunctionSnapshot>, user: &Name) -> Option<WasmInstance> {
        let mut instances = self.instances.lock();
        let matches = |it: &IdleInstance| Arc::ptr_eq(&it.snapshot, snapshot) && it.user == *user;
        let position = instances.iter().rposition(matches)?;
        instances.remove(position).map(|idle| idle.instance)
    }

    /// Drops the instances whose last call does not satisfy `keep`, outside the lock.
    pub fn retain(&self, keep: impl Fn(&CallDescription) -> bool) {
        self.retain_where(|idle| keep(&idle.instance.store.data().call));
    }

    /// Returns a function that frees the budget of all instances, and drops them in the background.
    pub fn reclaimer(self: &Arc<Self>) -> Box<dyn Fn() + Send + Sync> {
        // An instance refers to the function's owner.
        let weak = Arc::downgrade(self);
        Box::new(move || {
            let Some(idle) = weak.upgrade() else { return };
            let taken = std::mem::take(&mut *idle.instances.lock());
            let instances: Vec<_> = taken.into_iter().map(|it| it.instance).collect();
            if !instances.is_empty() {
                idle.control.spawn_blocking(move || drop(instances));
            }
        })
    }

    /// Drops the instances whose snapshot has left the cache.
    pub(super) fn drop_evicted(&self) {
        self.retain_where(|idle| !idle.snapshot.is_evicted.load(Ordering::Relaxed));
    }

    fn retain_where(&self, keep: impl Fn(&IdleInstance) -> bool) {
        let mut instances = self.instances.lock();
        let (kept, dropped): (VecDeque<_>, VecDeque<_>) = instances.drain(..).partition(keep);
        *instances = kept;
        drop(instances);
        drop(dropped);
    }

    /// Resets a detached instance and keeps it, in place of the least recently used ones if
    /// necessary.
    pub fn recycle(&self, mut instance: WasmInstance) {
        let discard = |instance| drop(self.control.spawn_blocking(move || drop(instance)));
        let Some((snapshot, user, bytes)) = (self.limit > 0).then(|| instance.reset()).flatten()
        else {
            return discard(vec![instance]);
        };
        let (mut instances, mut surplus) = (self.instances.lock(), Vec::new());
        let mut memory = None;
        // Checked under the lock, so that a concurrent eviction finds the instance.
        while !snapshot.is_evicted.load(Ordering::Relaxed) {
            memory = (instances.len() < self.limit).then(|| self.budget.share(bytes)).flatten();
            if memory.is_some() {
                break;
            }
            let Some(oldest) = instances.pop_front() else { break };
            surplus.push(oldest.instance);
        }
        match memory {
            Some(_memory) => {
                instances.push_back(IdleInstance { snapshot, user, instance, _memory })
            }
            None => surplus.push(instance),
        }
        drop(instances);
        if !surplus.is_empty() {
            discard(surplus);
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
