//! Lists the values of many shards in key order, by a k-way merge. The cost of a page does not
//! depend on the total number of values.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

use faasm_wire::state::shards::{ShardId, ShardSet, StateKey};
use faasm_wire::state::{ListValues, ListedValue, MAX_LISTED};
use tokio::sync::oneshot;

use super::ShardDriver;
use crate::store::{ShardStore, StoreError};

/// How many values are read from a shard at once, beyond its even share of the page.
const EXTRA_PER_SHARD: usize = 8;

/// A page of values, and the shards that it covers.
pub type ValuePage = (Vec<ListedValue>, ShardSet);

impl ShardDriver {
    /// Lists values on the shards that this node serves, on a blocking thread.
    pub(super) fn list(&self, list: ListValues, reply: oneshot::Sender<ValuePage>) {
        let list = ListValues { limit: list.limit.min(MAX_LISTED), ..list };
        self.list_served(reply, move |store, shards| {
            merge(shards, list, |shard, list| store.list(shard, list))
        });
    }

    /// Runs a listing over the shards that this node serves, on a blocking thread. The reply
    /// includes the set of shards for which it is complete.
    pub(super) fn list_served<T: Send + 'static>(
        &self,
        reply: oneshot::Sender<(Vec<T>, ShardSet)>,
        list: impl FnOnce(&ShardStore, &[ShardId]) -> Result<Vec<T>, StoreError> + Send + 'static,
    ) {
        let epoch = |shard: &ShardId| Some((*shard, self.serving_epoch(*shard)?));
        let served: Vec<(ShardId, u64)> = self.replicas.keys().filter_map(epoch).collect();
        let (store, shared) = (self.store.clone(), self.shared.clone());
        let consensus = self.ports.consensus.clone();
        self.ports.spawn_blocking(move || {
            let shards: Vec<ShardId> = served.iter().map(|(shard, _)| *shard).collect();
            let listed = list(&store, &shards);
            // The primaries may have changed during the listing.
            let still_served = served.iter().filter(|(shard, epoch)| {
                shared.serving(*shard) == *epoch && consensus.is_primary(*shard, *epoch)
            });
            let covered = still_served.map(|(shard, _)| *shard).collect();
            // A failed listing covers no shard. Sending fails only if the requester has gone.
            let _ = reply.send(listed.map(|listed| (listed, covered)).unwrap_or_default());
        });
    }
}

/// The values that were read from one shard but are not yet in the page.
struct ShardListing {
    shard: ShardId,
    buffered: VecDeque<ListedValue>,
    is_exhausted: bool,
}

/// Merges the shards' values into one page.
fn merge(
    shards: &[ShardId],
    list: ListValues,
    mut read_shard: impl FnMut(ShardId, &ListValues) -> Result<Vec<ListedValue>, StoreError>,
) -> Result<Vec<ListedValue>, StoreError> {
    let page_size = list.limit as usize;
    let batch_size = (page_size / shards.len().max(1) + EXTRA_PER_SHARD).min(page_size);
    let mut list = ListValues { limit: u32::try_from(batch_size).unwrap_or(u32::MAX), ..list };
    let mut listings = Vec::with_capacity(shards.len());
    let mut heap: BinaryHeap<Reverse<(StateKey, usize)>> = BinaryHeap::new();
    for (index, shard) in shards.iter().enumerate() {
        let buffered = VecDeque::from(read_shard(*shard, &list)?);
        heap.extend(buffered.front().map(|first| Reverse((first.key.clone(), index))));
        let is_exhausted = buffered.len() < batch_size;
        listings.push(ShardListing { shard: *shard, buffered, is_exhausted });
    }
    let mut page = Vec::with_capacity(page_size.min(MAX_LISTED as usize));
    while page.len() < page_size
        && let Some(Reverse((_, index))) = heap.pop()
    {
        let listing = &mut listings[index];
        let listed =
            listing.buffered.pop_front().expect("a shard in the heap should have a buffered value");
        if listing.buffered.is_empty() && !listing.is_exhausted {
            list.after = Some(listed.key.clone());
            listing.buffered = read_shard(listing.shard, &list)?.into();
            listing.is_exhausted = listing.buffered.len() < batch_size;
        }
        heap.extend(listing.buffered.front().map(|first| Reverse((first.key.clone(), index))));
        page.push(listed);
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use faasm_wire::state::{ValueStat, ValueVersion};

    use super::*;

    fn listed(number: u32) -> ListedValue {
        let key = StateKey { user: "u".into(), key: format!("{number:06}") };
        let version = ValueVersion { generation: 1, seq: 1 };
        ListedValue { key, stat: ValueStat { version, len: 1, appended: 0, token: 0 } }
    }

    /// Lists `count` values that are interleaved or contiguous across the shards. Returns the
    /// values, the number of pages and the number of values read.
    fn pages(count: u32, max: u32, spread: bool) -> (Vec<ListedValue>, usize, usize) {
        let shards: Vec<ShardId> = (0..128).map(ShardId).collect();
        let mut of: Vec<Vec<ListedValue>> = vec![Vec::new(); 128];
        for number in 0..count {
            let at = if spread { number % 128 } else { number * 128 / count };
            of[at as usize].push(listed(number));
        }
        let (mut all, mut pages, mut taken) = (Vec::new(), 0, 0);
        let mut after = None;
        loop {
            let (user, prefix) = ("u".to_owned(), String::new());
            let list = ListValues { user, prefix, after: after.clone(), limit: max };
            let page = merge(&shards, list, |shard, list| {
                let values = &of[usize::from(shard.0)];
                let start = values.partition_point(|value| Some(&value.key) <= list.after.as_ref());
                let end = values.len().min(start + list.limit as usize);
                taken += end - start;
                Ok(values[start..end].to_vec())
            })
            .unwrap();
            pages += 1;
            let full = page.len() == max as usize;
            after = page.last().map(|last| last.key.clone());
            all.extend(page);
            if !full {
                return (all, pages, taken);
            }
        }
    }

    #[test]
    fn pages_are_ordered_and_their_cost_is_proportional_to_their_size() {
        for (count, max) in [(0, 10), (1, 1), (1_000, 1), (1_000, 7), (20_000, 1_000)] {
            for spread in [true, false] {
                let (all, pages, taken) = pages(count, max, spread);
                let expected: Vec<ListedValue> = (0..count).map(listed).collect();
                assert!(all == expected, "{count} in pages of {max}");
                let fair = pages * (max as usize + 128 * (1 + EXTRA_PER_SHARD));
                assert!(taken <= 3 * fair, "{taken} values were taken for {pages} pages of {max}");
            }
        }
    }
}
