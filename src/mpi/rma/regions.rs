//! The address ranges that a rank exposes in a window.

use std::collections::BTreeMap;
use std::ops::Range;

use faasm_wire::mpi::rma::RmaSegment;

use crate::constants as c;
use crate::error::{Result, error};
use crate::image::persist;

/// The most regions that a rank may attach to one window. Each takes about 30 bytes on the host.
const MAX_REGIONS: usize = 1 << 20;

#[derive(Debug, Default)]
pub struct ExposedRegions {
    /// The end of each region by its start. They do not overlap.
    ends: BTreeMap<u64, u64>,
    /// How many empty regions have been attached at each address.
    empty: BTreeMap<u64, u64>,
}

impl ExposedRegions {
    /// Starts with one region, unless that is empty.
    pub fn new(range: Range<u64>) -> Self {
        let ends = (!range.is_empty()).then_some((range.start, range.end)).into_iter().collect();
        Self { ends, empty: BTreeMap::new() }
    }

    pub fn attach(&mut self, range: Range<u64>) -> Result<()> {
        if self.ends.len() + self.empty.len() >= MAX_REGIONS {
            let reason = format!("too many attached regions (the maximum is {MAX_REGIONS})");
            return error(c::MPI_ERR_RMA_ATTACH, reason);
        }
        if range.is_empty() {
            *self.empty.entry(range.start).or_default() += 1;
            return Ok(());
        }
        if self.ends.range(..range.end).next_back().is_some_and(|(_, end)| *end > range.start) {
            return error(c::MPI_ERR_RMA_ATTACH, "the memory overlaps a region that is attached");
        }
        self.ends.insert(range.start, range.end);
        Ok(())
    }

    pub fn detach(&mut self, start: u64) -> Result<()> {
        match self.empty.get_mut(&start) {
            Some(1) => _ = self.empty.remove(&start),
            Some(count) => *count -= 1,
            None if self.ends.remove(&start).is_some() => {}
            None => return error(c::MPI_ERR_BASE, format!("no region is attached at {start:#x}")),
        }
        Ok(())
    }

    /// Whether every byte of a segment is in a region.
    pub fn covers(&self, segment: RmaSegment) -> bool {
        let is_in_one_region = |bounds: Range<u64>| self.end_of(bounds.start) >= Some(bounds.end);
        segment.bounds().is_some_and(is_in_one_region)
            || segment.runs().all(|run| run.bounds().is_some_and(|run| self.covers_range(run)))
    }

    /// A range may continue from one region into an adjacent one.
    fn covers_range(&self, mut range: Range<u64>) -> bool {
        while !range.is_empty() {
            match self.end_of(range.start) {
                Some(end) => range.start = end,
                None => return false,
            }
        }
        true
    }

    /// Returns the end of the region that contains an address.
    fn end_of(&self, address: u64) -> Option<u64> {
        let (_, end) = self.ends.range(..=address).next_back()?;
        (*end > address).then_some(*end)
    }
}

persist! { struct ExposedRegions { ends, empty } }
