//! Binomial-tree and recursive-doubling algorithms. They take a logarithmic number of steps, which
//! minimises latency for small data.

use bytes::Bytes;

use super::CollectivePeers;
use super::combine::Combiner;
use crate::error::Result;

/// Dissemination barrier.
pub async fn barrier(peers: &CollectivePeers) -> Result<()> {
    let (me, size) = (peers.me, peers.size());
    let mut step = 1;
    while step < size {
        let (to, from) = ((me + step) % size, (me + size - step) % size);
        peers.sendrecv(to, Bytes::new(), from, 0).await?;
        step *= 2;
    }
    Ok(())
}

/// Binomial-tree broadcast. Only the root passes `data`.
///
/// A rank forwards the data before it checks the length, so that its own mismatch does not block
/// the ranks below it.
pub async fn bcast(
    peers: &CollectivePeers,
    root: u32,
    data: Option<Bytes>,
    len: u64,
) -> Result<Bytes> {
    let size = peers.size();
    let me = (peers.me + size - root) % size;
    // The lowest set bit is the distance to the parent. The children are at the smaller powers of
    // two.
    let subtree_size = if me == 0 { size.next_power_of_two() } else { me & me.wrapping_neg() };
    let bytes = match data {
        Some(bytes) if me == 0 => bytes,
        _ => peers.receive_any((me - subtree_size + root) % size).await?,
    };
    let mut sends = Vec::new();
    let mut step = subtree_size / 2;
    while step > 0 {
        if me + step < size {
            sends.push(peers.start_send((me + step + root) % size, bytes.clone()));
        }
        step /= 2;
    }
    for send in &sends {
        super::wait_for_bytes(send).await?;
    }
    super::require_len(bytes, len)
}

/// Binomial-tree reduction, which returns the result on the root. For a non-commutative operation,
/// the tree is rooted at rank 0 to keep the operands in rank order.
pub async fn reduce(
    peers: &CollectivePeers,
    root: u32,
    data: Bytes,
    combiner: &Combiner,
) -> Result<Option<Bytes>> {
    let size = peers.size();
    let tree_root = if combiner.commutes() { root } else { 0 };
    let me = (peers.me + size - tree_root) % size;
    let (len, mut sum, mut step) = (data.len() as u64, data, 1);
    while step < size {
        if me & step != 0 {
            peers.send_bytes((me - step + tree_root) % size, sum).await?;
            sum = Bytes::new();
            break;
        }
        if me + step < size {
            let received = peers.receive_exact((me + step + tree_root) % size, len).await?;
            sum = combiner.apply(&sum, received.into()).await?.into();
        }
        step *= 2;
    }
    if tree_root != root {
        if me == 0 {
            peers.send_bytes(root, sum).await?;
            return Ok(None);
        }
        if peers.me == root {
            return peers.receive_exact(tree_root, len).await.map(Some);
        }
    }
    Ok((peers.me == root).then_some(sum))
}

/// Recursive-doubling allreduce.
pub async fn allreduce(peers: &CollectivePeers, data: Bytes, combiner: &Combiner) -> Result<Bytes> {
    let (me, size, len) = (peers.me, peers.size(), data.len() as u64);
    let power = if size.is_power_of_two() { size } else { size.next_power_of_two() / 2 };
    let rest = size - power;
    let mut sum = data;
    // Fold the lowest ranks in pairs, so that a power of two remains.
    if me < 2 * rest && me % 2 == 0 {
        peers.send_bytes(me + 1, sum).await?;
        return peers.receive_exact(me + 1, len).await;
    }
    let folded_rank = if me < 2 * rest {
        let received = peers.receive_exact(me - 1, len).await?;
        sum = combiner.apply(&received, sum.into()).await?.into();
        me / 2
    } else {
        me - rest
    };
    let rank_of = |folded_rank: u32| {
        if folded_rank < rest { folded_rank * 2 + 1 } else { folded_rank + rest }
    };
    let mut step = 1;
    while step < power {
        let partner = rank_of(folded_rank ^ step);
        let received = peers.sendrecv(partner, sum.clone(), partner, len).await?;
        // Both partners reduce the same operands in the same order, so they get identical bits.
        let (low, high) = if folded_rank & step == 0 { (sum, received) } else { (received, sum) };
        sum = combiner.apply(&low, high.into()).await?.into();
        step *= 2;
    }
    if me < 2 * rest {
        peers.send_bytes(me - 1, sum.clone()).await?;
    }
    Ok(sum)
}

/// Recursive-doubling prefix reduction. An exclusive scan omits this rank's data, and returns
/// `None` on rank 0.
pub async fn scan(
    peers: &CollectivePeers,
    data: Bytes,
    combiner: &Combiner,
    exclusive: bool,
) -> Result<Option<Bytes>> {
    let (me, size, len) = (peers.me, peers.size(), data.len() as u64);
    let (mut sum, mut step) = (data, 1);
    while step < size {
        let send = (me + step < size).then(|| peers.start_send(me + step, sum.clone()));
        if me >= step {
            let received = peers.receive_exact(me - step, len).await?;
            sum = combiner.apply(&received, sum.into()).await?.into();
        }
        if let Some(send) = send {
            super::wait_for_bytes(&send).await?;
        }
        step *= 2;
    }
    if !exclusive {
        return Ok(Some(sum));
    }
    let send = (me + 1 < size).then(|| peers.start_send(me + 1, sum));
    let before = match me {
        0 => None,
        _ => Some(peers.receive_exact(me - 1, len).await?),
    };
    if let Some(send) = send {
        super::wait_for_bytes(&send).await?;
    }
    Ok(before)
}

/// Binomial-tree gather, which returns the blocks on the root in rank order. `lens` has the length
/// of every block.
pub async fn gather(
    peers: &CollectivePeers,
    root: u32,
    data: Bytes,
    lens: &[u64],
) -> Result<Option<Vec<Bytes>>> {
    let (size, lens) = (peers.size(), rotate_to_root(lens, root));
    let me = (peers.me + size - root) % size;
    let mut all = data.to_vec();
    let mut step = 1;
    while step < size {
        if me & step != 0 {
            peers.send_bytes((me - step + root) % size, all.into()).await?;
            return Ok(None);
        }
        if me + step < size {
            let expected = sum_lens(&lens, me + step, step);
            all.extend_from_slice(&peers.receive_exact((me + step + root) % size, expected).await?);
        }
        step *= 2;
    }
    let mut blocks = split_blocks(&all.into(), &lens);
    blocks.rotate_right(root as usize);
    Ok(Some(blocks))
}

/// Binomial-tree scatter, which returns this rank's block. Only the root passes `data`, in rank
/// order. `lens` has the length of every block.
pub async fn scatter(
    peers: &CollectivePeers,
    root: u32,
    data: Option<Vec<Bytes>>,
    lens: &[u64],
) -> Result<Bytes> {
    let (size, lens) = (peers.size(), rotate_to_root(lens, root));
    let me = (peers.me + size - root) % size;
    let subtree_size = if me == 0 { size.next_power_of_two() } else { me & me.wrapping_neg() };
    let all: Bytes = match data {
        Some(mut blocks) if me == 0 => {
            blocks.rotate_left(root as usize);
            blocks.concat().into()
        }
        _ => peers.receive_any((me - subtree_size + root) % size).await?,
    };
    // Split by the length that actually arrived, so that this rank's mismatch does not deprive the
    // ranks below it of their blocks.
    let (expected, received) = (sum_lens(&lens, me, subtree_size), all.len() as u64);
    let part = |from, count| scale(sum_lens(&lens, from, count), received, expected);
    let mut sends = Vec::new();
    let mut step = subtree_size / 2;
    while step > 0 {
        if me + step < size {
            let bytes = clamped_slice(&all, part(me, step), part(me + step, step));
            sends.push(peers.start_send((me + step + root) % size, bytes));
        }
        step /= 2;
    }
    for send in &sends {
        super::wait_for_bytes(send).await?;
    }
    super::require_len(clamped_slice(&all, 0, part(me, 1)), sum_lens(&lens, me, 1))
}

/// Returns `len * numerator / denominator`, or 0 if the denominator is 0.
fn scale(len: u64, numerator: u64, denominator: u64) -> u64 {
    let scaled = (u128::from(len) * u128::from(numerator)).checked_div(u128::from(denominator));
    u64::try_from(scaled.unwrap_or(0)).unwrap_or(u64::MAX)
}

/// Rotates the lengths so that the root's comes first.
fn rotate_to_root(lens: &[u64], root: u32) -> Vec<u64> {
    let (before, after) = lens.split_at(lens.len().min(root as usize));
    [after, before].concat()
}

/// Returns the sum of `count` lengths, starting at index `from`.
fn sum_lens(lens: &[u64], from: u32, count: u32) -> u64 {
    lens.iter().skip(from as usize).take(count as usize).sum()
}

/// Splits bytes into blocks of these lengths. Blocks past the end are truncated or empty.
pub fn split_blocks(bytes: &Bytes, lens: &[u64]) -> Vec<Bytes> {
    let mut at = 0;
    let block = |len: &u64| {
        let block = clamped_slice(bytes, at, *len);
        at += *len;
        block
    };
    lens.iter().map(block).collect()
}

/// Returns a range of bytes, clamped to their end.
pub fn clamped_slice(bytes: &Bytes, at: u64, len: u64) -> Bytes {
    let end = |at: u64| usize::try_from(at).unwrap_or(usize::MAX).min(bytes.len());
    bytes.slice(end(at)..end(at.saturating_add(len)))
}
