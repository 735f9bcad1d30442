//! The metadata exchange that creates a communicator: a leader gathers a few bytes from every rank
//! and replies to each.
//!
//! If any rank contributes an error, the leader forwards it to all, so that the call fails on every
//! rank. The caller must drive the exchange to completion, in its fiber or in a task.

use std::sync::Arc;

use bytes::{BufMut, Bytes};

use super::comm::Communicator;
use super::constants as c;
use super::contexts::{self, LEADERS, MEMBERS};
use super::engine::{
    Envelope, MatchPattern, RankEndpoint, RankRequest, SendCompletion, SendPayload, SendTarget,
};
use super::error::{MpiError, Result};
use super::group::ProcessGroup;

/// The size limit of one message.
const MOST: u64 = 256 << 20;
/// Set in the tags of messages within the local group of an intercommunicator.
const LOCAL: i32 = 1 << 30;

/// A payload, or the error class of its sender.
pub type ToldBytes = std::result::Result<Bytes, i32>;

/// One rank's view of the participants in an exchange.
#[derive(Debug, Clone)]
pub struct ExchangeCircle {
    endpoint: Arc<RankEndpoint>,
    context: u64,
    tag: i32,
    group: ProcessGroup,
    rank: u32,
    leader: u32,
}

impl ExchangeCircle {
    /// Starts a collective exchange among a communicator's group, which is the local group of an
    /// intercommunicator.
    pub fn of(endpoint: &Arc<RankEndpoint>, comm: &Communicator) -> Self {
        let local = if comm.remote.is_some() { LOCAL } else { 0 };
        Self {
            endpoint: endpoint.clone(),
            context: comm.collective(),
            tag: comm.begin() | local,
            group: comm.group.clone(),
            rank: comm.rank,
            leader: 0,
        }
    }

    pub fn led_by(self, leader: u32) -> Self {
        Self { leader, ..self }
    }

    /// Creates an exchange among a group. `scope` is the parent context and the program's tag.
    pub fn chosen(
        endpoint: &Arc<RankEndpoint>,
        group: ProcessGroup,
        rank: u32,
        within: (u64, i32),
    ) -> Self {
        let (context, tag) = within;
        let endpoint = endpoint.clone();
        Self { endpoint, context: context | MEMBERS, tag, group, rank, leader: 0 }
    }

    pub fn leads(&self) -> bool {
        self.rank == self.leader
    }

    /// Sends a contribution to the leader and returns its reply. Called by every other rank.
    pub async fn ask(&self, mine: ToldBytes) -> Result<Bytes> {
        let answer = self.receive(self.leader);
        done(self.send(self.leader, &mine)).await?;
        understood(answer).await
    }

    /// Returns the contributions of all ranks, in rank order. Called by the leader.
    pub async fn gather(&self, mine: ToldBytes) -> std::result::Result<Vec<Bytes>, i32> {
        let asked: Vec<_> = (0..self.group.size())
            .map(|rank| (rank != self.leader).then(|| self.receive(rank)))
            .collect();
        let (mut all, mut failed) = (Vec::with_capacity(asked.len()), None);
        for request in asked {
            let told = match request {
                Some(request) => heard(request).await,
                None => mine.clone(),
            };
            match told {
                Ok(bytes) => all.push(bytes),
                Err(class) => failed = failed.or(Some(class)),
            }
        }
        failed.map_or(Ok(all), Err)
    }

    /// Sends each rank its reply and returns the leader's own. Called by the leader.
    pub async fn answer(&self, answers: std::result::Result<Vec<Bytes>, i32>) -> Result<Bytes> {
        let of = |rank: u32| match &answers {
            Ok(answers) => Ok(answers.get(rank as usize).cloned().unwrap_or_default()),
            Err(class) => Err(*class),
        };
        let others = (0..self.group.size()).filter(|rank| *rank != self.leader);
        let sent: Vec<_> = others.map(|rank| self.send(rank, &of(rank))).collect();
        for request in sent {
            done(request).await?;
        }
        of(self.leader).map_err(failure)
    }

    /// Gathers all contributions at the leader, where `decide` computes a reply for each rank.
    /// Returns this rank's reply.
    pub async fn meet<F>(&self, mine: ToldBytes, decide: F) -> Result<Bytes>
    where
        F: FnOnce(Vec<Bytes>) -> Result<Vec<Bytes>> + Send,
    {
        if !self.leads() {
            return self.ask(mine).await;
        }
        let all = self.gather(mine).await;
        let answers = all.and_then(|all| decide(all).map_err(|error| class_of(&error)));
        self.answer(answers).await
    }

    /// Returns the contributions of all ranks, in rank order, on every rank.
    pub async fn all(&self, mine: ToldBytes) -> Result<Vec<Bytes>> {
        let size = self.group.members().len();
        let told = self.meet(mine, |all| Ok(vec![joined(&all); size])).await?;
        apart(&told)
    }

    /// Returns the leader's payload on every rank. Only the leader passes `Some`.
    pub async fn hear(&self, told: Option<ToldBytes>) -> Result<Bytes> {
        match told {
            Some(told) => {
                let all = told.map(|bytes| vec![bytes; self.group.members().len()]);
                self.answer(all).await
            }
            None => understood(self.receive(self.leader)).await,
        }
    }

    /// Returns the source that identifies a rank in envelopes. Groups that use the same tag may
    /// overlap, and have no common numbering yet, so their members use world ranks.
    fn source(&self, rank: u32) -> Option<u32> {
        match self.context >> contexts::BEGIN {
            0 => Some(rank),
            _ => self.group.world_rank(rank),
        }
    }

    fn send(&self, to: u32, told: &ToldBytes) -> Arc<RankRequest> {
        let (Some(world), Some(source)) = (self.group.world_rank(to), self.source(self.rank))
        else {
            return RankRequest::completed(super::engine::RequestStatus::failed(c::MPI_ERR_RANK));
        };
        let envelope = Envelope { context: self.context, source, tag: self.tag };
        self.endpoint.send(
            world,
            envelope,
            SendPayload::Host(encoded(told)),
            SendCompletion::Standard,
        )
    }

    fn receive(&self, from: u32) -> Arc<RankRequest> {
        let world_source = self.group.world_rank(from);
        let (context, tag) = (self.context, Some(self.tag));
        let pattern = MatchPattern { context, source: self.source(from), world_source, tag };
        self.endpoint.receive(pattern, SendTarget::Host(MOST))
    }
}

/// The channel between the leaders of two groups.
#[derive(Debug, Clone)]
pub struct LeaderPair {
    pub endpoint: Arc<RankEndpoint>,
    pub context: u64,
    pub tag: i32,
    /// The world rank of the other leader.
    pub other: u32,
}

impl LeaderPair {
    /// Creates a channel. `scope` is the parent context and the program's tag.
    pub fn chosen(endpoint: &Arc<RankEndpoint>, within: (u64, i32), other: u32) -> Self {
        let endpoint = endpoint.clone();
        Self { endpoint, context: within.0 | LEADERS, tag: within.1, other }
    }

    /// Sends a payload to the other leader and returns the one that it sent.
    pub async fn swap(&self, mine: &ToldBytes) -> ToldBytes {
        let (context, tag) = (self.context, self.tag);
        let world_source = Some(self.other);
        let pattern = MatchPattern { context, source: world_source, world_source, tag: Some(tag) };
        let request = self.endpoint.receive(pattern, SendTarget::Host(MOST));
        let envelope = Envelope { context, source: self.endpoint.rank(), tag };
        let payload = SendPayload::Host(encoded(mine));
        let sent = self.endpoint.send(self.other, envelope, payload, SendCompletion::Standard);
        let heard = heard(request).await;
        match sent.done().await.error {
            c::MPI_SUCCESS => heard,
            class => Err(class),
        }
    }
}

/// The contributions of all ranks of a communicator, in rank order.
#[derive(Debug, Clone, Default)]
pub struct ExchangeRound {
    pub local: Vec<Bytes>,
    /// Empty unless it is an intercommunicator.
    pub remote: Vec<Bytes>,
}

/// Returns the contributions of all ranks on every rank, including those of the remote group of an
/// intercommunicator.
pub async fn round(
    circle: ExchangeCircle,
    comm: Arc<Communicator>,
    mine: ToldBytes,
) -> Result<ExchangeRound> {
    let Some(remote) = &comm.remote else {
        return Ok(ExchangeRound { local: circle.all(mine).await?, remote: Vec::new() });
    };
    let told = if circle.leads() {
        let local = circle.gather(mine).await.map(|all| joined(&all));
        let pair = LeaderPair {
            endpoint: circle.endpoint.clone(),
            context: circle.context,
            tag: circle.tag & !LOCAL,
            other: remote.world_rank(0).unwrap_or(0),
        };
        // A local failure is forwarded to the remote group too.
        let there = pair.swap(&local).await;
        let both = local.and_then(|local| Ok(joined(&[local, there?])));
        circle.hear(Some(both)).await?
    } else {
        circle.ask(mine).await?
    };
    match &apart(&told)?[..] {
        [local, remote] => Ok(ExchangeRound { local: apart(local)?, remote: apart(remote)? }),
        _ => Err(strange()),
    }
}

/// Concatenates payloads, each with a length prefix.
pub fn joined(all: &[Bytes]) -> Bytes {
    let mut bytes = Vec::with_capacity(all.iter().map(|one| one.len() + 4).sum());
    for one in all {
        bytes.put_u32_le(u32::try_from(one.len()).unwrap_or(u32::MAX));
        bytes.extend_from_slice(one);
    }
    bytes.into()
}

/// The inverse of [`encode_list`].
pub fn apart(bytes: &Bytes) -> Result<Vec<Bytes>> {
    let (mut rest, mut all) = (bytes.clone(), Vec::new());
    while !rest.is_empty() {
        let (len, tail) = rest.split_first_chunk::<4>().ok_or_else(strange)?;
        let len = u32::from_le_bytes(*len) as usize;
        if len > tail.len() {
            return Err(strange());
        }
        all.push(rest.slice(4..4 + len));
        rest = rest.slice(4 + len..);
    }
    Ok(all)
}

/// The error for a payload that a rank in the same MPI call cannot have sent.
pub fn strange() -> MpiError {
    MpiError::new(
        c::MPI_ERR_OTHER,
        "the ranks of the communicator made mismatched collective calls",
    )
}

/// Returns the error class to report to other ranks.
pub fn class_of(error: &MpiError) -> i32 {
    error.class().filter(|class| *class != c::MPI_SUCCESS).unwrap_or(c::MPI_ERR_OTHER)
}

fn failure(class: i32) -> MpiError {
    MpiError::new(class, "the collective call failed on this or another rank")
}

/// Encodes the error class, followed by the payload if there is no error.
fn encoded(told: &ToldBytes) -> Bytes {
    match told {
        Ok(bytes) => [&c::MPI_SUCCESS.to_le_bytes(), &bytes[..]].concat().into(),
        Err(class) => class.to_le_bytes().to_vec().into(),
    }
}

async fn heard(request: Arc<RankRequest>) -> ToldBytes {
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

async fn understood(request: Arc<RankRequest>) -> Result<Bytes> {
    heard(request).await.map_err(failure)
}

async fn done(request: Arc<RankRequest>) -> Result<()> {
    match request.done().await.error {
        c::MPI_SUCCESS => Ok(()),
        class => Err(failure(class)),
    }
}
