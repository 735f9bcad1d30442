//! The memory that one rank exposes in a window. Origins on this node and the data plane access it
//! without the rank's involvement.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicI64, Ordering};

use faasm_wire::mpi::rma::RmaAction;
use parking_lot::{Mutex, RwLock};

use super::arbiter::ArbiterState;
use super::buffer::DataLocation;
use super::error::rma_error;
use super::regions::ExposedRegions;
use crate::constants as c;
use crate::engine::{CachePadded, RankEndpoint};
use crate::error::{MpiError, Result};
use crate::image::{ImageReader, ImageWriter, Persist, Restored};
use crate::memory::RankMemory;

#[derive(Debug)]
pub struct Exposure {
    pub(super) endpoint: Arc<RankEndpoint>,
    pub(super) window: u64,
    pub memory: RankMemory,
    pub regions: RwLock<ExposedRegions>,
    /// The class with which all further accesses fail, or `MPI_SUCCESS`.
    error: AtomicI32,
    counter: AtomicI64,
    /// Held while an atomic operation reads and writes. Processor atomics would be faster for some
    /// operations, but would not be atomic with respect to the others.
    atomics: CachePadded<Mutex<()>>,
    /// Lock order: before `regions` and `atomics`.
    pub(super) lock: CachePadded<Mutex<ArbiterState>>,
}

impl Exposure {
    pub(super) fn new(
        endpoint: Arc<RankEndpoint>,
        window: u64,
        memory: RankMemory,
        range: Range<u64>,
    ) -> Self {
        Self {
            endpoint,
            window,
            memory,
            regions: RwLock::new(ExposedRegions::new(range)),
            error: AtomicI32::new(c::MPI_SUCCESS),
            counter: AtomicI64::new(0),
            atomics: CachePadded::default(),
            lock: CachePadded::default(),
        }
    }

    /// Returns the error class if the exposure is closed.
    pub(super) fn error(&self) -> Option<i32> {
        Some(self.error.load(Ordering::Acquire)).filter(|class| *class != c::MPI_SUCCESS)
    }

    /// Only the first class is kept.
    pub(super) fn set_error(&self, class: i32) {
        _ = self.error.compare_exchange(c::MPI_SUCCESS, class, Ordering::AcqRel, Ordering::Acquire);
    }

    /// Applies an action to data that is known to be in the window. `scratch` must be as long as
    /// that data, except for a put. `store` receives the previous data if the action fetches it.
    pub(super) fn apply<L: DataLocation + ?Sized>(
        &self,
        action: RmaAction,
        location: &L,
        (operand, scratch): (&[u8], &mut [u8]),
        store: impl FnOnce(&[u8]) -> Result<()>,
    ) -> Result<()> {
        if action == RmaAction::Put {
            return location.write(&self.memory, operand).map_err(target_lost);
        }
        let _guard = (action != RmaAction::Get).then(|| self.atomics.0.lock());
        location.read(&self.memory, scratch).map_err(target_lost)?;
        if action.fetches() {
            store(scratch)?;
        }
        if super::action::combine(action, operand, scratch) {
            location.write(&self.memory, scratch).map_err(target_lost)?;
        }
        Ok(())
    }

    /// Adds to the counter or replaces it, and returns its previous value.
    pub(super) fn update_counter(&self, value: i64, replaces: bool) -> i64 {
        match replaces {
            true => self.counter.swap(value, Ordering::AcqRel),
            false => self.counter.fetch_add(value, Ordering::AcqRel),
        }
    }
}

/// Regions are always within the target's memory, so a copy fails only if the target has exited.
pub fn target_lost(_: MpiError) -> MpiError {
    rma_error(c::MPIX_ERR_PROC_FAILED)
}

impl Persist for Exposure {
    fn save(&self, image: &mut ImageWriter) {
        let Self { window, regions, counter, lock, endpoint: _, memory: _, error: _, atomics: _ } =
            self;
        image.write(window).write(&*regions.read());
        image.write(&counter.load(Ordering::Acquire)).write(&lock.0);
    }

    fn restore(image: &mut ImageReader) -> Restored<Self> {
        let empty = Self::new(image.endpoint.clone(), image.read()?, image.memory.clone(), 0..0);
        Ok(Self {
            regions: RwLock::new(image.read()?),
            counter: AtomicI64::new(image.read()?),
            lock: CachePadded(image.read()?),
            ..empty
        })
    }
}
