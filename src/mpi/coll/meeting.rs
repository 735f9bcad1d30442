//! The shared state through which the ranks of one node run a collective.
//!
//! Each rank joins, publishes a [`Contribution`] that describes its buffers, and waits for the
//! [`WaitCondition`] that it needs. The ranks then copy or reduce directly between their memories.
//! If the collective fails, every wait whose condition is not met returns the error.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::mpi::constants as c;
use crate::mpi::engine::MemorySpan;
use crate::mpi::error::{MpiError, Result};
use crate::mpi::group::ProcessGroup;
use crate::mpi::turns;

/// Identifies a collective by its context, its tag, the start count of a persistent collective, and
/// the first world rank of the group on this node.
pub type MeetingKey = (u64, i32, u32, u32);

/// Data that one rank makes available to others.
#[derive(Debug, Clone)]
pub enum ContributedPiece {
    /// @42xc
    Bytes(Bytes),
    /// A reference to the rank's memory, which must not change until its readers have finished.
    Span(MemorySpan),
}

/// What a rank publishes for the others.
#[derive(Debug, Default)]
pub struct Contribution {
    /// One block for all ranks, or one block for each.
    pub pieces: Vec<ContributedPiece>,
    /// The destination of each block, in a neighbourhood collective.
    pub to: Vec<u32>,
    /// The rank's receive buffer, if another rank needs to fill or measure it.
    pub into: Option<MemorySpan>,
}

impl Contribution {
    /// Returns the block for a rank.
    pub fn piece(&self, rank: u32) -> Option<&ContributedPiece> {
        match &self.pieces[..] {
            [one] => Some(one),
            all => all.get(rank as usize),
        }
    }

    /// Returns the blocks that are addressed to a rank.
    pub fn pieces_to(&self, rank: u32) -> impl Iterator<Item = &ContributedPiece> {
        self.to.iter().zip(&self.pieces).filter(move |(to, _)| **to == rank).map(|(_, piece)| piece)
    }

    /// Creates a contribution of one block for all ranks, or one block for each.
    pub fn of(pieces: Vec<ContributedPiece>) -> Self {
        Self { pieces, ..Self::default() }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MeetingNeed {
    /// This rank has published its contribution.
    Arrived(u32),
    /// All ranks have published their contributions.
    AllArrived,
    /// This rank has finished reading.
    Finished(u32),
    /// All ranks have finished reading.
    AllFinished,
    /// The reduction is complete.
    Combined,
    /// The leader has published the result.
    Told,
}

/// The collectives in progress among a world's ranks on this node.
#[derive(Debug, Default)]
pub struct Meetings {
    rooms: Mutex<HashMap<MeetingKey, Arc<Meeting>>>,
    any_failed: AtomicBool,
    /// The error class for each world rank that has exited.
    failed: Mutex<BTreeMap<u32, i32>>,
    closed: AtomicBool,
}

#[derive(Debug)]
pub struct Meeting {
    group: ProcessGroup,
    state: Mutex<MeetingState>,
    /// Counts changes to `state`, so that a rank can busy-poll without locking it.
    changes: AtomicU64,
    /// The next unclaimed segment of a large reduction.
    pub next: AtomicU64,
    /// The number of segments that have been reduced.
    pub done: AtomicU64,
    /// The node's partial result, for its leader.
    pub sum: Mutex<Vec<u8>>,
}

#[derive(Debug, Default)]
struct MeetingState {
    gifts: Vec<Option<Arc<Contribution>>>,
    arrived: usize,
    finished: Vec<bool>,
    finished_count: usize,
    left: usize,
    combined: bool,
    told: Option<Arc<Contribution>>,
    /// The error class, once the collective has failed.
    class: Option<i32>,
    waiting: Vec<(u32, MeetingNeed, Waker)>,
}

impl Meetings {
    /// Joins a collective as rank `me` of `group`, and creates it if this is the first rank.
    pub fn attend<'m>(&'m self, key: MeetingKey, group: &ProcessGroup, me: u32) -> Attendance<'m> {
        let size = group.size() as usize;
        let mut rooms = self.rooms.lock();
        let meeting = rooms.entry(key).or_insert_with(|| {
            let state = MeetingState {
                gifts: vec![None; size],
                finished: vec![false; size],
                ..MeetingState::default()
            };
            Arc::new(Meeting {
                group: group.clone(),
                state: Mutex::new(state),
                changes: AtomicU64::new(0),
                next: AtomicU64::new(0),
                done: AtomicU64::new(0),
                sum: Mutex::default(),
            })
        });
        let meeting = meeting.clone();
        drop(rooms);
        if self.any_failed.load(Ordering::Acquire) {
            let failed = self.failed.lock().clone();
            failed.iter().for_each(|(rank, class)| meeting.lost(*rank, *class));
        }
        Attendance {
            meetings: self,
            meeting,
            key,
            me,
            seen: AtomicU64::new(u64::MAX),
            ended: false,
        }
    }

    /// Records that a world rank has exited. Current and future collectives that need it fail with
    /// this error class.
    pub fn rank_failed(&self, world_rank: u32, class: i32) {
        self.failed.lock().entry(world_rank).or_insert(class);
        self.any_failed.store(true, Ordering::Release);
        let rooms: Vec<_> = self.rooms.lock().values().cloned().collect();
        rooms.iter().for_each(|room| room.lost(world_rank, class));
    }

    /// Fails the collectives in progress in a context with this error class.
    pub fn context_failed(&self, context: u64, class: i32) {
        let rooms = self.rooms.lock();
        let of = rooms.iter().filter(|(key, _)| key.0 == context);
        let of: Vec<_> = of.map(|(_, room)| room.clone()).collect();
        drop(rooms);
        of.iter().for_each(|room| room.fail(class));
    }

    /// Makes all collectives use messages instead of shared memory.
    pub fn close(&self) {
        self.closed.store(true, Ordering::Release);
    }

    pub fn are_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }

    /// Returns the number of collectives in progress.
    pub fn len(&self) -> usize {
        self.rooms.lock().len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl Meeting {
    /// Fails the collective and wakes all waiting ranks. The first error class wins.
    pub fn fail(&self, class: i32) {
        let mut state = self.state.lock();
        state.class.get_or_insert(class);
        self.changed(&mut state);
    }

    /// Fails the collective if the rank that has exited is a participant and had not finished.
    fn lost(&self, world_rank: u32, class: i32) {
        let Some(rank) = self.group.rank_of(world_rank) else { return };
        if !self.state.lock().met(MeetingNeed::Finished(rank)) {
            self.fail(class);
        }
    }

    fn changed(&self, state: &mut MeetingState) {
        self.changes.fetch_add(1, Ordering::Release);
        state.wake();
    }

    fn check(&self) -> Result<()> {
        self.state.lock().class.map_or(Ok(()), |class| Err(failed(class)))
    }
}

impl MeetingState {
    fn met(&self, need: MeetingNeed) -> bool {
        let at = |rank: u32| rank as usize;
        match need {
            MeetingNeed::Arrived(rank) => self.gifts.get(at(rank)).is_none_or(Option::is_some),
            MeetingNeed::AllArrived => self.arrived == self.gifts.len(),
            MeetingNeed::Finished(rank) => {
                self.finished.get(at(rank)).is_none_or(|finished| *finished)
            }
            MeetingNeed::AllFinished => self.finished_count == self.finished.len(),
            MeetingNeed::Combined => self.combined,
            MeetingNeed::Told => self.told.is_some(),
        }
    }

    /// Wakes the ranks whose condition is met, or all of them after a failure.
    fn wake(&mut self) {
        if self.waiting.is_empty() {
            return;
        }
        let all = std::mem::take(&mut self.waiting);
        for (rank, need, waker) in all {
            match self.class.is_some() || self.met(need) {
                true => turns::wake(waker),
                false => self.waiting.push((rank, need, waker)),
            }
        }
    }
}

/// One rank's handle to a collective. Dropping it without [`Self::leave`] fails the collective.
#[derive(Debug)]
pub struct Attendance<'m> {
    meetings: &'m Meetings,
    meeting: Arc<Meeting>,
    key: MeetingKey,
    me: u32,
    /// The value of `changes` at the latest poll.
    seen: AtomicU64,
    ended: bool,
}

impl Attendance<'_> {
    pub fn meeting(&self) -> &Meeting {
        &self.meeting
    }

    pub fn size(&self) -> u32 {
        self.meeting.group.size()
    }

    /// Publishes this rank's contribution. Returns whether this rank is the last to arrive.
    pub fn give(&self, gift: Contribution) -> bool {
        let mut state = self.meeting.state.lock();
        let Some(place) = state.gifts.get_mut(self.me as usize) else { return false };
        if place.replace(Arc::new(gift)).is_none() {
            state.arrived += 1;
        }
        self.meeting.changed(&mut state);
        state.met(MeetingNeed::AllArrived)
    }

    /// Waits until a condition is met or the collective fails.
    pub async fn until(&self, need: MeetingNeed) -> Result<()> {
        self.seen.store(u64::MAX, Ordering::Relaxed);
        std::future::poll_fn(|context| self.poll(need, context)).await
    }

    fn poll(&self, need: MeetingNeed, context: &Context<'_>) -> Poll<Result<()>> {
        let looks_out = context.waker().will_wake(Waker::noop());
        let changes = self.meeting.changes.load(Ordering::Acquire);
        if self.seen.swap(changes, Ordering::Relaxed) == changes && looks_out {
            return Poll::Pending;
        }
        let mut state = self.meeting.state.lock();
        if state.met(need) {
            return Poll::Ready(Ok(()));
        }
        if let Some(class) = state.class {
            return Poll::Ready(Err(failed(class)));
        }
        if looks_out {
            return Poll::Pending;
        }
        let waker = context.waker();
        match state.waiting.iter_mut().find(|waiting| waiting.0 == self.me) {
            Some(waiting) => {
                waiting.1 = need;
                waiting.2.clone_from(waker);
            }
            None => state.waiting.push((self.me, need, waker.clone())),
        }
        Poll::Pending
    }

    /// Returns the contribution of a rank that has arrived.
    pub fn gift(&self, rank: u32) -> Result<Arc<Contribution>> {
        self.meeting.check()?;
        let gift = self.meeting.state.lock().gifts.get(rank as usize).cloned().flatten();
        gift.ok_or_else(|| failed(c::MPI_ERR_INTERN))
    }

    /// Returns the contributions that have been published, in rank order.
    pub fn gifts(&self) -> Vec<Arc<Contribution>> {
        self.meeting.state.lock().gifts.iter().flatten().cloned().collect()
    }

    /// Reports that this rank has finished reading from the others.
    pub fn finish(&self) {
        let mut state = self.meeting.state.lock();
        if let Some(finished) = state.finished.get_mut(self.me as usize)
            && !std::mem::replace(finished, true)
        {
            state.finished_count += 1;
            self.meeting.changed(&mut state);
        }
    }

    /// Reports that the reduction is complete.
    pub fn combined(&self) {
        let mut state = self.meeting.state.lock();
        state.combined = true;
        self.meeting.changed(&mut state);
    }

    /// Publishes the result to the other ranks. Called by the leader.
    pub fn tell(&self, gift: Contribution) {
        let mut state = self.meeting.state.lock();
        state.told.get_or_insert_with(|| Arc::new(gift));
        self.meeting.changed(&mut state);
    }

    /// Waits for the leader's result.
    pub async fn hear(&self) -> Result<Arc<Contribution>> {
        self.until(MeetingNeed::Told).await?;
        let told = self.meeting.state.lock().told.clone();
        told.ok_or_else(|| failed(c::MPI_ERR_INTERN))
    }

    /// Reports an error on this rank. The collective fails unless the rank has already published
    /// its contribution.
    pub fn withdraw(&self, class: i32) {
        let brought =
            self.meeting.state.lock().gifts.get(self.me as usize).is_some_and(Option::is_some);
        if !brought {
            self.meeting.fail(class);
        }
    }

    /// Leaves the collective. Copies that this rank published remain available to the others.
    pub fn leave(mut self) {
        self.ended = true;
    }
}

impl Drop for Attendance<'_> {
    fn drop(&mut self) {
        if self.ended {
            self.finish();
        } else {
            self.meeting.fail(c::MPIX_ERR_PROC_FAILED);
        }
        let mut state = self.meeting.state.lock();
        state.waiting.retain(|waiting| waiting.0 != self.me);
        state.left += 1;
        let last = state.left == state.gifts.len();
        drop(state);
        if last {
            self.meetings.rooms.lock().remove(&self.key);
        }
    }
}

fn failed(class: i32) -> MpiError {
    MpiError::new(class, "a rank on this node exited or failed during the collective")
}
