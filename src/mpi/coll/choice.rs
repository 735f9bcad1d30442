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
use super::tree::{cut, slice};
use super::{CollectivePeers, SMALL, ring, tree};
use crate::mpi::error::Result;

/// The largest block, in bytes, that is forwarded through intermediate ranks.
const BLOCK: u64 = 4 << 10;

/// Broadcasts `len` bytes. Only the root passes `data`.
pub async fn bcast(
    peers: &CollectivePeers,
    root: u32,
    mine: Option<Bytes>,
    len: u64,
) -> Result<Bytes> {
    if len <= 16 * SMALL || peers.size() <= 2 {
        return tree::bcast(peers, root, mine, len).await;
    }
    // Scatter one segment to each rank, then pass the segments around the ring.
    let lens = ring::shares(len, 1, peers.size());
    let mine = mine.map(|bytes| cut(&bytes, &lens));
    let most = lens[peers.me as usize];
    let piece = out(peers, root, mine, most).await?;
    Ok(ring::allgather(peers, piece, &lens).await?.concat().into())
}

/// Sends each rank its block directly from the root, and returns this rank's block of at most
/// `max_len` bytes.
async fn out(
    peers: &CollectivePeers,
    root: u32,
    mine: Option<Vec<Bytes>>,
    most: u64,
) -> Result<Bytes> {
    match mine {
        Some(pieces) => {
            let own = pieces[peers.me as usize].clone();
            let all = (0..).zip(pieces).filter(|(rank, _)| *rank != peers.me);
            peers.exchange(all.collect(), &[]).await?;
            Ok(own)
        }
        None => {
            let mut blocks = peers.exchange(Vec::new(), &[(root, most)]).await?;
            Ok(blocks.pop().expect("an exchange returns one block for each receive"))
        }
    }
}

/// Returns all blocks on the root, in rank order. If `lens_known`, every rank passes the exact
/// lengths. Otherwise, only the root passes `lens`, as upper bounds.
pub async fn gather(
    peers: &CollectivePeers,
    root: u32,
    mine: Bytes,
    lens: &[u64],
    known: bool,
) -> Result<Option<Vec<Bytes>>> {
    if known {
        super::due(mine.len() as u64, lens[peers.me as usize])?;
        if lens.iter().all(|len| *len <= BLOCK) {
            return tree::gather(peers, root, mine, lens).await;
        }
    }
    if peers.me != root {
        return peers.put(root, mine).await.map(|()| None);
    }
    let others = (0..).zip(lens).filter(|(rank, _)| *rank != root);
    let others: Vec<(u32, u64)> = others.map(|(rank, len)| (rank, *len)).collect();
    let mut blocks = peers.exchange(Vec::new(), &others).await?;
    blocks.insert(root as usize, mine);
    Ok(Some(blocks))
}

/// Returns this rank's block. Only the root passes `data`. If `lens_known`, every rank passes the
/// exact lengths. Otherwise, each knows only an upper bound for its own block.
pub async fn scatter(
    peers: &CollectivePeers,
    root: u32,
    mine: Option<Vec<Bytes>>,
    lens: &[u64],
    known: bool,
) -> Result<Bytes> {
    match known && lens.iter().all(|len| *len <= BLOCK) {
        true => tree::scatter(peers, root, mine, lens).await,
        false => out(peers, root, mine, lens[peers.me as usize]).await,
    }
}

/// Returns the blocks of all ranks, whose lengths are `lens`.
pub async fn allgather(peers: &CollectivePeers, mine: Bytes, lens: &[u64]) -> Result<Vec<Bytes>> {
    let mine = super::exactly(mine, lens[peers.me as usize])?;
    match lens.iter().all(|len| *len <= BLOCK) {
        true => ring::allgather_short(peers, mine, lens).await,
        false => ring::allgather(peers, mine, lens).await,
    }
}

/// Reduces the data of all ranks, and returns the result on the root.
pub async fn reduce(
    peers: &CollectivePeers,
    root: u32,
    mine: Bytes,
    combine: &Combiner,
) -> Result<Option<Bytes>> {
    let len = mine.len() as u64;
    if len <= SMALL || peers.size() <= 2 {
        return tree::reduce(peers, root, mine, combine).await;
    }
    let lens = ring::shares(len, combine.element(), peers.size());
    let piece = ring::reduce_scatter(peers, &mine, &lens, combine).await?;
    let pieces = gather(peers, root, piece, &lens, false).await?;
    Ok(pieces.map(|pieces| slice(&pieces.concat().into(), 0, len)))
}

/// Reduces the data of all ranks, and returns the result on every rank.
pub async fn allreduce(peers: &CollectivePeers, mine: Bytes, combine: &Combiner) -> Result<Bytes> {
    match mine.len() as u64 <= SMALL || peers.size() <= 2 {
        true => tree::allreduce(peers, mine, combine).await,
        false => ring::allreduce(peers, &mine, combine).await,
    }
}
