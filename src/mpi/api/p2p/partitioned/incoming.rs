//! The receiving side of a partitioned channel. The sender may partition the message differently,
//! so arrival is tracked by the sender's partitions.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;

use crate::api::context::CallContext;
use crate::api::p2p::tasks::RankTasks;
use crate::constants as c;
use crate::context_ids::{PARTITIONED_SETUP, PARTITIONS};
use crate::engine::{
    MatchPattern, MemorySpan, RankEndpoint, RankRequest, ReceiveTarget, RequestStatus,
};
use crate::error::{Result, error};
use crate::image::ImageWriter;
use crate::types::Datatype;

use super::super::{PersistentOperation, check, status};
use super::{MAX_PARTITIONS, PartitionedOperation};

#[derive(Debug)]
pub struct PartitionedReceive {
    channel: Option<Arc<ReceiveChannel>>,
    partitions: u64,
    round: Mutex<Option<Arc<ReceiveRound>>>,
}

/// The state of a channel, which the background task of each start shares.
#[derive(Debug)]
struct ReceiveChannel {
    endpoint: Arc<RankEndpoint>,
    /// The first partition.
    first: MemorySpan,
    partitions: u64,
    /// The sender's rank in the communicator.
    source: u32,
    tag: i32,
    world_source: u32,
    /// The receive of the sender's setup message.
    setup: Arc<RankRequest>,
    /// The decoded setup message; `None` inside if it was malformed.
    sender: OnceLock<Option<SenderPartitions>>,
}

#[derive(Debug, Clone, Copy)]
struct SenderPartitions {
    channel: u64,
    partitions: u64,
    /// The size of each partition.
    bytes: u64,
}

/// The latest start of the request.
#[derive(Debug)]
struct ReceiveRound {
    request: Arc<RankRequest>,
    /// Which of the sender's partitions have arrived. Initialised once the setup message is known.
    arrived: OnceLock<Vec<AtomicBool>>,
}

impl PartitionedReceive {
    /// Opens a channel by posting the receive for its setup message.
    pub fn open(cx: &mut CallContext<'_>, message: check::CheckedReceive, partitions: u64) -> Self {
        let endpoint = cx.rank().endpoint.clone();
        let channel = message.pattern.and_then(|pattern| {
            let (source, world_source) = (pattern.source?, pattern.world_source?);
            let tag = pattern.tag?;
            let pattern = MatchPattern { context: pattern.context | PARTITIONED_SETUP, ..pattern };
            let setup = endpoint.receive(pattern, ReceiveTarget::Host(24));
            let (first, sender) = (message.span, OnceLock::new());
            let channel = ReceiveChannel {
                endpoint,
                first,
                partitions,
                source,
                tag,
                world_source,
                setup,
                sender,
            };
            Some(Arc::new(channel))
        });
        Self { channel, partitions, round: Mutex::default() }
    }
}

impl PersistentOperation for PartitionedReceive {
    fn save_with_kind(&self, image: &mut ImageWriter) {
        image.reject("has a partitioned request");
    }

    fn start(&self, cx: &mut CallContext<'_>) -> Result<Arc<RankRequest>> {
        let request = RankRequest::pending();
        let round = Arc::new(ReceiveRound { request: request.clone(), arrived: OnceLock::new() });
        *self.round.lock() = Some(round.clone());
        match &self.channel {
            None => request.complete(status::PROC_NULL_STATUS, None),
            Some(channel) => {
                let channel = channel.clone();
                RankTasks::spawn(cx, async move {
                    let status = channel.receive_all(&round).await;
                    round.request.complete(status, None);
                });
            }
        }
        Ok(request)
    }

    fn partitions(&self) -> Option<&dyn PartitionedOperation> {
        Some(self)
    }
}

impl PartitionedOperation for PartitionedReceive {
    fn mark_ready(&self, _cx: &mut CallContext<'_>, _part: u64) -> Result<()> {
        error(c::MPI_ERR_REQUEST, "the request is not a partitioned send")
    }

    fn has_arrived(&self, partition: u64) -> Result<bool> {
        let Some(round) = self.round.lock().clone() else { return Ok(true) };
        if round.request.is_done() {
            return Ok(true);
        }
        let Some(channel) = &self.channel else { return Ok(true) };
        let (Some(Some(sender)), Some(arrived)) = (channel.sender.get(), round.arrived.get())
        else {
            return Ok(false);
        };
        let partition_bytes = channel.first.bytes();
        if partition_bytes == 0 || sender.bytes == 0 {
            // An empty partition counts as arrived only when the whole request completes.
            return Ok(false);
        }
        let at = |bytes: u64| usize::try_from(bytes / sender.bytes).unwrap_or(usize::MAX);
        let (first, last) =
            (at(partition_bytes * partition), at(partition_bytes * (partition + 1) - 1));
        let overlapping = arrived.get(first..=last).unwrap_or_default();
        let all = first < arrived.len() && last < arrived.len();
        Ok(all && overlapping.iter().all(|arrived| arrived.load(Ordering::Acquire)))
    }

    fn count(&self) -> u64 {
        self.partitions
    }
}

impl ReceiveChannel {
    /// Receives all partitions of one start.
    async fn receive_all(&self, round: &ReceiveRound) -> RequestStatus {
        let setup_status = self.setup.done().await;
        if setup_status.error != c::MPI_SUCCESS {
            return RequestStatus::failed(setup_status.error);
        }
        let decode = || self.setup.take_bytes().and_then(|bytes| decode_setup(&bytes));
        let sender = *self.sender.get_or_init(decode);
        let Some(sender) = sender.filter(|sender| sender.partitions <= MAX_PARTITIONS) else {
            return RequestStatus::failed(c::MPI_ERR_OTHER);
        };
        let total = self.first.bytes().saturating_mul(self.partitions);
        let sent = sender.bytes.saturating_mul(sender.partitions);
        if sent > total {
            return RequestStatus::failed(c::MPI_ERR_TRUNCATE);
        }
        let no_arrivals = || (0..sender.partitions).map(|_| AtomicBool::new(false)).collect();
        let arrived = round.arrived.get_or_init(no_arrivals);
        let partitions = arrived.iter().enumerate().map(|(partition, arrived)| async move {
            let error = self.receive_partition(&sender, partition as u64).await;
            arrived.store(true, Ordering::Release);
            error
        });
        let mut partitions: FuturesUnordered<_> = partitions.collect();
        let mut error = c::MPI_SUCCESS;
        while let Some(partition_error) = partitions.next().await {
            error = if error == c::MPI_SUCCESS { partition_error } else { error };
        }
        let source = self.source.cast_signed();
        RequestStatus { source, tag: self.tag, error, bytes: sent, cancelled: false }
    }

    /// Receives one of the sender's partitions, and returns its error class.
    async fn receive_partition(&self, sender: &SenderPartitions, partition: u64) -> i32 {
        let pattern = MatchPattern {
            context: PARTITIONS | sender.channel,
            source: Some(self.world_source),
            world_source: Some(self.world_source),
            tag: i32::try_from(partition).ok(),
        };
        let skip = partition * sender.bytes;
        if let Some(span) = self.span_of(sender, partition) {
            return self.endpoint.receive(pattern, ReceiveTarget::Guest(span)).done().await.error;
        }
        let request = self.endpoint.receive(pattern, ReceiveTarget::Host(sender.bytes));
        let status = request.done().await;
        let Some(bytes) = request.take_bytes().filter(|_| status.error == c::MPI_SUCCESS) else {
            return status.error;
        };
        let MemorySpan { memory, address: at, count, datatype } = &self.first;
        match datatype.unpack(memory, *at, count * self.partitions, skip, &bytes) {
            Ok(()) => c::MPI_SUCCESS,
            Err(error) => error.class().unwrap_or(c::MPI_ERR_OTHER),
        }
    }

    /// Returns the destination of one of the sender's partitions, if it can be received directly:
    /// either both sides partition alike, or the datatype is contiguous.
    fn span_of(&self, sender: &SenderPartitions, partition: u64) -> Option<MemorySpan> {
        let MemorySpan { memory, address: at, count, datatype } = &self.first;
        if sender.partitions == self.partitions && sender.bytes == self.first.bytes() {
            let offset = i128::from(datatype.extent()) * i128::from(*count) * i128::from(partition);
            let at = u64::try_from(i128::from(*at) + offset).ok()?;
            return Some(MemorySpan { address: at, ..self.first.clone() });
        }
        let (address, count) = (at.checked_add(partition * sender.bytes)?, sender.bytes);
        let (memory, datatype) = (memory.clone(), Datatype::byte());
        self.first.datatype.is_contiguous().then_some(MemorySpan {
            memory,
            address,
            count,
            datatype,
        })
    }
}

fn decode_setup(bytes: &[u8]) -> Option<SenderPartitions> {
    let word = |at: usize| Some(u64::from_le_bytes(bytes.get(at..at + 8)?.try_into().ok()?));
    Some(SenderPartitions { channel: word(0)?, partitions: word(8)?, bytes: word(16)? })
}
