//! Reserves what activations hold from the node's `actors` budget, and spills their replies.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use faasm_spill::{SpillError, SpillFile};
use faasm_types::errno::{CallError, Errno};
use faasm_util::budget::{ByteBudget, ByteShare};
use futures_util::future::BoxFuture;
use tokio::sync::Semaphore;

use super::instance::ActorInstance;
use crate::{ActivationEvent, ReplyFile, SpilledOutput};

/// The reservation changes in these steps, so that most messages leave the shared budget alone.
const RESERVATION_STEP: u64 = 64 << 10;
/// Each spill holds a second copy of its outputs.
const MAX_CONCURRENT_SPILLS: usize = 4;
/// Waking actors may take this fraction of the budget, and leave the rest to the active ones.
const WAKING_DIVISOR: u64 = 2;

pub(super) struct ActorMemory {
    budget: Arc<ByteBudget>,
    /// What is reserved for the activations. It changes only under the state machine's lock.
    reserved: AtomicU64,
    /// The journals that are being read.
    waking: Arc<ByteBudget>,
    spills: Semaphore,
}

impl ActorMemory {
    pub fn new(budget: Arc<ByteBudget>) -> Self {
        Self {
            waking: ByteBudget::within(&budget, budget.max_capacity() / WAKING_DIVISOR),
            budget,
            reserved: AtomicU64::new(0),
            spills: Semaphore::new(MAX_CONCURRENT_SPILLS),
        }
    }

    /// The bytes that the activations may hold now.
    pub fn capacity(&self) -> u64 {
        self.reserved.load(Ordering::Relaxed) + self.budget.available()
    }

    /// Follows what the activations hold. A reply exists before its size is known, so it may not
    /// fit. They then exceed [`Self::capacity`], and shrink.
    pub fn reserve(&self, held: u64) {
        let wanted = held.next_multiple_of(RESERVATION_STEP);
        let reserved = self.reserved.load(Ordering::Relaxed);
        if wanted < reserved {
            self.reserved.store(wanted, Ordering::Relaxed);
            self.budget.release(reserved - wanted);
        } else if wanted > reserved {
            let more = (wanted - reserved).min(self.budget.available());
            if self.budget.try_acquire(more) {
                self.reserved.store(reserved + more, Ordering::Relaxed);
            }
        }
    }

    /// Asks the node to shrink its caches, if those restrict the budget.
    pub fn note_shortage(&self) {
        self.budget.note_rejection();
    }

    /// Reserves memory for a journal record of a waking actor.
    pub fn reserve_record(&self, bytes: u64) -> Option<ByteShare> {
        self.waking.share(bytes)
    }

    /// The most bytes that waking actors can reserve together.
    pub fn waking_limit(&self) -> u64 {
        self.waking.limit()
    }

    /// The bytes that neither active nor waking actors hold.
    pub fn available(&self) -> u64 {
        self.budget.available()
    }
}

impl ReplyFile for SpillFile {
    fn size(&self) -> u64 {
        Self::size(self) as u64
    }

    fn read(self: Arc<Self>, range: Range<u64>) -> BoxFuture<'static, io::Result<Bytes>> {
        Box::pin(self.read_range(range))
    }
}

impl ActorInstance {
    pub fn spawn_spill(self: &Arc<Self>, outputs: Vec<Bytes>) {
        let instance = self.clone();
        self.shell.calls.node.spawn(async move {
            let file = instance.spill(outputs).await;
            instance.report(ActivationEvent::Spilled(file));
        });
    }

    async fn spill(&self, outputs: Vec<Bytes>) -> Result<Arc<dyn ReplyFile>, CallError> {
        let calls = &self.shell.calls;
        let directory = calls.node.spill.as_ref().expect("a real node has a spill directory");
        let user = calls.accounts.user(&self.actor.function.user);
        let _permit = self.shell.memory.spills.acquire().await;
        let bytes = match <[Bytes; 1]>::try_from(outputs) {
            Ok([only]) => only,
            Err(outputs) => outputs.concat().into(),
        };
        match directory.write(&user.spilled, bytes).await {
            Ok(file) => Ok(Arc::new(file)),
            Err(error @ SpillError::Limit) => Err(CallError::new(Errno::Full, error.to_string())),
            Err(error) => Err(CallError::new(Errno::Io, error.to_string())),
        }
    }

    pub fn spawn_reply_read(self: &Arc<Self>, output: SpilledOutput) {
        let instance = self.clone();
        self.shell.calls.node.spawn(async move {
            let output = output.file.read(output.range).await;
            instance.report(ActivationEvent::ReplyRead(output));
        });
    }
}
