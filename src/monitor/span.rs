//! A span: one try of a call on this node. That of a plain call is made without an allocation.

use std::collections::BTreeMap;

use crate::errno::CallError;
use crate::id::{Attempt, CallId, FunctionKey, NodeId};
use crate::wire::calls::{CallEntry, CallTimes};
use crate::wire::jobs::SentTraffic;
use crate::wire::monitor::{SpanQuery, SpanRow, TrafficMatrix};
use crate::wire::mpi::RankSeat;

/// Characters of an error that a row has; the call's record has all of them.
const ROW_DETAIL: usize = 200;

/// Whoever knows the calls that have not ended yet.
pub trait LivingCalls: Send + Sync {
    /// The spans so far of the calls on this node that [fit](SpanQuery::fits) a query.
    fn spans(&self, query: &SpanQuery) -> Vec<CallSpan>;
}

/// One try of a call on this node.
#[derive(Debug, Clone)]
pub struct CallSpan {
    /// The call.
    pub call: CallId,
    /// The root of its tree.
    pub root: CallId,
    /// The call that chained it.
    pub parent: Option<CallId>,
    /// Calls above it.
    pub depth: u32,
    /// W3C trace id of its tree.
    pub trace: u128,
    /// The client's span above the root; 0 for none.
    pub caller_span: u64,
    /// Which try.
    pub attempt: Attempt,
    /// Its function.
    pub key: FunctionKey,
    /// Where it began in that.
    pub entry: CallEntry,
    /// What it is.
    pub role: SpanRole,
    /// When; 0 for what has not happened.
    pub times: CallTimes,
    /// How it ended; `None` while it lives.
    pub result: Option<Result<u8, CallError>>,
}

/// What the call of a span is.
#[derive(Debug, Clone)]
pub enum SpanRole {
    /// A call of a function.
    Plain,
    /// An MPI job of so many ranks.
    Job(u32),
    /// A rank of one.
    Rank(Box<RankSpan>),
}

/// What a span has of a rank.
#[derive(Debug, Clone)]
pub struct RankSpan {
    pub(super) rank: u32,
    pub(super) ranks: u32,
    pub(super) epoch: u32,
    /// By [groups](TrafficMatrix::group) of receivers, so that it does not grow with the job.
    pub(super) sent: Vec<SentTraffic>,
    waits_in: Option<&'static str>,
}

impl SpanRole {
    /// A rank, with what it has sent and the call of MPI in which it waits.
    pub fn rank(seat: &RankSeat, sent: &[SentTraffic], waits_in: Option<&'static str>) -> Self {
        let ranks = u32::try_from(seat.nodes.len()).unwrap_or(u32::MAX);
        let group = TrafficMatrix::group(ranks);
        let mut sums = BTreeMap::new();
        for one in sent {
            let to = one.to - one.to % group;
            let sum = sums.entry(to).or_insert(SentTraffic { to, messages: 0, bytes: 0 });
            sum.messages += one.messages;
            sum.bytes += one.bytes;
        }
        let sent = sums.into_values().collect();
        Self::Rank(Box::new(RankSpan { rank: seat.rank, ranks, epoch: seat.epoch, sent, waits_in }))
    }
}

impl CallSpan {
    /// `user/name`; of a chained pointer `user/name@index`.
    pub(super) fn function(&self) -> String {
        match self.entry {
            CallEntry::Main => self.key.to_string(),
            CallEntry::Table(index) => format!("{}@{index}", self.key),
        }
    }

    pub(super) fn rank(&self) -> Option<&RankSpan> {
        match &self.role {
            SpanRole::Rank(rank) => Some(rank),
            _ => None,
        }
    }

    pub(super) fn job_ranks(&self) -> Option<u32> {
        match self.role {
            SpanRole::Job(ranks) => Some(ranks),
            _ => None,
        }
    }

    /// The memory that it takes.
    pub(super) fn bytes(&self) -> usize {
        let error = self.result.as_ref().and_then(|result| result.as_ref().err());
        let rank = self.rank().map(|rank| size_of::<RankSpan>() + size_of_val(&rank.sent[..]));
        size_of::<Self>() + error.map_or(0, |error| error.detail.len()) + rank.unwrap_or(0)
    }

    /// As other nodes are told of it.
    pub(super) fn row(&self, node: NodeId) -> SpanRow {
        let shortened = |error: &CallError| {
            CallError::new(error.code, error.detail.chars().take(ROW_DETAIL).collect::<String>())
        };
        SpanRow {
            call: self.call,
            root: self.root,
            parent: self.parent,
            depth: self.depth,
            tries: self.rank().map_or(self.attempt.tries(), |rank| rank.epoch),
            function: self.function(),
            node,
            times: self.times,
            result: self.result.as_ref().map(|result| result.as_ref().copied().map_err(shortened)),
            ranks: self.job_ranks(),
            rank: self.rank().map(|rank| rank.rank),
            waits_in: self.rank().and_then(|rank| rank.waits_in).map(str::to_owned),
        }
    }
}
