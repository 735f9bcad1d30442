//! An origin's commands to one remote target, from when they are issued until they are answered.
//! This decides what each batch contains and which waits have ended. It sends nothing itself.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use faasm_util::budget::ByteShare;
use faasm_wire::mpi::rma::{LockKind, RmaBatch, RmaReply};

use super::batching::{BatchBuilder, ExpectedResult, QueuedOperation};
use super::buffer::DataLocation;
use super::error::ProtocolViolation;
use crate::constants as c;
use crate::engine::{RankRequest, RequestStatus};
use crate::exchange::class_of;
use crate::memory::RankMemory;

/// The size of the queue, by [`QueuedOperation::backlog`], beyond which issuing an operation waits
/// until half of it has been sent.
pub const MAX_BACKLOG: u64 = 128 << 10;

/// How far the operations that have been issued so far must get.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Completion {
    /// They have left the origin, and its buffers may be used again.
    Local,
    /// The target has applied them.
    Remote,
}

#[derive(Debug)]
pub enum ChannelCommand {
    Lock(LockKind),
    Access(Box<QueuedOperation>),
    Unlock,
}

/// The condition on which a wait ends.
#[derive(Debug, Clone, Copy)]
pub enum WaitGoal {
    /// The commands up to these numbers have been sent and answered. Reports pending errors.
    Progress { sent: u64, answered: u64 },
    /// The queue has capacity again.
    Capacity,
}

#[derive(Debug)]
struct SentBatch {
    /// The number of the last command that is complete once this batch is answered.
    last_command: u64,
    results: Vec<ExpectedResult>,
    _credit: Option<ByteShare>,
}

/// Commands are numbered from 1.
#[derive(Debug, Default)]
pub struct OutgoingQueue {
    queue: VecDeque<ChannelCommand>,
    backlog: u64,
    in_flight: VecDeque<SentBatch>,
    sent: u64,
    answered: u64,
    /// The latest command that fetches data.
    last_fetch: u64,
    /// The first error that no call has reported yet.
    error: Option<i32>,
    /// Set when the target is lost or the window is revoked.
    failure: Option<i32>,
    waiters: Vec<(WaitGoal, Arc<RankRequest>)>,
}

impl OutgoingQueue {
    /// Queues a command, or returns the class of an earlier failure.
    pub fn push(&mut self, command: ChannelCommand) -> Result<(), i32> {
        if let Some(class) = self.failure {
            return Err(class);
        }
        if let ChannelCommand::Access(queued) = &command {
            self.backlog += queued.backlog();
            if queued.operation.action.fetches() {
                self.last_fetch = self.issued() + 1;
            }
        }
        self.queue.push_back(command);
        Ok(())
    }

    pub fn backlog(&self) -> u64 {
        self.backlog
    }

    pub fn has_queued(&self) -> bool {
        !self.queue.is_empty()
    }

    pub fn batches_in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Whether a wait would neither block nor report an error of an operation.
    pub fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.in_flight.is_empty() && self.error.is_none()
    }

    /// Returns the goal that completes all commands so far.
    pub fn goal(&self, completion: Completion) -> WaitGoal {
        let sent = self.issued();
        let answered = if completion == Completion::Remote { sent } else { self.last_fetch };
        WaitGoal::Progress { sent, answered }
    }

    /// Returns the goal of the unlock that was just queued. Its own reply need not be awaited.
    pub fn unlock_goal(&self) -> WaitGoal {
        WaitGoal::Progress { sent: self.issued(), answered: self.issued().saturating_sub(1) }
    }

    /// Returns a request that [`Self::wake_waiters`] completes when the goal has been reached.
    pub fn wait(&mut self, goal: WaitGoal) -> Arc<RankRequest> {
        let request = RankRequest::pending();
        match self.failure {
            Some(class) => request.fail(class),
            None => self.waiters.push((goal, request.clone())),
        }
        request
    }

    pub fn wake_waiters(&mut self) {
        self.waiters.retain(|(goal, request)| {
            let error = match *goal {
                WaitGoal::Capacity if self.backlog <= MAX_BACKLOG / 2 => None,
                WaitGoal::Progress { sent, answered }
                    if self.sent >= sent && self.answered >= answered =>
                {
                    self.error.take()
                }
                _ => return true,
            };
            request.complete(error.map_or(RequestStatus::EMPTY, RequestStatus::failed), None);
            false
        });
    }

    /// Moves commands into a batch that accesses at most `capacity` bytes, and returns it with its
    /// body. `credit` is held until the batch is answered.
    pub fn next_batch(
        &mut self,
        origin: &RankMemory,
        capacity: usize,
        credit: Option<ByteShare>,
    ) -> (RmaBatch, Bytes) {
        let (mut builder, first) = (BatchBuilder::new(capacity), self.sent);
        while !builder.batch.unlock {
            match self.queue.front_mut() {
                Some(ChannelCommand::Lock(kind)) if self.sent == first => {
                    builder.batch.lock = Some(*kind)
                }
                Some(ChannelCommand::Lock(_)) | None => break,
                Some(ChannelCommand::Unlock) => builder.batch.unlock = true,
                Some(ChannelCommand::Access(queued)) => {
                    match (builder.append(self.sent + 1, queued, origin), &queued.request) {
                        (Ok(false), _) => break,
                        (Ok(true), Some(request)) if !queued.operation.action.fetches() => {
                            request.complete(RequestStatus::EMPTY, None);
                        }
                        (Ok(true), _) => {}
                        (Err(error), Some(request)) => request.fail(class_of(&error)),
                        (Err(error), None) => self.error = self.error.or(Some(class_of(&error))),
                    }
                    self.backlog -= queued.backlog();
                }
            }
            self.queue.pop_front();
            self.sent += 1;
        }
        let BatchBuilder { batch, body, results, .. } = builder;
        self.in_flight.push_back(SentBatch { last_command: self.sent, results, _credit: credit });
        (batch, body.into())
    }

    /// Handles the reply to the oldest batch in flight, and stores the data that it fetched.
    pub fn on_reply(
        &mut self,
        origin: &RankMemory,
        reply: &RmaReply,
        mut body: Bytes,
    ) -> Result<(), ProtocolViolation> {
        if self.failure.is_some() {
            return Ok(());
        }
        let error_of = |index: u32| match reply.error {
            c::MPI_SUCCESS => {
                reply.out_of_range.binary_search(&index).is_ok().then_some(c::MPI_ERR_RMA_RANGE)
            }
            class => Some(class),
        };
        let matches_reply = |batch: &SentBatch| {
            let succeeded = (0..).zip(&batch.results).filter(|(i, _)| error_of(*i).is_none());
            succeeded.map(|(_, result)| result.len).sum::<usize>() == body.len()
        };
        if !self.in_flight.front().is_some_and(matches_reply) {
            return Err(ProtocolViolation::UnexpectedReply);
        }
        let batch = self.in_flight.pop_front().expect("the reply has matched a batch");
        if reply.error != c::MPI_SUCCESS {
            self.error = self.error.or(Some(reply.error));
        }
        for (index, result) in (0..).zip(&batch.results) {
            let error =
                error_of(index).or_else(|| store(result, origin, body.split_to(result.len)));
            match (error, &result.request) {
                (None, _) => {}
                (Some(class), Some(request)) => request.fail(class),
                (Some(class), None) => self.error = self.error.or(Some(class)),
            }
        }
        self.answered = batch.last_command;
        Ok(())
    }

    /// Fails all pending and future commands and waits.
    pub fn fail(&mut self, class: i32) {
        self.failure = self.failure.or(Some(class));
        let queued = self.queue.drain(..).filter_map(|command| match command {
            ChannelCommand::Access(queued) => queued.request,
            ChannelCommand::Lock(_) | ChannelCommand::Unlock => None,
        });
        let sent = self.in_flight.drain(..).flat_map(|batch| batch.results);
        let waiting = self.waiters.drain(..).map(|(_, request)| request);
        for request in queued.chain(sent.filter_map(|result| result.request)).chain(waiting) {
            request.fail(class);
        }
        (self.backlog, self.error) = (0, None);
    }

    fn issued(&self) -> u64 {
        self.sent + self.queue.len() as u64
    }
}

/// Stores fetched data and completes the request after its last part. Returns an error class.
fn store(result: &ExpectedResult, origin: &RankMemory, data: Bytes) -> Option<i32> {
    if let Some(buffer) = result.buffer.as_ref().filter(|_| !data.is_empty())
        && let Err(error) = buffer.at(result.offset).write(origin, &data)
    {
        return Some(class_of(&error));
    }
    if let Some(request) = result.request.as_ref().filter(|_| result.is_last_part) {
        request.complete(RequestStatus::EMPTY, result.buffer.is_none().then_some(data));
    }
    None
}
