//! The receiving side of a partitioned channel. The sender may partition the message differently,
//! so arrival is tracked by the sender's partitions.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;

use crate::mpi::api::p2p::tasks::RankTasks;
use crate::mpi::constants as c;
use crate::mpi::context::CallContext;
use crate::mpi::contexts::{OPENINGS, PARTS};
use crate::mpi::engine::{
    MatchPattern, MemorySpan, RankEndpoint, RankRequest, RequestStatus, SendTarget,
};
use crate::mpi::error::{Result, error};
use crate::mpi::types::Datatype;

use super::super::{Restartable, check, status};
use super::{MAX_PARTS, StartedParts};

#[derive(Debug)]
pub struct PartitionedReceive {
    link: Option<Arc<RoundLink>>,
    parts: u64,
    round: Mutex<Option<Arc<ReceiveRound>>>,
}

/// The state of a channel, which the background task of each start shares.
#[derive(Debug)]
struct RoundLink {
    endpoint: Arc<RankEndpoint>,
    /// The first partition.
    first: MemorySpan,
    parts: u64,
    /// Whether the datatype is contiguous, so that bytes can be received without unpacking.
    direct: bool,
    /// The sender's rank in the communicator.
    source: u32,
    tag: i32,
    world_source: u32,
    /// The receive of the sender's setup message.
    opening: Arc<RankRequest>,
    /// The decoded setup message; `None` inside if it was malformed.
    cut: OnceLock<Option<SenderPartitions>>,
}

#[derive(Debug, Clone, Copy)]
struct SenderPartitions {
    channel: u64,
    parts: u64,
    /// The size of each partition.
    bytes: u64,
}

/// The latest start of the request.
#[derive(Debug)]
struct ReceiveRound {
    request: Arc<RankRequest>,
    /// Which of the sender's partitions have arrived. Initialised once the setup message is known.
    come: OnceLock<Vec<AtomicBool>>,
}

impl PartitionedReceive {
    /// Opens a channel by posting the receive for its setup message.
    pub fn open(cx: &mut CallContext<'_>, message: check::CheckedReceive, parts: u64) -> Self {
        let endpoint = cx.rank().endpoint.clone();
        let link = message.pattern.and_then(|pattern| {
            let (source, world_source) = (pattern.source?, pattern.world_source?);
            let tag = pattern.tag?;
            let pattern = MatchPattern { context: pattern.context | OPENINGS, ..pattern };
            let opening = endpoint.receive(pattern, SendTarget::Host(24));
            let (first, cut) = (message.span, OnceLock::new());
            let direct = first.datatype.is_contiguous();
            let link = RoundLink {
                endpoint,
                first,
                parts,
                direct,
                source,
                tag,
                world_source,
                opening,
                cut,
            };
            Some(Arc::new(link))
        });
        Self { link, parts, round: Mutex::default() }
    }
}

impl Restartable for PartitionedReceive {
    fn start(&self, cx: &mut CallContext<'_>) -> Result<Arc<RankRequest>> {
        let request = RankRequest::pending();
        let round = Arc::new(ReceiveRound { request: request.clone(), come: OnceLock::new() });
        *self.round.lock() = Some(round.clone());
        match &self.link {
            None => request.complete(status::OF_NOBODY, None),
            Some(link) => {
                let link = link.clone();
                RankTasks::spawn(cx, async move {
                    let status = link.run(&round).await;
                    round.request.complete(status, None);
                });
            }
        }
        Ok(request)
    }

    fn parts(&self) -> Option<&dyn StartedParts> {
        Some(self)
    }
}

impl StartedParts for PartitionedReceive {
    fn ready(&self, _cx: &mut CallContext<'_>, _part: u64) -> Result<()> {
        error(c::MPI_ERR_REQUEST, "the request is not a partitioned send")
    }

    fn arrived(&self, part: u64) -> Result<bool> {
        let Some(round) = self.round.lock().clone() else { return Ok(true) };
        if round.request.is_done() {
            return Ok(true);
        }
        let Some(link) = &self.link else { return Ok(true) };
        let (Some(Some(cut)), Some(come)) = (link.cut.get(), round.come.get()) else {
            return Ok(false);
        };
        let mine = link.first.bytes();
        if mine == 0 || cut.bytes == 0 {
            // An empty partition counts as arrived only when the whole request completes.
            return Ok(false);
        }
        let at = |bytes: u64| usize::try_from(bytes / cut.bytes).unwrap_or(usize::MAX);
        let (first, last) = (at(mine * part), at(mine * (part + 1) - 1));
        let of_sender = come.get(first..=last).unwrap_or_default();
        let all = first < come.len() && last < come.len();
        Ok(all && of_sender.iter().all(|come| come.load(Ordering::Acquire)))
    }

    fn count(&self) -> u64 {
        self.parts
    }
}

impl RoundLink {
    /// Receives all partitions of one start.
    async fn run(&self, round: &ReceiveRound) -> RequestStatus {
        let opened = self.opening.done().await;
        if opened.error != c::MPI_SUCCESS {
            return RequestStatus::failed(opened.error);
        }
        let cut = *self.cut.get_or_init(|| self.opening.take_bytes().and_then(|b| read(&b)));
        let Some(cut) = cut.filter(|cut| cut.parts <= MAX_PARTS) else {
            return RequestStatus::failed(c::MPI_ERR_OTHER);
        };
        let total = self.first.bytes().saturating_mul(self.parts);
        let sent = cut.bytes.saturating_mul(cut.parts);
        if sent > total {
            return RequestStatus::failed(c::MPI_ERR_TRUNCATE);
        }
        let come = round.come.get_or_init(|| (0..cut.parts).map(|_| false.into()).collect());
        let parts = come.iter().enumerate().map(|(part, come)| async move {
            let error = self.part(&cut, part as u64).await;
            come.store(true, Ordering::Release);
            error
        });
        let mut parts: FuturesUnordered<_> = parts.collect();
        let mut error = c::MPI_SUCCESS;
        while let Some(one) = parts.next().await {
            error = if error == c::MPI_SUCCESS { one } else { error };
        }
        let source = self.source.cast_signed();
        RequestStatus { source, tag: self.tag, error, bytes: sent, cancelled: false }
    }

    /// Receives one of the sender's partitions, and returns its error class.
    async fn part(&self, cut: &SenderPartitions, part: u64) -> i32 {
        let pattern = MatchPattern {
            context: PARTS | cut.channel,
            source: Some(self.world_source),
            world_source: Some(self.world_source),
            tag: i32::try_from(part).ok(),
        };
        let skip = part * cut.bytes;
        if let Some(span) = self.span_of(cut, part) {
            return self.endpoint.receive(pattern, SendTarget::Guest(span)).done().await.error;
        }
        let request = self.endpoint.receive(pattern, SendTarget::Host(cut.bytes));
        let status = request.done().await;
        let Some(bytes) = request.take_bytes().filter(|_| status.error == c::MPI_SUCCESS) else {
            return status.error;
        };
        let MemorySpan { memory, at, count, datatype } = &self.first;
        match datatype.unpack(memory, *at, count * self.parts, skip, &bytes) {
            Ok(()) => c::MPI_SUCCESS,
            Err(error) => error.class().unwrap_or(c::MPI_ERR_OTHER),
        }
    }

    /// Returns the destination of one of the sender's partitions, if it can be received directly:
    /// either both sides partition alike, or the datatype is contiguous.
    fn span_of(&self, cut: &SenderPartitions, part: u64) -> Option<MemorySpan> {
        let MemorySpan { memory, at, count, datatype } = &self.first;
        if cut.parts == self.parts && cut.bytes == self.first.bytes() {
            let offset = i128::from(datatype.extent()) * i128::from(*count) * i128::from(part);
            let at = u64::try_from(i128::from(*at) + offset).ok()?;
            return Some(MemorySpan { at, ..self.first.clone() });
        }
        let (at, count) = (at.checked_add(part * cut.bytes)?, cut.bytes);
        let memory = memory.clone();
        self.direct.then(|| MemorySpan { memory, at, count, datatype: Datatype::byte() })
    }
}

fn read(bytes: &[u8]) -> Option<SenderPartitions> {
    let word = |at: usize| Some(u64::from_le_bytes(bytes.get(at..at + 8)?.try_into().ok()?));
    Some(SenderPartitions { channel: word(0)?, parts: word(8)?, bytes: word(16)? })
}
