//! Decides which calls get address space. Pure.
//!
//! Parents hold their share while they wait for children, so deeper calls are served first, and the
//! first two levels of a call tree leave headroom for the next. Each user leaves some for others.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use faasm_types::id::Name;

/// The number of levels of a call tree that leave space for an instance of the next level.
const LEVELS_WITH_HEADROOM: u32 = 2;
/// A user leaves this fraction to the others, or one instance if that is more.
const OTHER_USERS_DIVISOR: u64 = 8;

#[derive(Debug, Clone)]
pub struct AddressRequest {
    pub user: Name,
    pub bytes: u64,
    /// The depth in the call tree, or `None` for a rank or a thread, which leaves no headroom.
    pub depth: Option<u32>,
}

/// Identifies a waiting request. The smallest is served first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct WaiterKey {
    depth: Reverse<u32>,
    arrival: u64,
}

/// `W` is the means of waking a waiter.
pub struct AddressQueue<W> {
    limit: u64,
    /// The bytes of an ordinary instance, which is the smallest request that waits.
    instance: u64,
    used: u64,
    users: HashMap<Name, u64>,
    waiting: BTreeMap<WaiterKey, (AddressRequest, W)>,
    arrivals: u64,
}

impl<W> AddressQueue<W> {
    pub fn new(limit: u64, instance: u64) -> Self {
        Self {
            limit,
            instance,
            used: 0,
            users: HashMap::new(),
            waiting: BTreeMap::new(),
            arrivals: 0,
        }
    }

    /// Whether the request would fit if nothing else ran.
    pub fn could_fit(&self, request: &AddressRequest) -> bool {
        request.bytes <= self.limit
    }

    fn fits(&self, request: &AddressRequest) -> bool {
        let Some(held) = self.users.get(&request.user) else {
            return self.used + request.bytes <= self.limit;
        };
        let levels = request.depth.map_or(0, |depth| LEVELS_WITH_HEADROOM.saturating_sub(depth));
        let needed = request.bytes + u64::from(levels) * self.instance;
        let for_others = (self.limit / OTHER_USERS_DIVISOR).max(self.instance);
        self.used + needed <= self.limit && held + needed + for_others <= self.limit
    }

    /// Grants the request if it fits now.
    pub fn try_take(&mut self, request: &AddressRequest) -> bool {
        let fits = self.fits(request);
        if fits {
            self.used += request.bytes;
            *self.users.entry(request.user.clone()).or_default() += request.bytes;
        }
        fits
    }

    pub fn enqueue(&mut self, request: AddressRequest, waiter: W) -> WaiterKey {
        self.arrivals += 1;
        let depth = Reverse(request.depth.unwrap_or(u32::MAX));
        let key = WaiterKey { depth, arrival: self.arrivals };
        self.waiting.insert(key, (request, waiter));
        key
    }

    /// Withdraws a request, unless it has been granted.
    pub fn cancel(&mut self, key: WaiterKey) {
        self.waiting.remove(&key);
    }

    pub fn has_waiters(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Returns a granted request's bytes, and grants the waiting requests that then fit.
    pub fn release(&mut self, request: &AddressRequest) -> Vec<(AddressRequest, W)> {
        let held = self.users.get_mut(&request.user).expect("the request was granted");
        *held -= request.bytes;
        if *held == 0 {
            self.users.remove(&request.user);
        }
        self.used -= request.bytes;
        let mut granted = Vec::new();
        while self.used + self.instance <= self.limit {
            let next = self.waiting.iter().find(|(_, (request, _))| self.fits(request));
            let next = next.map(|(key, _)| *key);
            let Some(waiter) = next.and_then(|key| self.waiting.remove(&key)) else { break };
            let is_taken = self.try_take(&waiter.0);
            debug_assert!(is_taken, "the request fits");
            granted.push(waiter);
        }
        granted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(user: &str, depth: u32) -> AddressRequest {
        AddressRequest { user: Name::new(user).unwrap(), bytes: 10, depth: Some(depth) }
    }

    fn fill(queue: &mut AddressQueue<&str>, request: &AddressRequest) -> usize {
        (0..100).take_while(|_| queue.try_take(request)).count()
    }

    #[test]
    fn parents_leave_space_for_children_and_a_user_for_others() {
        let mut queue = AddressQueue::new(70, 10);
        let counts = [0, 1, 2].map(|depth| fill(&mut queue, &request("alice", depth)));
        assert_eq!(counts, [4, 1, 1]);
        assert_eq!(fill(&mut queue, &request("bob", 0)), 1);
    }

    #[test]
    fn a_user_gets_one_instance_even_if_there_is_no_headroom() {
        assert_eq!(fill(&mut AddressQueue::new(10, 10), &request("alice", 0)), 1);
    }

    #[test]
    fn deeper_requests_are_granted_first_and_cancelled_ones_never() {
        let mut queue = AddressQueue::new(10, 10);
        assert!(queue.try_take(&request("alice", 0)));
        queue.enqueue(request("alice", 0), "first");
        queue.enqueue(request("alice", 0), "second");
        queue.enqueue(request("alice", 1), "child");
        let cancelled = queue.enqueue(request("alice", 2), "cancelled");
        queue.cancel(cancelled);
        for expected in ["child", "first", "second"] {
            let granted = queue.release(&request("alice", 0));
            assert_eq!(granted.iter().map(|(_, name)| *name).collect::<Vec<_>>(), [expected]);
        }
        assert!(!queue.has_waiters());
    }
}
