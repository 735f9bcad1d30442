//! A size-limited log of the spans of calls that finished on this node.
//!
//! Each user has two queues: one for jobs and ranks, and one for other calls. Eviction removes the
//! oldest spans of the largest queue, so a flood of calls displaces neither other users' spans nor
//! jobs. Spans are stored in shared blocks, which readers search without holding the lock.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use faasm_types::id::Name;
use faasm_util::clock::now_us;
use faasm_wire::calls::CallTimes;
use faasm_wire::monitor::{ActivityQuery, NodeActivity};
use parking_lot::Mutex;

use super::activity::ActivityWindow;
use super::otlp::OtlpExporter;
use super::span::{CallSpan, SpanRole};

/// Small enough that dropping a block takes only a few microseconds.
const SPANS_PER_BLOCK: usize = 64;

/// Spans in order of completion.
#[derive(Clone, Default)]
pub(super) struct SpanBlock {
    pub spans: Vec<CallSpan>,
    bytes: usize,
}

#[derive(Default)]
struct SpanQueue {
    full: VecDeque<Arc<SpanBlock>>,
    /// Copied on write, in the rare case that a reader has it.
    open: Arc<SpanBlock>,
    bytes: usize,
}

impl SpanQueue {
    fn push(&mut self, span: CallSpan, bytes: usize) {
        let open = Arc::make_mut(&mut self.open);
        open.spans.push(span);
        open.bytes += bytes;
        self.bytes += bytes;
        if self.open.spans.len() == SPANS_PER_BLOCK {
            let next = SpanBlock { spans: Vec::with_capacity(SPANS_PER_BLOCK), bytes: 0 };
            self.full.push_back(std::mem::replace(&mut self.open, Arc::new(next)));
        }
    }

    /// Drops the oldest block; returns its bytes.
    fn drop_oldest(&mut self) -> usize {
        let bytes = match self.full.pop_front() {
            Some(block) => block.bytes,
            None => std::mem::take(&mut self.open).bytes,
        };
        self.bytes -= bytes;
        bytes
    }
}

/// The number of calls that have finished since the node started.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct FinishedCallCounts {
    pub all: u64,
    pub failed: u64,
}

#[derive(Default)]
struct SpanQueues {
    users: BTreeMap<Name, [SpanQueue; 2]>,
    bytes: usize,
    counts: FinishedCallCounts,
    activity: ActivityWindow,
}

impl SpanQueues {
    fn shrink_to(&mut self, limit: usize) {
        while self.bytes > limit {
            let largest = self.users.values_mut().flatten().max_by_key(|queue| queue.bytes);
            let Some(queue) = largest else { return };
            self.bytes -= queue.drop_oldest();
            if queue.bytes == 0 {
                self.users.retain(|_, queues| queues.iter().any(|queue| queue.bytes > 0));
            }
        }
    }
}

pub struct SpanLog {
    limit: usize,
    queues: Mutex<SpanQueues>,
    exporter: Option<OtlpExporter>,
}

impl SpanLog {
    /// Keeps at most `limit` bytes, and also passes each span to an exporter.
    pub fn new(limit: usize, exporter: Option<OtlpExporter>) -> Arc<Self> {
        Arc::new(Self { limit, queues: Mutex::default(), exporter })
    }

    /// Records a finished call. It may be called from any thread, and never waits for a search or
    /// the collector.
    pub fn record(&self, span: CallSpan) {
        if let Some(exporter) = &self.exporter {
            exporter.offer(&span);
        }
        let (bytes, now_us) = (span.bytes(), now_us());
        let kind = usize::from(matches!(span.role, SpanRole::Job(_) | SpanRole::Rank(_)));
        let mut queues = self.queues.lock();
        queues.counts.all += 1;
        queues.counts.failed += u64::from(!span.has_succeeded());
        if span.is_request() {
            let CallTimes { accepted_us, ended_us, .. } = span.times;
            let has_failed = !span.has_succeeded() && !span.is_cancelled();
            queues.activity.record(
                &span.key,
                has_failed,
                ended_us.saturating_sub(accepted_us),
                now_us,
            );
        }
        queues.bytes += bytes;
        queues.users.entry(span.key.user.clone()).or_default()[kind].push(span, bytes);
        queues.shrink_to(self.limit);
    }

    /// Returns a snapshot of the blocks of one user, or of all users.
    pub(super) fn blocks(&self, user: Option<&str>) -> Vec<Arc<SpanBlock>> {
        let queues = self.queues.lock();
        let is_selected = |name: &Name| user.is_none_or(|user| user == name.as_str());
        let users = queues.users.iter().filter(|(name, _)| is_selected(name));
        let mut blocks = Vec::new();
        for queue in users.flat_map(|(_, queues)| queues) {
            blocks.extend(queue.full.iter().cloned());
            blocks.push(queue.open.clone());
        }
        blocks
    }

    pub(super) fn activity(&self, query: &ActivityQuery) -> NodeActivity {
        self.queues.lock().activity.report(query, now_us())
    }

    pub(super) fn counts(&self) -> FinishedCallCounts {
        self.queues.lock().counts
    }

    pub(super) fn exporter(&self) -> Option<&OtlpExporter> {
        self.exporter.as_ref()
    }
}
