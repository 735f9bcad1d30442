//! A span describes one attempt of a call on this node. Creating the span of a plain call does not
//! allocate.

use std::collections::BTreeMap;

use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{Attempt, CallId, FunctionKey, NodeId};
use faasm_wire::actors::ActorKey;
use faasm_wire::calls::endpoint::HttpSummary;
use faasm_wire::calls::{CallEntry, CallTimes};
use faasm_wire::jobs::SentTraffic;
use faasm_wire::monitor::{SpanQuery, SpanRow, TrafficMatrix};
use faasm_wire::mpi::RankAssignment;

/// Error details in a row are truncated to this length; the call's record has the full text.
const MAX_ROW_DETAIL_CHARS: usize = 200;

/// For a first attempt, the first 16 digits of the call id. Never 0, which means no span.
pub fn span_id(call: CallId, attempt: Attempt) -> u64 {
    ((call.0 >> 64) as u64 ^ u64::from(attempt.tries())).max(1)
}

/// A source of spans for calls that have not finished.
pub trait ActiveSpanSource: Send + Sync {
    /// Returns the partial spans of the calls on this node that [match](SpanQuery::matches) a query.
    fn spans(&self, query: &SpanQuery) -> Vec<CallSpan>;
}

#[derive(Debug, Clone)]
pub struct CallSpan {
    pub call: CallId,
    /// The root of its tree.
    pub root: CallId,
    pub parent: Option<CallId>,
    /// The depth in the call tree; 0 for a root.
    pub depth: u32,
    /// W3C trace id of its tree.
    pub trace: u128,
    /// The id of the client's span that is the parent of the root; 0 for none.
    pub caller_span: u64,
    pub attempt: Attempt,
    pub key: FunctionKey,
    pub entry: CallEntry,
    pub role: SpanRole,
    pub times: CallTimes,
    /// `None` until the call finishes.
    pub result: Option<Result<u8, CallError>>,
}

#[derive(Debug, Clone)]
pub enum SpanRole {
    /// A call of a function.
    Plain,
    /// An MPI job with this number of ranks.
    Job(u32),
    /// A rank of an MPI job.
    Rank(Box<RankSpan>),
    /// A call that serves an HTTP request, with the status that the function wrote.
    Endpoint(Box<HttpSummary>),
    /// A message to the actor with this key.
    Message(ActorKey),
    /// One stay of that actor in memory.
    Activation(ActorKey),
}

#[derive(Debug, Clone)]
pub struct RankSpan {
    pub(super) rank: u32,
    pub(super) ranks: u32,
    pub(super) attempt: u32,
    /// By [groups](TrafficMatrix::group_size) of receivers, so that it does not grow with the job.
    pub(super) sent: Vec<SentTraffic>,
    waits_in: Option<&'static str>,
}

impl SpanRole {
    /// Describes a rank with its traffic and the MPI function in which it is blocked.
    pub fn rank(
        assignment: &RankAssignment,
        sent: &[SentTraffic],
        waits_in: Option<&'static str>,
    ) -> Self {
        let ranks = match &assignment.spawned {
            Some(spawned) => spawned.initial_ranks,
            None => u32::try_from(assignment.nodes.len()).unwrap_or(u32::MAX),
        };
        let group = TrafficMatrix::group_size(ranks);
        let mut sums = BTreeMap::new();
        // The matrix has only the job's initial ranks.
        for one in sent.iter().filter(|one| one.to < ranks && assignment.spawned.is_none()) {
            let to = one.to - one.to % group;
            let sum = sums.entry(to).or_insert(SentTraffic { to, messages: 0, bytes: 0 });
            sum.messages += one.messages;
            sum.bytes += one.bytes;
        }
        let sent = sums.into_values().collect();
        let (rank, attempt) = (assignment.job_rank(), assignment.attempt);
        Self::Rank(Box::new(RankSpan { rank, ranks, attempt, sent, waits_in }))
    }
}

impl CallSpan {
    /// Returns `user/name`, `user/name@index` for a chained function pointer, or `user/name@init`
    /// for the initialization before a snapshot.
    pub(super) fn function(&self) -> String {
        match self.entry {
            CallEntry::Main => self.key.to_string(),
            CallEntry::Table(index) => format!("{}@{index}", self.key),
            CallEntry::Initialize => format!("{}@init", self.key),
        }
    }

    pub(super) fn rank(&self) -> Option<&RankSpan> {
        match &self.role {
            SpanRole::Rank(rank) => Some(rank),
            _ => None,
        }
    }

    pub(super) fn http(&self) -> Option<&HttpSummary> {
        match &self.role {
            SpanRole::Endpoint(http) => Some(http),
            _ => None,
        }
    }

    pub(super) fn actor(&self) -> Option<&str> {
        match &self.role {
            SpanRole::Message(key) | SpanRole::Activation(key) => Some(key.as_str()),
            _ => None,
        }
    }

    /// Whether it counts in its function's statistics. A job counts instead of its ranks, and
    /// messages instead of their activation.
    pub(super) fn is_request(&self) -> bool {
        !matches!(self.role, SpanRole::Rank(_) | SpanRole::Activation(_))
            && self.entry != CallEntry::Initialize
    }

    pub(super) fn has_succeeded(&self) -> bool {
        matches!(self.result, Some(Ok(0))) && !self.http().is_some_and(HttpSummary::is_server_error)
    }

    pub(super) fn is_cancelled(&self) -> bool {
        matches!(&self.result, Some(Err(error)) if error.code == Errno::Cancelled)
    }

    pub(super) fn job_ranks(&self) -> Option<u32> {
        match self.role {
            SpanRole::Job(ranks) => Some(ranks),
            _ => None,
        }
    }

    /// The span's memory footprint.
    pub(super) fn bytes(&self) -> usize {
        let error = self.result.as_ref().and_then(|result| result.as_ref().err());
        let rank = self.rank().map(|rank| size_of::<RankSpan>() + size_of_val(&rank.sent[..]));
        let role = rank.or_else(|| self.http().map(HttpSummary::bytes));
        let role = role.or_else(|| self.actor().map(str::len));
        size_of::<Self>() + error.map_or(0, |error| error.detail.len()) + role.unwrap_or(0)
    }

    /// Converts the span to its wire format.
    pub(super) fn row(&self, node: NodeId) -> SpanRow {
        let shortened = |error: &CallError| {
            let detail: String = error.detail.chars().take(MAX_ROW_DETAIL_CHARS).collect();
            error.with_detail(detail)
        };
        SpanRow {
            call: self.call,
            root: self.root,
            parent: self.parent,
            depth: self.depth,
            prior_attempts: self.rank().map_or(self.attempt.tries(), |rank| rank.attempt),
            function: self.function(),
            node,
            times: self.times,
            result: self.result.as_ref().map(|result| result.as_ref().copied().map_err(shortened)),
            ranks: self.job_ranks(),
            rank: self.rank().map(|rank| rank.rank),
            blocked_in: self.rank().and_then(|rank| rank.waits_in).map(str::to_owned),
        }
    }
}
