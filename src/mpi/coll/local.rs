//! Data-movement collectives among the ranks of one node. Each rank publishes its send buffers, and
//! copies its own blocks directly from the others.
//!
//! Small blocks are published as copies, so that their sender can return at once. For large ones,
//! the sender waits until its readers have finished.

use std::collections::BTreeMap;

use super::buffers::{copy, pack, unpack};
use super::meeting::{Attendance, ContributedPiece, Contribution, MeetingNeed};
use super::{CollectiveRoot, CollectiveWork, SMALL};
use crate::mpi::constants as c;
use crate::mpi::engine::MemorySpan;
use crate::mpi::error::{MpiError, Result};

pub async fn run(room: &Attendance<'_>, me: u32, work: &CollectiveWork) -> Result<()> {
    match work {
        CollectiveWork::Barrier => {
            room.give(Contribution::default());
            room.until(MeetingNeed::AllArrived).await
        }
        CollectiveWork::Bcast { root: CollectiveRoot::At(root), buffer } if *root == me => {
            give(room, buffer).await.map(drop)?;
            readers(room, [buffer]).await
        }
        CollectiveWork::Bcast { root: CollectiveRoot::At(root), buffer } => {
            room.give(Contribution::default());
            take(room, *root, me, buffer).await
        }
        CollectiveWork::Gather { root: CollectiveRoot::At(root), send, receive, .. } => {
            gather(room, me, *root, send.as_ref(), receive).await
        }
        CollectiveWork::Scatter { root: CollectiveRoot::At(root), send, receive, .. } => {
            if *root == me {
                room.give(Contribution::of(pieces(send)?));
            } else {
                room.give(Contribution::default());
            }
            if let Some(receive) = receive {
                take(room, *root, me, receive).await?;
            }
            if *root == me { readers(room, send).await } else { Ok(()) }
        }
        CollectiveWork::Allgather { send, receive, .. } => {
            let mine = send.as_ref().or_else(|| receive.get(me as usize));
            if let Some(mine) = mine {
                give(room, mine).await?;
            }
            take_all(room, me, receive, send.is_none()).await?;
            readers(room, mine).await
        }
        CollectiveWork::Alltoall { send: Some(send), receive, .. } => {
            room.give(Contribution::of(pieces(send)?));
            take_all(room, me, receive, false).await?;
            readers(room, send).await
        }
        CollectiveWork::Alltoall { send: None, receive, .. } => {
            // In place: the received blocks overwrite the sent ones, so publish copies.
            let copies: Result<Vec<_>> =
                receive.iter().map(|span| pack(span).map(ContributedPiece::Bytes)).collect();
            room.give(Contribution::of(copies?));
            take_all(room, me, receive, false).await
        }
        CollectiveWork::Neighbours { send, receive } => neighbours(room, me, send, receive).await,
        _ => Err(MpiError::unsupported("this collective among the ranks of one node")),
    }
}

async fn gather(
    room: &Attendance<'_>,
    me: u32,
    root: u32,
    send: Option<&MemorySpan>,
    receive: &[MemorySpan],
) -> Result<()> {
    if me != root {
        if let Some(send) = send {
            give(room, send).await?;
            if send.bytes() > SMALL {
                room.until(MeetingNeed::Finished(root)).await?;
            }
        }
        return Ok(());
    }
    match send {
        Some(send) => drop(give(room, send).await?),
        None => drop(room.give(Contribution::default())),
    }
    take_all(room, me, receive, send.is_none()).await
}

/// Publishes one block for all ranks. Returns whether this rank is the last to arrive.
async fn give(room: &Attendance<'_>, span: &MemorySpan) -> Result<bool> {
    Ok(room.give(Contribution::of(vec![piece(span)?])))
}

/// Returns a copy of a small buffer, or a reference to a large one.
pub fn piece(span: &MemorySpan) -> Result<ContributedPiece> {
    match span.bytes() <= SMALL {
        true => pack(span).map(ContributedPiece::Bytes),
        false => Ok(ContributedPiece::Span(span.clone())),
    }
}

/// Returns copies of the buffers if they are small in total, or else references to all of them.
pub fn pieces<'s>(
    spans: impl IntoIterator<Item = &'s MemorySpan, IntoIter: Clone>,
) -> Result<Vec<ContributedPiece>> {
    // All or none are copies, so that the sender has only one condition to wait for.
    let spans = spans.into_iter();
    match spans.clone().map(MemorySpan::bytes).sum::<u64>() <= SMALL {
        true => spans.map(|span| pack(span).map(ContributedPiece::Bytes)).collect(),
        false => Ok(spans.cloned().map(ContributedPiece::Span).collect()),
    }
}

/// Each rank reads the blocks that its neighbours address to it, in the order of their buffers.
async fn neighbours(
    room: &Attendance<'_>,
    me: u32,
    send: &[(u32, MemorySpan)],
    receive: &[(u32, MemorySpan)],
) -> Result<()> {
    let pieces = pieces(send.iter().map(|(_, span)| span))?;
    room.give(Contribution {
        to: send.iter().map(|(to, _)| *to).collect(),
        ..Contribution::of(pieces)
    });
    let mut taken = BTreeMap::new();
    for (from, into) in receive {
        room.until(MeetingNeed::Arrived(*from)).await?;
        let gift = room.gift(*from)?;
        let nth: &mut usize = taken.entry(from).or_default();
        // The neighbour has no further block for this rank, so their topologies differ.
        let none = || {
            MpiError::new(
                c::MPI_ERR_TOPOLOGY,
                "mismatched topologies: a neighbour sent no block to this rank",
            )
        };
        take_piece(gift.pieces_to(me).nth(*nth).ok_or_else(none)?, into)?;
        *nth += 1;
    }
    room.finish();
    if send.iter().map(|(_, span)| span.bytes()).sum::<u64>() > SMALL {
        for (to, _) in send {
            room.until(MeetingNeed::Finished(*to)).await?;
        }
    }
    Ok(())
}

/// Marks this rank as finished. If it published references to `buffers`, waits until all ranks have
/// finished reading them.
pub async fn readers(
    room: &Attendance<'_>,
    of: impl IntoIterator<Item = &MemorySpan>,
) -> Result<()> {
    room.finish();
    match of.into_iter().map(MemorySpan::bytes).sum::<u64>() <= SMALL {
        true => Ok(()),
        false => room.until(MeetingNeed::AllFinished).await,
    }
}

async fn take(room: &Attendance<'_>, from: u32, me: u32, into: &MemorySpan) -> Result<()> {
    room.until(MeetingNeed::Arrived(from)).await?;
    let gift = room.gift(from)?;
    gift.piece(me).map_or(Ok(()), |piece| take_piece(piece, into))
}

/// Copies a published block into a receive buffer.
pub fn take_piece(piece: &ContributedPiece, into: &MemorySpan) -> Result<()> {
    match piece {
        ContributedPiece::Bytes(bytes) => unpack(into, bytes),
        ContributedPiece::Span(span) => copy(span, into),
    }
}

/// Reads one block from every rank, starting with this rank's own unless that is in place.
async fn take_all(
    room: &Attendance<'_>,
    me: u32,
    receive: &[MemorySpan],
    has_own: bool,
) -> Result<()> {
    room.until(MeetingNeed::AllArrived).await?;
    let size = room.size();
    for step in u32::from(has_own)..size {
        let from = (me + step) % size;
        if let Some(into) = receive.get(from as usize) {
            take(room, from, me, into).await?;
        }
    }
    Ok(())
}
