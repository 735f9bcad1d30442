//! The sending side of a partitioned channel.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::api::context::CallContext;
use crate::api::p2p::tasks::RankTasks;
use crate::constants as c;
use crate::context_ids::{PARTITIONED_SETUP, PARTITIONS};
use crate::engine::{
    Envelope, MemorySpan, RankRequest, RequestStatus, SendCompletion, SendPayload,
};
use crate::error::{Result, error};
use crate::image::ImageWriter;

use super::super::PersistentOperation;
use super::super::check;
use super::PartitionedOperation;

#[derive(Debug)]
pub struct PartitionedSend {
    destination: Option<u32>,
    /// The first partition.
    first: MemorySpan,
    partitions: u64,
    /// The envelope of the partitions' messages. The tag of each is its partition number.
    envelope: Envelope,
    round: Mutex<Option<SendRound>>,
}

/// The latest start of the request.
#[derive(Debug)]
struct SendRound {
    request: Arc<RankRequest>,
    /// The send of each partition that has been marked ready.
    sent: Vec<Option<Arc<RankRequest>>>,
    /// The number of partitions that have not been marked ready.
    remaining: u64,
}

impl PartitionedSend {
    /// Opens a channel, and sends the setup message to the receiver.
    pub fn open(cx: &mut CallContext<'_>, message: check::CheckedSend, partitions: u64) -> Self {
        let rank = cx.rank();
        let channel = rank.p2p.channels;
        rank.p2p.channels = channel.wrapping_add(1);
        let context = PARTITIONS | u64::from(channel);
        let envelope = Envelope { context, source: rank.endpoint.rank(), tag: 0 };
        if let Some(destination) = message.destination {
            let setup = [u64::from(channel), partitions, message.span.bytes()];
            let setup: Vec<u8> = setup.iter().flat_map(|word| word.to_le_bytes()).collect();
            let context = message.envelope.context | PARTITIONED_SETUP;
            let envelope = Envelope { context, ..message.envelope };
            let payload = SendPayload::Host(Bytes::from(setup));
            rank.endpoint.send(destination, envelope, payload, SendCompletion::Standard);
        }
        let check::CheckedSend { destination, span: first, .. } = message;
        Self { destination, first, partitions, envelope, round: Mutex::default() }
    }
}

impl PersistentOperation for PartitionedSend {
    fn save_with_kind(&self, image: &mut ImageWriter) {
        image.reject("has a partitioned request");
    }

    fn start(&self, _cx: &mut CallContext<'_>) -> Result<Arc<RankRequest>> {
        let request = RankRequest::pending();
        if self.partitions == 0 || self.destination.is_none() {
            request.complete(RequestStatus::EMPTY, None);
        }
        let sent = (0..self.partitions).map(|_| None).collect();
        let round = SendRound { request: request.clone(), sent, remaining: self.partitions };
        *self.round.lock() = Some(round);
        Ok(request)
    }

    fn partitions(&self) -> Option<&dyn PartitionedOperation> {
        Some(self)
    }
}

impl PartitionedOperation for PartitionedSend {
    fn mark_ready(&self, cx: &mut CallContext<'_>, partition: u64) -> Result<()> {
        let Some(destination) = self.destination else { return Ok(()) };
        let mut round = self.round.lock();
        let slot = round.as_mut().and_then(|round| {
            let at = usize::try_from(partition).ok()?;
            Some((round.sent.get_mut(at)?, &mut round.remaining))
        });
        let Some((slot @ None, remaining)) = slot else {
            return error(c::MPI_ERR_ARG, format!("partition {partition} is already marked ready"));
        };
        let offset = i128::from(self.first.datatype.extent())
            * i128::from(self.first.count)
            * i128::from(partition);
        let Ok(at) = u64::try_from(i128::from(self.first.address) + offset) else {
            return error(c::MPI_ERR_BUFFER, format!("partition {partition} is out of bounds"));
        };
        let span = MemorySpan { address: at, ..self.first.clone() };
        let tag = i32::try_from(partition).unwrap_or(i32::MAX);
        let envelope = Envelope { tag, ..self.envelope };
        let (payload, mode) = (SendPayload::Guest(span), SendCompletion::Standard);
        *slot = Some(cx.rank().endpoint.send(destination, envelope, payload, mode));
        *remaining -= 1;
        if *remaining == 0
            && let Some(round) = round.take()
        {
            complete(cx, round);
        }
        Ok(())
    }

    fn has_arrived(&self, _part: u64) -> Result<bool> {
        error(c::MPI_ERR_REQUEST, "the request is not a partitioned receive")
    }

    fn count(&self) -> u64 {
        self.partitions
    }
}

/// Completes the request once the sends of all its partitions have completed.
fn complete(cx: &mut CallContext<'_>, round: SendRound) {
    let SendRound { request, sent, .. } = round;
    let error = |sent: &Arc<RankRequest>| sent.status().map_or(0, |status| status.error);
    if sent.iter().flatten().all(|sent| sent.is_done()) {
        let error = sent.iter().flatten().map(error).find(|error| *error != 0);
        request.complete(RequestStatus::failed(error.unwrap_or(c::MPI_SUCCESS)), None);
        return;
    }
    RankTasks::spawn(cx, async move {
        let mut error = c::MPI_SUCCESS;
        for sent in sent.into_iter().flatten() {
            let status = sent.done().await;
            error = if error == c::MPI_SUCCESS { status.error } else { error };
        }
        request.complete(RequestStatus::failed(error), None);
    });
}
