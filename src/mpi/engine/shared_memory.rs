//! The shared state through which the ranks of one node run a collective.
//!
//! Each rank joins, publishes a [`Contribution`] that describes its buffers, and waits for the
//! [`WaitCondition`] that it needs. The ranks then copy or reduce directly between their memories.
//! If the collective fails, every wait whose condition is not met returns the error.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;
use rangemap::RangeMap;

use super::MemorySpan;
use super::cells::CellRegistry;
use crate::constants as c;
use crate::error::{MpiError, Result};
use crate::group::ProcessGroup;
use crate::handoff;

/// Identifies a collective by its context, its tag, the start count of a persistent collective, and
/// the first world rank of the group on this node.
pub type CollectiveKey = (u64, i32, u32, u32);

/// Data that one rank makes available to others.
#[derive(Debug, Clone)]
pub enum ContributedBlock {
    /// A copy, so that the rank need not wait for its readers.
    Bytes(Bytes),
    /// A reference to the rank's memory, which must not change until its readers have finished.
    Span(MemorySpan),
}

/// What a rank publishes for the others.
#[derive(Debug, Default)]
pub struct Contribution {
    /// One block for all ranks, or one block for each.
    pub blocks: Vec<ContributedBlock>,
    /// The destination of each block, in a neighbourhood collective.
    pub destinations: Vec<u32>,
    /// The rank's receive buffer, if another rank needs to fill or measure it.
    pub receive_buffer: Option<MemorySpan>,
}

impl Contribution {
    /// Returns the block for a rank.
    pub fn block_for(&self, rank: u32) -> Option<&ContributedBlock> {
        match &self.blocks[..] {
            [one] => Some(one),
            all => all.get(rank as usize),
        }
    }

    /// Returns the blocks that are addressed to a rank.
    pub fn blocks_addressed_to(&self, rank: u32) -> impl Iterator<Item = &ContributedBlock> {
        let addressed = self.destinations.iter().zip(&self.blocks);
        addressed.filter(move |(to, _)| **to == rank).map(|(_, block)| block)
    }

    /// Creates a contribution of one block for all ranks, or one block for each.
    pub fn from_blocks(blocks: Vec<ContributedBlock>) -> Self {
        Self { blocks, ..Self::default() }
    }

    /// Like [`Self::from_blocks`], for blocks that are all copies.
    pub fn from_bytes(blocks: impl IntoIterator<Item = Bytes>) -> Self {
        Self::from_blocks(blocks.into_iter().map(ContributedBlock::Bytes).collect())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitCondition {
    /// This rank has published its contribution.
    Arrived(u32),
    /// All ranks have published their contributions.
    AllArrived,
    /// This rank has finished reading.
    Finished(u32),
    /// All ranks have finished reading.
    AllFinished,
    /// The reduction is complete.
    Reduced,
    /// The leader has published the result.
    ResultPublished,
}

/// The collectives in progress among a world's ranks on this node.
#[derive(Debug, Default)]
pub struct SharedCollectives {
    active: Mutex<HashMap<CollectiveKey, Arc<SharedCollective>>>,
    pub cells: CellRegistry,
    any_exited: AtomicBool,
    /// The error class for each world rank that has exited.
    exited: Mutex<RangeMap<u32, i32>>,
    disabled: AtomicBool,
}

#[derive(Debug)]
pub struct SharedCollective {
    group: ProcessGroup,
    state: Mutex<SharedCollectiveState>,
    /// Counts changes to `state`, so that a rank can busy-poll without locking it.
    changes: AtomicU64,
    /// The next unclaimed segment of a large reduction.
    pub next_segment: AtomicU64,
    /// The number of segments that have been reduced.
    pub reduced_segments: AtomicU64,
    /// The node's partial result, for its leader.
    pub partial_result: Mutex<Vec<u8>>,
}

#[derive(Debug, Default)]
struct SharedCollectiveState {
    contributions: Vec<Option<Arc<Contribution>>>,
    arrived: usize,
    finished: Vec<bool>,
    finished_count: usize,
    left_count: usize,
    is_reduced: bool,
    result: Option<Arc<Contribution>>,
    /// The error class, once the collective has failed.
    error: Option<i32>,
    waiting: Vec<(u32, WaitCondition, Waker)>,
}

impl SharedCollectives {
    /// Joins a collective as rank `me` of `group`, and creates it if this is the first rank.
    pub fn join<'m>(
        &'m self,
        key: CollectiveKey,
        group: &ProcessGroup,
        me: u32,
    ) -> CollectiveParticipant<'m> {
        let size = group.size() as usize;
        let mut active = self.active.lock();
        let shared = active.entry(key).or_insert_with(|| {
            let state = SharedCollectiveState {
                contributions: vec![None; size],
                finished: vec![false; size],
                ..SharedCollectiveState::default()
            };
            Arc::new(SharedCollective {
                group: group.clone(),
                state: Mutex::new(state),
                changes: AtomicU64::new(0),
                next_segment: AtomicU64::new(0),
                reduced_segments: AtomicU64::new(0),
                partial_result: Mutex::default(),
            })
        });
        let shared = shared.clone();
        drop(active);
        if self.any_exited.load(Ordering::Acquire) {
            let exited = self.exited.lock();
            let class_of = |rank: &u32| Some((*rank, *exited.get(rank)?));
            let failed: Vec<_> = group.members().iter().filter_map(class_of).collect();
            drop(exited);
            failed.iter().for_each(|(rank, class)| shared.on_rank_exit(*rank, *class));
        }
        let seen_changes = AtomicU64::new(u64::MAX);
        CollectiveParticipant { collectives: self, shared, key, me, seen_changes, has_left: false }
    }

    /// Records that a world rank has exited. Current and future collectives that need it fail with
    /// this error class.
    pub fn on_rank_exit(&self, world_rank: u32, class: i32) {
        let mut exited = self.exited.lock();
        if !exited.contains_key(&world_rank) {
            exited.insert(world_rank..world_rank + 1, class);
        }
        drop(exited);
        self.any_exited.store(true, Ordering::Release);
        let active: Vec<_> = self.active.lock().values().cloned().collect();
        active.iter().for_each(|collective| collective.on_rank_exit(world_rank, class));
        self.cells.interrupt(|_, group| group.rank_of(world_rank).is_some());
    }

    /// Returns the error class of the first member of a group that has exited and satisfies
    /// `predicate`, which gets its rank in the group.
    pub fn find_exit(&self, group: &ProcessGroup, predicate: impl Fn(u32) -> bool) -> Option<i32> {
        let exited = self.any_exited.load(Ordering::Acquire).then(|| self.exited.lock())?;
        let mut members = (0..).zip(group.members());
        members.find_map(|(rank, member)| exited.get(member).copied().filter(|_| predicate(rank)))
    }

    /// Fails the collectives in progress in a context with this error class.
    pub fn fail_context(&self, context: u64, class: i32) {
        let active = self.active.lock();
        let affected = active.iter().filter(|(key, _)| key.0 == context);
        let affected: Vec<_> = affected.map(|(_, collective)| collective.clone()).collect();
        drop(active);
        affected.iter().for_each(|collective| collective.fail(class));
        self.cells.interrupt(|other, _| other == context);
    }

    /// Returns a world rank that has not completed a collective that another one has started.
    pub fn find_lagging_rank(&self) -> Option<u32> {
        let Some(open) = self.active.lock().values().next().cloned() else {
            return self.cells.find_lagging_rank();
        };
        let rank = open.state.lock().contributions.iter().position(Option::is_none);
        Some(open.group.members()[rank.unwrap_or(0)])
    }

    /// Makes all collectives use messages instead of shared memory.
    pub fn disable(&self) {
        self.disabled.store(true, Ordering::Release);
    }

    pub fn is_disabled(&self) -> bool {
        self.disabled.load(Ordering::Relaxed)
    }
}

impl SharedCollective {
    /// Fails the collective and wakes all waiting ranks. The first error class wins.
    pub fn fail(&self, class: i32) {
        let mut state = self.state.lock();
        state.error.get_or_insert(class);
        self.notify_changed(&mut state);
    }

    /// Fails the collective if the rank that has exited is a participant and had not finished.
    fn on_rank_exit(&self, world_rank: u32, class: i32) {
        let Some(rank) = self.group.rank_of(world_rank) else { return };
        if !self.state.lock().is_met(WaitCondition::Finished(rank)) {
            self.fail(class);
        }
    }

    fn notify_changed(&self, state: &mut SharedCollectiveState) {
        self.changes.fetch_add(1, Ordering::Release);
        state.wake();
    }

    fn check(&self) -> Result<()> {
        self.state.lock().error.map_or(Ok(()), |class| Err(failed(class)))
    }
}

impl SharedCollectiveState {
    fn is_met(&self, condition: WaitCondition) -> bool {
        let at = |rank: u32| rank as usize;
        match condition {
            WaitCondition::Arrived(rank) => {
                self.contributions.get(at(rank)).is_none_or(Option::is_some)
            }
            WaitCondition::AllArrived => self.arrived == self.contributions.len(),
            WaitCondition::Finished(rank) => {
                self.finished.get(at(rank)).is_none_or(|finished| *finished)
            }
            WaitCondition::AllFinished => self.finished_count == self.finished.len(),
            WaitCondition::Reduced => self.is_reduced,
            WaitCondition::ResultPublished => self.result.is_some(),
        }
    }

    /// Wakes the ranks whose condition is met, or all of them after a failure.
    fn wake(&mut self) {
        if self.waiting.is_empty() {
            return;
        }
        let all = std::mem::take(&mut self.waiting);
        for (rank, condition, waker) in all {
            match self.error.is_some() || self.is_met(condition) {
                true => handoff::wake(waker),
                false => self.waiting.push((rank, condition, waker)),
            }
        }
    }
}

/// One rank's handle to a collective. Dropping it without [`Self::leave`] fails the collective.
#[derive(Debug)]
pub struct CollectiveParticipant<'m> {
    collectives: &'m SharedCollectives,
    shared: Arc<SharedCollective>,
    key: CollectiveKey,
    me: u32,
    /// The value of `changes` at the latest poll.
    seen_changes: AtomicU64,
    has_left: bool,
}

impl CollectiveParticipant<'_> {
    pub fn shared(&self) -> &SharedCollective {
        &self.shared
    }

    pub fn size(&self) -> u32 {
        self.shared.group.size()
    }

    /// Publishes this rank's contribution. Returns whether this rank is the last to arrive.
    pub fn contribute(&self, contribution: Contribution) -> bool {
        let mut state = self.shared.state.lock();
        let Some(entry) = state.contributions.get_mut(self.me as usize) else { return false };
        if entry.replace(Arc::new(contribution)).is_none() {
            state.arrived += 1;
        }
        self.shared.notify_changed(&mut state);
        state.is_met(WaitCondition::AllArrived)
    }

    /// Waits until a condition is met or the collective fails.
    pub async fn wait_until(&self, condition: WaitCondition) -> Result<()> {
        self.seen_changes.store(u64::MAX, Ordering::Relaxed);
        std::future::poll_fn(|context| self.poll(condition, context)).await
    }

    fn poll(&self, condition: WaitCondition, context: &Context<'_>) -> Poll<Result<()>> {
        let is_busy_polling = context.waker().will_wake(Waker::noop());
        let changes = self.shared.changes.load(Ordering::Acquire);
        if self.seen_changes.swap(changes, Ordering::Relaxed) == changes && is_busy_polling {
            return Poll::Pending;
        }
        let mut state = self.shared.state.lock();
        if state.is_met(condition) {
            return Poll::Ready(Ok(()));
        }
        if let Some(class) = state.error {
            return Poll::Ready(Err(failed(class)));
        }
        if is_busy_polling {
            return Poll::Pending;
        }
        let waker = context.waker();
        match state.waiting.iter_mut().find(|waiting| waiting.0 == self.me) {
            Some(waiting) => {
                waiting.1 = condition;
                waiting.2.clone_from(waker);
            }
            None => state.waiting.push((self.me, condition, waker.clone())),
        }
        Poll::Pending
    }

    /// Returns the contribution of a rank that has arrived.
    pub fn contribution(&self, rank: u32) -> Result<Arc<Contribution>> {
        self.shared.check()?;
        let contribution =
            self.shared.state.lock().contributions.get(rank as usize).cloned().flatten();
        contribution.ok_or_else(|| failed(c::MPI_ERR_INTERN))
    }

    /// Returns the contributions that have been published, in rank order.
    pub fn contributions(&self) -> Vec<Arc<Contribution>> {
        self.shared.state.lock().contributions.iter().flatten().cloned().collect()
    }

    /// Reports that this rank has finished reading from the others.
    pub fn finish(&self) {
        let mut state = self.shared.state.lock();
        if let Some(finished) = state.finished.get_mut(self.me as usize)
            && !std::mem::replace(finished, true)
        {
            state.finished_count += 1;
            self.shared.notify_changed(&mut state);
        }
    }

    /// Reports that the reduction is complete.
    pub fn mark_reduced(&self) {
        let mut state = self.shared.state.lock();
        state.is_reduced = true;
        self.shared.notify_changed(&mut state);
    }

    /// Publishes the result to the other ranks. Called by the leader.
    pub fn publish_result(&self, contribution: Contribution) {
        let mut state = self.shared.state.lock();
        state.result.get_or_insert_with(|| Arc::new(contribution));
        self.shared.notify_changed(&mut state);
    }

    /// Waits for the leader's result.
    pub async fn wait_for_result(&self) -> Result<Arc<Contribution>> {
        self.wait_until(WaitCondition::ResultPublished).await?;
        let result = self.shared.state.lock().result.clone();
        result.ok_or_else(|| failed(c::MPI_ERR_INTERN))
    }

    /// Reports an error on this rank. The collective fails unless the rank has already published
    /// its contribution.
    pub fn report_error(&self, class: i32) {
        let me = self.me as usize;
        let has_contributed =
            self.shared.state.lock().contributions.get(me).is_some_and(Option::is_some);
        if !has_contributed {
            self.shared.fail(class);
        }
    }

    /// Leaves the collective. Copies that this rank published remain available to the others.
    pub fn leave(mut self) {
        self.has_left = true;
    }
}

impl Drop for CollectiveParticipant<'_> {
    fn drop(&mut self) {
        if self.has_left {
            self.finish();
        } else {
            self.shared.fail(c::MPIX_ERR_PROC_FAILED);
        }
        let mut state = self.shared.state.lock();
        state.waiting.retain(|waiting| waiting.0 != self.me);
        state.left_count += 1;
        let last = state.left_count == state.contributions.len();
        drop(state);
        if last {
            self.collectives.active.lock().remove(&self.key);
        }
    }
}

pub fn failed(class: i32) -> MpiError {
    MpiError::new(class, "a rank on this node exited or failed during the collective")
}
