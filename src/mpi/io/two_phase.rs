//! Collective buffering by two-phase I/O (Thakur, Gropp and Lusk, "Data Sieving and Collective I/O
//! in ROMIO", 1999). Ranks send their small runs to one aggregator on each node, which accesses the
//! file in large ranges. Unlike in ROMIO, an aggregator never reads to fill the holes of a write.
//!
//! In each round of the [plan](super::plan), every rank sends one request to every aggregator. The
//! sends are synchronous, so no rank gets more than one round ahead. A rank whose buffer or file
//! fails continues with empty messages, so that the others do not wait for it.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use faasm_util::coop::yield_now;

use super::buffer::BufferStream;
use super::file::{FileAccess, MpiFile};
use super::mode::AccessDirection;
use super::plan::{BufferingPlan, MAX_WINDOW_BYTES};
use super::runs::{AccessPacer, RunCursor, RunGroup};
use super::window::{WriteWindow, decode_request, encode_request};
use crate::constants as c;
use crate::engine::{
    Envelope, MatchPattern, RankRequest, ReceiveTarget, RequestStatus, SendCompletion, SendPayload,
};
use crate::error::{MpiError, Result, error};
use crate::exchange::{class_of, mismatched_calls};

/// The number of requests, and of replies, that an aggregator has in flight.
const MAX_IN_FLIGHT: usize = 8;
/// A request has at most one group of 16 bytes for each byte of data.
const MAX_MESSAGE_BYTES: u64 = 18 * MAX_WINDOW_BYTES;
/// The number of bytes that are copied between two chances to yield.
const COPY_BYTES: usize = 256 << 10;

pub struct TwoPhaseExchange<'a> {
    file: &'a MpiFile,
    direction: AccessDirection,
    plan: BufferingPlan,
    request_tag: i32,
    reply_tag: i32,
    runs: RunCursor,
    stream: BufferStream<'a>,
    pacer: AccessPacer,
    /// Allocated when this rank first aggregates a write.
    window: Option<WriteWindow>,
    /// The first error of this rank's buffer or of the file.
    failure: Option<MpiError>,
    /// Set when a read has reached the end of the file.
    is_at_end: bool,
}

/// The requests that an aggregator receives in one round, in rank order.
#[derive(Default)]
struct IncomingRequests {
    posted: VecDeque<Arc<RankRequest>>,
    next_rank: u32,
}

impl<'a> TwoPhaseExchange<'a> {
    pub fn new(
        file: &'a MpiFile,
        access: &'a FileAccess,
        plan: BufferingPlan,
        [request_tag, reply_tag]: [i32; 2],
    ) -> Self {
        Self {
            file,
            direction: access.direction,
            plan,
            request_tag,
            reply_tag,
            runs: access.runs(),
            stream: access.stream(),
            pacer: AccessPacer::default(),
            window: None,
            failure: None,
            is_at_end: false,
        }
    }

    /// Returns the number of buffer bytes transferred, and this rank's outcome.
    pub async fn run(mut self) -> (u64, Result<()>) {
        for round in 0..self.plan.rounds() {
            if let Err(error) = self.run_round(round).await {
                let (context, class) = (self.file.comm.collective_context(), class_of(&error));
                for tag in [self.request_tag, self.reply_tag] {
                    self.file.endpoint.abandon_collective(context, tag, class);
                }
                self.record(Err(error));
                break;
            }
        }
        (self.stream.transferred(), self.failure.map_or(Ok(()), Err))
    }

    fn record(&mut self, outcome: Result<()>) {
        self.failure = self.failure.take().or(outcome.err());
    }

    /// Fails only if a message does.
    async fn run_round(&mut self, round: u64) -> Result<()> {
        let (mut sends, mut replies, mut own_window) = (Vec::new(), Vec::new(), None);
        for index in 0..self.plan.aggregators {
            let Some(window) = self.plan.window_of(round, index) else { break };
            let aggregator = self.file.node_leaders[index as usize];
            let (request, bytes) = match self.build_request(window.clone()).await {
                Ok(built) => built,
                Err(error) => {
                    self.record(Err(error));
                    (Vec::new(), 0)
                }
            };
            if self.direction == AccessDirection::Read && bytes > 0 {
                replies.push((self.receive(aggregator, self.reply_tag), bytes));
            }
            sends.push(self.send(aggregator, self.request_tag, request));
            if aggregator == self.file.comm.rank {
                own_window = Some(window);
            }
        }
        match (own_window, self.direction) {
            (Some(window), AccessDirection::Write) => self.aggregate_write(window).await?,
            (Some(window), AccessDirection::Read) => self.aggregate_read(window).await?,
            (None, _) => {}
        }
        for (reply, expected) in replies {
            let data = wait_for_message(self.file, &reply).await?;
            let stored = self.store_reply(&data, expected).await;
            self.record(stored);
        }
        for send in sends {
            check_status(send.done().await)?;
        }
        Ok(())
    }

    /// Returns this rank's request for a window, and the number of bytes that it covers.
    async fn build_request(&mut self, window: Range<u64>) -> Result<(Vec<u8>, usize)> {
        if self.failure.is_some() || self.is_at_end {
            return Ok((Vec::new(), 0));
        }
        let (mut groups, mut bytes) = (Vec::new(), 0);
        while let Some(group) = self.runs.next_before(window.end)? {
            groups.push(group);
            bytes += group.bytes() as usize;
            self.pace(0).await;
        }
        let mut request = encode_request(&groups, window.start);
        if self.direction == AccessDirection::Write {
            let end = request.len() + bytes;
            request.reserve_exact(bytes);
            while request.len() < end {
                let at = request.len();
                request.resize(end.min(at + COPY_BYTES), 0);
                self.stream.produce(&mut request[at..])?;
                self.pace(request.len() - at).await;
            }
        }
        Ok((request, bytes))
    }

    /// A reply that is shorter than expected ends at the end of the file.
    async fn store_reply(&mut self, data: &[u8], expected: usize) -> Result<()> {
        if self.failure.is_some() || self.is_at_end {
            return Ok(());
        }
        self.is_at_end = data.len() < expected;
        for chunk in data.chunks(COPY_BYTES) {
            self.stream.consume(chunk)?;
            self.pace(chunk.len()).await;
        }
        Ok(())
    }

    async fn aggregate_write(&mut self, range: Range<u64>) -> Result<()> {
        let size = self.plan.window as usize;
        let mut window = self.window.take().unwrap_or_else(|| WriteWindow::new(size));
        let mut incoming = IncomingRequests::default();
        while let Some(request) = self.next_request(&mut incoming) {
            let message = wait_for_message(self.file, &request).await?;
            let (groups, mut data) =
                decode_request(&message, range.end - range.start).ok_or_else(mismatched_calls)?;
            if groups.iter().map(RunGroup::bytes).sum::<u64>() != data.len() as u64 {
                return Err(mismatched_calls());
            }
            for group in groups {
                for index in 0..group.count {
                    let (run, rest) = data.split_at(group.len as usize);
                    window.write(group.offset_of(index) as usize, run);
                    data = rest;
                    if self.pacer.is_due(group.len) {
                        yield_now().await;
                    }
                }
            }
        }
        let mut from = 0;
        while self.failure.is_none() {
            let Some(covered) = window.next_covered(from) else { break };
            from = covered.end;
            for at in covered.step_by(COPY_BYTES) {
                let bytes = window.bytes(at..from.min(at + COPY_BYTES));
                let written = self.file.storage.write(range.start + at as u64, bytes).await;
                self.record(written);
                if self.failure.is_some() {
                    break;
                }
                self.pace(bytes.len()).await;
            }
        }
        window.clear();
        self.window = Some(window);
        Ok(())
    }

    async fn aggregate_read(&mut self, range: Range<u64>) -> Result<()> {
        let (mut incoming, mut sends) = (IncomingRequests::default(), VecDeque::new());
        let (mut content, mut is_loaded) = (Vec::new(), false);
        for rank in 0..self.file.comm.group.size() {
            let request = self.next_request(&mut incoming).expect("each rank sends one request");
            let message = wait_for_message(self.file, &request).await?;
            let (groups, _) =
                decode_request(&message, range.end - range.start).ok_or_else(mismatched_calls)?;
            if groups.is_empty() {
                continue;
            }
            if !is_loaded {
                content = vec![0; (range.end - range.start) as usize];
                let read = self.file.storage.read(range.start, &mut content).await;
                content.truncate(*read.as_ref().unwrap_or(&0));
                self.record(read.map(drop));
                is_loaded = true;
            }
            let reply = self.gather_runs(groups, &content).await;
            sends.push_back(self.send(rank, self.reply_tag, reply));
            if sends.len() > MAX_IN_FLIGHT
                && let Some(oldest) = sends.pop_front()
            {
                check_status(oldest.done().await)?;
            }
        }
        for send in sends {
            check_status(send.done().await)?;
        }
        Ok(())
    }

    /// Concatenates runs of a window, up to the end of its content.
    async fn gather_runs(&mut self, groups: Vec<RunGroup>, content: &[u8]) -> Vec<u8> {
        let mut reply =
            Vec::with_capacity(groups.iter().map(RunGroup::bytes).sum::<u64>() as usize);
        for group in groups {
            for index in 0..group.count {
                let start = content.len().min(group.offset_of(index) as usize);
                let end = content.len().min(start + group.len as usize);
                reply.extend_from_slice(&content[start..end]);
                if self.pacer.is_due(group.len) {
                    yield_now().await;
                }
            }
        }
        reply
    }

    async fn pace(&mut self, bytes: usize) {
        if self.pacer.is_due(bytes as u64) {
            yield_now().await;
        }
    }

    fn next_request(&self, incoming: &mut IncomingRequests) -> Option<Arc<RankRequest>> {
        let ranks = self.file.comm.group.size();
        while incoming.posted.len() < MAX_IN_FLIGHT && incoming.next_rank < ranks {
            incoming.posted.push_back(self.receive(incoming.next_rank, self.request_tag));
            incoming.next_rank += 1;
        }
        incoming.posted.pop_front()
    }

    fn send(&self, to: u32, tag: i32, message: Vec<u8>) -> Arc<RankRequest> {
        let comm = &self.file.comm;
        let to = comm.group.world_rank(to).expect("the receiver is a rank of the file's group");
        let envelope = Envelope { context: comm.collective_context(), source: comm.rank, tag };
        let payload = SendPayload::Host(message.into());
        self.file.endpoint.send(to, envelope, payload, SendCompletion::Synchronous)
    }

    fn receive(&self, from: u32, tag: i32) -> Arc<RankRequest> {
        let comm = &self.file.comm;
        let pattern = MatchPattern {
            context: comm.collective_context(),
            source: Some(from),
            world_source: comm.group.world_rank(from),
            tag: Some(tag),
        };
        self.file.endpoint.receive(pattern, ReceiveTarget::Host(MAX_MESSAGE_BYTES))
    }
}

async fn wait_for_message(file: &MpiFile, request: &Arc<RankRequest>) -> Result<Bytes> {
    check_status(file.endpoint.wait_for_receive(request).await)?;
    Ok(request.take_bytes().unwrap_or_default())
}

fn check_status(status: RequestStatus) -> Result<()> {
    match status.error {
        c::MPI_SUCCESS => Ok(()),
        class => error(class, "failed to exchange file data with another rank"),
    }
}
