//! Waits until an actor may start, and hibernates the idle actors that hold what it needs.

use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_calls::accounts::{CallPermit, LocalFunction};
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::Name;
use faasm_util::budget::ByteShare;
use faasm_util::clock;

use super::shell::ActorShell;
use super::shortages::ActorShortage;
use crate::node::EVICTION_DIVISOR;
use crate::{ActorEvent, EvictionScope, TICK};

/// How long an activation waits for each resource. After that, its senders place the actor again.
pub(super) const ADMISSION_TIMEOUT: Duration = Duration::from_secs(2);
/// Actors hold at most this fraction of a node's instances, and leave the rest to other calls.
const INSTANCE_SHARE_DIVISOR: usize = 2;
/// One user leaves this fraction of those to the other users, as with calls.
const OTHER_USERS_DIVISOR: usize = 8;
/// How long a user waits for the descriptors of its own idle actors, before those of others yield.
const OWN_DESCRIPTORS_WAIT: Duration = Duration::from_millis(200);

impl ActorShell {
    /// Hibernates the least recently used fraction of `active` actors, as far as they are idle.
    pub fn evict(self: &Arc<Self>, scope: EvictionScope, active: usize) {
        // Many activations reach a limit together, and one round in each tick makes way for all of them.
        if active > 0 && self.evictions.lock().insert(scope.clone()) {
            self.handle(ActorEvent::Evict { scope, count: active.div_ceil(EVICTION_DIVISOR) });
        }
    }

    /// Waits until the node, the user and the function are below their limits for instances.
    pub async fn activation_permit(
        self: &Arc<Self>,
        function: &LocalFunction,
    ) -> Result<CallPermit, CallError> {
        let accounts = &self.calls.accounts;
        let user = accounts.user(&function.key.user);
        let node_limit = self.calls.node.instances.capacity().div_ceil(INSTANCE_SHARE_DIVISOR);
        let user_share = node_limit - node_limit / OTHER_USERS_DIVISOR;
        let user_limit = user.quota().min(self.options.active_per_user.min(user_share) as u64);
        let attempt = || {
            if accounts.activation_count() >= node_limit as u64 {
                self.evict(EvictionScope::default(), node_limit);
                return Err(ActorShortage::NodeInstances);
            }
            let shortage = match accounts.try_activation_permit(&user, user_limit) {
                Some(permit)
                    if function.usage.live() < function.entry.limits.instances as usize =>
                {
                    return Ok(permit);
                }
                Some(_) => ActorShortage::FunctionInstances,
                None if user.activation_count() >= user_limit => ActorShortage::UserInstances,
                None => ActorShortage::NodeInstances,
            };
            self.evict(EvictionScope::of_user(&user.name), user.activation_count() as usize);
            Err(shortage)
        };
        self.wait_for_capacity(&user.name, attempt).await
    }

    /// Waits until a durable actor of this user can get the descriptor for its mirror. Its instance
    /// takes that later, and fails with a retryable error if another has taken it first.
    pub async fn wait_for_descriptor(self: &Arc<Self>, user: &Name) -> Result<(), CallError> {
        let accounts = &self.calls.accounts;
        let others_yield_at = clock::now() + OWN_DESCRIPTORS_WAIT;
        let attempt = || {
            if self.functions.has_memory_file_for(user) {
                return Ok(());
            }
            if others_yield_at <= clock::now() && !self.functions.has_most_memory_files(user) {
                self.evict(EvictionScope::durable(None), accounts.activation_count() as usize);
            } else {
                let active = accounts.user(user).activation_count() as usize;
                self.evict(EvictionScope::durable(Some(user)), active);
            }
            Err(ActorShortage::Descriptors)
        };
        self.wait_for_capacity(user, attempt).await
    }

    /// Waits for the memory of a journal record that a waking actor has read. At the deadline, the
    /// actor proceeds without it, because busy actors of other users may hold it indefinitely.
    pub async fn reserve_record(
        self: &Arc<Self>,
        bytes: u64,
        deadline: Instant,
    ) -> Option<ByteShare> {
        loop {
            let share = self.memory.reserve_record(bytes);
            if share.is_some() || deadline <= clock::now() {
                return share;
            }
            // Otherwise the memory is held by other waking actors, which soon release it.
            if self.memory.available() < bytes {
                let active = self.calls.accounts.activation_count() as usize;
                self.evict(EvictionScope::default(), active);
            }
            tokio::time::sleep(TICK).await;
        }
    }

    async fn wait_for_capacity<T>(
        &self,
        user: &Name,
        attempt: impl Fn() -> Result<T, ActorShortage>,
    ) -> Result<T, CallError> {
        let deadline = clock::now() + ADMISSION_TIMEOUT;
        while self.calls.node.scheduler.accepts_remote_calls() {
            match attempt() {
                Ok(acquired) => return Ok(acquired),
                Err(shortage) if clock::now() < deadline => self.shortages.note(user, shortage),
                Err(shortage) => {
                    self.shortages.report(user, shortage);
                    return Err(shortage.into());
                }
            }
            tokio::time::sleep(TICK).await;
        }
        Err(CallError::new(Errno::Again, "the node starts no actors while it drains or stops"))
    }
}
