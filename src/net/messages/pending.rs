//! The requests to one service of one peer that await a reply.

use std::collections::HashMap;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::{Reply, ReplyBody, RequestError};

/// The maximum number of requests in flight per peer and service, enforced by both nodes.
pub(crate) const MAX_PENDING: usize = 65_536;

pub(crate) type RequestOutcome = Result<Reply<ReplyBody>, RequestError>;

/// The reason why a request could not be registered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PendingRequestError {
    /// [`MAX_PENDING`] requests are in flight.
    Full,
    /// The link has closed.
    Closed,
}

/// The table of pending requests. Ids start at 1 and are never reused.
#[derive(Default)]
pub(crate) struct PendingRequests {
    inner: Mutex<PendingInner>,
}

#[derive(Default)]
struct PendingInner {
    last_id: u64,
    closed: bool,
    waiters: HashMap<u64, oneshot::Sender<RequestOutcome>>,
}

impl PendingRequests {
    /// Registers a request. Returns its id and a receiver for its outcome.
    pub(crate) fn register(
        &self,
    ) -> Result<(u64, oneshot::Receiver<RequestOutcome>), PendingRequestError> {
        let mut inner = self.inner.lock();
        if inner.closed {
            return Err(PendingRequestError::Closed);
        }
        if inner.waiters.len() >= MAX_PENDING {
            return Err(PendingRequestError::Full);
        }
        let (sender, receiver) = oneshot::channel();
        inner.last_id += 1;
        let id = inner.last_id;
        inner.waiters.insert(id, sender);
        Ok((id, receiver))
    }

    /// Completes a request. An unknown id is ignored: the request timed out, or the peer invented
    /// the id.
    pub(crate) fn complete(&self, id: u64, result: RequestOutcome) {
        let waiter = self.inner.lock().waiters.remove(&id);
        if let Some(waiter) = waiter {
            // The requester may have just stopped waiting.
            let _ = waiter.send(result);
        }
    }

    pub(crate) fn cancel(&self, id: u64) {
        self.inner.lock().waiters.remove(&id);
    }

    /// Fails all pending requests with `error`, and rejects new ones.
    pub(crate) fn fail_all(&self, error: &RequestError) {
        let waiters = {
            let mut inner = self.inner.lock();
            inner.closed = true;
            std::mem::take(&mut inner.waiters)
        };
        for waiter in waiters.into_values() {
            let _ = waiter.send(Err(error.clone()));
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.inner.lock().waiters.len()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use faasm_types::id::NodeId;

    use super::*;

    #[test]
    fn an_answer_reaches_its_request_and_no_other() {
        let pending = PendingRequests::default();
        let (first, mut first_answer) = pending.register().unwrap();
        let (second, mut second_answer) = pending.register().unwrap();
        assert_ne!(first, second);
        let reply = Reply { head: Bytes::from_static(b"x"), body: Bytes::new().into() };
        pending.complete(second, Ok(reply));
        assert!(first_answer.try_recv().is_err());
        assert_eq!(second_answer.try_recv().unwrap().unwrap().head, "x");
        pending.complete(999, Err(RequestError::Lost(NodeId(1))));
        assert_eq!(pending.len(), 1);
    }

    #[test]
    fn a_lost_connection_fails_all_and_rejects_more() {
        let pending = PendingRequests::default();
        let (_, mut answer) = pending.register().unwrap();
        pending.fail_all(&RequestError::Lost(NodeId(1)));
        assert_eq!(answer.try_recv().unwrap().unwrap_err(), RequestError::Lost(NodeId(1)));
        assert_eq!(pending.register().unwrap_err(), PendingRequestError::Closed);
    }

    #[test]
    fn the_table_is_bounded() {
        let pending = PendingRequests::default();
        let receivers: Vec<_> = (0..MAX_PENDING).map(|_| pending.register().unwrap()).collect();
        assert_eq!(pending.register().unwrap_err(), PendingRequestError::Full);
        pending.cancel(receivers[0].0);
        assert!(pending.register().is_ok());
    }
}
