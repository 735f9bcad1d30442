//! Tests of the parts that need no ranks: the lock queue, regions and the validation of batches.

use bytes::Bytes;
use faasm_instance::memory::handle::MemoryHandle;
use faasm_wire::mpi::rma::LockKind::{Exclusive, Shared};
use faasm_wire::mpi::rma::{MAX_BATCH_BYTES, RmaAccess, RmaAction, RmaBatch, RmaReply, RmaSegment};

use super::error::ProtocolViolation::{self, BatchTooLarge, InconsistentBatch};
use super::locks::LockQueue;
use super::outgoing::{ChannelCommand, Completion, OutgoingQueue};
use super::received::ReceivedBatch;
use super::regions::ExposedRegions;
use crate::constants as c;
use crate::memory::RankMemory;

fn segment(address: u32, len: u32, stride: i32, count: u32) -> RmaSegment {
    RmaSegment { address, len, stride, count }
}

/// Rank 2 has overtaken the writer 1, and the reader 0 waits behind that writer.
fn stalled_lock() -> LockQueue {
    let mut lock = LockQueue::default();
    assert!(lock.acquire(0, Shared) && !lock.acquire(1, Exclusive) && lock.acquire(2, Shared));
    assert_eq!((lock.remove(0), lock.grant_next(), lock.stall()), (Some(Shared), None, None));
    assert!(!lock.acquire(0, Shared));
    lock
}

#[test]
fn readers_overtake_a_writer_only_while_it_waits_for_an_earlier_reader() {
    let mut lock = stalled_lock();
    assert_eq!((lock.remove(2), lock.grant_next()), (Some(Shared), Some(1)));
    assert_eq!((lock.grant_next(), lock.stall()), (None, None));
    assert!(!lock.acquire(3, Shared) && lock.remove(3).is_none());
    assert_eq!((lock.remove(1), lock.grant_next()), (Some(Exclusive), Some(0)));
    assert_eq!(lock.grant_next(), None);
}

#[test]
fn stalled_readers_are_admitted_after_a_timeout_that_doubles() {
    let mut lock = stalled_lock();
    let first = lock.stall().unwrap();
    lock.end_stall(first);
    assert_eq!((lock.grant_next(), lock.grant_next()), (Some(0), None));
    assert!(lock.remove(2).is_some() && !lock.acquire(2, Shared));
    assert_eq!(lock.stall().unwrap().timeout(), first.timeout() * 2);
    lock.end_stall(first);
    assert_eq!(lock.grant_next(), None, "an earlier timeout should have no effect");
}

#[test]
fn the_writer_follows_readers_that_have_met_after_a_stall() {
    let mut lock = stalled_lock();
    lock.end_stall(lock.stall().unwrap());
    assert_eq!((lock.grant_next(), lock.grant_next()), (Some(0), None));
    assert!(lock.remove(0).is_some() && !lock.acquire(0, Shared));
    assert_eq!((lock.remove(2), lock.grant_next()), (Some(Shared), Some(1)));
}

#[test]
fn readers_overtake_freely_beside_a_holder_that_has_outlasted_two_stalls() {
    let mut lock = stalled_lock();
    for is_free in [false, true] {
        lock.end_stall(lock.stall().unwrap());
        assert_eq!((lock.grant_next(), lock.remove(0)), (Some(0), Some(Shared)));
        assert_eq!(lock.acquire(0, Shared), is_free);
    }
}

#[test]
fn a_segment_is_covered_only_if_each_of_its_bytes_is_attached() {
    let mut regions = ExposedRegions::new(100..110);
    regions.attach(110..120).unwrap();
    regions.attach(200..210).unwrap();
    assert!(regions.attach(119..121).is_err() && regions.attach(0..300).is_err());
    assert!(regions.covers(segment(105, 15, 0, 1)), "adjacent regions should count as one");
    assert!(regions.covers(segment(200, 10, -100, 2)), "the gaps need not be attached");
    for outside in [
        segment(99, 2, 0, 1),
        segment(105, 16, 0, 1),
        segment(100, 1, 50, 3),
        segment(100, 1, i32::MIN, 2),
        segment(u32::MAX, u32::MAX, i32::MAX, u32::MAX),
    ] {
        assert!(!regions.covers(outside), "{outside:?}");
    }
    regions.detach(110).unwrap();
    assert!(!regions.covers(segment(105, 15, 0, 1)) && regions.detach(110).is_err());
}

#[test]
fn a_batch_with_inconsistent_or_excessive_sizes_is_rejected() {
    let violation = |action, segment, operand_len: u32| {
        let accesses = vec![RmaAccess { operation: 1, action, segments: 1, operand_len }];
        let batch = RmaBatch { accesses, segments: vec![segment], ..RmaBatch::default() };
        ReceivedBatch::parse(batch, vec![0; operand_len as usize].into()).err()
    };
    let sum = |datatype| RmaAction::Accumulate { op: c::MPI_SUM, datatype, fetches: true };
    let eight = segment(0, 4, 16, 2);
    for (action, segment, operand_len, expected) in [
        (RmaAction::Put, eight, 8, None),
        (sum(c::MPI_INT), eight, 4, None),
        (RmaAction::Put, eight, 7, Some(InconsistentBatch)),
        (RmaAction::Put, segment(0, 0, 0, 1), 0, Some(InconsistentBatch)),
        (RmaAction::CompareAndSwap, eight, 8, Some(InconsistentBatch)),
        (RmaAction::Counter { replaces: false }, eight, 4, Some(InconsistentBatch)),
        (sum(c::MPI_INT), eight, 12, Some(InconsistentBatch)),
        (sum(c::MPI_INT), eight, 6, Some(InconsistentBatch)),
        (sum(c::MPI_BYTE), eight, 8, Some(InconsistentBatch)),
        (sum(0), eight, 8, Some(InconsistentBatch)),
        (RmaAction::Get, segment(0, u32::MAX, 0, u32::MAX), 0, Some(BatchTooLarge)),
        (RmaAction::Verify, segment(0, 1, 2, u32::MAX), 0, Some(BatchTooLarge)),
    ] {
        assert_eq!(violation(action, segment, operand_len), expected, "{action:?} {segment:?}");
    }
    let unclaimed = RmaBatch { segments: vec![eight], ..RmaBatch::default() };
    assert_eq!(ReceivedBatch::parse(unclaimed, Bytes::new()).err(), Some(InconsistentBatch));
}

#[test]
fn a_flush_waits_for_a_reply_that_matches_its_batch() {
    let memory = RankMemory::new(MemoryHandle::empty().into());
    let (mut queue, reply) = (OutgoingQueue::default(), RmaReply::default());
    let unexpected = Err(ProtocolViolation::UnexpectedReply);
    assert_eq!(queue.on_reply(&memory, &reply, Bytes::new()), unexpected);
    queue.push(ChannelCommand::Lock(Shared)).unwrap();
    queue.push(ChannelCommand::Unlock).unwrap();
    let goal = queue.goal(Completion::Remote);
    let flush = queue.wait(goal);
    let (batch, _) = queue.next_batch(&memory, MAX_BATCH_BYTES, None);
    assert_eq!(batch, RmaBatch { lock: Some(Shared), unlock: true, ..RmaBatch::default() });
    assert_eq!(queue.on_reply(&memory, &reply, Bytes::from_static(b"data")), unexpected);
    queue.wake_waiters();
    assert!(!flush.is_done());
    assert_eq!(queue.on_reply(&memory, &reply, Bytes::new()), Ok(()));
    queue.wake_waiters();
    assert!(flush.is_done() && queue.is_idle());
}
