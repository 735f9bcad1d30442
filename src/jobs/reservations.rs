//! Instance permits that this node reserves for the ranks of a local or remote launcher.
//! Reservations expire, so that a lost launcher does not hold permits for long.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_calls::Calls;
use faasm_calls::accounts::CallPermit;
use faasm_types::id::{CallId, FunctionKey, NodeId};
use faasm_util::clock;
use faasm_wire::calls::CallReply;
use faasm_wire::jobs::ReserveRanks;
use faasm_wire::jobs::queue::ClaimRanks;
use faasm_wire::mpi::MAX_RANKS;

use crate::{ClaimTable, NodeUsage};

pub const RESERVATION_TTL: Duration = Duration::from_secs(10);
const MAX_RESERVATIONS: usize = 1024;

/// The launcher, the job, and the ticket.
type ReservationKey = (NodeId, CallId, u64);

#[derive(Default)]
pub struct Reservations {
    by_key: HashMap<ReservationKey, (Instant, Vec<CallPermit>)>,
}

impl Reservations {
    /// Adds a reservation, and releases any earlier one with the same key.
    fn insert(&mut self, key: ReservationKey, expires_at: Instant, permits: Vec<CallPermit>) {
        self.by_key.insert(key, (expires_at, permits));
    }

    /// Takes one permit for a rank that has arrived.
    pub fn take(&mut self, key: ReservationKey) -> Option<CallPermit> {
        let (_, permits) = self.by_key.get_mut(&key)?;
        let permit = permits.pop();
        if permits.is_empty() {
            self.by_key.remove(&key);
        }
        permit
    }

    /// Releases the unused permits of a reservation.
    pub fn release(&mut self, key: ReservationKey) {
        self.by_key.remove(&key);
    }

    pub fn trim(&mut self, now: Instant) {
        self.by_key.retain(|_, (expires_at, _)| now < *expires_at);
    }

    /// Releases all reservations of a launcher.
    pub fn release_node(&mut self, node: NodeId) {
        self.by_key.retain(|(from, ..), _| *from != node);
    }

    /// Like [`Self::reserve`], but the permits also hold a claim on cores and memory.
    pub fn claim(
        &mut self,
        calls: &Calls,
        key: ReservationKey,
        request: &ClaimRanks,
        (table, usage): (&Arc<ClaimTable>, &NodeUsage),
    ) -> CallReply {
        let reply = self.reserve(calls, key, &request.permits);
        if reply != CallReply::Done || request.permits.ranks == 0 {
            return reply;
        }
        let (_, permits) = self.by_key.get_mut(&key).expect("the permits were just reserved");
        match table.claim(key.1, request, usage) {
            Ok(claims) => {
                permits.iter_mut().zip(claims).for_each(|(permit, claim)| permit.hold(claim));
                reply
            }
            Err(capacity) => {
                self.release(key);
                CallReply::InsufficientCapacity(capacity)
            }
        }
    }

    /// Reserves permits for all the requested ranks, or for none.
    pub fn reserve(
        &mut self,
        calls: &Calls,
        key: ReservationKey,
        request: &ReserveRanks,
    ) -> CallReply {
        let is_accepting =
            calls.node.scheduler.accepts_remote_calls() && self.by_key.len() < MAX_RESERVATIONS;
        let function = FunctionKey::new(&request.user, &request.name).ok().filter(|_| is_accepting);
        let Some(function) = function else { return CallReply::InsufficientCapacity(0) };
        let user = calls.accounts.user(&function.user);
        let usage = calls.accounts.function(&function).map(|known| known.usage).unwrap_or_default();
        let next = || {
            let mut permit = calls.accounts.try_local_permit(&user)?;
            permit.count_instance(&usage, request.instances).then_some(permit)
        };
        let permits: Vec<_> =
            std::iter::from_fn(next).take(request.ranks.min(MAX_RANKS) as usize).collect();
        if permits.len() < request.ranks as usize {
            return CallReply::InsufficientCapacity(permits.len() as u32);
        }
        self.insert(key, clock::now() + RESERVATION_TTL, permits);
        CallReply::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_expire_and_are_released_with_their_launcher() {
        let now = Instant::now();
        let mut reservations = Reservations::default();
        let (a, b) = ((NodeId(1), CallId(1), 0), (NodeId(2), CallId(1), 0));
        reservations.insert(a, now + RESERVATION_TTL, Vec::new());
        reservations.insert(b, now + 2 * RESERVATION_TTL, Vec::new());
        reservations.trim(now + RESERVATION_TTL);
        assert!(!reservations.by_key.contains_key(&a) && reservations.by_key.contains_key(&b));
        reservations.release_node(NodeId(1));
        assert!(!reservations.by_key.is_empty());
        reservations.release_node(NodeId(2));
        assert!(reservations.by_key.is_empty());
    }
}
