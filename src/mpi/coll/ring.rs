//! Ring and pairwise algorithms, which send each byte only once to each rank that needs it. They
//! suit large vectors and blocks of different lengths.

use bytes::Bytes;

use super::CollectivePeers;
use super::combine::Combiner;
use super::tree::cut;
use crate::mpi::error::Result;

/// Ring allgather: in each of `size - 1` steps, a rank forwards the block that it received last.
/// `lens` has the length of every block.
pub async fn allgather(peers: &CollectivePeers, mine: Bytes, lens: &[u64]) -> Result<Vec<Bytes>> {
    let (me, size) = (peers.me, peers.size());
    let mut blocks = vec![Bytes::new(); size as usize];
    let (to, from) = ((me + 1) % size, (me + size - 1) % size);
    let mut pass = mine;
    for step in 1..size {
        let owner = (me + size - step) % size;
        let came = peers.swap(to, pass.clone(), from, lens[owner as usize]).await?;
        blocks[((owner + 1) % size) as usize] = std::mem::replace(&mut pass, came);
    }
    // The last block to arrive is that of the next rank.
    blocks[to as usize] = pass;
    Ok(blocks)
}

/// Bruck's allgather, for small blocks: a logarithmic number of steps, each of which doubles the
/// blocks that a rank holds.
pub async fn allgather_short(
    peers: &CollectivePeers,
    mine: Bytes,
    lens: &[u64],
) -> Result<Vec<Bytes>> {
    let (me, size) = (peers.me, peers.size());
    // The blocks are in rank order starting at this rank, until the final rotation.
    let mut blocks = vec![mine];
    let mut step = 1;
    while step < size {
        let count = step.min(size - step);
        let (to, from) = ((me + size - step) % size, (me + step) % size);
        let of = (from..from + count).map(|rank| rank % size);
        let due: Vec<_> = of.map(|rank| lens[rank as usize]).collect();
        let send = blocks.iter().take(count as usize).map(Bytes::as_ref).collect::<Vec<_>>();
        let came = peers.swap(to, send.concat().into(), from, due.iter().sum()).await?;
        blocks.extend(cut(&came, &due));
        step *= 2;
    }
    blocks.rotate_right(me as usize);
    Ok(blocks)
}

/// Pairwise all-to-all exchange. `data` has a block for each rank, and `lens` the maximum length of
/// the block from each. Returns the received blocks in rank order.
pub async fn alltoall(
    peers: &CollectivePeers,
    mine: Vec<Bytes>,
    lens: &[u64],
) -> Result<Vec<Bytes>> {
    let (me, size) = (peers.me, peers.size());
    let at = |place: u32| mine[place as usize].clone();
    let mut blocks = vec![Bytes::new(); size as usize];
    blocks[me as usize] = at(me);
    // Exchange in batches, so that no rank holds all messages at once.
    let others: Vec<u32> = (1..size).collect();
    for steps in others.chunks(16) {
        let send = steps.iter().map(|step| (me + step) % size).map(|to| (to, at(to))).collect();
        let receive: Vec<_> = steps
            .iter()
            .map(|step| (me + size - step) % size)
            .map(|from| (from, lens[from as usize]))
            .collect();
        let came = peers.exchange(send, &receive).await?;
        for ((from, _), bytes) in receive.iter().zip(came) {
            blocks[*from as usize] = bytes;
        }
    }
    Ok(blocks)
}

/// Reduce-scatter by an all-to-all exchange and a local reduction. Returns this rank's segment of
/// the result; `lens` has the length of every segment.
pub async fn reduce_scatter(
    peers: &CollectivePeers,
    mine: &Bytes,
    lens: &[u64],
    combine: &Combiner,
) -> Result<Bytes> {
    let len = lens[peers.me as usize];
    let pieces = cut(mine, lens);
    let blocks = alltoall(peers, pieces, &vec![len; lens.len()]).await?;
    for block in &blocks {
        super::exactly(block.clone(), len)?;
    }
    combine.all(blocks).await
}

/// Allreduce by a reduce-scatter and a ring allgather, so each element is reduced on one rank.
pub async fn allreduce(peers: &CollectivePeers, mine: &Bytes, combine: &Combiner) -> Result<Bytes> {
    let lens = shares(mine.len() as u64, combine.element(), peers.size());
    let piece = reduce_scatter(peers, mine, &lens, combine).await?;
    Ok(allgather(peers, piece, &lens).await?.concat().into())
}

/// Divides `bytes` evenly among `size` ranks, in whole elements.
pub fn shares(bytes: u64, element: u64, size: u32) -> Vec<u64> {
    let (element, size) = (element.max(1), u64::from(size));
    let count = bytes / element;
    let begin = |rank: u64| count * rank / size * element;
    (0..size).map(|rank| begin(rank + 1) - begin(rank)).collect()
}
