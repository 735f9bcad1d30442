//! Calls that are MPI jobs or their ranks, and what [`crate::jobs`] does for them.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::accounts::CallPermit;
use super::live::LiveCall;
use super::spec::CallSpec;
use crate::errno::CallError;
use crate::id::NodeId;
use crate::instance::{FunctionJob, RankNews};
use crate::wire::jobs::{JobRecord, RankEnd, SentTraffic};
use crate::wire::mpi::RankSeat;

/// What kind of call it is.
pub enum CallRole {
    /// A call of a function.
    Plain,
    /// An MPI job. It runs no instance, and stays on the node that made it.
    Job(Arc<dyn JobCall>),
    /// A rank of one, with the ticket of the permit that is reserved for it.
    Rank(RankSeat, u64),
}

impl CallRole {
    /// Whether it is a rank.
    pub fn is_rank(&self) -> bool {
        matches!(self, Self::Rank(..))
    }

    /// The job, if it is one.
    pub fn job(&self) -> Option<&Arc<dyn JobCall>> {
        match self {
            Self::Job(job) => Some(job),
            _ => None,
        }
    }
}

/// The jobs of a node.
pub trait JobPort: Send + Sync {
    /// The role of a chained call that is a job of so many ranks.
    fn chained(self: Arc<Self>, spec: &CallSpec, ranks: u32) -> Result<CallRole, CallError>;
    /// Takes a permit that the launcher on a node has reserved here.
    fn reserved(&self, by: NodeId, seat: &RankSeat, ticket: u64) -> Result<CallPermit, CallError>;
    /// Gives an instance what it needs to be a rank of the job that `launcher` runs.
    fn seat(
        self: Arc<Self>,
        launcher: NodeId,
        seat: &RankSeat,
        instance: &mut FunctionJob,
    ) -> Result<Arc<dyn RankCall>, CallError>;
}

/// One job.
pub trait JobCall: Send + Sync {
    /// Runs it, and passes its end to [`Calls::finish`](super::Calls::finish).
    fn launch(self: Arc<Self>, live: Arc<LiveCall>);
    /// What it waits for, or its size.
    fn note(&self) -> String;
    /// What its record says.
    fn record(&self) -> JobRecord;
}

/// One rank that runs here.
pub trait RankCall: Send + Sync {
    /// It has printed something.
    fn wrote(self: Arc<Self>, text: &[u8]);
    /// Waits for its job's stdin from this byte on; empty at the end.
    fn stdin(&self, at: u64) -> BoxFuture<'_, Bytes>;
    /// It has reached a point that matters for how its job ends.
    fn news(&self, news: RankNews);
    /// The call of MPI in which it waits, if it does.
    fn waits_in(&self) -> Option<&'static str>;
    /// What it has sent to other ranks.
    fn sent(&self) -> Vec<SentTraffic>;
    /// It has ended: passes on what it printed last, and returns how it left its job.
    fn end(self: Arc<Self>) -> RankEnd;
}
