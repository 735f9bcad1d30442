//! Instance permits that this node reserves for the ranks of a local or remote launcher.
//! Reservations expire, so that a lost launcher does not hold permits for long.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use crate::calls::Calls;
use crate::calls::accounts::CallPermit;
use crate::clock;
use crate::id::{CallId, FunctionKey, NodeId};
use crate::wire::calls::CallReply;
use crate::wire::jobs::ReserveRanks;
use crate::wire::mpi::MAX_RANKS;

pub const KEPT: Duration = Duration::from_secs(10);
const MOST: usize = 1024;

/// The launcher, the job, and the ticket.
type ReservationKey = (NodeId, CallId, u64);

#[derive(Default)]
pub struct Reservations {
    kept: HashMap<ReservationKey, (Instant, Vec<CallPermit>)>,
}

impl Reservations {
    /// Adds a reservation, and releases any earlier one with the same key.
    fn keep(&mut self, key: ReservationKey, until: Instant, places: Vec<CallPermit>) {
        self.kept.insert(key, (until, places));
    }

    /// Takes one permit for a rank that has arrived.
    pub fn take(&mut self, key: ReservationKey) -> Option<CallPermit> {
        let (_, places) = self.kept.get_mut(&key)?;
        let place = places.pop();
        if places.is_empty() {
            self.kept.remove(&key);
        }
        place
    }

    /// Releases the unused permits of a reservation.
    pub fn release(&mut self, key: ReservationKey) {
        self.kept.remove(&key);
    }

    /// Releases expired reservations.
    pub fn trim(&mut self, now: Instant) {
        self.kept.retain(|_, (until, _)| now < *until);
    }

    /// Releases all reservations of a launcher.
    pub fn lost(&mut self, node: NodeId) {
        self.kept.retain(|(from, ..), _| *from != node);
    }

    /// Reserves permits for all the requested ranks, or for none.
    pub fn reserve(
        &mut self,
        calls: &Calls,
        key: ReservationKey,
        asked: &ReserveRanks,
    ) -> CallReply {
        let takes = calls.node.scheduler.takes_calls() && self.kept.len() < MOST;
        let function = FunctionKey::new(&asked.user, &asked.name).ok().filter(|_| takes);
        let Some(function) = function else { return CallReply::NoRoom(0) };
        let user = calls.accounts.user(&function.user);
        let book = calls.accounts.function(&function).map(|known| known.book).unwrap_or_default();
        let next = || {
            let mut permit = calls.accounts.permit_here(&user)?;
            permit.count_instance(&book, asked.instances).then_some(permit)
        };
        let places: Vec<_> =
            std::iter::from_fn(next).take(asked.ranks.min(MAX_RANKS) as usize).collect();
        if places.len() < asked.ranks as usize {
            return CallReply::NoRoom(places.len() as u32);
        }
        self.keep(key, clock::now() + KEPT, places);
        CallReply::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_nobody_came_for_is_given_back_in_time_and_with_its_launcher() {
        let now = Instant::now();
        let mut places = Reservations::default();
        let (a, b) = ((NodeId(1), CallId(1), 0), (NodeId(2), CallId(1), 0));
        places.keep(a, now + KEPT, Vec::new());
        places.keep(b, now + 2 * KEPT, Vec::new());
        places.trim(now + KEPT);
        assert!(!places.kept.contains_key(&a) && places.kept.contains_key(&b));
        places.lost(NodeId(1));
        assert!(!places.kept.is_empty());
        places.lost(NodeId(2));
        assert!(places.kept.is_empty());
    }
}
