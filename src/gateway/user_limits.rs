//! Per-user limits on a node: requests in flight, request rate and connections. A user over a limit
//! gets 429, and other users are unaffected.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use dashmap::DashMap;
use parking_lot::Mutex;

use super::access::RequestPrincipal;
use super::error::ApiError;
use super::rate::{RefusalQueue, RequestRate};
use crate::config::GatewayOptions;
use crate::errno::Errno;
use crate::id::Name;

/// Under a flood, rejections are delayed by up to this long, to slow down clients that ignore
/// `Retry-After`.
const LONGEST_REFUSAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct UserLimits {
    requests: usize,
    connections: usize,
    users: DashMap<Name, Arc<UserLimit>>,
}

/// One user's current usage.
#[derive(Debug)]
struct UserLimit {
    under_way: AtomicUsize,
    connections: AtomicUsize,
    pace: Mutex<RequestRate>,
    refusals: RefusalQueue,
}

#[derive(Debug)]
pub struct LimitRefusal {
    pub error: ApiError,
    /// How long to delay the error response.
    pub after: Duration,
}

impl UserLimits {
    pub fn new(options: &GatewayOptions) -> Self {
        Self {
            requests: options.user_requests(),
            connections: options.user_connections(),
            users: DashMap::new(),
        }
    }

    /// Admits a request, unless its user is at the rate limit or the in-flight limit.
    pub fn enter(
        &self,
        principal: &RequestPrincipal,
        now: Instant,
    ) -> Result<UserRequestPlace, LimitRefusal> {
        let lane = self.lane(&principal.name);
        let rate = principal.quotas.requests;
        if rate > 0
            && let Err(wait) = lane.pace.lock().take(rate, now)
        {
            let detail = format!(
                "user {} has reached the request rate quota ({rate} per second on each node)",
                principal.name
            );
            return Err(lane.refusal(detail, wait, now));
        }
        if !within(&lane.under_way, self.requests) {
            let detail = format!(
                "user {} has reached the limit on requests in flight on this node ({}); wait for \
                 some to complete, or use another node",
                principal.name, self.requests
            );
            return Err(lane.refusal(detail, Duration::ZERO, now));
        }
        Ok(UserRequestPlace(lane))
    }

    /// Counts a connection against a user's limit.
    fn attach(&self, name: &Name, now: Instant) -> Result<UserConnectionPlace, LimitRefusal> {
        let lane = self.lane(name);
        if !within(&lane.connections, self.connections) {
            let detail = format!(
                "user {name} has reached the limit on connections to this node ({}); use fewer \
                 connections, or use another node",
                self.connections
            );
            // Not delayed, because the connection would count against the node's limit meanwhile.
            let LimitRefusal { error, .. } = lane.refusal(detail, Duration::ZERO, now);
            return Err(LimitRefusal { error: error.closing(), after: Duration::ZERO });
        }
        Ok(UserConnectionPlace { name: name.clone(), lane })
    }

    fn lane(&self, name: &Name) -> Arc<UserLimit> {
        if let Some(known) = self.users.get(name) {
            return known.clone();
        }
        // The map is bounded: only authenticated users reach this point.
        self.users.entry(name.clone()).or_insert_with(UserLimit::new).clone()
    }

    /// Drops the state of a removed user.
    pub fn forget(&self, name: &Name) {
        self.users.remove(name);
    }
}

impl UserLimit {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            under_way: AtomicUsize::new(0),
            connections: AtomicUsize::new(0),
            pace: Mutex::default(),
            refusals: RefusalQueue::default(),
        })
    }

    /// Builds a rejection whose `Retry-After` is at least `retry`.
    fn refusal(&self, detail: String, retry: Duration, now: Instant) -> LimitRefusal {
        let wait = self.refusals.next(now);
        let error = ApiError::new(Errno::Quota, detail).retry_after(retry.max(wait));
        LimitRefusal { error, after: wait.min(LONGEST_REFUSAL) }
    }
}

/// Counts a request against its user's limit until it is dropped.
#[derive(Debug)]
pub struct UserRequestPlace(Arc<UserLimit>);

impl Drop for UserRequestPlace {
    fn drop(&mut self) {
        self.0.under_way.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Counts a connection against its user's limit until it is dropped.
#[derive(Debug)]
struct UserConnectionPlace {
    name: Name,
    lane: Arc<UserLimit>,
}

impl Drop for UserConnectionPlace {
    fn drop(&mut self) {
        self.lane.connections.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Attributes a connection to the user of its latest request.
#[derive(Debug, Default)]
pub struct ConnectionUser {
    place: Mutex<Option<UserConnectionPlace>>,
}

impl ConnectionUser {
    /// Charges the connection to `name`, releasing the previous user's permit.
    pub fn used_by(
        &self,
        lanes: &UserLimits,
        name: &Name,
        now: Instant,
    ) -> Result<(), LimitRefusal> {
        let mut place = self.place.lock();
        if place.as_ref().is_none_or(|place| place.name != *name) {
            *place = None;
            *place = Some(lanes.attach(name, now)?);
        }
        Ok(())
    }
}

fn within(count: &AtomicUsize, most: usize) -> bool {
    let more = |n| (n < most).then_some(n + 1);
    count.try_update(Ordering::AcqRel, Ordering::Acquire, more).is_ok()
}

#[cfg(test)]
mod tests {
    use axum::response::IntoResponse;

    use super::*;
    use crate::wire::users::{UserQuotas, UserRole};

    fn user(name: &str, requests: u32) -> RequestPrincipal {
        let quotas = UserQuotas { requests, ..UserQuotas::default() };
        RequestPrincipal {
            name: Name::new(name).unwrap(),
            role: UserRole::User,
            quotas,
            since_ms: 0,
            token: None,
        }
    }

    fn lanes(requests: usize, connections: usize) -> UserLimits {
        UserLimits { requests, connections, users: DashMap::new() }
    }

    #[test]
    fn one_user_has_its_share_and_the_others_have_theirs() {
        let (lanes, now) = (lanes(2, 10), Instant::now());
        let (alice, bob) = (user("alice", 0), user("bob", 0));
        let first = lanes.enter(&alice, now).unwrap();
        let _second = lanes.enter(&alice, now).unwrap();
        let refused = lanes.enter(&alice, now).unwrap_err();
        assert_eq!((refused.error.status().as_u16(), refused.after), (429, Duration::ZERO));
        assert!(lanes.enter(&bob, now).is_ok());
        drop(first);
        assert!(lanes.enter(&alice, now).is_ok());
    }

    #[test]
    fn a_rate_has_a_burst_of_a_second_and_tells_when_to_come_again() {
        let (lanes, now) = (lanes(100, 10), Instant::now());
        let alice = user("alice", 4);
        let taken = |at| (0..10).filter(|_| lanes.enter(&alice, at).is_ok()).count();
        assert_eq!(taken(now), 4);
        assert_eq!(taken(now + Duration::from_millis(250)), 1);
        assert_eq!(taken(now + Duration::from_millis(760)), 2);
        assert_eq!(taken(now + Duration::from_secs(100)), 4);
        let slow = user("slow", 1);
        assert!(lanes.enter(&slow, now).is_ok());
        let wait = lanes.users.get("slow").unwrap().pace.lock().take(1, now).unwrap_err();
        assert_eq!(wait, Duration::from_secs(1));
    }

    #[test]
    fn the_more_are_refused_the_later_they_are_told_to_come() {
        let (lanes, now) = (lanes(0, 10), Instant::now());
        let alice = user("alice", 0);
        let refused: Vec<LimitRefusal> =
            (0..2_000).map(|_| lanes.enter(&alice, now).unwrap_err()).collect();
        let told = |refusal: &LimitRefusal| {
            let response = refusal.error.clone().into_response();
            response.headers()["retry-after"].to_str().unwrap().parse::<u64>().unwrap()
        };
        assert_eq!((told(&refused[0]), refused[0].after), (1, Duration::ZERO));
        assert!((5..=8).contains(&told(&refused[1_999])), "{:?}", refused[1_999]);
        assert_eq!(refused[1_999].after, LONGEST_REFUSAL);
    }

    #[test]
    fn a_connection_counts_to_whom_it_serves() {
        let lanes = lanes(10, 1);
        let (alice, bob) = (Name::new("alice").unwrap(), Name::new("bob").unwrap());
        let (one, two) = (ConnectionUser::default(), ConnectionUser::default());
        let now = Instant::now();
        one.used_by(&lanes, &alice, now).unwrap();
        one.used_by(&lanes, &alice, now).unwrap();
        let refused = two.used_by(&lanes, &alice, now).unwrap_err().error.into_response();
        assert_eq!(refused.status(), 429);
        assert_eq!(refused.headers()["connection"], "close");
        one.used_by(&lanes, &bob, now).unwrap();
        two.used_by(&lanes, &alice, now).unwrap();
        drop(two);
        ConnectionUser::default().used_by(&lanes, &alice, now).unwrap();
    }
}
