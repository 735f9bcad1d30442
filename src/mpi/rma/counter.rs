//! A counter and a lock that the ranks of a communicator share, for the runtime's own use. Both are
//! on the node of rank 0, which serves them while that rank computes.

use std::sync::Arc;

use bytes::Bytes;
use faasm_instance::memory::handle::MemoryHandle;
use faasm_wire::mpi::rma::LockKind;
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::error::{rma_error, wait_for_all};
use super::window::{Link, Window, WindowSetup};
use crate::comm::Communicator;
use crate::constants as c;
use crate::engine::RankEndpoint;
use crate::error::Result;
use crate::exchange::ExchangeGroup;
use crate::image::persist;
use crate::memory::RankMemory;

/// The rank that hosts the counter.
const HOST: u32 = 0;

/// Rank 0 must keep its handle until all others have finished with theirs.
#[derive(Debug)]
pub struct SharedCounter {
    value: Arc<Window>,
    /// A window of its own, so that updates of the value do not queue behind a lock request.
    lock: Arc<Window>,
    /// Lets one task of this rank at a time request the lock.
    turn: Arc<Mutex<()>>,
}

/// Releases the lock, or withdraws the request for it, when it is dropped.
#[derive(Debug)]
pub struct CounterLock {
    window: Arc<Window>,
    _turn: OwnedMutexGuard<()>,
}

impl SharedCounter {
    /// Creates a counter whose value is 0. This is a collective on `comm`, which must be a private
    /// intracommunicator that has no other counter.
    pub async fn create(endpoint: &Arc<RankEndpoint>, comm: &Communicator) -> Result<Self> {
        let open = |id| {
            let (parent_context, group) = (comm.context, comm.group.clone());
            let memory = RankMemory::new(Arc::new(MemoryHandle::empty()));
            Window::open(endpoint, WindowSetup { id, parent_context, group, memory, range: 0..0 })
        };
        let (value, lock) = (open(comm.context), open(comm.collective_context()));
        ExchangeGroup::for_comm(endpoint, comm).allgather(Ok(Bytes::new())).await?;
        Ok(Self { value, lock, turn: Arc::default() })
    }

    /// Adds to the counter and returns its previous value.
    pub async fn fetch_add(&self, delta: i64) -> Result<i64> {
        self.update(delta, false).await
    }

    /// Sets the counter and returns its previous value.
    pub async fn swap(&self, value: i64) -> Result<i64> {
        self.update(value, true).await
    }

    /// Takes the exclusive lock, which is independent of the counter's value.
    pub async fn lock(&self) -> Result<CounterLock> {
        let turn = self.turn.clone().lock_owned().await;
        let guard = CounterLock { window: self.lock.clone(), _turn: turn };
        let request = self.lock.lock(HOST, LockKind::Exclusive)?;
        wait_for_all(request.as_slice()).await?;
        Ok(guard)
    }

    async fn update(&self, value: i64, replaces: bool) -> Result<i64> {
        let request = match self.value.link(HOST)? {
            Link::Local(exposure) => return Ok(exposure.update_counter(value, replaces)),
            Link::Remote(channel) => channel.update_counter(value, replaces)?,
        };
        wait_for_all(std::slice::from_ref(&request)).await?;
        let previous = request.take_bytes().and_then(|bytes| bytes.first_chunk::<8>().copied());
        previous.map(i64::from_le_bytes).ok_or_else(|| rma_error(c::MPI_ERR_INTERN))
    }
}

impl Drop for CounterLock {
    fn drop(&mut self) {
        // This fails only if the lock has been lost with its host.
        drop(self.window.unlock(HOST));
    }
}

persist! { struct SharedCounter { value, lock } rebuilt { turn } }
