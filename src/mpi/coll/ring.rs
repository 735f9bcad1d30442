//! Ring and pairwise algorithms, which send each byte only once to each rank that needs it. They
//! suit large vectors and blocks of different lengths.

use bytes::Bytes;

use super::CollectivePeers;
use super::combine::Combiner;
use super::tree::split_blocks;
use crate::error::Result;

/// Ring allgather: in each of `size - 1` steps, a rank forwards the block that it received last.
/// `lens` has the length of every block.
pub async fn allgather(peers: &CollectivePeers, data: Bytes, lens: &[u64]) -> Result<Vec<Bytes>> {
    let (me, size) = (peers.me, peers.size());
    let mut blocks = vec![Bytes::new(); size as usize];
    let (to, from) = ((me + 1) % size, (me + size - 1) % size);
    let mut forwarded = data;
    for step in 1..size {
        let owner = (me + size - step) % size;
        let received = peers.sendrecv(to, forwarded.clone(), from, lens[owner as usize]).await?;
        blocks[((owner + 1) % size) as usize] = std::mem::replace(&mut forwarded, received);
    }
    // The last block to arrive is that of the next rank.
    blocks[to as usize] = forwarded;
    Ok(blocks)
}

/// Bruck's allgather, for small blocks: a logarithmic number of steps, each of which doubles the
/// blocks that a rank holds.
pub async fn allgather_bruck(
    peers: &CollectivePeers,
    data: Bytes,
    lens: &[u64],
) -> Result<Vec<Bytes>> {
    let (me, size) = (peers.me, peers.size());
    // The blocks are in rank order starting at this rank, until the final rotation.
    let mut blocks = vec![data];
    let mut step = 1;
    while step < size {
        let count = step.min(size - step);
        let (to, from) = ((me + size - step) % size, (me + step) % size);
        let owners = (from..from + count).map(|rank| rank % size);
        let expected_lens: Vec<_> = owners.map(|rank| lens[rank as usize]).collect();
        let send = blocks.iter().take(count as usize).map(Bytes::as_ref).collect::<Vec<_>>();
        let received =
            peers.sendrecv(to, send.concat().into(), from, expected_lens.iter().sum()).await?;
        blocks.extend(split_blocks(&received, &expected_lens));
        step *= 2;
    }
    blocks.rotate_right(me as usize);
    Ok(blocks)
}

/// Pairwise all-to-all exchange. `data` has a block for each rank, and `lens` the maximum length of
/// the block from each. Returns the received blocks in rank order.
pub async fn alltoall(
    peers: &CollectivePeers,
    data: Vec<Bytes>,
    lens: &[u64],
) -> Result<Vec<Bytes>> {
    let (me, size) = (peers.me, peers.size());
    let block_for = |rank: u32| data[rank as usize].clone();
    let mut blocks = vec![Bytes::new(); size as usize];
    blocks[me as usize] = block_for(me);
    // Exchange in batches, so that no rank holds all messages at once.
    let others: Vec<u32> = (1..size).collect();
    for steps in others.chunks(16) {
        let send =
            steps.iter().map(|step| (me + step) % size).map(|to| (to, block_for(to))).collect();
        let sources = steps.iter().map(|step| (me + size - step) % size);
        let receive: Vec<_> = sources.map(|from| (from, lens[from as usize])).collect();
        let received = peers.exchange(send, &receive).await?;
        for ((from, _), bytes) in receive.iter().zip(received) {
            blocks[*from as usize] = bytes;
        }
    }
    Ok(blocks)
}

/// Reduce-scatter by an all-to-all exchange and a local reduction. Returns this rank's segment of
/// the result; `lens` has the length of every segment.
pub async fn reduce_scatter(
    peers: &CollectivePeers,
    data: &Bytes,
    lens: &[u64],
    combine: &Combiner,
) -> Result<Bytes> {
    let len = lens[peers.me as usize];
    let segments = split_blocks(data, lens);
    let blocks = alltoall(peers, segments, &vec![len; lens.len()]).await?;
    blocks.iter().try_for_each(|block| super::check_len(block.len() as u64, len))?;
    combine.reduce_all(blocks).await
}

/// Allreduce by a reduce-scatter and a ring allgather, so each element is reduced on one rank.
pub async fn allreduce(peers: &CollectivePeers, data: &Bytes, combine: &Combiner) -> Result<Bytes> {
    let lens = segment_lens(data.len() as u64, combine.element_size(), peers.size());
    let segment = reduce_scatter(peers, data, &lens, combine).await?;
    Ok(allgather(peers, segment, &lens).await?.concat().into())
}

/// Divides `bytes` evenly among `size` ranks, in whole elements.
pub fn segment_lens(bytes: u64, element: u64, size: u32) -> Vec<u64> {
    let (element, size) = (element.max(1), u64::from(size));
    let count = bytes / element;
    let begin = |rank: u64| count * rank / size * element;
    (0..size).map(|rank| begin(rank + 1) - begin(rank)).collect()
}
