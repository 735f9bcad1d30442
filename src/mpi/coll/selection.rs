//! Selects the algorithm for a collective from the number of ranks and the size of the data.
//!
//! | collective | small data | large data |
//! |---|---|---|
//! | broadcast | binomial tree | scatter, then ring allgather (van de Geijn) |
//! | gather, scatter | binomial tree | linear |
//! | allgather | Bruck | ring |
//! | reduce | binomial tree | reduce-scatter, then gather (Rabenseifner) |
//! | allreduce | recursive doubling | reduce-scatter, then ring allgather (Rabenseifner) |

use bytes::Bytes;

use super::combine::Combiner;
use super::tree::{clamped_slice, split_blocks};
use super::{CollectivePeers, MAX_SMALL_BYTES, ring, tree};
use crate::error::Result;

/// The largest block, in bytes, that is forwarded through intermediate ranks.
const MAX_FORWARDED_BLOCK: u64 = 4 << 10;

/// Broadcasts `len` bytes. Only the root passes `data`.
pub async fn bcast(
    peers: &CollectivePeers,
    root: u32,
    data: Option<Bytes>,
    len: u64,
) -> Result<Bytes> {
    if len <= 16 * MAX_SMALL_BYTES || peers.size() <= 2 {
        return tree::bcast(peers, root, data, len).await;
    }
    // Scatter one segment to each rank, then pass the segments around the ring.
    let lens = ring::segment_lens(len, 1, peers.size());
    let data = data.map(|bytes| split_blocks(&bytes, &lens));
    let max_len = lens[peers.me as usize];
    let segment = scatter_linear(peers, root, data, max_len).await?;
    Ok(ring::allgather(peers, segment, &lens).await?.concat().into())
}

/// Sends each rank its block directly from the root, and returns this rank's block of at most
/// `max_len` bytes.
async fn scatter_linear(
    peers: &CollectivePeers,
    root: u32,
    data: Option<Vec<Bytes>>,
    max_len: u64,
) -> Result<Bytes> {
    match data {
        Some(segments) => {
            let own = segments[peers.me as usize].clone();
            let all = (0..).zip(segments).filter(|(rank, _)| *rank != peers.me);
            peers.exchange(all.collect(), &[]).await?;
            Ok(own)
        }
        None => {
            let mut blocks = peers.exchange(Vec::new(), &[(root, max_len)]).await?;
            Ok(blocks.pop().expect("an exchange returns one block for each receive"))
        }
    }
}

/// Returns all blocks on the root, in rank order. If `lens_known`, every rank passes the exact
/// lengths. Otherwise, only the root passes `lens`, as upper bounds.
pub async fn gather(
    peers: &CollectivePeers,
    root: u32,
    data: Bytes,
    lens: &[u64],
    lens_known: bool,
) -> Result<Option<Vec<Bytes>>> {
    if lens_known {
        super::check_len(data.len() as u64, lens[peers.me as usize])?;
        if lens.iter().all(|len| *len <= MAX_FORWARDED_BLOCK) {
            return tree::gather(peers, root, data, lens).await;
        }
    }
    if peers.me != root {
        return peers.send_bytes(root, data).await.map(|()| None);
    }
    let others = (0..).zip(lens).filter(|(rank, _)| *rank != root);
    let others: Vec<(u32, u64)> = others.map(|(rank, len)| (rank, *len)).collect();
    let mut blocks = peers.exchange(Vec::new(), &others).await?;
    blocks.insert(root as usize, data);
    Ok(Some(blocks))
}

/// Returns this rank's block. Only the root passes `data`. If `lens_known`, every rank passes the
/// exact lengths. Otherwise, each knows only an upper bound for its own block.
pub async fn scatter(
    peers: &CollectivePeers,
    root: u32,
    data: Option<Vec<Bytes>>,
    lens: &[u64],
    lens_known: bool,
) -> Result<Bytes> {
    match lens_known && lens.iter().all(|len| *len <= MAX_FORWARDED_BLOCK) {
        true => tree::scatter(peers, root, data, lens).await,
        false => scatter_linear(peers, root, data, lens[peers.me as usize]).await,
    }
}

/// Returns the blocks of all ranks, whose lengths are `lens`.
pub async fn allgather(peers: &CollectivePeers, data: Bytes, lens: &[u64]) -> Result<Vec<Bytes>> {
    let data = super::require_len(data, lens[peers.me as usize])?;
    match lens.iter().all(|len| *len <= MAX_FORWARDED_BLOCK) {
        true => ring::allgather_bruck(peers, data, lens).await,
        false => ring::allgather(peers, data, lens).await,
    }
}

/// Reduces the data of all ranks, and returns the result on the root.
pub async fn reduce(
    peers: &CollectivePeers,
    root: u32,
    data: Bytes,
    combiner: &Combiner,
) -> Result<Option<Bytes>> {
    let len = data.len() as u64;
    if len <= MAX_SMALL_BYTES || peers.size() <= 2 {
        return tree::reduce(peers, root, data, combiner).await;
    }
    let lens = ring::segment_lens(len, combiner.element_size(), peers.size());
    let segment = ring::reduce_scatter(peers, &data, &lens, combiner).await?;
    let segments = gather(peers, root, segment, &lens, false).await?;
    Ok(segments.map(|segments| clamped_slice(&segments.concat().into(), 0, len)))
}

/// Reduces the data of all ranks, and returns the result on every rank.
pub async fn allreduce(peers: &CollectivePeers, data: Bytes, combiner: &Combiner) -> Result<Bytes> {
    match data.len() as u64 <= MAX_SMALL_BYTES || peers.size() <= 2 {
        true => tree::allreduce(peers, data, combiner).await,
        false => ring::allreduce(peers, &data, combiner).await,
    }
}
