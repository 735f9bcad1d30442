//! The lock of one target: a reader-writer lock that is granted in the order of the requests. Ranks
//! that poll under a shared lock therefore cannot starve a writer.

use std::collections::VecDeque;

use crate::wire::rma::LockKind;

/// Holders and waiters are world ranks, and each appears at most once.
#[derive(Debug, Default)]
pub struct LockQueue {
    holders: Vec<(u32, LockKind)>,
    waiting: VecDeque<(u32, LockKind)>,
}

impl LockQueue {
    /// Takes the lock if that needs no wait.
    pub fn try_acquire(&mut self, rank: u32, kind: LockKind) -> bool {
        let is_free = self.waiting.is_empty() && self.is_compatible(kind);
        if is_free {
            self.holders.push((rank, kind));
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
        self.holders.iter().any(|(holder, _)| *holder == rank)
    }

    /// Releases a rank's lock and returns its kind, or else withdraws the rank's request.
    pub fn remove(&mut self, rank: u32) -> Option<LockKind> {
        let Some(index) = self.holders.iter().position(|(holder, _)| *holder == rank) else {
            self.waiting.retain(|(waiter, _)| *waiter != rank);
            return None;
        };
        Some(self.holders.swap_remove(index).1)
    }

    /// Grants the oldest request, if possible, and returns its rank.
    pub fn grant_next(&mut self) -> Option<u32> {
        let (rank, kind) =
            self.waiting.front().copied().filter(|next| self.is_compatible(next.1))?;
        self.waiting.pop_front();
        self.holders.push((rank, kind));
        Some(rank)
    }

    /// Withdraws all requests, and returns their ranks.
    pub fn take_waiting(&mut self) -> Vec<u32> {
        self.waiting.drain(..).map(|(rank, _)| rank).collect()
    }

    fn is_compatible(&self, kind: LockKind) -> bool {
        self.holders.first().is_none_or(|(_, held)| [*held, kind] == [LockKind::Shared; 2])
    }
}
