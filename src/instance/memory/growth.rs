//! Makes a call wait for the node's memory before it grows.
//!
//! A wait credits the call's [`MemoryAccount`], on which the growth then draws without blocking.
//! The caller must hold the call's resources. Other threads use them during a wait, so it must
//! read them again afterwards.

use std::sync::Arc;

use faasm_types::errno::{CallError, Errno};
use futures_util::future::BoxFuture;
use wasmtime::ResourceLimiterAsync;

use super::arbiter::MemoryTicket;
use super::budget::{MemoryAccount, MemoryDenial};
use super::queue::{MemoryRequest, PeerGroup};
use crate::host::waits;
use crate::platform_waits::PlatformWaitGuard;
use crate::termination::abort_call;
use crate::{InstanceState, WaitKind};

impl InstanceState {
    /// Waits for the `initial` bytes of private memory and for the call's reservation. They are
    /// requested together, so that a call holds nothing while it waits to start.
    pub(crate) async fn wait_for_initial_memory(&mut self, initial: u64) -> Result<(), CallError> {
        let charge = self.memory_account.growth_charge(initial).map_err(MemoryDenial::error)?;
        let reserved = self.host.memory_needs().reserved.min(self.limits.memory);
        if reserved > 0 {
            let request = MemoryRequest { bytes: charge + reserved, is_reservation: true };
            match Box::pin(self.acquire_memory(request)).await {
                Ok(()) => self.memory_account.reserve_credit(),
                Err(MemoryDenial::Node(_)) if self.may_wait_for_memory() => self.log_host_message(
                    "faasm: the call starts without its memory reservation, because calls that \
                     may be waiting for it hold the node's memory\n",
                ),
                Err(denial) => return Err(denial.error()),
            }
        }
        self.wait_for_credit(|_| Ok(charge)).await.map_err(MemoryDenial::error)
    }

    /// Waits until the private memory can grow by `bytes`. Returns `false` if that is denied.
    pub(crate) async fn wait_for_growth(&mut self, bytes: u64) -> bool {
        let credited = self.wait_for_credit(|account| account.growth_charge(bytes)).await;
        // The guest sees only a null pointer. A rank's log is the output of its job.
        if let Err(denial @ MemoryDenial::TooLarge { .. }) = credited
            && self.memory_account.last_denial().is_none()
            && !self.is_rank
        {
            self.log_host_message(&format!("faasm: an allocation failed: {}\n", denial.error()));
        }
        self.memory_account.record(credited)
    }

    /// Like [`MemoryAccount::charge`], but waits if the budget is exhausted.
    pub(crate) async fn charge_memory(&mut self, bytes: u64) -> bool {
        self.memory_account.charge(bytes)
            || (self.wait_for_credit(|_| Ok(bytes)).await.is_ok()
                && self.memory_account.charge(bytes))
    }

    /// Waits until a charge of `bytes` can succeed, unless that is denied.
    pub(crate) async fn wait_if_exhausted(&mut self, bytes: u64) {
        if bytes > self.memory_account.budget().available() {
            let credited = self.wait_for_credit(|_| Ok(bytes)).await;
            self.memory_account.record(credited);
        }
    }

    async fn wait_for_credit(
        &mut self,
        charge: impl Fn(&MemoryAccount) -> Result<u64, MemoryDenial>,
    ) -> Result<(), MemoryDenial> {
        loop {
            let bytes = self.memory_account.shortfall(charge(&self.memory_account)?);
            if bytes == 0 {
                return Ok(());
            }
            // Boxed, so that it does not enlarge the future of every call.
            Box::pin(self.acquire_memory(MemoryRequest { bytes, is_reservation: false })).await?;
        }
    }

    async fn acquire_memory(&mut self, request: MemoryRequest) -> Result<(), MemoryDenial> {
        self.memory_account.check_capacity(request.bytes)?;
        let ticket = self.memory_ticket();
        let _exempt = PlatformWaitGuard::memory(self);
        let share = match self.may_wait_for_memory() {
            true => waits::block_state(self, |_| WaitKind::Memory, ticket.acquire(request)).await,
            false => ticket.try_acquire(request.bytes),
        };
        let account = &mut self.memory_account;
        let share = share.ok_or_else(|| MemoryDenial::Node(account.budget().capacity()))?;
        account.credit(share);
        Ok(())
    }

    /// A rank would stall its whole job, and an HTTP client is better served by a prompt error.
    fn may_wait_for_memory(&self) -> bool {
        !self.is_rank && self.host.endpoint().is_none()
    }

    /// Takes a permit for the mappings of the exception heap, which is empty until the first throw.
    /// Pool slots and threads have theirs from the start.
    fn reserve_heap_mapping(&mut self) -> Result<(), CallError> {
        let is_included = self.spare_stacks.is_some() || self.thread.is_some();
        let is_instantiated = self.libraries.program.is_some();
        if is_included || !is_instantiated || self.heap_mapping.is_some() {
            return Ok(());
        }
        let detail = "failed to allocate a heap for exceptions: the user has reached the limit on \
                      memory mappings on this node; run fewer calls at once, or raise \
                      vm.max_map_count";
        let permit = self.reserve_mapping().ok_or_else(|| CallError::new(Errno::Limit, detail))?;
        self.heap_mapping = Some(permit);
        Ok(())
    }

    fn memory_ticket(&mut self) -> Arc<MemoryTicket> {
        if let Some(ticket) = &self.memory_account.ticket {
            return ticket.clone();
        }
        let depth = self.host.memory_needs().depth;
        let group = PeerGroup { function: self.call.key.clone(), depth };
        let limit = if self.may_wait_for_memory() { self.limits.memory } else { 0 };
        let ticket = self.arbiter.register((self.host.clone(), self.control.clone()), group, limit);
        self.memory_account.ticket.insert(Arc::new(ticket)).clone()
    }
}

// With this limiter, wasmtime rejects the synchronous `Memory::grow` and `Table::grow`. The
// signatures are those that the `async_trait` macro generates.
impl ResourceLimiterAsync for InstanceState {
    /// With threads, this sees only their exception heaps, and not the shared memory.
    fn memory_growing<'state, 'future>(
        &'state mut self,
        current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> BoxFuture<'future, wasmtime::Result<bool>>
    where
        'state: 'future,
    {
        Box::pin(async move {
            if current == 0 && desired > 0 {
                self.reserve_heap_mapping().map_err(abort_call)?;
            }
            self.acquire_resources().await;
            let grows = match self.memory_account.private_growth(current, desired, maximum) {
                Some(bytes) => {
                    self.wait_for_growth(bytes).await && self.memory_account.add_private(bytes)
                }
                None => false,
            };
            self.release_resources();
            Ok(grows)
        })
    }

    /// Never waits. With threads, tables cannot grow after instantiation, because other threads
    /// would not see the new elements.
    fn table_growing<'state, 'future>(
        &'state mut self,
        current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> BoxFuture<'future, wasmtime::Result<bool>>
    where
        'state: 'future,
    {
        Box::pin(std::future::ready(match self.thread {
            Some(_) => Ok(self.libraries.program.is_none()),
            None => Ok(self.memory_account.table_growing(current, desired, maximum)),
        }))
    }
}
