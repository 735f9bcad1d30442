//! Data-movement collectives among the ranks of one node. Each rank publishes its send buffers, and
//! copies its own blocks directly from the others.
//!
//! Small blocks are published as copies, so that their sender can return at once. For large ones,
//! the sender waits until its readers have finished.

use std::collections::BTreeMap;

use super::CollectiveRoot::Rank;
use super::buffers::{copy, pack, unpack};
use super::{CollectiveOperation, MAX_SMALL_BYTES};
use crate::constants as c;
use crate::engine::MemorySpan;
use crate::engine::shared_memory::{
    CollectiveParticipant, ContributedBlock, Contribution, WaitCondition,
};
use crate::error::{MpiError, Result};

pub async fn run(
    participant: &CollectiveParticipant<'_>,
    me: u32,
    operation: &CollectiveOperation,
) -> Result<()> {
    match operation {
        CollectiveOperation::Barrier => {
            participant.contribute(Contribution::default());
            participant.wait_until(WaitCondition::AllArrived).await
        }
        CollectiveOperation::Bcast { root: Rank(root), buffer } if *root == me => {
            publish(participant, buffer)?;
            wait_for_readers(participant, [buffer]).await
        }
        CollectiveOperation::Bcast { root: Rank(root), buffer } => {
            participant.contribute(Contribution::default());
            read_from(participant, *root, me, buffer).await
        }
        CollectiveOperation::Gather { root: Rank(root), send, receive, .. } => {
            gather(participant, me, *root, send.as_ref(), receive).await
        }
        CollectiveOperation::Scatter { root: Rank(root), send, receive, .. } => {
            let blocks = if *root == me { blocks_of(send)? } else { Vec::new() };
            participant.contribute(Contribution::from_blocks(blocks));
            if let Some(receive) = receive {
                read_from(participant, *root, me, receive).await?;
            }
            if *root == me { wait_for_readers(participant, send).await } else { Ok(()) }
        }
        CollectiveOperation::Allgather { send, receive, .. } => {
            let own = send.as_ref().or_else(|| receive.get(me as usize));
            if let Some(own) = own {
                publish(participant, own)?;
            }
            read_from_all(participant, me, receive, send.is_none()).await?;
            wait_for_readers(participant, own).await
        }
        CollectiveOperation::Alltoall { send: Some(send), receive, .. } => {
            participant.contribute(Contribution::from_blocks(blocks_of(send)?));
            read_from_all(participant, me, receive, false).await?;
            wait_for_readers(participant, send).await
        }
        CollectiveOperation::Alltoall { send: None, receive, .. } => {
            // In place: the received blocks overwrite the sent ones, so publish copies.
            let copies: Result<Vec<_>> = receive.iter().map(pack).collect();
            participant.contribute(Contribution::from_bytes(copies?));
            read_from_all(participant, me, receive, false).await
        }
        CollectiveOperation::Neighbours { send, receive } => {
            neighbours(participant, me, send, receive).await
        }
        _ => Err(MpiError::unsupported("this collective among the ranks of one node")),
    }
}

async fn gather(
    participant: &CollectiveParticipant<'_>,
    me: u32,
    root: u32,
    send: Option<&MemorySpan>,
    receive: &[MemorySpan],
) -> Result<()> {
    if me != root {
        if let Some(send) = send {
            publish(participant, send)?;
            if send.bytes() > MAX_SMALL_BYTES {
                participant.wait_until(WaitCondition::Finished(root)).await?;
            }
        }
        return Ok(());
    }
    match send {
        Some(send) => publish(participant, send)?,
        None => drop(participant.contribute(Contribution::default())),
    }
    read_from_all(participant, me, receive, send.is_none()).await
}

/// Publishes one block for all ranks.
fn publish(participant: &CollectiveParticipant<'_>, span: &MemorySpan) -> Result<()> {
    participant.contribute(Contribution::from_blocks(vec![block_of(span)?]));
    Ok(())
}

/// Returns a copy of a small buffer, or a reference to a large one.
pub fn block_of(span: &MemorySpan) -> Result<ContributedBlock> {
    match span.bytes() <= MAX_SMALL_BYTES {
        true => pack(span).map(ContributedBlock::Bytes),
        false => Ok(ContributedBlock::Span(span.clone())),
    }
}

/// Returns copies of the buffers if they are small in total, or else references to all of them.
pub fn blocks_of<'s>(
    spans: impl IntoIterator<Item = &'s MemorySpan, IntoIter: Clone>,
) -> Result<Vec<ContributedBlock>> {
    // All or none are copies, so that the sender has only one condition to wait for.
    let spans = spans.into_iter();
    match spans.clone().map(MemorySpan::bytes).sum::<u64>() <= MAX_SMALL_BYTES {
        true => spans.map(|span| pack(span).map(ContributedBlock::Bytes)).collect(),
        false => Ok(spans.cloned().map(ContributedBlock::Span).collect()),
    }
}

/// Each rank reads the blocks that its neighbours address to it, in the order of their buffers.
async fn neighbours(
    participant: &CollectiveParticipant<'_>,
    me: u32,
    send: &[(u32, MemorySpan)],
    receive: &[(u32, MemorySpan)],
) -> Result<()> {
    let blocks = blocks_of(send.iter().map(|(_, span)| span))?;
    let destinations = send.iter().map(|(to, _)| *to).collect();
    participant.contribute(Contribution { blocks, destinations, receive_buffer: None });
    let mut blocks_read = BTreeMap::new();
    for (from, into) in receive {
        participant.wait_until(WaitCondition::Arrived(*from)).await?;
        let contribution = participant.contribution(*from)?;
        let nth: &mut usize = blocks_read.entry(from).or_default();
        let reason = "mismatched topologies: a neighbour sent no block to this rank";
        let missing = || MpiError::new(c::MPI_ERR_TOPOLOGY, reason);
        copy_block(contribution.blocks_addressed_to(me).nth(*nth).ok_or_else(missing)?, into)?;
        *nth += 1;
    }
    participant.finish();
    if send.iter().map(|(_, span)| span.bytes()).sum::<u64>() > MAX_SMALL_BYTES {
        for (to, _) in send {
            participant.wait_until(WaitCondition::Finished(*to)).await?;
        }
    }
    Ok(())
}

/// Marks this rank as finished. If it published references to `buffers`, waits until all ranks have
/// finished reading them.
pub async fn wait_for_readers(
    participant: &CollectiveParticipant<'_>,
    buffers: impl IntoIterator<Item = &MemorySpan>,
) -> Result<()> {
    participant.finish();
    match buffers.into_iter().map(MemorySpan::bytes).sum::<u64>() <= MAX_SMALL_BYTES {
        true => Ok(()),
        false => participant.wait_until(WaitCondition::AllFinished).await,
    }
}

async fn read_from(
    participant: &CollectiveParticipant<'_>,
    from: u32,
    me: u32,
    into: &MemorySpan,
) -> Result<()> {
    participant.wait_until(WaitCondition::Arrived(from)).await?;
    let contribution = participant.contribution(from)?;
    contribution.block_for(me).map_or(Ok(()), |block| copy_block(block, into))
}

/// Copies a published block into a receive buffer.
pub fn copy_block(block: &ContributedBlock, into: &MemorySpan) -> Result<()> {
    match block {
        ContributedBlock::Bytes(bytes) => unpack(into, bytes),
        ContributedBlock::Span(span) => copy(span, into),
    }
}

/// Reads one block from every rank, starting with this rank's own unless that is in place.
async fn read_from_all(
    participant: &CollectiveParticipant<'_>,
    me: u32,
    receive: &[MemorySpan],
    in_place: bool,
) -> Result<()> {
    participant.wait_until(WaitCondition::AllArrived).await?;
    let size = participant.size();
    for step in u32::from(in_place)..size {
        let from = (me + step) % size;
        if let Some(into) = receive.get(from as usize) {
            read_from(participant, from, me, into).await?;
        }
    }
    Ok(())
}
