//! Gathers the stacks and profiles of calls from all nodes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_types::id::NodeId;
use faasm_wire::decode;
use faasm_wire::inspection::{InspectionSubject, NodeProfile, NodeStacks, ProfileRequest};
use faasm_wire::monitor::MonitorRequest;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;

use crate::{Monitor, PEER_TIMEOUT};

/// The first response for a large module waits for its symbols, and a late one loses its samples.
const PROFILE_TIMEOUT: Duration = Duration::from_secs(10);

/// Inspects the calls on this node.
pub trait CallInspector: Send + Sync {
    fn stacks(self: Arc<Self>, subject: InspectionSubject) -> BoxFuture<'static, NodeStacks>;
    /// `runtime` runs the blocking part.
    fn profile(
        self: Arc<Self>,
        request: ProfileRequest,
        runtime: Handle,
    ) -> BoxFuture<'static, NodeProfile>;
}

/// The response of each node. It is `None` if the node is silent, overloaded or too old.
pub type NodeResponses<T> = Vec<(NodeId, Option<T>)>;

impl Monitor {
    pub async fn stacks(&self, subject: InspectionSubject) -> NodeResponses<NodeStacks> {
        let request = MonitorRequest::Stacks(Box::new(subject.clone()));
        let (own, peers) = tokio::join!(
            self.local.stacks(subject),
            self.query_peers_within(&request, PEER_TIMEOUT)
        );
        self.with_peers(own, peers, |head| decode("stacks", head).ok())
    }

    pub async fn profile(&self, request: ProfileRequest) -> NodeResponses<NodeProfile> {
        let message = MonitorRequest::Profile(Box::new(request.clone()));
        let (own, peers) = tokio::join!(
            self.local.profile(request),
            self.query_peers_within(&message, PROFILE_TIMEOUT)
        );
        self.with_peers(own, peers, |head| decode("profile", head).ok())
    }

    fn with_peers<T>(
        &self,
        own: Option<T>,
        peers: NodeResponses<Bytes>,
        read: impl Fn(&[u8]) -> Option<T>,
    ) -> NodeResponses<T> {
        let peers = peers.into_iter().map(|(node, head)| (node, head.and_then(|head| read(&head))));
        let mut all: Vec<_> = peers.chain([(self.me, own)]).collect();
        all.sort_by_key(|(node, _)| *node);
        all
    }
}
