//! The fast path of blocking collectives with small data on one node. Each rank publishes what it
//! sends in one of its [cells](crate::engine::cells), and reads what it receives from those of
//! the others. Unless a rank has to sleep, this allocates nothing and takes no lock.
//!
//! Every rank that needs the result of a reduction computes it itself, in rank order, as
//! [`local_reduce`](super::local_reduce) does. All therefore get identical bits on either path.
//!
//! A rank knows only its own arguments, yet all must take the same path. A rank whose data does not
//! fit therefore publishes a cell without a payload and takes the general path, and each rank that
//! reads such a cell follows it. Only the senders of a gather or a reduce may have returned by
//! then. Their root contributes to the general path on their behalf.

use std::ops::Range;
use std::slice::from_ref;
use std::task::{Poll, Waker};

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::CollectiveRoot::Rank;
use super::buffers::unpack;
use super::combine::Combiner;
use super::local_reduce::{Reduction, ResultDistribution, count_mismatch};
use super::{CollectiveOperation as Operation, CollectivePlan};
use crate::engine::MemorySpan;
use crate::engine::cells::{CellWait, MAX_CELL_BYTES, RankCells};
use crate::engine::shared_memory::{Contribution, failed};
use crate::error::{MpiError, Result};

/// The largest communicator that has cells although its ranks share workers. Every rank reads the
/// cells of all others, and that work is quadratic if they cannot do it in parallel.
const MAX_OVERSUBSCRIBED_RANKS: u32 = 32;
/// The most bytes of operands that every rank reduces itself. Above it, one rank reduces them.
const MAX_REDUCED_BYTES: u64 = 4 << 10;

/// How far a rank has got in a collective.
#[derive(Debug)]
struct SmallCollective {
    sequence: u64,
    has_published: bool,
}

/// What a rank does next.
enum NextStep {
    Return,
    Wait(CellWait),
    TakeGeneralPath,
}

impl CollectivePlan {
    /// Runs a blocking collective as far as it can without sleeping, and returns the rest of it, if
    /// any. `busy_poll` polls a condition for a limited time, and returns whether it was met.
    pub fn start_blocking(
        self,
        busy_poll: impl Fn(&mut dyn FnMut() -> bool) -> bool,
    ) -> Result<Option<BoxFuture<'static, Result<()>>>> {
        let Some(cells) = self.cells() else { return Ok(Some(self.into_general_path())) };
        // Once a rank has published, the others may complete the collective and then revoke.
        if let Some(error) = self.context_error().filter(|_| !cells.has_published_early()) {
            return Err(error);
        }
        let (sequence, has_published) = cells.next_sequence();
        let mut state = SmallCollective { sequence, has_published };
        loop {
            match self.advance(cells, &mut state)? {
                NextStep::Return => return Ok(None),
                NextStep::TakeGeneralPath => return Ok(Some(self.into_general_path())),
                NextStep::Wait(mut wait) => {
                    // A rank that has published on the direct path has also polled there.
                    if has_published || !busy_poll(&mut || cells.is_met(&mut wait)) {
                        return Ok(Some(Box::pin(self.resume(state))));
                    }
                }
            }
        }
    }

    fn into_general_path(self) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move { self.run(0).await })
    }

    async fn resume(self, mut state: SmallCollective) -> Result<()> {
        let cells = self.cells().expect("the collective was started on the fast path");
        loop {
            match self.advance(cells, &mut state)? {
                NextStep::Return => return Ok(()),
                NextStep::TakeGeneralPath => return Box::pin(self.run(0)).await,
                NextStep::Wait(mut wait) => {
                    std::future::poll_fn(|cx| self.poll_wait(cells, &mut wait, cx.waker())).await?;
                }
            }
        }
    }

    /// Returns this rank's cells if the collective uses them. All ranks reach the same answer.
    fn cells(&self) -> Option<&RankCells> {
        if let Operation::Gather { uniform_len: None, .. }
        | Operation::Scatter { uniform_len: None, .. }
        | Operation::Alltoall { uniform_len: None, .. }
        | Operation::Neighbours { .. } = self.operation
        {
            return None;
        }
        let comm = &self.comm;
        let attach = || {
            let is_suitable = comm.remote.is_none()
                && self.layout().node_count() == 1
                && (comm.group.size() <= MAX_OVERSUBSCRIBED_RANKS || self.endpoint.fits_workers());
            let collectives = self.endpoint.shared_collectives().filter(|_| is_suitable)?;
            collectives.cells.attach(comm.collective_context(), &comm.group, comm.rank)
        };
        comm.cells.get_or_init(attach).as_ref()
    }

    /// Runs the collective up to its next wait.
    fn advance(&self, cells: &RankCells, state: &mut SmallCollective) -> Result<NextStep> {
        let sequence = state.sequence;
        if !state.has_published {
            if let Some(wait) = cells.capacity_wait(sequence) {
                return Ok(NextStep::Wait(wait));
            }
            state.has_published = true;
            if self.publish_payload(cells, sequence).is_none() {
                cells.publish(sequence, None);
                if !self.is_receiving_root() {
                    return Ok(NextStep::TakeGeneralPath);
                }
            }
        }
        let sources = self.sources();
        if let Some(wait) = cells.payload_wait(sequence, sources.clone()) {
            return Ok(NextStep::Wait(wait));
        }
        if sources.clone().any(|rank| cells.cell(rank, sequence).payload_len().is_none()) {
            if self.is_receiving_root() {
                self.contribute_for_senders(cells, sequence);
            }
            return Ok(NextStep::TakeGeneralPath);
        }
        self.record_local_traffic();
        match self.operation.as_reduction() {
            Some(reduction) => self.reduce_payloads(cells, sequence, &reduction)?,
            None => self.copy_payloads(cells, sequence)?,
        }
        Ok(NextStep::Return)
    }

    /// Whether this rank is the root of a collective whose other ranks only send.
    fn is_receiving_root(&self) -> bool {
        matches!(
            self.operation,
            Operation::Gather { root, .. } | Operation::Reduce { root, .. }
                if root == Rank(self.comm.rank)
        )
    }

    /// Returns the ranks whose cells this rank waits for.
    fn sources(&self) -> Range<u32> {
        match self.operation {
            Operation::Bcast { root: Rank(root), .. }
            | Operation::Scatter { root: Rank(root), .. } => root..root + 1,
            Operation::Gather { .. } | Operation::Reduce { .. } if !self.is_receiving_root() => {
                0..0
            }
            _ => 0..self.comm.group.size(),
        }
    }

    /// Returns the buffers that this rank sends, or `None` if they need the general path.
    fn send_buffers(&self) -> Option<&[MemorySpan]> {
        let me = self.comm.rank;
        if let Some(Reduction { send, combine, .. }) = self.operation.as_reduction() {
            let total = send.bytes().saturating_mul(self.comm.group.size().into());
            let is_small = matches!(combine, Combiner::Builtin(..)) && total <= MAX_REDUCED_BYTES;
            return is_small.then_some(from_ref(send));
        }
        match &self.operation {
            Operation::Bcast { root, buffer } if *root == Rank(me) => Some(from_ref(buffer)),
            Operation::Gather { send, .. } => Some(send.as_slice()),
            Operation::Scatter { send, .. } => Some(send.as_slice()),
            Operation::Allgather { send, receive, .. } => {
                send.as_ref().or(receive.get(me as usize)).map(from_ref)
            }
            Operation::Alltoall { send, receive, .. } => {
                Some(send.as_ref().unwrap_or(receive).as_slice())
            }
            _ => Some(&[]),
        }
    }

    /// Publishes this rank's send buffers. Returns `None`, and publishes nothing, if they are too
    /// large or unreadable. The general path reports the latter.
    fn publish_payload(&self, cells: &RankCells, sequence: u64) -> Option<()> {
        let spans = self.send_buffers()?;
        if spans.is_empty() {
            cells.publish(sequence, Some(&[]));
            return Some(());
        }
        let (mut buffer, mut len) = ([0_u8; MAX_CELL_BYTES], 0_usize);
        for span in spans {
            let block = buffer[len..].get_mut(..usize::try_from(span.bytes()).ok()?)?;
            span.datatype.pack(&span.memory, span.address, span.count, 0, block).ok()?;
            len += block.len();
        }
        cells.publish(sequence, Some(&buffer[..len]));
        Some(())
    }

    /// Copies this rank's block of each source's payload to its receive buffer.
    fn copy_payloads(&self, cells: &RankCells, sequence: u64) -> Result<()> {
        let (me, size) = (self.comm.rank, self.comm.group.size());
        // The receive buffers, the source that is in place, and whether payloads are split by rank.
        let (targets, in_place, is_split) = match &self.operation {
            Operation::Bcast { root, buffer } if *root != Rank(me) => {
                (from_ref(buffer), None, false)
            }
            Operation::Scatter { receive, .. } => (receive.as_slice(), None, true),
            Operation::Gather { send, receive, .. }
            | Operation::Allgather { send, receive, .. } => {
                (receive.as_slice(), send.is_none().then_some(me), false)
            }
            Operation::Alltoall { receive, .. } => (receive.as_slice(), None, true),
            _ => return Ok(()),
        };
        let mut buffer = [0; MAX_CELL_BYTES];
        for (from, target) in self.sources().zip(targets) {
            let cell = cells.cell(from, sequence);
            if let Some(len) = cell.payload_len().filter(|_| in_place != Some(from)) {
                let len = if is_split { len / size as usize } else { len };
                let start = if is_split { len * me as usize } else { 0 };
                unpack(target, cell.read(start..start + len, &mut buffer))?;
            }
        }
        Ok(())
    }

    /// Computes this rank's part of the result of a reduction.
    fn reduce_payloads(
        &self,
        cells: &RankCells,
        sequence: u64,
        reduction: &Reduction<'_>,
    ) -> Result<()> {
        let (me, size) = (self.comm.rank, self.comm.group.size());
        let (Some(receive), Combiner::Builtin(op, basic)) = (reduction.receive, reduction.combine)
        else {
            return Ok(());
        };
        let len = cells.cell(me, sequence).payload_len().ok_or_else(count_mismatch)?;
        if (0..size).any(|rank| cells.cell(rank, sequence).payload_len() != Some(len)) {
            return Err(count_mismatch());
        }
        let (operand_count, range) = match reduction.distribution {
            ResultDistribution::All | ResultDistribution::Leader => (size, 0..len),
            ResultDistribution::Scan(exclusive) => (me + u32::from(!exclusive), 0..len),
            ResultDistribution::Counts(counts) => {
                let start = counts[..me as usize].iter().sum::<u64>() * basic.size();
                (size, start as usize..(start + receive.bytes()) as usize)
            }
        };
        if operand_count == 0 {
            return Ok(());
        }
        let (mut sum, mut operand) = ([0; MAX_CELL_BYTES], [0; MAX_CELL_BYTES]);
        let sum = cells.cell(0, sequence).read(range.clone(), &mut sum);
        for rank in 1..operand_count {
            op.apply(*basic, cells.cell(rank, sequence).read(range.clone(), &mut operand), sum);
        }
        unpack(receive, sum)
    }

    /// Passes the payloads of the senders that have already returned to the general path.
    fn contribute_for_senders(&self, cells: &RankCells, sequence: u64) {
        let collectives = self.endpoint.shared_collectives().expect("cells are shared memory");
        let mut buffer = [0; MAX_CELL_BYTES];
        for rank in self.sources().filter(|rank| *rank != self.comm.rank) {
            let cell = cells.cell(rank, sequence);
            if let Some(len) = cell.payload_len() {
                let payload = Bytes::copy_from_slice(cell.read(0..len, &mut buffer));
                let participant = self.join(collectives, 0, rank);
                participant.contribute(Contribution::from_bytes([payload]));
                participant.leave();
            }
        }
    }

    fn poll_wait(&self, cells: &RankCells, wait: &mut CellWait, waker: &Waker) -> Poll<Result<()>> {
        if cells.is_met(wait) {
            return Poll::Ready(Ok(()));
        }
        if waker.will_wake(Waker::noop()) {
            return Poll::Pending;
        }
        if cells.register(wait, waker) {
            return Poll::Ready(Ok(()));
        }
        // A failure is recorded before sleepers are woken, so it is seen here or ends the sleep.
        match self.context_error().or_else(|| self.exit_error(cells, wait.sequence)) {
            // A rank may have completed the collective and then revoked the communicator.
            Some(_) if cells.is_met(wait) => Poll::Ready(Ok(())),
            Some(error) => Poll::Ready(Err(error)),
            None => Poll::Pending,
        }
    }

    fn context_error(&self) -> Option<MpiError> {
        let class = self.endpoint.context_error(self.comm.collective_context())?;
        Some(MpiError::new(class, "the communicator was revoked or the job was aborted"))
    }

    /// Returns an error if a rank has exited without taking part in a collective.
    fn exit_error(&self, cells: &RankCells, sequence: u64) -> Option<MpiError> {
        let is_missing = |rank: u32| !cells.has_published(rank, sequence);
        self.endpoint.shared_collectives()?.find_exit(&self.comm.group, is_missing).map(failed)
    }
}
