//! Fault-tolerant agreement, as `MPIX_Comm_agree` and `MPIX_Comm_shrink` of ULFM require: all
//! surviving ranks of a communicator return the same value, even if ranks fail meanwhile.
//!
//! This is consensus with a rotating coordinator, which relies on the engine to report failed
//! ranks. The lowest rank that is not known to have failed collects a contribution from every other
//! rank, decides, and sends the decision to all. If it fails, the next rank takes over.
//!
//! A rank that has returned a decision keeps sending it in place of its contribution, until it
//! completes the next agreement. A new coordinator waits for every surviving rank and adopts such a
//! decision, so it never contradicts one that a survivor has returned.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::task::AbortHandle;

use super::comm::Communicator;
use super::constants as c;
use super::context_ids::AGREEMENTS;
use super::engine::{
    Envelope, MatchPattern, RankEndpoint, RankRequest, ReceiveTarget, SendCompletion, SendPayload,
};
use super::error::{MpiError, Result, error};

/// The message kinds, in the low two bits of the tag: a contribution, a decision, and a new
/// coordinator's query for an earlier decision.
const CONTRIBUTION: i32 = 0;
const DECISION: i32 = 1;
const QUERY: i32 = 2;
/// The size limit of a message, which is mostly a list of ranks.
const MAX_MESSAGE_BYTES: u64 = 64 << 10;

/// A rank's contribution, or the decision.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AgreedValue {
    /// The bitwise AND of all flags.
    pub flag: i32,
    /// A unique context for a new communicator.
    pub context: u64,
    /// The world ranks that any participant knew to have failed.
    pub failed: Vec<u32>,
}

/// The number of agreements on a communicator, and the task that serves the latest decision.
#[derive(Debug, Default)]
pub struct PastAgreements(Mutex<(u32, Option<AbortHandle>)>);

impl Drop for PastAgreements {
    fn drop(&mut self) {
        if let Some(last) = self.0.get_mut().1.take() {
            last.abort();
        }
    }
}

/// One rank's state in one agreement.
struct AgreementParticipant {
    endpoint: Arc<RankEndpoint>,
    comm: Arc<Communicator>,
    sequence: u32,
}

/// Runs an agreement. Every surviving rank of the communicator must call this.
pub async fn agree(
    endpoint: Arc<RankEndpoint>,
    comm: Arc<Communicator>,
    proposal: AgreedValue,
) -> Result<AgreedValue> {
    if comm.remote.is_some() {
        return error(c::MPI_ERR_COMM, "agreement is not supported on intercommunicators");
    }
    let sequence = {
        let mut past = comm.agreements.0.lock();
        past.0 = (past.0 + 1) & 0x0fff_ffff;
        past.0
    };
    let participant = AgreementParticipant { endpoint, comm, sequence };
    let value = participant.run(proposal).await?;
    let (endpoint, comm) = (participant.endpoint.clone(), participant.comm.clone());
    let responder = endpoint.spawn(participant.serve_decision(value.clone()));
    // Every participant in this agreement has completed the previous one.
    if let Some(previous) = comm.agreements.0.lock().1.replace(responder) {
        previous.abort();
    }
    Ok(value)
}

impl AgreementParticipant {
    async fn run(&self, proposal: AgreedValue) -> Result<AgreedValue> {
        let mut lost: Vec<u32> = Vec::new();
        loop {
            let failed = self.endpoint.failed_ranks();
            let has_failed =
                |rank: u32| lost.contains(&rank) || failed.contains(&self.world_rank(rank));
            let coordinator =
                (0..self.comm.rank).find(|rank| !has_failed(*rank)).unwrap_or(self.comm.rank);
            if coordinator == self.comm.rank {
                return self.coordinate(proposal, &lost).await;
            }
            self.send(coordinator, CONTRIBUTION, &AgreedValue { context: 0, ..proposal.clone() });
            match self.receive(coordinator, DECISION).await {
                Ok(value) => return Ok(value),
                Err(_) => lost.push(coordinator),
            }
        }
    }

    async fn coordinate(&self, proposal: AgreedValue, lost: &[u32]) -> Result<AgreedValue> {
        let size = self.comm.group.size();
        let (mut value, mut decided) = (proposal, None);
        let others: Vec<u32> = (0..size).filter(|rank| *rank != self.comm.rank).collect();
        let mut contributors = Vec::new();
        // An earlier coordinator may have sent its decision to some ranks before it failed.
        if self.comm.rank > 0 {
            others.iter().for_each(|rank| self.send(*rank, QUERY, &AgreedValue::default()));
        }
        for rank in others {
            let world = self.world_rank(rank);
            let contribution =
                match lost.contains(&rank) || self.endpoint.failed_ranks().contains(&world) {
                    true => None,
                    false => self.receive(rank, CONTRIBUTION).await.ok(),
                };
            let Some(contribution) = contribution else {
                value.failed.push(world);
                continue;
            };
            contributors.push(rank);
            // A contribution has no context, so this is an earlier coordinator's decision.
            if contribution.context != 0 {
                decided = Some(contribution);
                continue;
            }
            value.flag &= contribution.flag;
            value.failed.extend(contribution.failed);
        }
        value.failed.sort_unstable();
        value.failed.dedup();
        let value = decided.unwrap_or(value);
        contributors.into_iter().for_each(|rank| self.send(rank, DECISION, &value));
        Ok(value)
    }

    /// Sends the decision to ranks that missed it because the coordinator failed: those that send
    /// their contribution here, and new coordinators that query this rank.
    async fn serve_decision(self, value: AgreedValue) {
        let size = self.comm.group.size();
        let others = (0..size).filter(|rank| *rank != self.comm.rank);
        let queries =
            others.flat_map(|rank| [(rank, CONTRIBUTION, DECISION), (rank, QUERY, CONTRIBUTION)]);
        let queries: Vec<_> = queries
            .map(|(rank, kind, reply_kind)| (rank, reply_kind, self.post(rank, kind)))
            .collect();
        let replies = queries.iter().map(|(rank, reply_kind, posted)| async {
            if posted.request.done().await.error == c::MPI_SUCCESS {
                self.send(*rank, *reply_kind, &value);
            }
        });
        futures_util::future::join_all(replies).await;
    }

    fn world_rank(&self, rank: u32) -> u32 {
        self.comm.group.world_rank(rank).expect("participants are members of the group")
    }

    /// Posts a receive for one kind of message from a rank.
    fn post(&self, rank: u32, kind: i32) -> PostedGuard {
        let (context, tag) = (self.comm.context | AGREEMENTS, Some(self.tag(kind)));
        let world_source = self.comm.group.world_rank(rank);
        let pattern = MatchPattern { context, source: Some(rank), world_source, tag };
        let request = self.endpoint.receive(pattern, ReceiveTarget::Host(MAX_MESSAGE_BYTES));
        PostedGuard { endpoint: self.endpoint.clone(), request }
    }

    fn tag(&self, kind: i32) -> i32 {
        (self.sequence << 2).cast_signed() | kind
    }

    fn send(&self, rank: u32, kind: i32, value: &AgreedValue) {
        let to = self.world_rank(rank);
        let context = self.comm.context | AGREEMENTS;
        let envelope = Envelope { context, source: self.comm.rank, tag: self.tag(kind) };
        let payload = SendPayload::Host(encode(value));
        self.endpoint.send(to, envelope, payload, SendCompletion::Standard);
    }

    async fn receive(&self, rank: u32, kind: i32) -> Result<AgreedValue> {
        let posted = self.post(rank, kind);
        let status = posted.request.done().await;
        match (status.error, posted.request.take_bytes().and_then(|bytes| decode(&bytes))) {
            (c::MPI_SUCCESS, Some(value)) => Ok(value),
            (c::MPI_SUCCESS, None) => {
                error(c::MPI_ERR_INTERN, "received a malformed agreement message")
            }
            (class, _) => Err(MpiError::new(class, "a rank failed during the agreement")),
        }
    }
}

/// Cancels a receive that is still pending when it is dropped.
struct PostedGuard {
    endpoint: Arc<RankEndpoint>,
    request: Arc<RankRequest>,
}

impl Drop for PostedGuard {
    fn drop(&mut self) {
        if !self.request.is_done() {
            self.endpoint.cancel(&self.request);
        }
    }
}

fn encode(value: &AgreedValue) -> Bytes {
    let mut bytes = value.flag.to_le_bytes().to_vec();
    bytes.extend_from_slice(&value.context.to_le_bytes());
    value.failed.iter().for_each(|rank| bytes.extend_from_slice(&rank.to_le_bytes()));
    bytes.into()
}

fn decode(bytes: &[u8]) -> Option<AgreedValue> {
    let (flag, rest) = bytes.split_first_chunk::<4>()?;
    let (context, rest) = rest.split_first_chunk::<8>()?;
    let (ranks, rest) = rest.as_chunks::<4>();
    let failed = ranks.iter().map(|rank| u32::from_le_bytes(*rank)).collect();
    let (flag, context) = (i32::from_le_bytes(*flag), u64::from_le_bytes(*context));
    rest.is_empty().then_some(AgreedValue { flag, context, failed })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::RankWorld;
    use crate::group::ProcessGroup;

    fn members(size: u32) -> Vec<(Arc<RankEndpoint>, Arc<Communicator>)> {
        let world = RankWorld::local(size, tokio::runtime::Handle::current());
        let comm = |rank| Communicator::new(0, ProcessGroup::new((0..size).collect()), rank, None);
        (0..size)
            .map(|rank| (RankEndpoint::new(world.clone(), rank), Arc::new(comm(rank))))
            .collect()
    }

    fn mine(rank: u32) -> AgreedValue {
        AgreedValue { flag: !(1 << rank), context: u64::from(rank + 1) << 40, failed: Vec::new() }
    }

    #[tokio::test]
    async fn the_decision_combines_all_flags() {
        for size in [1, 2, 7] {
            let members = members(size);
            for _ in 0..3 {
                let parts = members.iter().enumerate().map(|(rank, (endpoint, comm))| {
                    agree(endpoint.clone(), comm.clone(), mine(u32::try_from(rank).unwrap()))
                });
                let values = futures_util::future::join_all(parts).await;
                let expected =
                    AgreedValue { flag: !((1 << size) - 1), context: 1 << 40, failed: vec![] };
                assert!(values.into_iter().all(|value| value.unwrap() == expected));
            }
        }
    }

    /// The coordinator fails after sending its decision to only one rank.
    #[tokio::test]
    async fn the_decision_of_a_failed_coordinator_is_adopted() {
        let members = members(4);
        members.iter().for_each(|(endpoint, _)| endpoint.set_fault_tolerant(true));
        let decided = AgreedValue { flag: 77, context: 1 << 42, failed: vec![] };
        let part = |rank: usize| {
            let (endpoint, comm) = &members[rank];
            AgreementParticipant { endpoint: endpoint.clone(), comm: comm.clone(), sequence: 1 }
        };
        part(0).send(2, DECISION, &decided);
        let agreed = |rank: usize| {
            let (endpoint, comm) = &members[rank];
            agree(endpoint.clone(), comm.clone(), mine(u32::try_from(rank).unwrap()))
        };
        assert_eq!(agreed(2).await.unwrap(), decided);
        members[0].0.exit(false);
        let (one, three) = tokio::join!(agreed(1), agreed(3));
        assert_eq!((one.unwrap(), three.unwrap()), (decided.clone(), decided));
    }

    #[test]
    fn encoding_round_trips() {
        let value = AgreedValue { flag: -5, context: 1 << 41, failed: vec![3, 9] };
        assert_eq!(decode(&encode(&value)), Some(value));
        assert_eq!(decode(&[0; 13]), None);
    }
}
