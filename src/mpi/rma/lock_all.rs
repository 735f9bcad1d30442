//! Takes the shared locks of all targets of a window.
//!
//! The program cannot choose the order of these locks, so holding some while waiting for another
//! could deadlock with a rank that holds several exclusive ones. This backs off like C++'s
//! `std::lock`: if a lock is not granted in time, it releases all others, waits for that one, and
//! starts again. The timeout grows with each attempt, so writers cannot starve it.

use std::sync::Arc;
use std::time::Duration;

use faasm_wire::mpi::rma::LockKind;

use super::error::wait_for_all;
use super::outgoing::Completion;
use super::window::{Link, Window};
use crate::constants as c;
use crate::engine::RankRequest;
use crate::error::Result;

/// The timeout of the first attempt, and its increase. It is much longer than a typical epoch.
const TIMEOUT_STEP: Duration = Duration::from_millis(20);
/// Bounds the network's queues when all ranks of a large job lock or unlock at once.
const MAX_REQUESTS_IN_FLIGHT: usize = 32;

/// A target, and the request for its lock.
type RequestedLock = (u32, Arc<RankRequest>);

impl Window {
    /// Locks all targets except those that have failed. After an error, it holds no lock.
    pub async fn lock_all(&self) -> Result<()> {
        let mut requested = Vec::new();
        let locked = self.lock_with_backoff(&mut requested).await;
        if locked.is_err() {
            requested.into_iter().for_each(|target| self.release(target));
        }
        locked
    }

    /// Releases the locks of [`Self::lock_all`]. The caller must have flushed the window.
    pub async fn unlock_all(&self) {
        let mut in_flight = 0;
        for target in 0..self.size() {
            self.release(target);
            let Ok(Link::Remote(channel)) = self.link(target) else { continue };
            in_flight += 1;
            if in_flight % MAX_REQUESTS_IN_FLIGHT == 0 {
                channel.flush(Completion::Remote).done().await;
            }
        }
    }

    /// Keeps the targets whose locks it holds or waits for in `requested`.
    async fn lock_with_backoff(&self, requested: &mut Vec<u32>) -> Result<()> {
        let mut order: Vec<u32> = (0..self.size()).collect();
        let mut timeout = TIMEOUT_STEP;
        while let Some((busy, request)) = self.try_lock_rest(&order, requested, timeout).await? {
            requested.extract_if(.., |target| *target != busy).for_each(|it| self.release(it));
            self.check_granted(busy, wait_for_all(&[request]).await)?;
            order.retain(|target| *target != busy);
            order.insert(0, busy);
            timeout += TIMEOUT_STEP;
        }
        Ok(())
    }

    /// Locks the targets of `order` after those in `requested`. Returns one that has timed out.
    async fn try_lock_rest(
        &self,
        order: &[u32],
        requested: &mut Vec<u32>,
        timeout: Duration,
    ) -> Result<Option<RequestedLock>> {
        let mut pending = Vec::new();
        for &target in &order[requested.len()..] {
            requested.push(target);
            match self.lock(target, LockKind::Shared) {
                Ok(request) => pending.extend(request.map(|request| (target, request))),
                Err(error) => self.check_granted(target, Err(error))?,
            }
            // Remote requests overlap. A local one is pending only if there is a writer.
            let is_contended = pending.last().is_some_and(|(last, _)| self.is_local(*last));
            if (is_contended || pending.len() == MAX_REQUESTS_IN_FLIGHT)
                && let Some(busy) = self.wait_for_grants(&mut pending, timeout).await?
            {
                return Ok(Some(busy));
            }
        }
        self.wait_for_grants(&mut pending, timeout).await
    }

    /// Returns the first request that times out.
    async fn wait_for_grants(
        &self,
        pending: &mut Vec<RequestedLock>,
        timeout: Duration,
    ) -> Result<Option<RequestedLock>> {
        for (target, request) in pending.drain(..) {
            let requests = [request.clone()];
            tokio::select! {
                biased;
                outcome = wait_for_all(&requests) => self.check_granted(target, outcome)?,
                () = self.exposure.endpoint.sleep(timeout) => return Ok(Some((target, request))),
            }
        }
        Ok(None)
    }

    /// Ignores a failure that the operations on the target will report, so that the other targets
    /// remain accessible.
    fn check_granted(&self, target: u32, outcome: Result<()>) -> Result<()> {
        outcome.or_else(|error| match self.link(target) {
            Ok(Link::Local(_)) => Err(error),
            _ if error.class() == Some(c::MPIX_ERR_PROC_FAILED) => Ok(()),
            _ => Err(error),
        })
    }

    /// Releases a lock now, or as soon as it is granted.
    fn release(&self, target: u32) {
        // This fails only if the lock has been lost with its target or its window.
        drop(self.unlock(target));
    }
}
