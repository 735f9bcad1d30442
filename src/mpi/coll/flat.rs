//! Flat collectives, in which all ranks exchange messages regardless of their nodes.

use bytes::Bytes;

use super::CollectiveRoot::Rank;
use super::buffers::{pack, unpack};
use super::{CollectiveOperation, CollectivePeers, CollectivePlan, ring, selection, tree};
use crate::engine::MemorySpan;
use crate::error::Result;

pub async fn run(plan: &CollectivePlan) -> Result<()> {
    let peers = CollectivePeers::local_group(plan);
    let (me, size) = (peers.me, peers.size());
    match &plan.operation {
        CollectiveOperation::Barrier => tree::barrier(&peers).await,
        CollectiveOperation::Bcast { root: Rank(root), buffer } => {
            let data = if me == *root { Some(pack(buffer)?) } else { None };
            let bytes = selection::bcast(&peers, *root, data, buffer.bytes()).await?;
            if me == *root { Ok(()) } else { unpack(buffer, &bytes) }
        }
        CollectiveOperation::Gather { root: Rank(root), send, receive, uniform_len } => {
            let data = match send.as_ref().or_else(|| receive.get(me as usize)) {
                Some(data) => pack(data)?,
                None => Bytes::new(),
            };
            let lens = block_lens(receive, *uniform_len, size);
            let blocks =
                selection::gather(&peers, *root, data, &lens, uniform_len.is_some()).await?;
            let in_place = send.is_none().then_some(*root);
            unpack_blocks(receive, &blocks.unwrap_or_default(), in_place)
        }
        CollectiveOperation::Scatter { root: Rank(root), send, receive, uniform_len } => {
            let data = match me == *root {
                true => Some(send.iter().map(pack).collect::<Result<Vec<_>>>()?),
                false => None,
            };
            let own = receive.as_ref().map_or(0, MemorySpan::bytes);
            let lens = vec![uniform_len.unwrap_or(own); size as usize];
            let block =
                selection::scatter(&peers, *root, data, &lens, uniform_len.is_some()).await?;
            receive.as_ref().map_or(Ok(()), |span| unpack(span, &block))
        }
        CollectiveOperation::Allgather { send, receive, uniform_len } => {
            let data = send.as_ref().or_else(|| receive.get(me as usize));
            let Some(data) = data else { return Ok(()) };
            let lens = block_lens(receive, *uniform_len, size);
            let blocks = selection::allgather(&peers, pack(data)?, &lens).await?;
            unpack_blocks(receive, &blocks, send.is_none().then_some(me))
        }
        CollectiveOperation::Alltoall { send, receive, .. } => {
            let send = send.as_ref().unwrap_or(receive);
            let data: Result<Vec<_>> = send.iter().map(pack).collect();
            let lens: Vec<_> = receive.iter().map(MemorySpan::bytes).collect();
            unpack_blocks(receive, &ring::alltoall(&peers, data?, &lens).await?, None)
        }
        CollectiveOperation::Neighbours { send, receive } => {
            neighbours(&peers, send, receive).await
        }
        _ => run_reduction(&peers, &plan.operation).await,
    }
}

async fn run_reduction(peers: &CollectivePeers, operation: &CollectiveOperation) -> Result<()> {
    match operation {
        CollectiveOperation::Reduce { root: Rank(root), send, receive, combine } => {
            match (receive, selection::reduce(peers, *root, pack(send)?, combine).await?) {
                (Some(span), Some(sum)) => unpack(span, &sum),
                _ => Ok(()),
            }
        }
        CollectiveOperation::Allreduce { send, receive, combine } => {
            unpack(receive, &selection::allreduce(peers, pack(send)?, combine).await?)
        }
        CollectiveOperation::ReduceScatter { send, receive, counts, combine } => {
            let element = combine.element_size();
            // This fails first if the counts exceed any guest memory.
            let data = pack(send)?;
            let lens: Vec<_> = counts.iter().map(|count| count.saturating_mul(element)).collect();
            unpack(receive, &ring::reduce_scatter(peers, &data, &lens, combine).await?)
        }
        CollectiveOperation::Scan { send, receive, combine, exclusive } => {
            match tree::scan(peers, pack(send)?, combine, *exclusive).await? {
                Some(sum) => unpack(receive, &sum),
                None => Ok(()),
            }
        }
        // Other kinds of root occur only on intercommunicators.
        _ => Ok(()),
    }
}

/// Returns the length of each rank's block.
fn block_lens(receive: &[MemorySpan], uniform_len: Option<u64>, size: u32) -> Vec<u64> {
    match uniform_len {
        Some(len) => vec![len; size as usize],
        None => receive.iter().map(MemorySpan::bytes).collect(),
    }
}

/// Unpacks each block into its receive buffer, except the one that is in place.
pub fn unpack_blocks(
    receive: &[MemorySpan],
    blocks: &[Bytes],
    in_place: Option<u32>,
) -> Result<()> {
    for (rank, (span, bytes)) in (0..).zip(receive.iter().zip(blocks)) {
        if Some(rank) != in_place {
            unpack(span, bytes)?;
        }
    }
    Ok(())
}

async fn neighbours(
    peers: &CollectivePeers,
    send: &[(u32, MemorySpan)],
    receive: &[(u32, MemorySpan)],
) -> Result<()> {
    let send: Result<Vec<_>> = send.iter().map(|(to, span)| Ok((*to, pack(span)?))).collect();
    let from: Vec<_> = receive.iter().map(|(from, span)| (*from, span.bytes())).collect();
    let received = peers.exchange(send?, &from).await?;
    receive.iter().zip(received).try_for_each(|((_, span), bytes)| unpack(span, &bytes))
}
