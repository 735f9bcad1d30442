//! Per-user limits on a node: requests in flight, request rate and connections. A user over a limit
//! gets 429, and other users are unaffected.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use dashmap::DashMap;
use faasm_config::GatewayOptions;
use faasm_types::errno::Errno;
use faasm_types::id::Name;
use parking_lot::Mutex;
use tokio::sync::SetOnce;

use super::access::RequestPrincipal;
use super::rate::{RequestRateLimiter, RetryScheduler};
use crate::error::ApiError;

/// Under a flood, rejections are delayed by up to this long, to slow down clients that ignore
/// `Retry-After`.
const MAX_REJECTION_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct UserLimits {
    max_requests: usize,
    max_connections: usize,
    users: DashMap<Name, Arc<GatewayUserUsage>>,
}

/// One user's current usage.
#[derive(Debug, Default)]
struct GatewayUserUsage {
    in_flight: AtomicUsize,
    connections: AtomicUsize,
    rate_limiter: Mutex<RequestRateLimiter>,
    retries: RetryScheduler,
}

#[derive(Debug)]
pub struct LimitRejection {
    pub error: ApiError,
    /// How long to delay the error response.
    pub delay: Duration,
}

impl UserLimits {
    pub fn new(options: &GatewayOptions) -> Self {
        Self {
            max_requests: options.max_requests_per_user(),
            max_connections: options.max_connections_per_user(),
            users: DashMap::new(),
        }
    }

    /// Admits a request, unless its user is at the rate limit or the in-flight limit.
    pub fn admit_request(
        &self,
        principal: &RequestPrincipal,
        now: Instant,
    ) -> Result<UserRequestPermit, LimitRejection> {
        let usage = self.usage(&principal.name);
        let rate = principal.quotas.requests;
        if rate > 0
            && let Err(wait) = usage.rate_limiter.lock().try_acquire(rate, now)
        {
            let detail = format!(
                "user {} has reached the request rate quota ({rate} per second on each node)",
                principal.name
            );
            return Err(usage.reject(detail, wait, now));
        }
        if !try_increment(&usage.in_flight, self.max_requests) {
            let detail = format!(
                "user {} has reached the limit on requests in flight on this node ({}); wait for \
                 some to complete, or use another node",
                principal.name, self.max_requests
            );
            return Err(usage.reject(detail, Duration::ZERO, now));
        }
        Ok(UserRequestPermit(usage))
    }

    /// Counts a connection against a user's limit.
    fn admit_connection(
        &self,
        name: &Name,
        now: Instant,
    ) -> Result<UserConnectionPermit, LimitRejection> {
        let usage = self.usage(name);
        if !try_increment(&usage.connections, self.max_connections) {
            let detail = format!(
                "user {name} has reached the limit on connections to this node ({}); use fewer \
                 connections, or use another node",
                self.max_connections
            );
            // Not delayed, because the connection would count against the node's limit meanwhile.
            let error = usage.reject(detail, Duration::ZERO, now).error.with_connection_close();
            return Err(LimitRejection { error, delay: Duration::ZERO });
        }
        Ok(UserConnectionPermit { name: name.clone(), usage })
    }

    fn usage(&self, name: &Name) -> Arc<GatewayUserUsage> {
        if let Some(known) = self.users.get(name) {
            return known.clone();
        }
        // The map is bounded: only authenticated users reach this point.
        self.users.entry(name.clone()).or_default().clone()
    }

    /// Drops the state of a removed user.
    pub fn remove_user(&self, name: &Name) {
        self.users.remove(name);
    }
}

impl GatewayUserUsage {
    /// Builds a rejection whose `Retry-After` is at least `retry`.
    fn reject(&self, detail: String, retry: Duration, now: Instant) -> LimitRejection {
        let wait = self.retries.schedule_retry(now);
        let error = ApiError::new(Errno::Quota, detail).retry_after(retry.max(wait));
        LimitRejection { error, delay: wait.min(MAX_REJECTION_DELAY) }
    }
}

/// Counts a request against its user's limit until it is dropped.
#[derive(Debug)]
pub struct UserRequestPermit(Arc<GatewayUserUsage>);

impl Drop for UserRequestPermit {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Counts a connection against its user's limit until it is dropped.
#[derive(Debug)]
struct UserConnectionPermit {
    name: Name,
    usage: Arc<GatewayUserUsage>,
}

impl Drop for UserConnectionPermit {
    fn drop(&mut self) {
        self.usage.connections.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Attributes a connection to the user of its latest request.
#[derive(Debug, Default)]
pub struct ConnectionUser {
    permit: Mutex<Option<UserConnectionPermit>>,
    /// At most one of these two is ever set, under the lock of `permit`.
    has_had_user: AtomicBool,
    evicted: SetOnce<()>,
}

impl ConnectionUser {
    /// Charges the connection to `name`, releasing the previous user's permit.
    pub fn assign_to(
        &self,
        limits: &UserLimits,
        name: &Name,
        now: Instant,
    ) -> Result<(), LimitRejection> {
        let mut permit = self.permit.lock();
        if permit.as_ref().is_none_or(|permit| permit.name != *name) {
            if self.evicted.initialized() {
                let error = Self::eviction_error().with_connection_close();
                return Err(LimitRejection { error, delay: Duration::ZERO });
            }
            *permit = None;
            *permit = Some(limits.admit_connection(name, now)?);
            self.has_had_user.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Whether no request has been admitted for a user yet.
    pub fn is_anonymous(&self) -> bool {
        !self.has_had_user.load(Ordering::Relaxed)
    }

    /// Returns whether the connection was evicted. No user's request runs on it afterwards.
    pub fn evict_if_anonymous(&self) -> bool {
        let _permit = self.permit.lock();
        self.is_anonymous() && self.evicted.set(()).is_ok()
    }

    pub async fn wait_until_evicted(&self) {
        self.evicted.wait().await;
    }

    pub fn eviction_error() -> ApiError {
        let detail = "this node has reached its limit on connections, and has closed this one \
                      because it was idle; retry, or use another node";
        ApiError::new(Errno::Full, detail).retry_after(Duration::from_secs(1))
    }
}

fn try_increment(count: &AtomicUsize, max: usize) -> bool {
    let increment = |n| (n < max).then_some(n + 1);
    count.try_update(Ordering::AcqRel, Ordering::Acquire, increment).is_ok()
}

#[cfg(test)]
mod tests {
    use axum::response::IntoResponse;
    use faasm_wire::users::{UserQuotas, UserRole};

    use super::*;

    fn user(name: &str, requests: u32) -> RequestPrincipal {
        let quotas = UserQuotas { requests, ..UserQuotas::default() };
        RequestPrincipal { quotas, ..RequestPrincipal::for_test(name, UserRole::User) }
    }

    fn user_limits(requests: usize, connections: usize) -> UserLimits {
        UserLimits { max_requests: requests, max_connections: connections, users: DashMap::new() }
    }

    #[test]
    fn one_user_has_its_share_and_the_others_have_theirs() {
        let (limits, now) = (user_limits(2, 10), Instant::now());
        let (alice, bob) = (user("alice", 0), user("bob", 0));
        let first = limits.admit_request(&alice, now).unwrap();
        let _second = limits.admit_request(&alice, now).unwrap();
        let rejected = limits.admit_request(&alice, now).unwrap_err();
        assert_eq!((rejected.error.status().as_u16(), rejected.delay), (429, Duration::ZERO));
        assert!(limits.admit_request(&bob, now).is_ok());
        drop(first);
        assert!(limits.admit_request(&alice, now).is_ok());
    }

    #[test]
    fn a_rate_has_a_burst_of_a_second_and_tells_when_to_come_again() {
        let (limits, now) = (user_limits(100, 10), Instant::now());
        let alice = user("alice", 4);
        let taken = |at| (0..10).filter(|_| limits.admit_request(&alice, at).is_ok()).count();
        assert_eq!(taken(now), 4);
        assert_eq!(taken(now + Duration::from_millis(250)), 1);
        assert_eq!(taken(now + Duration::from_millis(760)), 2);
        assert_eq!(taken(now + Duration::from_secs(100)), 4);
        let slow = user("slow", 1);
        assert!(limits.admit_request(&slow, now).is_ok());
        let wait =
            limits.users.get("slow").unwrap().rate_limiter.lock().try_acquire(1, now).unwrap_err();
        assert_eq!(wait, Duration::from_secs(1));
    }

    #[test]
    fn retry_after_grows_with_the_number_of_rejections() {
        let (limits, now) = (user_limits(0, 10), Instant::now());
        let alice = user("alice", 0);
        let rejected: Vec<LimitRejection> =
            (0..2_000).map(|_| limits.admit_request(&alice, now).unwrap_err()).collect();
        let retry_after = |rejection: &LimitRejection| {
            let response = rejection.error.clone().into_response();
            response.headers()["retry-after"].to_str().unwrap().parse::<u64>().unwrap()
        };
        assert_eq!((retry_after(&rejected[0]), rejected[0].delay), (1, Duration::ZERO));
        assert!((5..=8).contains(&retry_after(&rejected[1_999])), "{:?}", rejected[1_999]);
        assert_eq!(rejected[1_999].delay, MAX_REJECTION_DELAY);
    }

    #[test]
    fn a_connection_is_charged_to_its_latest_user() {
        let limits = user_limits(10, 1);
        let (alice, bob) = (Name::new("alice").unwrap(), Name::new("bob").unwrap());
        let (one, two) = (ConnectionUser::default(), ConnectionUser::default());
        let now = Instant::now();
        one.assign_to(&limits, &alice, now).unwrap();
        one.assign_to(&limits, &alice, now).unwrap();
        let rejected = two.assign_to(&limits, &alice, now).unwrap_err().error.into_response();
        assert_eq!(rejected.status(), 429);
        assert_eq!(rejected.headers()["connection"], "close");
        one.assign_to(&limits, &bob, now).unwrap();
        two.assign_to(&limits, &alice, now).unwrap();
        drop(two);
        ConnectionUser::default().assign_to(&limits, &alice, now).unwrap();
    }
}
