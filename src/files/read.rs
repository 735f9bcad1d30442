//! Reads from open files, through this node's cache.

use std::ops::Range;
use std::sync::Arc;

use super::error::FileError;
use super::extents::FileExtent;
use super::file::FileCopy;
use super::mount::TreeMount;

/// The number of bytes that a cache miss fetches, even if fewer were requested.
const AHEAD: u64 = 1 << 20;
/// Limits the extents and gaps of one fetch, and thereby how long planning it holds the tree's
/// lock.
pub(super) const MAX_EXTENTS: usize = 16_384;
/// How often a read is retried because its data was moved or overwritten during the fetch.
const TRIES: usize = 20;

/// What a read has to fetch, as of one version of the file.
struct FetchPlan {
    /// The ranges that are not cached, in order.
    gaps: Vec<Range<u64>>,
    /// The stored data within them.
    extents: Vec<FileExtent>,
    /// The offset up to which the gaps are listed.
    end: u64,
    log: u64,
    epoch: u64,
}

impl TreeMount {
    /// Reads from an offset. Returns fewer bytes than requested only at the end of the file.
    pub async fn read_file(
        self: &Arc<Self>,
        file: &Arc<FileCopy>,
        at: u64,
        into: &mut [u8],
    ) -> Result<usize, FileError> {
        let places_appends = {
            let bytes = file.bytes.lock();
            at.saturating_add(into.len() as u64) > bytes.placed_len()
                && bytes.dirty.appended_len() > 0
                && bytes.dirty.failure().is_none()
        };
        // Buffered appends get their offset only from a flush, because other nodes' appends may
        // come first. If the flush fails, its writers get the error, and this read sees the
        // buffered data at the current end of the file.
        let sees_appends = match places_appends {
            true => self.send_file(file).await.is_err(),
            false => file.bytes.lock().dirty.failure().is_some(),
        };
        let (mut done, mut tries) = (0, 0);
        while done < into.len() {
            let (at, into) = (at.saturating_add(done as u64), &mut into[done..]);
            match self.read_some(file, at, into, sees_appends).await? {
                Some(0) => break,
                Some(count) => (done, tries) = (done + count, 0),
                None if tries == TRIES => return Err(FileError::Unavailable),
                None => {
                    tries += 1;
                    self.refresh().await?;
                }
            }
        }
        Ok(done)
    }

    /// Reads at least one byte, unless the file ends. Returns `None` if the data has moved.
    async fn read_some(
        &self,
        file: &FileCopy,
        at: u64,
        into: &mut [u8],
        sees_appends: bool,
    ) -> Result<Option<usize>, FileError> {
        let (count, plan) = {
            let state = self.state.lock();
            let bytes = file.bytes.lock();
            let len = if sees_appends { bytes.len() } else { bytes.placed_len() };
            let mut end = at + len.saturating_sub(at).min(AHEAD).min(into.len() as u64);
            let mut plan = None;
            if bytes.gaps(at..end).next().is_some() {
                let stored = state.followed.tree.extents(file.number)?;
                let can_cache = self.budget.used() + AHEAD <= self.budget.limit();
                let ahead = if can_cache { at + AHEAD } else { end };
                let (log, epoch) = (state.followed.log(), bytes.epoch());
                let plan = plan.insert(FetchPlan {
                    gaps: vec![],
                    extents: vec![],
                    end: ahead,
                    log,
                    epoch,
                });
                for gap in bytes.gaps(at..ahead) {
                    let room = MAX_EXTENTS.saturating_sub(plan.extents.len() + plan.gaps.len());
                    let mut extents = stored.within(gap.start, gap.end);
                    plan.extents.extend(extents.by_ref().take(room));
                    let stop = extents.next().map_or(gap.end, |next| next.off);
                    plan.gaps.push(gap.start..stop);
                    if stop < gap.end || room == 0 {
                        plan.end = stop;
                        break;
                    }
                }
                end = end.min(plan.end);
            }
            // Read the cached bytes under the same locks, so that they are consistent with the
            // plan.
            (bytes.read(at, &mut into[..(end - at) as usize]), plan)
        };
        let Some(plan) = plan else { return Ok(Some(count)) };
        let index = |offset: u64| (offset - at) as usize;
        let mut fetched = vec![0; plan.gaps.last().map_or(0, |gap| index(gap.end))];
        let parts = plan.extents.iter().map(|part| (index(part.off), *part)).collect();
        if !self.gather(parts, plan.log, &mut fetched).await? {
            return Ok(None);
        }
        for gap in &plan.gaps {
            let wanted = index(gap.start).min(count)..index(gap.end).min(count);
            into[wanted.start..wanted.end].copy_from_slice(&fetched[wanted]);
        }
        self.cache(file, at, &plan, &fetched);
        Ok(Some(count))
    }

    /// Caches fetched data, if it is still current and there is memory for it.
    fn cache(&self, file: &FileCopy, at: u64, plan: &FetchPlan, fetched: &[u8]) {
        let mut bytes = file.bytes.lock();
        if bytes.epoch() != plan.epoch {
            return;
        }
        // Data that was read earlier is less likely to be read again than the new data.
        if self.is_over_share(&bytes) {
            bytes.thin();
        }
        let fits = plan.gaps.iter().all(|gap| {
            bytes.fill(gap.start, &fetched[(gap.start - at) as usize..(gap.end - at) as usize])
        });
        drop(bytes);
        if !fits {
            self.drop_caches();
        }
    }
}
