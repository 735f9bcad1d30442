//! Collectives on intercommunicators, which move data from one group to the other.
//!
//! Barriers, broadcasts and reductions run within each group and cross over through rank 0. The
//! other collectives send their blocks directly to the remote group.

use bytes::Bytes;

use super::buffers::{pack, unpack};
use super::tree::{cut, slice};
use super::{CollectivePeers, CollectivePlan, CollectiveRoot, CollectiveWork, tree};
use crate::mpi::constants as c;
use crate::mpi::engine::MemorySpan;
use crate::mpi::error::{Result, error};

pub async fn run(plan: &CollectivePlan) -> Result<()> {
    let (inside, others) = (CollectivePeers::inside(plan), CollectivePeers::named(plan));
    match &plan.work {
        CollectiveWork::Barrier => barrier(&inside, &others).await,
        CollectiveWork::Bcast { root, buffer } => bcast(&inside, &others, *root, buffer).await,
        CollectiveWork::Gather { root, send, receive, .. } => match (root, send) {
            (CollectiveRoot::At(root), Some(send)) => others.put(*root, pack(send)?).await,
            (CollectiveRoot::Me, _) => swap(&others, Vec::new(), receive).await,
            _ => Ok(()),
        },
        CollectiveWork::Scatter { root, send, receive, .. } => match (root, receive) {
            (CollectiveRoot::At(root), Some(span)) => {
                let came = others.exchange(Vec::new(), &[(*root, span.bytes())]).await?;
                unpack(span, &came.concat())
            }
            (CollectiveRoot::Me, _) => swap(&others, packed(send)?, &[]).await,
            _ => Ok(()),
        },
        CollectiveWork::Allgather { send: Some(send), receive, .. } => {
            let bytes = pack(send)?;
            swap(&others, vec![bytes; others.size() as usize], receive).await
        }
        CollectiveWork::Alltoall { send: Some(send), receive, .. } => {
            swap(&others, packed(send)?, receive).await
        }
        CollectiveWork::Reduce { root, send, receive, combine } => match (root, receive) {
            (CollectiveRoot::At(root), _) => {
                match tree::reduce(&inside, 0, pack(send)?, combine).await? {
                    Some(sum) => others.put(*root, sum).await,
                    None => Ok(()),
                }
            }
            (CollectiveRoot::Me, Some(span)) => unpack(span, &others.get(0, span.bytes()).await?),
            _ => Ok(()),
        },
        CollectiveWork::Allreduce { send, receive, combine } => {
            let len = send.bytes();
            let sum = tree::reduce(&inside, 0, pack(send)?, combine).await?;
            let theirs = leaders(&others, sum, len).await?;
            unpack(receive, &tree::bcast(&inside, 0, theirs, len).await?)
        }
        CollectiveWork::ReduceScatter { send, receive, counts, combine } => {
            let len = send.bytes();
            let sum = tree::reduce(&inside, 0, pack(send)?, combine).await?;
            let theirs = leaders(&others, sum, len).await?;
            let lens: Vec<_> = counts.iter().map(|count| count * combine.element()).collect();
            unpack(receive, &pieces(&inside, theirs, &lens).await?)
        }
        _ => error(c::MPI_ERR_COMM, "this collective is not supported on intercommunicators"),
    }
}

fn packed(spans: &[MemorySpan]) -> Result<Vec<Bytes>> {
    spans.iter().map(pack).collect()
}

async fn barrier(inside: &CollectivePeers, others: &CollectivePeers) -> Result<()> {
    tree::barrier(inside).await?;
    let first = leaders(others, (inside.me == 0).then(Bytes::new), 0).await?;
    tree::bcast(inside, 0, first, 0).await.map(drop)
}

async fn bcast(
    inside: &CollectivePeers,
    others: &CollectivePeers,
    root: CollectiveRoot,
    buffer: &MemorySpan,
) -> Result<()> {
    match root {
        CollectiveRoot::Aside => Ok(()),
        CollectiveRoot::Me => others.put(0, pack(buffer)?).await,
        CollectiveRoot::At(root) => {
            let len = buffer.bytes();
            let first = match inside.me {
                0 => Some(others.get(root, len).await?),
                _ => None,
            };
            unpack(buffer, &tree::bcast(inside, 0, first, len).await?)
        }
    }
}

/// Exchanges data between the leaders of the two groups. Other ranks pass `None`.
async fn leaders(others: &CollectivePeers, mine: Option<Bytes>, len: u64) -> Result<Option<Bytes>> {
    match mine {
        Some(mine) => others.swap(0, mine, 0, len).await.map(Some),
        None => Ok(None),
    }
}

/// Distributes blocks of these lengths from rank 0 of the local group, and returns this rank's.
async fn pieces(inside: &CollectivePeers, all: Option<Bytes>, lens: &[u64]) -> Result<Bytes> {
    let len = lens[inside.me as usize];
    let Some(all) = all else { return inside.get(0, len).await };
    let others = (0..).zip(cut(&all, lens)).skip(1).collect();
    inside.exchange(others, &[]).await?;
    Ok(slice(&all, 0, len))
}

/// Sends a block to each rank of the remote group, and receives one from each.
async fn swap(others: &CollectivePeers, send: Vec<Bytes>, receive: &[MemorySpan]) -> Result<()> {
    let from: Vec<_> = (0..).zip(receive).map(|(rank, span)| (rank, span.bytes())).collect();
    let came = others.exchange((0..).zip(send).collect(), &from).await?;
    receive.iter().zip(came).try_for_each(|(span, bytes)| unpack(span, &bytes))
}
