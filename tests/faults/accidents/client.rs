//! Sends the requests for many items concurrently, through all nodes in turn.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use faasm_testkit::client::{HttpRequest, Response};
use parking_lot::Mutex;

use super::items::{Failure, Item, Transport};

/// The number of concurrent requests. Those to an unavailable shard must not hold up all others.
const CONCURRENCY: usize = 32;
/// The number of items that a failed test lists.
const LISTED_ITEMS: usize = 20;

/// A client of the admin. It keeps its connections open, so that its requests still reach a node
/// that can accept no new ones.
pub struct Client {
    agent: ureq::Agent,
    bases: Vec<String>,
    authorization: String,
    next_node: AtomicUsize,
    next_number: AtomicU64,
}

/// An operation on an item. The number is for [`Item::write`].
pub type Operation<'a, T> = &'a (dyn Fn(&mut T, Transport<'_>, u64) -> Result<(), Failure> + Sync);

#[derive(Clone, Copy)]
pub struct TimeLimits {
    pub request: Duration,
    /// No operation starts after this time.
    pub deadline: Instant,
}

/// An item whose operation has failed or was not started.
pub struct Pending<'a, T: ?Sized> {
    pub item: &'a mut T,
    /// The last error, if there was an attempt.
    pub error: Option<String>,
}

impl<'a, T: ?Sized> Pending<'a, T> {
    pub fn all(items: impl IntoIterator<Item = &'a mut T>) -> Vec<Self> {
        items.into_iter().map(|item| Self { item, error: None }).collect()
    }
}

impl Client {
    pub fn new(bases: Vec<String>, token: &str) -> Self {
        let config = ureq::Agent::config_builder()
            .http_status_as_error(false)
            .proxy(None)
            .max_idle_connections(CONCURRENCY * bases.len())
            .max_idle_connections_per_host(CONCURRENCY)
            .build();
        Self {
            agent: config.new_agent(),
            bases,
            authorization: format!("Bearer {token}"),
            next_node: AtomicUsize::new(0),
            next_number: AtomicU64::new(1),
        }
    }

    /// Attempts an operation once for each item, and returns the items for which it did not
    /// succeed. Panics if a node returns wrong data.
    pub fn attempt<'a, T: Item + ?Sized>(
        &self,
        items: Vec<Pending<'a, T>>,
        limits: TimeLimits,
        operation: Operation<'_, T>,
    ) -> Vec<Pending<'a, T>> {
        let queue = Mutex::new(items.into_iter());
        let next = || (Instant::now() < limits.deadline).then(|| queue.lock().next()).flatten();
        let failed = Mutex::new(Vec::new());
        let violations = Mutex::new(Vec::new());
        let work = || {
            while let Some(Pending { item, .. }) = next() {
                let index = self.next_node.fetch_add(1, Ordering::Relaxed) % self.bases.len();
                let number = self.next_number.fetch_add(1, Ordering::Relaxed);
                let send = |line: &str, body: &[u8]| self.send(index, line, body, limits.request);
                match operation(item, &send, number) {
                    Ok(()) => {}
                    Err(Failure::Unavailable(error)) => {
                        let error = Some(format!("n{}: {error}", index + 1));
                        failed.lock().push(Pending { item, error });
                    }
                    Err(Failure::Violation(error)) => {
                        violations.lock().push(format!("{}: n{}: {error}", item.name(), index + 1));
                    }
                }
            }
        };
        std::thread::scope(|scope| {
            for _ in 0..CONCURRENCY {
                scope.spawn(work);
            }
        });
        let violations = violations.into_inner();
        assert!(violations.is_empty(), "wrong or missing data in {}", summary(&violations));
        queue.into_inner().chain(failed.into_inner()).collect()
    }

    fn send(
        &self,
        index: usize,
        line: &str,
        body: &[u8],
        timeout: Duration,
    ) -> Result<Response, Failure> {
        let headers = [("authorization", self.authorization.as_str())];
        let request = HttpRequest { line, body, headers: &headers, timeout };
        let response = request.send(&self.agent, &self.bases[index]);
        response.map_err(|error| Failure::Unavailable(error.to_string()))
    }

    /// Panics if a node accepts a request for alice's data that has no token.
    pub fn assert_token_is_required(&self, timeout: Duration) {
        let request = HttpRequest { line: "GET /v1/state/alice", body: b"", headers: &[], timeout };
        for base in &self.bases {
            let response = request.send(&self.agent, base);
            let is_served = response.is_ok_and(|response| response.status == 200);
            assert!(!is_served, "{base} lists a user's values without a token");
        }
    }
}

/// Lists items with their last errors.
pub fn describe<T: Item + ?Sized>(items: &[Pending<'_, T>]) -> String {
    let line = |pending: &Pending<'_, T>| {
        format!("{}: {}", pending.item.name(), pending.error.as_deref().unwrap_or("not attempted"))
    };
    summary(&items.iter().map(line).collect::<Vec<_>>())
}

fn summary(lines: &[String]) -> String {
    let listed = &lines[..lines.len().min(LISTED_ITEMS)];
    format!("{} items, including:\n  {}", lines.len(), listed.join("\n  "))
}
