//! Flat collectives, in which all ranks exchange messages regardless of their nodes.

use super::buffers::{pack, unpack};
use super::{CollectivePeers, CollectivePlan, CollectiveRoot, CollectiveWork, choice, ring, tree};
use crate::mpi::engine::MemorySpan;
use crate::mpi::error::Result;

pub async fn run(plan: &CollectivePlan) -> Result<()> {
    let peers = CollectivePeers::inside(plan);
    let (me, size) = (peers.me, peers.size());
    match &plan.work {
        CollectiveWork::Barrier => tree::barrier(&peers).await,
        CollectiveWork::Bcast { root: CollectiveRoot::At(root), buffer } => {
            let mine = if me == *root { Some(pack(buffer)?) } else { None };
            let bytes = choice::bcast(&peers, *root, mine, buffer.bytes()).await?;
            if me == *root { Ok(()) } else { unpack(buffer, &bytes) }
        }
        CollectiveWork::Gather { root: CollectiveRoot::At(root), send, receive, equal } => {
            let mine = match send.as_ref().or_else(|| receive.get(me as usize)) {
                Some(mine) => pack(mine)?,
                None => bytes::Bytes::new(),
            };
            let lens = lens(receive, *equal, size);
            let blocks = choice::gather(&peers, *root, mine, &lens, equal.is_some()).await?;
            let in_place = send.is_none().then_some(*root);
            put(receive, &blocks.unwrap_or_default(), in_place)
        }
        CollectiveWork::Scatter { root: CollectiveRoot::At(root), send, receive, equal } => {
            let mine = match me == *root {
                true => Some(send.iter().map(pack).collect::<Result<Vec<_>>>()?),
                false => None,
            };
            let own = receive.as_ref().map_or(0, MemorySpan::bytes);
            let lens = vec![equal.unwrap_or(own); size as usize];
            let piece = choice::scatter(&peers, *root, mine, &lens, equal.is_some()).await?;
            receive.as_ref().map_or(Ok(()), |span| unpack(span, &piece))
        }
        CollectiveWork::Allgather { send, receive, equal } => {
            let mine = send.as_ref().or_else(|| receive.get(me as usize));
            let Some(mine) = mine else { return Ok(()) };
            let lens = lens(receive, *equal, size);
            let blocks = choice::allgather(&peers, pack(mine)?, &lens).await?;
            put(receive, &blocks, send.is_none().then_some(me))
        }
        CollectiveWork::Alltoall { send, receive, .. } => {
            let send = send.as_ref().unwrap_or(receive);
            let mine: Result<Vec<_>> = send.iter().map(pack).collect();
            let lens: Vec<_> = receive.iter().map(MemorySpan::bytes).collect();
            put(receive, &ring::alltoall(&peers, mine?, &lens).await?, None)
        }
        CollectiveWork::Neighbours { send, receive } => neighbours(&peers, send, receive).await,
        _ => combine(&peers, &plan.work).await,
    }
}

async fn combine(peers: &CollectivePeers, work: &CollectiveWork) -> Result<()> {
    match work {
        CollectiveWork::Reduce { root: CollectiveRoot::At(root), send, receive, combine } => {
            match (receive, choice::reduce(peers, *root, pack(send)?, combine).await?) {
                (Some(span), Some(sum)) => unpack(span, &sum),
                _ => Ok(()),
            }
        }
        CollectiveWork::Allreduce { send, receive, combine } => {
            unpack(receive, &choice::allreduce(peers, pack(send)?, combine).await?)
        }
        CollectiveWork::ReduceScatter { send, receive, counts, combine } => {
            let element = combine.element();
            // This fails first if the counts exceed any guest memory.
            let mine = pack(send)?;
            let lens: Vec<_> = counts.iter().map(|count| count.saturating_mul(element)).collect();
            unpack(receive, &ring::reduce_scatter(peers, &mine, &lens, combine).await?)
        }
        CollectiveWork::Scan { send, receive, combine, exclusive } => {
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
fn lens(receive: &[MemorySpan], equal: Option<u64>, size: u32) -> Vec<u64> {
    match equal {
        Some(len) => vec![len; size as usize],
        None => receive.iter().map(MemorySpan::bytes).collect(),
    }
}

/// Unpacks each block into its receive buffer, except the one that is in place.
pub fn put(receive: &[MemorySpan], blocks: &[bytes::Bytes], in_place: Option<u32>) -> Result<()> {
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
    let came = peers.exchange(send?, &from).await?;
    receive.iter().zip(came).try_for_each(|((_, span), bytes)| unpack(span, &bytes))
}
