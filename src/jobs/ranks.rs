//! A rank on the node that runs it, and its messages to the launcher.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::Jobs;
use crate::backoff::Backoff;
use crate::calls::role::RankCall;
use crate::id::{CallId, NodeId};
use crate::instance::RankNews;
use crate::wire::calls::{CallReply, INLINE_MAX};
use crate::wire::jobs::{JobMessage, JobRequest, RankEnd, SentTraffic};
use crate::wire::mpi::RankSeat;

/// Output is flushed at the next tick, or at once when this many bytes are buffered.
const SOON: usize = 32 << 10;
/// Further output is dropped. With this backlog, the launcher is effectively lost.
const MOST_UNSENT: usize = 64 << 20;
/// The initial and maximum interval at which rank 0 polls for stdin.
const POLL: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(50));

pub(super) struct LocalRank {
    jobs: Arc<Jobs>,
    launcher: NodeId,
    job: CallId,
    epoch: u32,
    rank: u32,
    /// The final report, as far as it is known.
    end: Mutex<RankEnd>,
    unsent: Mutex<Vec<u8>>,
}

impl LocalRank {
    pub fn new(jobs: Arc<Jobs>, launcher: NodeId, seat: &RankSeat) -> Arc<Self> {
        let RankSeat { world: job, epoch, rank, .. } = *seat;
        let (end, unsent) = Default::default();
        Arc::new(Self { jobs, launcher, job, epoch, rank, end, unsent })
    }

    /// Sends the buffered output to the launcher. What cannot be sent is retried at the next tick.
    pub fn pass_on(self: &Arc<Self>) {
        // The lock is held while sending, to preserve the order.
        let mut unsent = self.unsent.lock();
        let message = JobMessage::Printed(self.rank);
        let is_sent = |part: &&[u8]| self.jobs.tell(self.launcher, self.job, message, part);
        let sent: usize = unsent.chunks(INLINE_MAX).take_while(is_sent).map(<[u8]>::len).sum();
        unsent.drain(..sent);
        if !unsent.is_empty() {
            self.jobs.writers.lock().push(Arc::downgrade(self));
        }
    }
}

impl RankCall for LocalRank {
    fn wrote(self: Arc<Self>, text: &[u8]) {
        let mut unsent = self.unsent.lock();
        let before = unsent.len();
        if before >= MOST_UNSENT {
            return;
        }
        unsent.extend_from_slice(text);
        drop(unsent);
        if before + text.len() >= SOON {
            self.pass_on();
        } else if before == 0 && !text.is_empty() {
            self.jobs.writers.lock().push(Arc::downgrade(&self));
        }
    }

    fn stdin(&self, at: u64) -> BoxFuture<'_, Bytes> {
        Box::pin(async move {
            if self.rank != 0 {
                return Bytes::new();
            }
            let mut backoff = Backoff::new(POLL.0, POLL.1);
            loop {
                let request = JobRequest::Typed(at);
                match self.jobs.ask(self.launcher, self.job, request, Bytes::new()).await {
                    Some((CallReply::Text(false), part)) if part.is_empty() => {}
                    Some((_, part)) => return part,
                    // Retry. If the launcher is lost, this rank will be aborted.
                    None => {}
                }
                tokio::time::sleep(backoff.pause()).await;
            }
        })
    }

    fn news(&self, news: RankNews) {
        match news {
            RankNews::Begun => self.end.lock().begun = true,
            RankNews::Finalized => self.end.lock().finalized = true,
            RankNews::Deals => self.end.lock().dealt = true,
            RankNews::Tolerates => {
                self.jobs.tell(self.launcher, self.job, JobMessage::Tolerates(self.rank), &[]);
            }
        }
    }

    fn waits_in(&self) -> Option<&'static str> {
        self.jobs.worlds.as_ref()?.waits_in(self.job, self.epoch, self.rank)
    }

    fn sent(&self) -> Vec<SentTraffic> {
        let worlds = self.jobs.worlds.as_ref();
        worlds.map(|all| all.sent(self.job, self.epoch, self.rank)).unwrap_or_default()
    }

    fn end(self: Arc<Self>) -> RankEnd {
        self.pass_on();
        let sent = self.sent();
        let aborted = self.jobs.worlds.as_ref().and_then(|all| all.aborted(self.job, self.epoch));
        RankEnd { sent, aborted, ..self.end.lock().clone() }
    }
}
