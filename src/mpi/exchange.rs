//! The metadata exchange that creates a communicator: a leader gathers a few bytes from every rank
//! and replies to each.
//!
//! If any rank contributes an error, the leader forwards it to all, so that the call fails on every
//! rank. The caller must drive the exchange to completion, in its fiber or in a task.

use std::sync::Arc;

use bytes::{BufMut, Bytes};

use super::comm::Communicator;
use super::constants as c;
use super::context_ids::{self, LEADERS, MEMBERS};
use super::engine::{
    Envelope, MatchPattern, RankEndpoint, RankRequest, ReceiveTarget, SendCompletion, SendPayload,
};
use super::error::{MpiError, Result};
use super::group::ProcessGroup;

/// The size limit of one message.
const MAX_MESSAGE_BYTES: u64 = 256 << 20;
/// Set in the tags of messages within the local group of an intercommunicator.
const LOCAL_GROUP_TAG: i32 = 1 << 30;

/// A payload, or the error class of its sender.
pub type ExchangePayload = std::result::Result<Bytes, i32>;

/// One rank's view of the participants in an exchange.
#[derive(Debug, Clone)]
pub struct ExchangeGroup {
    endpoint: Arc<RankEndpoint>,
    context: u64,
    tag: i32,
    group: ProcessGroup,
    rank: u32,
    leader: u32,
}

impl ExchangeGroup {
    /// Starts a collective exchange among a communicator's group, which is the local group of an
    /// intercommunicator.
    pub fn for_comm(endpoint: &Arc<RankEndpoint>, comm: &Communicator) -> Self {
        let local = if comm.remote.is_some() { LOCAL_GROUP_TAG } else { 0 };
        Self {
            endpoint: endpoint.clone(),
            context: comm.collective_context(),
            tag: comm.next_collective_tag(endpoint) | local,
            group: comm.group.clone(),
            rank: comm.rank,
            leader: 0,
        }
    }

    pub fn with_leader(self, leader: u32) -> Self {
        Self { leader, ..self }
    }

    /// Creates an exchange among a group. `scope` is the parent context and the program's tag.
    pub fn with_tag(
        endpoint: &Arc<RankEndpoint>,
        group: ProcessGroup,
        rank: u32,
        scope: (u64, i32),
    ) -> Self {
        let (context, tag) = scope;
        let endpoint = endpoint.clone();
        Self { endpoint, context: context | MEMBERS, tag, group, rank, leader: 0 }
    }

    pub fn is_leader(&self) -> bool {
        self.rank == self.leader
    }

    /// Sends a contribution to the leader and returns its reply. Called by every other rank.
    pub async fn contribute(&self, contribution: ExchangePayload) -> Result<Bytes> {
        let reply = self.receive(self.leader);
        wait_for_send(self.send(self.leader, &contribution)).await?;
        wait_for_reply(reply).await
    }

    /// Returns the contributions of all ranks, in rank order. Called by the leader.
    pub async fn gather(
        &self,
        contribution: ExchangePayload,
    ) -> std::result::Result<Vec<Bytes>, i32> {
        let requests: Vec<_> = (0..self.group.size())
            .map(|rank| (rank != self.leader).then(|| self.receive(rank)))
            .collect();
        let (mut all, mut failed) = (Vec::with_capacity(requests.len()), None);
        for request in requests {
            let payload = match request {
                Some(request) => wait_for_payload(request).await,
                None => contribution.clone(),
            };
            match payload {
                Ok(bytes) => all.push(bytes),
                Err(class) => failed = failed.or(Some(class)),
            }
        }
        failed.map_or(Ok(all), Err)
    }

    /// Sends each rank its reply and returns the leader's own. Called by the leader.
    pub async fn scatter(&self, replies: std::result::Result<Vec<Bytes>, i32>) -> Result<Bytes> {
        let reply_for = |rank: u32| match &replies {
            Ok(replies) => Ok(replies.get(rank as usize).cloned().unwrap_or_default()),
            Err(class) => Err(*class),
        };
        let others = (0..self.group.size()).filter(|rank| *rank != self.leader);
        let sent: Vec<_> = others.map(|rank| self.send(rank, &reply_for(rank))).collect();
        for request in sent {
            wait_for_send(request).await?;
        }
        reply_for(self.leader).map_err(exchange_failed)
    }

    /// Gathers all contributions at the leader, where `decide` computes a reply for each rank.
    /// Returns this rank's reply.
    pub async fn gather_scatter<F>(&self, contribution: ExchangePayload, decide: F) -> Result<Bytes>
    where
        F: FnOnce(Vec<Bytes>) -> Result<Vec<Bytes>> + Send,
    {
        if !self.is_leader() {
            return self.contribute(contribution).await;
        }
        let all = self.gather(contribution).await;
        let replies = all.and_then(|all| decide(all).map_err(|error| class_of(&error)));
        self.scatter(replies).await
    }

    /// Returns the contributions of all ranks, in rank order, on every rank.
    pub async fn allgather(&self, contribution: ExchangePayload) -> Result<Vec<Bytes>> {
        let size = self.group.members().len();
        let payload =
            self.gather_scatter(contribution, |all| Ok(vec![encode_list(&all); size])).await?;
        decode_list(&payload)
    }

    /// Returns the leader's payload on every rank. Only the leader passes `Some`.
    pub async fn broadcast(&self, payload: Option<ExchangePayload>) -> Result<Bytes> {
        match payload {
            Some(payload) => {
                let all = payload.map(|bytes| vec![bytes; self.group.members().len()]);
                self.scatter(all).await
            }
            None => wait_for_reply(self.receive(self.leader)).await,
        }
    }

    /// Returns the source that identifies a rank in envelopes. Groups that use the same tag may
    /// overlap, and have no common numbering yet, so their members use world ranks.
    fn source(&self, rank: u32) -> Option<u32> {
        match self.context >> context_ids::KIND_SHIFT {
            0 => Some(rank),
            _ => self.group.world_rank(rank),
        }
    }

    fn send(&self, to: u32, outgoing: &ExchangePayload) -> Arc<RankRequest> {
        let (Some(world), Some(source)) = (self.group.world_rank(to), self.source(self.rank))
        else {
            return RankRequest::completed(super::engine::RequestStatus::failed(c::MPI_ERR_RANK));
        };
        let envelope = Envelope { context: self.context, source, tag: self.tag };
        let payload = SendPayload::Host(encode_payload(outgoing));
        self.endpoint.send(world, envelope, payload, SendCompletion::Standard)
    }

    fn receive(&self, from: u32) -> Arc<RankRequest> {
        let world_source = self.group.world_rank(from);
        let (context, tag) = (self.context, Some(self.tag));
        let pattern = MatchPattern { context, source: self.source(from), world_source, tag };
        self.endpoint.receive(pattern, ReceiveTarget::Host(MAX_MESSAGE_BYTES))
    }
}

/// The channel between the leaders of two groups.
#[derive(Debug, Clone)]
pub struct LeaderPair {
    pub endpoint: Arc<RankEndpoint>,
    pub context: u64,
    pub tag: i32,
    /// The world rank of the other leader.
    pub peer: u32,
}

impl LeaderPair {
    /// Creates a channel. `scope` is the parent context and the program's tag.
    pub fn with_tag(endpoint: &Arc<RankEndpoint>, scope: (u64, i32), peer: u32) -> Self {
        let endpoint = endpoint.clone();
        Self { endpoint, context: scope.0 | LEADERS, tag: scope.1, peer }
    }

    /// Sends a payload to the other leader and returns the one that it sent.
    pub async fn sendrecv(&self, contribution: &ExchangePayload) -> ExchangePayload {
        let (context, tag) = (self.context, self.tag);
        let world_source = Some(self.peer);
        let pattern = MatchPattern { context, source: world_source, world_source, tag: Some(tag) };
        let request = self.endpoint.receive(pattern, ReceiveTarget::Host(MAX_MESSAGE_BYTES));
        let envelope = Envelope { context, source: self.endpoint.rank(), tag };
        let payload = SendPayload::Host(encode_payload(contribution));
        let sent = self.endpoint.send(self.peer, envelope, payload, SendCompletion::Standard);
        let received = wait_for_payload(request).await;
        match sent.done().await.error {
            c::MPI_SUCCESS => received,
            class => Err(class),
        }
    }
}

/// The contributions of all ranks of a communicator, in rank order.
#[derive(Debug, Clone, Default)]
pub struct GatheredPayloads {
    pub local: Vec<Bytes>,
    /// Empty unless it is an intercommunicator.
    pub remote: Vec<Bytes>,
}

/// Returns the contributions of all ranks on every rank, including those of the remote group of an
/// intercommunicator.
pub async fn allgather_comm(
    participants: ExchangeGroup,
    comm: Arc<Communicator>,
    contribution: ExchangePayload,
) -> Result<GatheredPayloads> {
    let Some(remote) = &comm.remote else {
        let local = participants.allgather(contribution).await?;
        return Ok(GatheredPayloads { local, remote: Vec::new() });
    };
    let payload = if participants.is_leader() {
        let local = participants.gather(contribution).await.map(|all| encode_list(&all));
        let pair = LeaderPair {
            endpoint: participants.endpoint.clone(),
            context: participants.context,
            tag: participants.tag & !LOCAL_GROUP_TAG,
            peer: remote.world_rank(0).unwrap_or(0),
        };
        // A local failure is forwarded to the remote group too.
        let remote_payload = pair.sendrecv(&local).await;
        let both = local.and_then(|local| Ok(encode_list(&[local, remote_payload?])));
        participants.broadcast(Some(both)).await?
    } else {
        participants.contribute(contribution).await?
    };
    match &decode_list(&payload)?[..] {
        [local, remote] => {
            Ok(GatheredPayloads { local: decode_list(local)?, remote: decode_list(remote)? })
        }
        _ => Err(mismatched_calls()),
    }
}

/// Concatenates payloads, each with a length prefix.
pub fn encode_list(all: &[Bytes]) -> Bytes {
    let mut bytes = Vec::with_capacity(all.iter().map(|one| one.len() + 4).sum());
    for one in all {
        bytes.put_u32_le(u32::try_from(one.len()).unwrap_or(u32::MAX));
        bytes.extend_from_slice(one);
    }
    bytes.into()
}

/// The inverse of [`encode_list`].
pub fn decode_list(bytes: &Bytes) -> Result<Vec<Bytes>> {
    let (mut rest, mut all) = (bytes.clone(), Vec::new());
    while !rest.is_empty() {
        let (len, tail) = rest.split_first_chunk::<4>().ok_or_else(mismatched_calls)?;
        let len = u32::from_le_bytes(*len) as usize;
        if len > tail.len() {
            return Err(mismatched_calls());
        }
        all.push(rest.slice(4..4 + len));
        rest = rest.slice(4 + len..);
    }
    Ok(all)
}

/// The error for a payload that a rank in the same MPI call cannot have sent.
pub fn mismatched_calls() -> MpiError {
    let reason = "the ranks of the communicator made mismatched collective calls";
    MpiError::new(c::MPI_ERR_OTHER, reason)
}

/// Returns the error class to report to other ranks.
pub fn class_of(error: &MpiError) -> i32 {
    error.class().filter(|class| *class != c::MPI_SUCCESS).unwrap_or(c::MPI_ERR_OTHER)
}

fn exchange_failed(class: i32) -> MpiError {
    MpiError::new(class, "the collective call failed on this or another rank")
}

/// Encodes the error class, followed by the payload if there is no error.
fn encode_payload(payload: &ExchangePayload) -> Bytes {
    match payload {
        Ok(bytes) => [&c::MPI_SUCCESS.to_le_bytes(), &bytes[..]].concat().into(),
        Err(class) => class.to_le_bytes().to_vec().into(),
    }
}

async fn wait_for_payload(request: Arc<RankRequest>) -> ExchangePayload {
    let status = request.done().await;
    if status.error != c::MPI_SUCCESS {
        return Err(status.error);
    }
    let bytes = request.take_bytes().unwrap_or_default();
    match bytes.first_chunk::<4>().map(|class| i32::from_le_bytes(*class)) {
        Some(c::MPI_SUCCESS) => Ok(bytes.slice(4..)),
        Some(class) => Err(class),
        None => Err(c::MPI_ERR_INTERN),
    }
}

async fn wait_for_reply(request: Arc<RankRequest>) -> Result<Bytes> {
    wait_for_payload(request).await.map_err(exchange_failed)
}

async fn wait_for_send(request: Arc<RankRequest>) -> Result<()> {
    match request.done().await.error {
        c::MPI_SUCCESS => Ok(()),
        class => Err(exchange_failed(class)),
    }
}
