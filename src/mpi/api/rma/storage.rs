//! Allocates and frees the memory of windows.
//!
//! A shared window is one in-memory file that every rank maps as a whole. Each rank's own segment
//! counts towards its memory limit.

use std::sync::Arc;

use faasm_instance::memory::regions::{FileWindow, RegionKind};
use faasm_util::memfd::{Memfd, PAGE};
use faasm_util::rlimits::describe_write_error;

use crate::api::context::CallContext;
use crate::constants as c;
use crate::error::{MpiError, Result};
use crate::image::persist;

/// The alignment of the segments of a non-contiguous shared window, which is the host's page size.
const NONCONTIGUOUS_ALIGNMENT: u64 = 4096;
/// The largest alignment that a shared window can have in all ranks at once.
pub const MAX_SHARED_ALIGNMENT: u32 = PAGE as u32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flavor {
    Created,
    Allocated,
    Shared,
    Dynamic,
}

impl Flavor {
    /// Returns the value of the attribute `MPI_WIN_CREATE_FLAVOR`.
    pub fn constant(self) -> i32 {
        match self {
            Self::Created => c::MPI_WIN_FLAVOR_CREATE,
            Self::Allocated => c::MPI_WIN_FLAVOR_ALLOCATE,
            Self::Shared => c::MPI_WIN_FLAVOR_SHARED,
            Self::Dynamic => c::MPI_WIN_FLAVOR_DYNAMIC,
        }
    }
}

/// Where a rank's part of a window is. Addresses are in that rank's memory.
#[derive(Debug)]
pub enum WindowStorage {
    /// The program owns the memory.
    Program { base: u32 },
    /// `allocation` comes from the program's `malloc`, and `base` is aligned within it.
    Heap { allocation: u32, base: u32 },
    /// `offsets` gives the position of each rank's segment in the mapping.
    Shared { mapping: u32, len: u64, base: u32, size: u32, offsets: Vec<u32> },
}

impl WindowStorage {
    pub async fn allocate(cx: &mut CallContext<'_>, size: u32, alignment: u32) -> Result<Self> {
        let padded = size.checked_add(alignment).ok_or_else(|| no_memory(size.into()))?;
        let allocation = cx.malloc(padded).await?.ok_or_else(|| no_memory(size.into()))?;
        Ok(Self::Heap { allocation, base: allocation.next_multiple_of(alignment) })
    }

    /// Maps a shared window in which this rank has a segment of `size` bytes.
    pub async fn map(
        cx: &mut CallContext<'_>,
        file: Arc<Memfd>,
        layout: SharedLayout,
        (rank, size): (u32, u32),
    ) -> Result<Self> {
        let Some(permit) = cx.state().views.reserve_mapping() else {
            let reason = "the user has reached the limit on memory mappings on this node";
            return Err(MpiError::new(c::MPI_ERR_NO_MEM, reason));
        };
        // Rank 0 has created the file.
        let descriptor = (rank == 0).then(|| cx.state().reserve_memory_file()).transpose();
        let descriptor =
            descriptor.map_err(|error| MpiError::new(c::MPI_ERR_NO_MEM, error.detail))?;
        if !cx.state().memory_account.add_private(size.into()) {
            return Err(no_memory(size.into()));
        }
        let len = file.len();
        let window = FileWindow { file, off: 0, len, guard: Box::new((permit, descriptor)) };
        let Some(mapping) = cx.map_region(len, RegionKind::Window(Arc::new(window))).await? else {
            cx.state().memory_account.remove_private(size.into());
            return Err(no_memory(len));
        };
        let base = mapping.wrapping_add(layout.offsets[rank as usize]);
        Ok(Self::Shared { mapping, len, base, size, offsets: layout.offsets })
    }

    pub fn base(&self) -> u32 {
        let (Self::Program { base } | Self::Heap { base, .. } | Self::Shared { base, .. }) = self;
        *base
    }

    pub async fn release(self, cx: &mut CallContext<'_>) -> Result<()> {
        match self {
            Self::Program { .. } => {}
            Self::Heap { allocation, .. } => cx.free(allocation).await?,
            Self::Shared { mapping, size, .. } => {
                cx.state().regions.release(mapping.into());
                cx.state().memory_account.remove_private(size.into());
            }
        }
        Ok(())
    }
}

/// The positions of the segments of a shared window.
#[derive(Debug, PartialEq, Eq)]
pub struct SharedLayout {
    offsets: Vec<u32>,
    bytes: u32,
}

impl SharedLayout {
    /// Takes each rank's size and alignment. Contiguous segments follow each other without gaps, so
    /// only the first is aligned.
    pub fn new(segments: impl Iterator<Item = (u64, u64)>, is_contiguous: bool) -> Result<Self> {
        let (mut offsets, mut bytes) = (Vec::new(), 0_u32);
        for (size, alignment) in segments {
            let alignment = if is_contiguous { 1 } else { alignment.max(NONCONTIGUOUS_ALIGNMENT) };
            let start = u64::from(bytes).next_multiple_of(alignment);
            let end = start.saturating_add(size);
            bytes = u32::try_from(end).map_err(|_| no_memory(end))?;
            offsets.push(start as u32);
        }
        Ok(Self { offsets, bytes })
    }

    pub fn create_file(&self) -> Result<Arc<Memfd>> {
        Memfd::new(self.bytes.into()).map(Arc::new).map_err(|error| {
            let cause = describe_write_error(&error);
            MpiError::new(c::MPI_ERR_NO_MEM, format!("failed to create shared memory: {cause}"))
        })
    }
}

fn no_memory(bytes: u64) -> MpiError {
    let reason = format!(
        "failed to allocate {bytes} bytes for a window: that exceeds the rank's memory limit or its \
         4 GiB address space"
    );
    MpiError::new(c::MPI_ERR_NO_MEM, reason)
}

persist! { enum Flavor { 0 => Created, 1 => Allocated, 2 => Shared, 3 => Dynamic } }
persist! {
    enum WindowStorage {
        0 => Program { base },
        1 => Heap { allocation, base },
        2 => Shared { mapping, len, base, size, offsets },
    }
}
