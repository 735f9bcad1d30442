//! Makes calls wait for their share of a limited address space.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use faasm_types::errno::{CallError, Errno};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::layout::AddressLayout;
use super::queue::{AddressQueue, AddressRequest, WaiterKey};

/// A wait fails if no waiter has been served for this long, because the holders may be waiting for
/// it.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

pub struct AddressBudget {
    queue: Mutex<AddressQueue<oneshot::Sender<AddressPermit>>>,
    /// The number of requests that were granted after a wait.
    grants: AtomicU64,
    /// The size of the whole address space, in bytes.
    size: u64,
}

/// A share of an [`AddressBudget`], which is released on drop.
pub struct AddressPermit {
    budget: Arc<AddressBudget>,
    request: AddressRequest,
}

/// Withdraws a request whose call has stopped waiting.
struct QueuedRequest<'a> {
    budget: &'a AddressBudget,
    key: WaiterKey,
}

impl AddressBudget {
    /// Returns `None` if the address space is ample.
    pub fn new(layout: &AddressLayout) -> Option<Arc<Self>> {
        let queue = AddressQueue::new(layout.share()?, layout.instance_bytes(1));
        Some(Arc::new(Self {
            queue: Mutex::new(queue),
            grants: AtomicU64::new(0),
            size: layout.limit?,
        }))
    }

    pub fn try_acquire(self: &Arc<Self>, request: AddressRequest) -> Option<AddressPermit> {
        let is_taken = self.queue.lock().try_take(&request);
        is_taken.then(|| AddressPermit { budget: self.clone(), request })
    }

    /// Must be polled in the context of a runtime with timers.
    pub async fn acquire(
        self: &Arc<Self>,
        request: AddressRequest,
    ) -> Result<AddressPermit, CallError> {
        let (send, mut receive) = oneshot::channel();
        let _queued = {
            let mut queue = self.queue.lock();
            if queue.try_take(&request) {
                return Ok(AddressPermit { budget: self.clone(), request });
            }
            if !queue.could_fit(&request) {
                return Err(self.error("is too small for it"));
            }
            QueuedRequest { budget: self, key: queue.enqueue(request, send) }
        };
        loop {
            let grants = self.grants.load(Ordering::Relaxed);
            if let Ok(permit) = tokio::time::timeout(STALL_TIMEOUT, &mut receive).await {
                return Ok(permit.expect("a queued request keeps its sender"));
            }
            if self.grants.load(Ordering::Relaxed) == grants {
                let seconds = STALL_TIMEOUT.as_secs();
                return Err(self.error(&format!("has been held by other calls for {seconds} s")));
            }
        }
    }

    pub fn has_waiters(&self) -> bool {
        self.queue.lock().has_waiters()
    }

    fn error(&self, cause: &str) -> CallError {
        let detail = format!(
            "failed to start the call: the node's address space of {} MiB {cause}; raise the \
             node's limit with `ulimit -v` or `-d`, or run fewer calls, ranks and actors at once",
            self.size >> 20
        );
        CallError::new(Errno::NoMem, detail)
    }
}

impl Drop for QueuedRequest<'_> {
    fn drop(&mut self) {
        self.budget.queue.lock().cancel(self.key);
    }
}

impl Drop for AddressPermit {
    fn drop(&mut self) {
        let granted = self.budget.queue.lock().release(&self.request);
        for (request, waiter) in granted {
            self.budget.grants.fetch_add(1, Ordering::Relaxed);
            // If the call has just stopped waiting, the permit is released again.
            drop(waiter.send(Self { budget: self.budget.clone(), request }));
        }
    }
}

#[cfg(test)]
mod tests {
    use faasm_types::id::Name;

    use super::*;

    /// A budget for one instance, and a request for it.
    fn single_instance() -> (Arc<AddressBudget>, AddressRequest) {
        let layout = AddressLayout { limit: Some(1 << 30), memory: 256 << 20, stack: 8 << 20 };
        let bytes = layout.instance_bytes(1);
        let request = AddressRequest { user: Name::new("alice").unwrap(), bytes, depth: Some(0) };
        (AddressBudget::new(&layout).unwrap(), request)
    }

    #[tokio::test(start_paused = true)]
    async fn calls_wait_for_as_long_as_others_make_progress() {
        let (budget, request) = single_instance();
        let calls = (0..5).map(|_| async {
            let _permit = budget.acquire(request.clone()).await.unwrap();
            tokio::time::sleep(STALL_TIMEOUT * 2 / 3).await;
        });
        let start = tokio::time::Instant::now();
        futures_util::future::join_all(calls).await;
        assert!(start.elapsed() > STALL_TIMEOUT * 3);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_wait_fails_with_an_error_that_names_the_limit() {
        let (budget, request) = single_instance();
        let held = budget.try_acquire(request.clone()).unwrap();
        let error = budget.acquire(request.clone()).await.err().unwrap();
        assert_eq!(error.code, Errno::NoMem);
        assert!(error.detail.contains("1024 MiB") && error.detail.contains("ulimit -v"), "{error}");
        assert!(!budget.has_waiters());
        drop(held);
        assert!(budget.try_acquire(request).is_some());
    }
}
