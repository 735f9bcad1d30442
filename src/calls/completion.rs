//! The outcome of a call, and the write-once cell in which its waiters find it.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use bytes::Bytes;
use faasm_types::errno::CallError;
use faasm_types::id::{Attempt, CallId, NodeId};
use faasm_util::clock::now_us;
use faasm_wire::calls::record_details::ChildSummary;
use faasm_wire::calls::{CallTimes, FunctionWork, PayloadKind, PayloadLocation, PayloadRef};
use faasm_wire::jobs::RankExitReport;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::budget::OutputShare;

/// The output or log of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CallPayload {
    /// The bytes are in this node's memory.
    InMemory(Bytes),
    /// The bytes are in the payload store of the node that produced them.
    Stored(PayloadLocation),
}

impl CallPayload {
    pub const EMPTY: Self = Self::InMemory(Bytes::new());

    /// The number of its bytes that are in this node's memory.
    pub fn memory_len(&self) -> usize {
        match self {
            Self::InMemory(bytes) => bytes.len(),
            Self::Stored(_) => 0,
        }
    }

    /// Returns the reference for a message's head, and the bytes for its body.
    pub fn to_wire(&self) -> (PayloadRef, Bytes) {
        match self {
            Self::InMemory(bytes) => (PayloadRef::Inline(bytes.len() as u64), bytes.clone()),
            Self::Stored(at) => (PayloadRef::Remote(*at), Bytes::new()),
        }
    }

    /// Takes a payload from the front of a message's body. Returns `None` if `body` is too short,
    /// or if the reference points into a row.
    pub fn from_wire(reference: &PayloadRef, body: &mut Bytes) -> Option<Self> {
        match *reference {
            PayloadRef::Inline(len) => {
                let len = usize::try_from(len).ok().filter(|len| *len <= body.len())?;
                Some(Self::InMemory(body.split_to(len)))
            }
            PayloadRef::Remote(at) => Some(Self::Stored(at)),
            PayloadRef::Recorded(_) => None,
        }
    }
}

/// Identifies one attempt of a call.
pub type AttemptId = (CallId, Attempt);

/// The outcome of an attempt.
#[derive(Debug, Clone)]
pub struct CallOutcome {
    /// The function's return code, or the error that terminated it.
    pub result: Result<u8, CallError>,
    pub output: CallPayload,
    pub log: CallPayload,
    pub times: CallTimes,
    /// The node that ran it.
    pub node: NodeId,
    pub attempt: Attempt,
    /// Whether it is certain that this attempt did not run.
    pub never_started: bool,
    /// The work of the call and its descendants, by node and function.
    pub work: Vec<FunctionWork>,
    /// Set if the call was a rank of an MPI job.
    pub rank: Option<RankExitReport>,
    /// The outcomes of the calls that it chained, if any.
    pub children: Option<Box<ChildSummary>>,
    /// The generation of the actor that replied to a message; otherwise 0.
    pub generation: u64,
}

impl CallOutcome {
    /// The outcome of an attempt of which only the error is known. Its times are unset.
    pub fn failed(node: NodeId, attempt: Attempt, error: CallError) -> Self {
        Self {
            result: Err(error),
            output: CallPayload::EMPTY,
            log: CallPayload::EMPTY,
            times: CallTimes::default(),
            node,
            attempt,
            never_started: false,
            work: Vec::new(),
            rank: None,
            children: None,
            generation: 0,
        }
    }

    /// The outcome of an attempt that failed before it started.
    pub fn unstarted(node: NodeId, attempt: Attempt, error: CallError) -> Self {
        Self { never_started: true, ..Self::failed(node, attempt, error) }
    }

    /// Sets the times to now, unless they are set.
    pub fn with_timestamps(mut self) -> Self {
        if self.times.ended_us == 0 {
            self.times.ended_us = now_us();
            self.times.accepted_us = self.times.ended_us;
        }
        self
    }

    /// Replaces the result with `error`, and discards the output, the log and the rank's report.
    pub fn with_error(self, error: CallError) -> Self {
        let Self { times, never_started, work, children, .. } = self;
        Self {
            times,
            never_started,
            work,
            children,
            ..Self::failed(self.node, self.attempt, error)
        }
    }

    pub fn payload(&self, kind: PayloadKind) -> &CallPayload {
        match kind {
            PayloadKind::Output => &self.output,
            PayloadKind::Log => &self.log,
        }
    }
}

/// The caller's handle to a call in flight.
pub struct PendingCall {
    pub completion: Arc<Completion>,
    /// Set only for a call without a permit on this node, which can still be rejected.
    pub(super) rejection: Option<oneshot::Receiver<CallError>>,
}

impl PendingCall {
    /// Waits until some node has admitted the call. Fails if none has capacity.
    pub fn wait_admitted(&mut self) -> impl Future<Output = Result<(), CallError>> + use<> {
        let rejection = self.rejection.take();
        async move {
            let Some(rejection) = rejection else { return Ok(()) };
            rejection.await.map_or(Ok(()), Err)
        }
    }
}

/// A write-once cell for the outcome of a call, on its origin node.
#[derive(Default)]
pub struct Completion {
    inner: Mutex<CompletionState>,
}

#[derive(Default)]
struct CompletionState {
    outcome: Option<Arc<CallOutcome>>,
    /// Accounts for the memory of the output and log.
    _share: Option<OutputShare>,
    wakers: Vec<Waker>,
}

impl Completion {
    /// Sets the outcome and wakes all waiters.
    pub(super) fn complete(&self, outcome: CallOutcome, share: Option<OutputShare>) {
        let completed =
            CompletionState { outcome: Some(Arc::new(outcome)), _share: share, wakers: Vec::new() };
        let previous = std::mem::replace(&mut *self.inner.lock(), completed);
        debug_assert!(previous.outcome.is_none(), "a call completed twice");
        previous.wakers.into_iter().for_each(Waker::wake);
    }

    pub fn outcome(&self) -> Option<Arc<CallOutcome>> {
        self.inner.lock().outcome.clone()
    }

    /// Returns the outcome, or registers `waker` to be woken when it is set.
    pub fn poll(&self, waker: &Waker) -> Poll<Arc<CallOutcome>> {
        let mut inner = self.inner.lock();
        if let Some(outcome) = &inner.outcome {
            return Poll::Ready(outcome.clone());
        }
        if !inner.wakers.iter().any(|known| known.will_wake(waker)) {
            inner.wakers.push(waker.clone());
        }
        Poll::Pending
    }

    pub async fn wait(&self) -> Arc<CallOutcome> {
        poll_fn(|cx| self.poll(cx.waker())).await
    }
}

#[cfg(test)]
mod tests {
    use faasm_types::errno::Errno;

    use super::*;

    #[tokio::test]
    async fn early_and_late_waiters_see_the_outcome() {
        let completion = Arc::new(Completion::default());
        let waiting = tokio::spawn({
            let completion = completion.clone();
            async move { completion.wait().await }
        });
        tokio::task::yield_now().await;
        let error = CallError::new(Errno::Failed, "it failed");
        completion.complete(CallOutcome::failed(NodeId(1), Attempt(0), error.clone()), None);
        assert_eq!(waiting.await.unwrap().result, Err(error.clone()));
        assert_eq!(completion.wait().await.result, Err(error));
    }

    #[test]
    fn a_payload_longer_than_its_message_is_rejected() {
        let mut body = Bytes::from_static(b"abc");
        assert_eq!(CallPayload::from_wire(&PayloadRef::Inline(4), &mut body), None);
        let taken = CallPayload::from_wire(&PayloadRef::Inline(2), &mut body);
        assert_eq!(taken, Some(CallPayload::InMemory(Bytes::from_static(b"ab"))));
        assert_eq!(&body[..], b"c");
    }
}
