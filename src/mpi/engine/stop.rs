//! A node's side of the protocol that [stops](crate::stop) a job: passes orders to its ranks, and
//! reports what is still in progress.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use faasm_wire::jobs::stop::{CollectiveCount, DelayKind, MAX_STOP_HINTS, StopOrder, StopReport};
use faasm_wire::mpi::RankRoute;
use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

use super::endpoint::RankEndpoint;
use super::failure::is_collective;
use super::world::RankWorld;
use super::{Envelope, RankRequest, SendOperation, SendPayload};
use crate::stop::StopGate;

/// It is aligned so that its counters share no cache line with what ranks read for every message.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(super) struct WorldStop {
    /// The latest stop that has ended. It is locked while an order or a release is applied.
    released: Mutex<u64>,
    begun: AtomicU64,
    ended: AtomicU64,
}

impl WorldStop {
    /// Counts a message to another node, or a transfer, before it starts.
    pub fn begin_work(&self) {
        self.begun.fetch_add(1, Ordering::SeqCst);
    }

    /// Counts a message from another node, or a transfer, after all its effects.
    pub fn end_work(&self) {
        self.ended.fetch_add(1, Ordering::SeqCst);
    }
}

impl RankWorld {
    /// Handles one round of a stop.
    pub fn stop_ranks(&self, order: &StopOrder) -> StopReport {
        let mut report = StopReport::default();
        let released = self.stop.released.lock();
        if order.stop <= *released {
            report.add_delay(DelayKind::Unsupported, || "the ranks have been released".to_owned());
            return report;
        }
        // Ranks start work, and work completes operations, so the three are read in this order.
        self.local_ranks().for_each(|(rank, local)| local.gate.on_order(order, rank, &mut report));
        report.collectives = CollectiveCount::highest(report.collectives);
        report.backlogs = CollectiveCount::highest(report.backlogs);
        report.ended = self.stop.ended.load(Ordering::SeqCst);
        report.begun = self.stop.begun.load(Ordering::SeqCst);
        if let Some(cause) = self.lock_failures().map(|failures| failures.describe()) {
            report.add_delay(DelayKind::Unsupported, || cause);
        } else if report.delay.as_ref().is_none_or(|delay| delay.kind != DelayKind::Running) {
            self.report_open_operations(&mut report);
            report.dependencies = self
                .dependencies()
                .into_iter()
                .take(MAX_STOP_HINTS)
                .map(|(from, to)| RankRoute { from, to })
                .collect();
        }
        report
    }

    /// Ends a stop, whether or not it has succeeded.
    pub fn release_ranks(&self, stop: u64) {
        let mut released = self.stop.released.lock();
        if stop > *released {
            *released = stop;
            self.local_ranks().for_each(|(_, local)| local.gate.release());
        }
    }

    /// Wraps a task that moves a payload, so that a checkpoint waits for it.
    pub(super) fn transfer<F: Future<Output = ()>>(
        self: &Arc<Self>,
        task: F,
    ) -> impl Future<Output = ()> + use<F> {
        let world = Arc::clone(self);
        self.stop.begin_work();
        self.abort_on_panic(task).map(move |()| world.stop.end_work())
    }

    /// Reports the operations whose intermediate state cannot be saved.
    fn report_open_operations(&self, report: &mut StopReport) {
        let mut add = |rank: u32, operation: &str| {
            report.add_delay(DelayKind::Blocked, || {
                format!("rank {rank} has not completed {operation}")
            });
        };
        let mut lagging = Vec::from_iter(self.collectives.find_lagging_rank());
        for (rank, local) in self.local_ranks() {
            if local.operations.load(Ordering::SeqCst) > 0 {
                add(rank, "a nonblocking collective or file operation");
            }
            if local.mailbox.lock().unexpected().any(|it| is_collective(it.envelope.context)) {
                lagging.push(rank);
            }
        }
        lagging.iter().for_each(|rank| add(*rank, "a collective"));
        if let Some(rank) = self.windows.all().iter().find_map(|window| window.busy_origin()) {
            add(rank, "a one-sided operation");
        }
        report.delayed.extend(lagging);
    }

    /// Returns the rank and the peer of each unmatched receive and waiting send in the inboxes.
    fn dependencies(&self) -> BTreeSet<(u32, u32)> {
        let mut found = BTreeSet::new();
        for (rank, local) in self.local_ranks() {
            let inbox = local.mailbox.lock();
            found.extend(inbox.posted().filter_map(|it| Some((rank, it.pattern.world_source?))));
            let waiting = inbox.unexpected().filter(|it| it.request.is_some() || it.send_id > 0);
            found.extend(waiting.map(|message| (message.from, rank)));
        }
        found
    }
}

impl RankEndpoint {
    pub fn world(&self) -> &Arc<RankWorld> {
        &self.world
    }

    pub(crate) fn gate(&self) -> &Arc<StopGate> {
        &self.local.gate
    }

    /// Sends an empty message that does not count as the program's traffic.
    pub(crate) fn notify(&self, to: u32, envelope: Envelope) {
        let (route, request) = (RankRoute { from: self.rank, to }, RankRequest::pending());
        let send = SendOperation { route, envelope, is_synchronous: false, request: &request };
        let payload = SendPayload::Host(Bytes::new());
        match self.world.local_rank(to) {
            Some(receiver) => self.world.send_local(&receiver, send, payload),
            None => self.world.send_remote(send, payload),
        }
    }

    /// Like [`Self::spawn`], for a task that must complete before the rank is saved.
    pub fn spawn_operation(&self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        let local = self.local.clone();
        local.operations.fetch_add(1, Ordering::SeqCst);
        self.spawn(task.map(move |()| _ = local.operations.fetch_sub(1, Ordering::SeqCst)))
    }

    /// Makes the rank park before its `n`th further MPI call, so that a test can choose the point
    /// of a checkpoint. The future completes then, or when the rank exits.
    pub fn stop_at_call(&self, n: u64) -> impl Future<Output = ()> + Send + use<> {
        let (sender, closed) = oneshot::channel();
        self.local.gate.set_trigger(Some((n, sender)));
        if self.has_exited.load(Ordering::Acquire) {
            self.local.gate.set_trigger(None);
        }
        closed.map(drop)
    }
}
