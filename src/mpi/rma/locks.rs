//! The lock of one target: a reader-writer lock that starves neither side.
//!
//! Granting strictly in order would make a reader wait for other readers whenever a writer is
//! queued between them. That deadlocks readers that hold several locks or wait for each other.
//! Readers may therefore overtake, but only while the writer has to wait anyway, for a holder that
//! did not overtake it. If the remaining holders then take long, they may be waiting for a queued
//! reader, so [`LockQueue::end_stall`] admits those that are queued. A holder that outlasts a second
//! stall may be waiting for many epochs of others, and allows overtaking again. The timeout doubles
//! each time, so it eventually exceeds the readers' epochs, and the writer gets its turn.

use std::collections::VecDeque;
use std::time::Duration;

use faasm_wire::mpi::rma::LockKind;

use crate::image::persist;

/// Much longer than a typical epoch, but a small price for resolving a deadlock.
const FIRST_STALL_TIMEOUT: Duration = Duration::from_millis(10);

/// Holders and waiters are world ranks, and each appears at most once.
#[derive(Debug, Default)]
pub struct LockQueue {
    holders: Vec<QueueHolder>,
    waiting: VecDeque<(u32, LockKind)>,
    stall: ReaderStall,
    /// How many queued readers the end of a stall has yet to admit.
    readers_to_admit: usize,
}

#[derive(Debug)]
struct QueueHolder {
    rank: u32,
    kind: LockKind,
    has_overtaken: bool,
    has_outlasted_stall: bool,
}

impl QueueHolder {
    fn new(rank: u32, kind: LockKind, has_overtaken: bool) -> Self {
        Self { rank, kind, has_overtaken, has_outlasted_stall: false }
    }
}

/// Identifies a period in which readers wait although only readers hold the lock.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct ReaderStall {
    /// The number of requests that were granted from the front of the queue.
    turn: u64,
    /// The number of stalls that have timed out since then.
    timeouts: u32,
}

impl ReaderStall {
    pub fn timeout(self) -> Duration {
        FIRST_STALL_TIMEOUT * 2_u32.saturating_pow(self.timeouts)
    }
}

impl LockQueue {
    /// Takes the lock if that needs no wait.
    pub fn try_acquire(&mut self, rank: u32, kind: LockKind) -> bool {
        let has_overtaken = !self.waiting.is_empty();
        let is_free = self.is_compatible(kind) && (!has_overtaken || self.may_overtake());
        if is_free {
            self.holders.push(QueueHolder::new(rank, kind, has_overtaken));
        }
        is_free
    }

    /// Takes the lock, or else joins the queue and returns `false`.
    pub fn acquire(&mut self, rank: u32, kind: LockKind) -> bool {
        let is_granted = self.try_acquire(rank, kind);
        if !is_granted {
            self.waiting.push_back((rank, kind));
        }
        is_granted
    }

    pub fn is_held_by(&self, rank: u32) -> bool {
        self.holders.iter().any(|holder| holder.rank == rank)
    }

    /// Releases a rank's lock and returns its kind, or else withdraws the rank's request.
    pub fn remove(&mut self, rank: u32) -> Option<LockKind> {
        let Some(index) = self.holders.iter().position(|holder| holder.rank == rank) else {
            self.waiting.retain(|(waiter, _)| *waiter != rank);
            return None;
        };
        Some(self.holders.swap_remove(index).kind)
    }

    /// Grants a request, if possible, and returns its rank.
    pub fn grant_next(&mut self) -> Option<u32> {
        let may_overtake = self.readers_to_admit > 0 || self.may_overtake();
        self.readers_to_admit = self.readers_to_admit.saturating_sub(1);
        let index = self.first_compatible().filter(|index| *index == 0 || may_overtake)?;
        let (rank, kind) = self.waiting.remove(index)?;
        if index == 0 {
            self.stall = ReaderStall { turn: self.stall.turn + 1, timeouts: 0 };
        }
        self.holders.push(QueueHolder::new(rank, kind, index > 0));
        Some(rank)
    }

    /// Returns the current stall. All possible requests must have been granted.
    pub fn stall(&self) -> Option<ReaderStall> {
        self.first_compatible().map(|_| self.stall)
    }

    /// Admits the queued readers, unless the stall has ended before its timeout.
    ///
    /// Allowing all overtaking at once would let readers that meet in every epoch stall again in the
    /// next one, with twice the timeout, before the writer has had its turn.
    pub fn end_stall(&mut self, stall: ReaderStall) {
        if self.stall() == Some(stall) {
            for holder in &mut self.holders {
                holder.has_overtaken = !holder.has_outlasted_stall;
                holder.has_outlasted_stall = true;
            }
            self.readers_to_admit =
                self.waiting.iter().filter(|(_, kind)| *kind == LockKind::Shared).count();
            self.stall.timeouts += 1;
        }
    }

    /// Withdraws all requests, and returns their ranks.
    pub fn take_waiting(&mut self) -> Vec<u32> {
        self.waiting.drain(..).map(|(rank, _)| rank).collect()
    }

    fn first_compatible(&self) -> Option<usize> {
        if !self.is_compatible(LockKind::Shared) {
            return None;
        }
        self.waiting.iter().position(|(_, kind)| self.is_compatible(*kind))
    }

    fn may_overtake(&self) -> bool {
        self.holders.iter().any(|holder| !holder.has_overtaken)
    }

    fn is_compatible(&self, kind: LockKind) -> bool {
        self.holders.first().is_none_or(|holder| [holder.kind, kind] == [LockKind::Shared; 2])
    }
}

// No rank waits for a lock at a checkpoint.
persist! { struct LockQueue { holders } rebuilt { waiting, stall, readers_to_admit } }
persist! { struct QueueHolder { rank, kind, has_overtaken } rebuilt { has_outlasted_stall } }
