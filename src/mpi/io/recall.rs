//! Makes other nodes flush a file, like the recall of a write delegation in NFSv4. A task of the
//! file's first rank on each node serves the requests, also while that rank computes.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use tokio::task::AbortHandle;

use super::file::MpiFile;
use crate::constants as c;
use crate::engine::{
    Envelope, MatchPattern, RankEndpoint, RankRequest, ReceiveTarget, SendCompletion, SendPayload,
};

/// Tags in the file's collective context, where the failure of any rank ends all waits. The tags of
/// collectives are not negative.
const REQUEST: i32 = -1;
const REPLY: i32 = -2;

/// Serves the recalls of a file until it is dropped.
pub struct RecallServer(AbortHandle);

impl RecallServer {
    /// Returns `None` if this rank receives no recalls.
    pub fn start(file: &Arc<MpiFile>) -> Option<Self> {
        let serves = file.defers_flushes
            && file.spans_nodes()
            && file.node_leaders.contains(&file.comm.rank);
        serves.then(|| Self(file.endpoint.spawn(serve(Arc::downgrade(file)))))
    }
}

impl Drop for RecallServer {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Asks the other nodes to flush a file, and returns the receives of their replies.
pub fn recall(file: &MpiFile) -> Vec<Arc<RankRequest>> {
    let here = file.node_of(file.comm.rank);
    let others = file.node_leaders.iter().filter(|leader| file.node_of(**leader) != here);
    let request = |leader: &u32| {
        let reply = receive(file, Some(*leader), REPLY);
        let sent = send(file, *leader, REQUEST);
        if sent.status().is_some_and(|status| status.error != c::MPI_SUCCESS) {
            file.endpoint.cancel(&reply);
        }
        reply
    };
    others.map(request).collect()
}

/// Returns `false` if a reply is missing because a rank of the file's group has failed. A rank that
/// has finalized has flushed instead of replying.
pub async fn wait_for_replies(file: &MpiFile, replies: Vec<Arc<RankRequest>>) -> bool {
    let mut has_all = true;
    for reply in replies {
        let status = reply.done().await;
        has_all &= status.error == c::MPI_SUCCESS && !status.cancelled;
    }
    let members = file.comm.group.members();
    has_all || !file.endpoint.failed_ranks().iter().any(|rank| members.contains(rank))
}

/// The receive of the next request, which is cancelled with its task.
struct PostedRecall(Arc<RankEndpoint>, Arc<RankRequest>);

impl Drop for PostedRecall {
    fn drop(&mut self) {
        self.0.cancel(&self.1);
    }
}

async fn serve(file: Weak<MpiFile>) {
    let post =
        |file: Arc<MpiFile>| PostedRecall(file.endpoint.clone(), receive(&file, None, REQUEST));
    while let Some(posted) = file.upgrade().map(post) {
        let status = posted.1.done().await;
        let Some(file) = file.upgrade() else { return };
        file.publish().await;
        match u32::try_from(status.source) {
            Ok(source) if source < file.comm.group.size() => send(&file, source, REPLY),
            // The file's communicator has failed.
            _ => return,
        };
    }
}

fn send(file: &MpiFile, to: u32, tag: i32) -> Arc<RankRequest> {
    let comm = &file.comm;
    let envelope = Envelope { context: comm.collective_context(), source: comm.rank, tag };
    let to = comm.group.members()[to as usize];
    file.endpoint.send(to, envelope, SendPayload::Host(Bytes::new()), SendCompletion::Standard)
}

fn receive(file: &MpiFile, source: Option<u32>, tag: i32) -> Arc<RankRequest> {
    let world_source = source.and_then(|source| file.comm.group.world_rank(source));
    let context = file.comm.collective_context();
    let pattern = MatchPattern { context, source, world_source, tag: Some(tag) };
    file.endpoint.receive(pattern, ReceiveTarget::Host(0))
}
