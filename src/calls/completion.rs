//! The end of a call, for those who wait for it: set once, seen by all of them.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::budget::OutputShare;
use crate::clock::now_us;
use crate::errno::CallError;
use crate::id::{Attempt, NodeId};
use crate::wire::calls::{CallTimes, FunctionWork, PayloadKind, PayloadLocation, PayloadRef};
use crate::wire::jobs::RankEnd;

/// The output or log of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CallPayload {
    /// The bytes are in memory here.
    Here(Bytes),
    /// The bytes are still on the node that produced them.
    At(PayloadLocation),
}

impl CallPayload {
    /// No bytes.
    pub const EMPTY: Self = Self::Here(Bytes::new());

    /// How many of its bytes are in memory here.
    pub fn held(&self) -> usize {
        match self {
            Self::Here(bytes) => bytes.len(),
            Self::At(_) => 0,
        }
    }

    /// The reference that goes into a message, and the bytes that go beside it.
    pub fn to_wire(&self) -> (PayloadRef, Bytes) {
        match self {
            Self::Here(bytes) => (PayloadRef::Inline(bytes.len() as u64), bytes.clone()),
            Self::At(at) => (PayloadRef::At(*at), Bytes::new()),
        }
    }

    /// Reads a payload by its reference in a message; `None` when `body` is shorter than that says.
    pub fn from_wire(kept: &PayloadRef, body: &mut Bytes) -> Option<Self> {
        match *kept {
            PayloadRef::Inline(len) => {
                let len = usize::try_from(len).ok().filter(|len| *len <= body.len())?;
                Some(Self::Here(body.split_to(len)))
            }
            PayloadRef::At(at) => Some(Self::At(at)),
            PayloadRef::Recorded(_) => None,
        }
    }
}

/// How a call ended.
#[derive(Debug, Clone)]
pub struct CallEnd {
    /// The function's own result, or what stopped it.
    pub result: Result<u8, CallError>,
    /// Its output.
    pub output: CallPayload,
    /// Its log.
    pub log: CallPayload,
    /// When it was accepted, started and ended.
    pub times: CallTimes,
    /// The node that ran it.
    pub node: NodeId,
    /// The attempt that ended.
    pub attempt: Attempt,
    /// Whether it is certain that this attempt did not run.
    pub never_began: bool,
    /// What the call and its descendants did on which node, by function.
    pub work: Vec<FunctionWork>,
    /// How it left its job, if it was a rank.
    pub rank: Option<RankEnd>,
}

impl CallEnd {
    /// The end of an attempt of which nothing is known but this error. It has no times yet.
    pub fn failed(node: NodeId, attempt: Attempt, error: CallError) -> Self {
        Self {
            result: Err(error),
            output: CallPayload::EMPTY,
            log: CallPayload::EMPTY,
            times: CallTimes::default(),
            node,
            attempt,
            never_began: false,
            work: Vec::new(),
            rank: None,
        }
    }

    /// The same for an attempt that did not run.
    pub fn unstarted(node: NodeId, attempt: Attempt, error: CallError) -> Self {
        Self { never_began: true, ..Self::failed(node, attempt, error) }
    }

    /// With the present time, if it has none.
    pub fn stamped(mut self) -> Self {
        if self.times.ended_us == 0 {
            self.times.ended_us = now_us();
            self.times.accepted_us = self.times.ended_us;
        }
        self
    }

    /// With an error instead of what the call produced.
    pub fn replaced_by(self, error: CallError) -> Self {
        let Self { times, never_began, work, .. } = self;
        Self { times, never_began, work, ..Self::failed(self.node, self.attempt, error) }
    }

    /// Its output or its log.
    pub fn payload(&self, kind: PayloadKind) -> &CallPayload {
        match kind {
            PayloadKind::Output => &self.output,
            PayloadKind::Log => &self.log,
        }
    }
}

/// A call, as its maker holds it.
pub struct PendingCall {
    /// Where its end appears.
    pub completion: Arc<Completion>,
    /// Only a call without a permit on this node can still be refused.
    pub(super) refused: Option<oneshot::Receiver<CallError>>,
}

impl PendingCall {
    /// Waits until some node has the call; an error when none has room.
    pub fn taken(&mut self) -> impl Future<Output = Result<(), CallError>> + use<> {
        let refused = self.refused.take();
        async move {
            match refused {
                Some(refused) => refused.await.map_or(Ok(()), Err),
                None => Ok(()),
            }
        }
    }
}

/// Where the end of one call appears. The node that made the call has it.
#[derive(Default)]
pub struct Completion {
    inner: Mutex<CompletionState>,
}

#[derive(Default)]
struct CompletionState {
    ended: Option<Arc<CallEnd>>,
    /// The part of the node's budget that the output and log take.
    _share: Option<OutputShare>,
    wakers: Vec<Waker>,
}

impl Completion {
    /// Sets the end. The tree completes each call once.
    pub(super) fn complete(&self, end: CallEnd, share: Option<OutputShare>) {
        let ended =
            CompletionState { ended: Some(Arc::new(end)), _share: share, wakers: Vec::new() };
        let before = std::mem::replace(&mut *self.inner.lock(), ended);
        before.wakers.into_iter().for_each(Waker::wake);
    }

    /// The end, if it is there.
    pub fn ended(&self) -> Option<Arc<CallEnd>> {
        self.inner.lock().ended.clone()
    }

    /// The end, if it is there; otherwise `waker` is woken when it is.
    pub fn poll(&self, waker: &Waker) -> Poll<Arc<CallEnd>> {
        let mut inner = self.inner.lock();
        if let Some(ended) = &inner.ended {
            return Poll::Ready(ended.clone());
        }
        if !inner.wakers.iter().any(|known| known.will_wake(waker)) {
            inner.wakers.push(waker.clone());
        }
        Poll::Pending
    }

    /// Waits for the end.
    pub async fn wait(&self) -> Arc<CallEnd> {
        poll_fn(|cx| self.poll(cx.waker())).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::errno::Errno;

    #[tokio::test]
    async fn the_end_is_seen_by_who_waited_and_by_who_comes_later() {
        let completion = Arc::new(Completion::default());
        let waiting = tokio::spawn({
            let completion = completion.clone();
            async move { completion.wait().await }
        });
        tokio::task::yield_now().await;
        let error = CallError::new(Errno::Failed, "it failed");
        completion.complete(CallEnd::failed(NodeId(1), Attempt(0), error.clone()), None);
        assert_eq!(waiting.await.unwrap().result, Err(error.clone()));
        assert_eq!(completion.wait().await.result, Err(error));
    }

    #[test]
    fn a_payload_longer_than_its_message_is_refused() {
        let mut body = Bytes::from_static(b"abc");
        assert_eq!(CallPayload::from_wire(&PayloadRef::Inline(4), &mut body), None);
        let taken = CallPayload::from_wire(&PayloadRef::Inline(2), &mut body);
        assert_eq!(taken, Some(CallPayload::Here(Bytes::from_static(b"ab"))));
        assert_eq!(&body[..], b"c");
    }
}
