//! Collectives on intercommunicators, which move data from one group to the other.
//!
//! Barriers, broadcasts and reductions run within each group and cross over through rank 0. The
//! other collectives send their blocks directly to the remote group.

use bytes::Bytes;

use super::buffers::{pack, unpack};
use super::tree::{clamped_slice, split_blocks};
use super::{CollectiveOperation, CollectivePeers, CollectivePlan, CollectiveRoot, tree};
use crate::constants as c;
use crate::engine::MemorySpan;
use crate::error::{Result, error};

pub async fn run(plan: &CollectivePlan) -> Result<()> {
    let (local, remote) = (CollectivePeers::local_group(plan), CollectivePeers::peer_group(plan));
    match &plan.operation {
        CollectiveOperation::Barrier => barrier(&local, &remote).await,
        CollectiveOperation::Bcast { root, buffer } => bcast(&local, &remote, *root, buffer).await,
        CollectiveOperation::Gather { root, send, receive, .. } => match (root, send) {
            (CollectiveRoot::Rank(root), Some(send)) => remote.send_bytes(*root, pack(send)?).await,
            (CollectiveRoot::ThisRank, _) => exchange_blocks(&remote, Vec::new(), receive).await,
            _ => Ok(()),
        },
        CollectiveOperation::Scatter { root, send, receive, .. } => match (root, receive) {
            (CollectiveRoot::Rank(root), Some(span)) => {
                let received = remote.exchange(Vec::new(), &[(*root, span.bytes())]).await?;
                unpack(span, &received.concat())
            }
            (CollectiveRoot::ThisRank, _) => exchange_blocks(&remote, pack_all(send)?, &[]).await,
            _ => Ok(()),
        },
        CollectiveOperation::Allgather { send: Some(send), receive, .. } => {
            let bytes = pack(send)?;
            exchange_blocks(&remote, vec![bytes; remote.size() as usize], receive).await
        }
        CollectiveOperation::Alltoall { send: Some(send), receive, .. } => {
            exchange_blocks(&remote, pack_all(send)?, receive).await
        }
        CollectiveOperation::Reduce { root, send, receive, combine } => match (root, receive) {
            (CollectiveRoot::Rank(root), _) => {
                match tree::reduce(&local, 0, pack(send)?, combine).await? {
                    Some(sum) => remote.send_bytes(*root, sum).await,
                    None => Ok(()),
                }
            }
            (CollectiveRoot::ThisRank, Some(span)) => {
                unpack(span, &remote.receive_exact(0, span.bytes()).await?)
            }
            _ => Ok(()),
        },
        CollectiveOperation::Allreduce { send, receive, combine } => {
            let len = send.bytes();
            let sum = tree::reduce(&local, 0, pack(send)?, combine).await?;
            let remote_sum = exchange_between_leaders(&remote, sum, len).await?;
            unpack(receive, &tree::bcast(&local, 0, remote_sum, len).await?)
        }
        CollectiveOperation::ReduceScatter { send, receive, counts, combine } => {
            let len = send.bytes();
            let sum = tree::reduce(&local, 0, pack(send)?, combine).await?;
            let remote_sum = exchange_between_leaders(&remote, sum, len).await?;
            let lens: Vec<_> = counts.iter().map(|count| count * combine.element_size()).collect();
            unpack(receive, &scatter_from_leader(&local, remote_sum, &lens).await?)
        }
        _ => error(c::MPI_ERR_COMM, "this collective is not supported on intercommunicators"),
    }
}

fn pack_all(spans: &[MemorySpan]) -> Result<Vec<Bytes>> {
    spans.iter().map(pack).collect()
}

async fn barrier(local: &CollectivePeers, remote: &CollectivePeers) -> Result<()> {
    tree::barrier(local).await?;
    let first = exchange_between_leaders(remote, (local.me == 0).then(Bytes::new), 0).await?;
    tree::bcast(local, 0, first, 0).await.map(drop)
}

async fn bcast(
    local: &CollectivePeers,
    remote: &CollectivePeers,
    root: CollectiveRoot,
    buffer: &MemorySpan,
) -> Result<()> {
    match root {
        CollectiveRoot::NonParticipant => Ok(()),
        CollectiveRoot::ThisRank => remote.send_bytes(0, pack(buffer)?).await,
        CollectiveRoot::Rank(root) => {
            let len = buffer.bytes();
            let first = match local.me {
                0 => Some(remote.receive_exact(root, len).await?),
                _ => None,
            };
            unpack(buffer, &tree::bcast(local, 0, first, len).await?)
        }
    }
}

/// Exchanges data between the leaders of the two groups. Other ranks pass `None`.
async fn exchange_between_leaders(
    remote: &CollectivePeers,
    data: Option<Bytes>,
    len: u64,
) -> Result<Option<Bytes>> {
    match data {
        Some(data) => remote.sendrecv(0, data, 0, len).await.map(Some),
        None => Ok(None),
    }
}

/// Distributes blocks of these lengths from rank 0 of the local group, and returns this rank's.
async fn scatter_from_leader(
    local: &CollectivePeers,
    all: Option<Bytes>,
    lens: &[u64],
) -> Result<Bytes> {
    let len = lens[local.me as usize];
    let Some(all) = all else { return local.receive_exact(0, len).await };
    let others = (0..).zip(split_blocks(&all, lens)).skip(1).collect();
    local.exchange(others, &[]).await?;
    Ok(clamped_slice(&all, 0, len))
}

/// Sends a block to each rank of the remote group, and receives one from each.
async fn exchange_blocks(
    remote: &CollectivePeers,
    send: Vec<Bytes>,
    receive: &[MemorySpan],
) -> Result<()> {
    let from: Vec<_> = (0..).zip(receive).map(|(rank, span)| (rank, span.bytes())).collect();
    let received = remote.exchange((0..).zip(send).collect(), &from).await?;
    receive.iter().zip(received).try_for_each(|(span, bytes)| unpack(span, &bytes))
}
