//! Keeps instances of the warm pool between calls that follow each other closely.
//!
//! Creating and dropping an instance takes a third of a short call. An instance that terminates
//! normally and has not grown is therefore reset to its initial state, as one with a
//! [snapshot](super::snapshots) is, and serves the same user's next call of the same module. It is
//! dropped within two sweeps, so it neither outlives its function for long nor needs a budget: its
//! pages would have stayed in its pool slot anyway.

use std::sync::Arc;

use faasm_types::errno::CallError;
use faasm_types::id::Name;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use wasmtime::{Global, Instance, Val};

use super::memory::reset;
use super::module::ReadyModule;
use super::snapshots::{DetachedHost, mutable_globals};
use super::state::InstanceState;
use super::task::CallDescription;
use super::wasm_instance::WasmInstance;

/// Kept instances hold at most this fraction of the pool's slots.
const SLOT_DIVISOR: usize = 4;

/// The mutable globals of a new instance, with their values.
pub type InitialGlobals = Box<[(Global, Val)]>;

struct KeptInstance {
    instance: WasmInstance,
    handle: Instance,
    /// Whether a sweep has seen it.
    is_stale: bool,
}

/// The instances that have been reset, and wait for a call.
pub struct ReusableInstances {
    /// The most recently used one is last.
    kept: Mutex<Vec<KeptInstance>>,
    limit: usize,
    /// Sweeps drop instances on its blocking threads.
    control: Handle,
}

impl ReusableInstances {
    pub fn new(pool_slots: usize, control: Handle) -> Arc<Self> {
        Arc::new(Self { kept: Mutex::default(), limit: pool_slots / SLOT_DIVISOR, control })
    }

    /// Takes an instance of `module` that has last run a call of `user`.
    pub fn take(&self, module: &ReadyModule, user: &Name) -> Option<(WasmInstance, Instance)> {
        let warm = module.warm.as_ref()?;
        let mut kept = self.kept.lock();
        let position = kept.iter().rposition(|KeptInstance { instance, .. }| {
            Arc::ptr_eq(&instance.module, warm) && instance.store.data().call.key.user == *user
        })?;
        let KeptInstance { instance, handle, .. } = kept.remove(position);
        Some((instance, handle))
    }

    /// Resets an instance for which [`WasmInstance::detach_pooled`] has succeeded, and keeps it.
    pub fn recycle(&self, mut instance: WasmInstance) {
        instance.reset_pooled();
        let handle = instance.store.data().libraries.program.expect("the instance has run");
        let mut kept = self.kept.lock();
        kept.push(KeptInstance { instance, handle, is_stale: false });
        let oldest = (kept.len() > self.limit).then(|| kept.remove(0));
        drop(kept);
        drop(oldest);
    }

    /// Drops the instances that no call has used since the previous sweep.
    pub fn sweep(&self) {
        let is_stale = |it: &mut KeptInstance| std::mem::replace(&mut it.is_stale, true);
        let stale: Vec<_> = self.kept.lock().extract_if(.., is_stale).collect();
        if !stale.is_empty() {
            self.control.spawn_blocking(move || drop(stale));
        }
    }

    /// Drops the instances whose last call does not satisfy `keep`.
    pub fn retain(&self, keep: impl Fn(&CallDescription) -> bool) {
        let is_unwanted = |it: &mut KeptInstance| !keep(&it.instance.store.data().call);
        let unwanted: Vec<_> = self.kept.lock().extract_if(.., is_unwanted).collect();
        drop(unwanted);
    }

    /// Drops all instances, and returns whether there were any.
    pub fn clear(&self) -> bool {
        let all = std::mem::take(&mut *self.kept.lock());
        !all.is_empty()
    }
}

impl WasmInstance {
    /// Records the globals of a new instance, if it is in the warm pool and has no other mutable
    /// state than those and its memory.
    pub(super) fn record_initial_globals(&mut self, instance: Instance) {
        if self.module.initial_pages.is_none() || self.module.exports.snapshot.is_none() {
            return;
        }
        let globals = mutable_globals(&mut self.store, &self.module, instance).ok();
        self.initial_globals = globals.map(|globals| {
            globals.into_iter().map(|(_, global)| (global, global.get(&mut self.store))).collect()
        });
    }

    /// Releases everything that belongs to the call, if the instance can be reused after its normal
    /// termination. Returns whether it did. A memory cannot shrink.
    pub(super) fn detach_pooled(&mut self) -> bool {
        let state = self.store.data();
        let size = state.memory.map(|memory| memory.data_size(&self.store) as u64);
        let is_reusable = self.initial_globals.is_some()
            && size == Some(self.module.initial_bytes)
            && state.libraries.is_unused();
        if is_reusable {
            self.store.data_mut().detach_call(Arc::new(DetachedHost));
        }
        is_reusable
    }

    /// Undoes everything that the last call wrote.
    fn reset_pooled(&mut self) {
        self.clean_memory();
        for (global, value) in self.initial_globals.iter().flatten() {
            global.set(&mut self.store, *value).expect("a mutable global accepts its own value");
        }
    }

    /// Restores the initial contents of a memory in the warm pool, unless nothing has run since.
    pub(super) fn clean_memory(&mut self) {
        let (Some(memory), Some(pages)) = (self.store.data().memory, &self.module.initial_pages)
        else {
            return;
        };
        if std::mem::replace(&mut self.is_memory_clean, true) {
            return;
        }
        if let Err(error) = reset::reset_memory(memory.data_mut(&mut self.store), pages) {
            // Continuing would expose one user's memory to another.
            tracing::error!(%error, "failed to clean an instance's memory; aborting");
            std::process::abort();
        }
    }

    /// Gives a kept instance to a new call.
    pub(super) fn attach_pooled(&mut self, state: InstanceState) -> Result<(), CallError> {
        self.is_memory_clean = false;
        let previous = std::mem::replace(self.store.data_mut(), state);
        let state = self.store.data_mut();
        state.memory = previous.memory;
        state.libraries.program = previous.libraries.program;
        state.spare_stacks = previous.spare_stacks.clone();
        if state.memory_account.add_private(self.module.initial_bytes) {
            return Ok(());
        }
        Err(state.memory_account.last_denial().expect("a failure records its denial").error())
    }
}
