//! The requests behind `MPI_Request` handles, and their progress.

use std::sync::Arc;
use std::task::{Poll, Waker};

use crate::api::context::CallContext;
use crate::comm::Communicator;
use crate::engine::{RankRequest, RequestStatus};
use crate::error::Result;
use crate::image::{ImageWriter, persist};

use super::generalized::GeneralizedRequest;

#[derive(Debug)]
pub enum RequestEntry {
    /// A nonblocking operation, whose handle is freed when it completes.
    Once(Arc<RankRequest>),
    /// A send and a receive with one handle, from `MPI_Isendrecv`.
    Pair {
        /// Contributes only its error to the status.
        send: Arc<RankRequest>,
        receive: Arc<RankRequest>,
    },
    /// A persistent request, which can be started repeatedly.
    Persistent {
        operation: Arc<dyn PersistentOperation>,
        /// The request of the latest start, until a wait or test reports its completion.
        active: Option<Arc<RankRequest>>,
    },
    /// A request that the program itself completes.
    Generalized(Arc<GeneralizedRequest>),
}

/// The operation of a persistent request.
pub trait PersistentOperation: std::fmt::Debug + Send + Sync {
    fn start(&self, cx: &mut CallContext<'_>) -> Result<Arc<RankRequest>>;

    /// Writes a [`PersistentKind`], followed by the operation.
    fn save_with_kind(&self, image: &mut ImageWriter);

    /// Returns the partitions if this is a partitioned operation.
    fn partitions(&self) -> Option<&dyn PartitionedOperation> {
        None
    }
}

/// Identifies the type of a [`PersistentOperation`] in a checkpoint.
pub enum PersistentKind {
    Send,
    Receive,
    Collective,
}

/// The per-partition operations of a partitioned request.
pub trait PartitionedOperation {
    /// Sends a partition. Fails on a receive request.
    fn mark_ready(&self, cx: &mut CallContext<'_>, partition: u64) -> Result<()>;
    /// Whether a partition has arrived. Fails on a send request.
    fn has_arrived(&self, partition: u64) -> Result<bool>;
    fn count(&self) -> u64;
}

/// An entry of a rank's request table.
#[derive(Debug)]
pub struct RegisteredRequest {
    pub entry: RequestEntry,
    /// The communicator whose error handler receives the request's errors.
    pub comm: Option<Arc<Communicator>>,
    pub kind: RequestKind,
}

/// Determines what cancelling or freeing a request does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestKind {
    /// Can be cancelled, and continues after its handle is freed.
    Send,
    /// Can be cancelled.
    Receive,
    Other,
}

/// The engine requests that are in flight for a handle.
#[derive(Debug, Clone)]
pub enum RequestProgress {
    /// The handle is `MPI_REQUEST_NULL` or an inactive persistent request.
    Inactive,
    Single(Arc<RankRequest>),
    /// A send and a receive.
    Pair(Arc<RankRequest>, Arc<RankRequest>),
}

impl RegisteredRequest {
    /// Returns the engine's requests with their context, if this one belongs to a communicator.
    pub fn in_flight(&self) -> impl Iterator<Item = (u64, Arc<RankRequest>)> + use<> {
        let context = self.comm.as_ref().map(|comm| comm.context);
        let requests = match self.progress() {
            RequestProgress::Inactive => [None, None],
            RequestProgress::Single(request) => [Some(request), None],
            RequestProgress::Pair(send, receive) => [Some(send), Some(receive)],
        };
        requests.into_iter().filter_map(move |request| context.zip(request))
    }

    pub fn progress(&self) -> RequestProgress {
        match &self.entry {
            RequestEntry::Once(request)
            | RequestEntry::Persistent { active: Some(request), .. } => {
                RequestProgress::Single(request.clone())
            }
            RequestEntry::Pair { send, receive } => {
                RequestProgress::Pair(send.clone(), receive.clone())
            }
            RequestEntry::Persistent { active: None, .. } => RequestProgress::Inactive,
            RequestEntry::Generalized(request) => RequestProgress::Single(request.done.clone()),
        }
    }
}

impl RequestProgress {
    pub fn is_inactive(&self) -> bool {
        matches!(self, Self::Inactive)
    }

    /// Returns the engine request, which for a pair is the receive.
    pub fn request(&self) -> Option<&RankRequest> {
        match self {
            Self::Inactive => None,
            Self::Single(request) | Self::Pair(_, request) => Some(request.as_ref()),
        }
    }

    /// The engine requests: one, or the send and the receive of a pair.
    pub fn requests(&self) -> impl Iterator<Item = &Arc<RankRequest>> {
        let requests = match self {
            Self::Inactive => [None, None],
            Self::Single(request) => [Some(request), None],
            Self::Pair(send, receive) => [Some(send), Some(receive)],
        };
        requests.into_iter().flatten()
    }

    /// Whether a wait would return now: the request is complete, in doubt or inactive.
    pub fn is_done(&self) -> bool {
        match self {
            Self::Inactive => true,
            Self::Single(request) => request.is_done() || request.has_pending_failure(),
            Self::Pair(send, receive) => {
                send.is_done() && receive.is_done() || receive.has_pending_failure()
            }
        }
    }

    /// Whether the request is still pending, but a potential sender has failed. A wait or test then
    /// reports `MPIX_ERR_PROC_FAILED_PENDING`.
    pub fn is_in_doubt(&self) -> bool {
        self.request().is_some_and(RankRequest::has_pending_failure)
    }

    /// Returns the status that a wait would report now, or `None` if it would block. An inactive
    /// request has the empty status.
    pub fn status(&self) -> Option<RequestStatus> {
        if self.is_in_doubt() {
            return Some(RequestStatus::failure_pending());
        }
        match self {
            Self::Inactive => Some(RequestStatus::EMPTY),
            Self::Single(request) => request.status(),
            Self::Pair(send, receive) => Some(combine_statuses(&send.status()?, receive.status()?)),
        }
    }

    /// Like [`is_done`](Self::is_done), but registers `waker` if the request is still pending.
    pub fn poll(&self, waker: &Waker) -> Poll<()> {
        let done = match self {
            Self::Inactive => true,
            Self::Single(request) => request.poll_interruptible(waker).is_some(),
            Self::Pair(send, receive) => {
                // Poll both, so that both register the waker.
                let (sent, received) = (send.poll(waker), receive.poll_interruptible(waker));
                received.is_some() && (sent.is_some() || receive.has_pending_failure())
            }
        };
        if done { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Waits until [`is_done`](Self::is_done). A request whose peer has already terminated fails
    /// instead of blocking forever.
    pub async fn done(&self) {
        std::future::poll_fn(|task| {
            let polled = self.poll(task.waker());
            if let (Poll::Pending, Some(request)) = (polled, self.request()) {
                request.fail_if_source_finalized();
            }
            if polled.is_pending() && self.is_done() { Poll::Ready(()) } else { polled }
        })
        .await;
    }
}

/// Returns the status of the receive, with the error of the send if the receive has none.
pub fn combine_statuses(send: &RequestStatus, receive: RequestStatus) -> RequestStatus {
    let error = if receive.error == 0 { send.error } else { receive.error };
    RequestStatus { error, ..receive }
}

persist! { enum PersistentKind { 0 => Send, 1 => Receive, 2 => Collective } }
persist! { enum RequestKind { 0 => Send, 1 => Receive, 2 => Other } }
persist! { struct RegisteredRequest { entry, comm, kind } }
persist! {
    enum RequestEntry {
        0 => Once(request),
        1 => Pair { send, receive },
        2 => Persistent { operation, active },
        3 => Generalized(request),
    }
}
