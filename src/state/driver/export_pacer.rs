//! Decides when a primary exports the next part of a diff. Pure.
//!
//! Each part delays the next by its size divided by the rate, as in a leaky bucket. Only a few
//! rebuilds of each follower are admitted at a time, so that its shards regain their redundancy one
//! after the other. The limit is for each follower, so that one that is stuck delays no other.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use faasm_types::id::NodeId;
use faasm_wire::state::shards::ShardId;

/// With two, the follower imports one part while the primary exports another.
const MAX_REBUILDS_PER_FOLLOWER: usize = 2;
/// A rebuild is forgotten after this long without a request or a part. A follower that waits
/// repeats its request every 5 s.
const ABANDONED_AFTER: Duration = Duration::from_secs(15);

/// The follower and the shard of a rebuild.
pub type RebuildId = (NodeId, ShardId);

/// Holds back requests of type `T`, at most one for each rebuild.
#[derive(Debug)]
pub struct ExportPacer<T> {
    /// In bytes per second; 0 means no limit.
    rate: u64,
    /// When the parts exported so far no longer exceed the rate.
    paced_until: Instant,
    rebuilds: BTreeMap<RebuildId, PacedRebuild<T>>,
    last_position: u64,
}

#[derive(Debug)]
struct PacedRebuild<T> {
    is_admitted: bool,
    last_active: Instant,
    /// The request, with its position in the order of arrival.
    waiting: Option<(u64, T)>,
}

impl<T> ExportPacer<T> {
    pub fn new(rate: u64, now: Instant) -> Self {
        Self { rate, paced_until: now, rebuilds: BTreeMap::new(), last_position: 0 }
    }

    /// Queues a request. It takes the position of one that is still waiting for the same rebuild.
    pub fn push(&mut self, id: RebuildId, request: T, now: Instant) {
        self.last_position += 1;
        let new = PacedRebuild { is_admitted: false, last_active: now, waiting: None };
        let rebuild = self.rebuilds.entry(id).or_insert(new);
        let position = rebuild.waiting.take().map_or(self.last_position, |(position, _)| position);
        rebuild.waiting = Some((position, request));
        rebuild.last_active = now;
        self.admit(id.0);
    }

    /// Drops the waiting request of a rebuild, because a later one bypasses the queue.
    pub fn withdraw(&mut self, id: RebuildId) {
        if let Some(rebuild) = self.rebuilds.get_mut(&id) {
            rebuild.waiting = None;
        }
    }

    /// When [`Self::pop`] next returns a request, unless something else happens first.
    pub fn next_due(&self) -> Option<Instant> {
        self.oldest_admitted().map(|_| self.paced_until)
    }

    /// Returns a request to export now. Report the size of its part with [`Self::record_part`].
    pub fn pop(&mut self, now: Instant) -> Option<(RebuildId, T)> {
        let id = self.oldest_admitted().filter(|_| now >= self.paced_until)?;
        let rebuild = self.rebuilds.get_mut(&id)?;
        rebuild.last_active = now;
        rebuild.waiting.take().map(|(_, request)| (id, request))
    }

    pub fn record_part(&mut self, bytes: usize, now: Instant) {
        let nanos = (bytes as u64).saturating_mul(1_000_000_000).checked_div(self.rate);
        self.paced_until = self.paced_until.max(now) + Duration::from_nanos(nanos.unwrap_or(0));
    }

    /// Forgets a rebuild that is complete or cannot continue, and admits the next.
    pub fn finish(&mut self, id: RebuildId) {
        self.rebuilds.remove(&id);
        self.admit(id.0);
    }

    /// Forgets the rebuilds that are abandoned, or whose shard this node can no longer export.
    pub fn expire(&mut self, can_export: impl Fn(ShardId) -> bool, now: Instant) {
        let ended = self.rebuilds.iter().filter(|((_, shard), rebuild)| {
            !can_export(*shard) || now >= rebuild.last_active + ABANDONED_AFTER
        });
        let ended: Vec<RebuildId> = ended.map(|(id, _)| *id).collect();
        ended.into_iter().for_each(|id| self.finish(id));
    }

    fn oldest_admitted(&self) -> Option<RebuildId> {
        let admitted = self.rebuilds.iter().filter(|(_, rebuild)| rebuild.is_admitted);
        let waiting = admitted.filter_map(|(id, rebuild)| Some((rebuild.waiting.as_ref()?.0, *id)));
        waiting.min().map(|(_, id)| id)
    }

    /// Admits the follower's rebuild that has waited longest, if the limit allows.
    fn admit(&mut self, follower: NodeId) {
        let own = (follower, ShardId(0))..=(follower, ShardId(u16::MAX));
        let admitted = self.rebuilds.range(own.clone()).filter(|(_, it)| it.is_admitted);
        if admitted.count() >= MAX_REBUILDS_PER_FOLLOWER {
            return;
        }
        let queued = self.rebuilds.range_mut(own).filter(|(_, it)| !it.is_admitted);
        let queued = queued.filter_map(|(_, it)| Some((it.waiting.as_ref()?.0, it)));
        if let Some((_, rebuild)) = queued.min_by_key(|(position, _)| *position) {
            rebuild.is_admitted = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(node: u64, shard: u16) -> RebuildId {
        (NodeId(node), ShardId(shard))
    }

    /// A pacer without a rate, at which node 2 has requested these shards.
    fn with_requests(shards: &[u16], now: Instant) -> ExportPacer<u16> {
        let mut pacer = ExportPacer::new(0, now);
        shards.iter().for_each(|shard| pacer.push(id(2, *shard), *shard, now));
        pacer
    }

    fn pop_all(pacer: &mut ExportPacer<u16>, now: Instant) -> Vec<u16> {
        std::iter::from_fn(|| pacer.pop(now)).map(|(_, request)| request).collect()
    }

    #[test]
    fn all_followers_share_the_rate_and_idle_time_earns_no_burst() {
        let start = Instant::now();
        let mut pacer = ExportPacer::new(1_000, start);
        let now = start + Duration::from_secs(10);
        pacer.push(id(2, 1), 1, now);
        pacer.push(id(3, 2), 2, now);
        assert_eq!(pacer.pop(now), Some((id(2, 1), 1)));
        pacer.record_part(500, now);
        let due = now + Duration::from_millis(500);
        assert_eq!(pacer.next_due(), Some(due));
        assert_eq!(pacer.pop(due - Duration::from_millis(1)), None);
        assert_eq!(pacer.pop(due), Some((id(3, 2), 2)));
        assert_eq!(pacer.next_due(), None);
    }

    #[test]
    fn a_third_rebuild_of_a_follower_starts_when_another_finishes() {
        let now = Instant::now();
        let mut pacer = with_requests(&[9, 8, 7, 6], now);
        pacer.push(id(3, 1), 1, now);
        assert_eq!(pop_all(&mut pacer, now), [9, 8, 1]);
        assert_eq!(pacer.next_due(), None);
        pacer.push(id(2, 9), 9, now);
        assert_eq!(pop_all(&mut pacer, now), [9]);
        pacer.finish(id(2, 9));
        assert_eq!(pop_all(&mut pacer, now), [7]);
    }

    #[test]
    fn a_repeated_request_keeps_its_position_and_is_exported_once() {
        let now = Instant::now();
        let mut pacer = with_requests(&[1, 2], now);
        pacer.push(id(2, 1), 11, now);
        assert_eq!(pop_all(&mut pacer, now), [11, 2]);
    }

    #[test]
    fn abandoned_and_cancelled_rebuilds_yield_to_those_that_still_wait() {
        let start = Instant::now();
        let mut pacer = with_requests(&[1, 2, 3, 4, 5, 6], start);
        assert_eq!(pop_all(&mut pacer, start), [1, 2]);
        let now = start + ABANDONED_AFTER;
        (4..=6).for_each(|shard| pacer.push(id(2, shard), shard, now));
        pacer.expire(|shard| shard != ShardId(4), now);
        assert_eq!(pop_all(&mut pacer, now), [5, 6]);
    }
}
