//! The ports of calls on a real node: QUIC, Raft and WebAssembly.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use faasm_consensus::Consensus;
use faasm_instance::network::NetworkPolicy;
use faasm_instance::{CallTask, Functions};
use faasm_net::{Net, PeerTable, RequestError, SendError, ServiceId};
use faasm_types::errno::CallError;
use faasm_types::id::{CallId, FunctionKey, Incarnation, Name, NodeId};
use faasm_wire::calls::{CallBulk, CallMessage, CallReply, CallRequest};
use faasm_wire::decode;
use faasm_wire::function::FunctionEntry;
use faasm_wire::protocol::ClusterVersion;
use faasm_wire::state::shards::ShardId;
use faasm_wire::users::UserRole;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use crate::ports::{CallTransport, ConsensusView, InstanceHost, PayloadFetchError};

impl CallTransport for Net {
    fn peers(&self) -> watch::Receiver<Arc<PeerTable>> {
        Net::peers(self)
    }

    fn send(&self, to: NodeId, message: &CallMessage, body: Bytes) -> Result<(), SendError> {
        Net::send(self, to, ServiceId::Calls, message, body)
    }

    fn request(
        &self,
        to: NodeId,
        request: CallRequest,
        body: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(CallReply, Bytes), RequestError>> {
        Box::pin(async move {
            let reply = Net::request(self, to, ServiceId::Calls, &request, body, deadline).await?;
            let head = decode("call reply", &reply.head);
            let head = head.map_err(|error| RequestError::Failed(to, error.to_string()))?;
            Ok((head, reply.body))
        })
    }

    fn fetch(
        &self,
        from: NodeId,
        head: CallBulk,
        len: u64,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Bytes, PayloadFetchError>> {
        let fetch = async move {
            let mut stream = self.open_bulk(from, ServiceId::Calls, &head, deadline).await?.recv;
            let mut len_bytes = [0; 8];
            let read = stream.read_exact(&mut len_bytes).await;
            read.map_err(|_| PayloadFetchError::Gone)?;
            if u64::from_le_bytes(len_bytes) != len {
                return Err(PayloadFetchError::WrongLength);
            }
            let max_len = usize::try_from(len).unwrap_or(usize::MAX);
            let bytes = stream.read_to_end(max_len).await?;
            let complete = (bytes.len() as u64 == len).then(|| Bytes::from(bytes));
            complete.ok_or(PayloadFetchError::Incomplete)
        };
        Box::pin(async move {
            let fetched = tokio::time::timeout_at(deadline.into(), fetch).await;
            fetched.map_err(|_| PayloadFetchError::TimedOut)?
        })
    }
}

impl ConsensusView for Consensus {
    fn function(&self, key: &FunctionKey) -> Option<Arc<FunctionEntry>> {
        Consensus::function(self, key)
    }

    fn resolve_secrets(
        &self,
        key: &FunctionKey,
        entry: &Arc<FunctionEntry>,
    ) -> Option<Arc<FunctionEntry>> {
        Consensus::resolve_secrets(self, key, entry).ok()
    }

    fn fetch_and_resolve_secrets<'a>(
        &'a self,
        key: &'a FunctionKey,
        entry: &'a Arc<FunctionEntry>,
    ) -> BoxFuture<'a, Result<Arc<FunctionEntry>, CallError>> {
        Box::pin(async move { Ok(Consensus::fetch_and_resolve_secrets(self, key, entry).await?) })
    }

    fn cluster_version(&self) -> &ClusterVersion {
        Consensus::cluster_version(self)
    }

    fn primary_of(&self, shard: ShardId) -> Option<NodeId> {
        self.shard(shard).map(|entry| entry.owner)
    }

    fn session_is_live(&self) -> bool {
        Consensus::session_is_live(self)
    }

    fn sessions(&self) -> BTreeMap<NodeId, Incarnation> {
        self.live_members().into_iter().map(|(node, incarnation, _)| (node, incarnation)).collect()
    }

    fn record_holders(&self) -> BTreeSet<NodeId> {
        let live = self.live_members();
        let has_storage = live.iter().any(|(_, _, stores_data)| *stores_data);
        let holders = live.into_iter().filter(|(_, _, stores_data)| *stores_data || !has_storage);
        holders.map(|(node, ..)| node).collect()
    }

    fn is_active_worker(&self, node: NodeId) -> bool {
        let members = self.membership();
        members.is_worker(node) && !members.is_leaving(node)
    }

    fn own_session(&self) -> Option<u64> {
        self.session().filter(|_| self.session_is_live())
    }

    fn session_of(&self, node: NodeId) -> Option<u64> {
        Self::session_of(self, node)
    }

    fn session_is_over(&self, node: NodeId, opened: u64) -> bool {
        // In the other order, a session that opens between the two reads would seem to be over.
        self.applied_index() >= opened && self.session_of(node) != Some(opened)
    }

    fn running_quota(&self, user: &Name) -> u32 {
        self.users().get(user.as_str()).map_or(0, |user| user.quotas.running)
    }

    fn report_wait(&self, call: CallId, children: Vec<CallId>) {
        Consensus::begin_await(self, call, children);
    }

    fn report_resume(&self, call: CallId) {
        // The proposal is already in flight. The future only waits until all nodes know.
        drop(Consensus::end_await(self, call));
    }

    fn release_locks(&self, call: CallId) -> Option<BoxFuture<'static, ()>> {
        Consensus::end_call(self, call)
    }

    fn network_policy(&self, user: &Name) -> NetworkPolicy {
        let users = self.users();
        let entry = users.get(user.as_str());
        NetworkPolicy {
            rules: entry.and_then(|user| user.settings.network.clone()),
            // Only admins can upload functions under a name that belongs to no user.
            is_admin: entry.is_none_or(|user| user.role == UserRole::Admin),
            nodes: self.member_addresses().into_iter().collect(),
        }
    }

    fn user_created_ms(&self, user: &Name) -> u64 {
        self.users().get(user.as_str()).map_or(0, |user| user.created_ms)
    }
}

impl InstanceHost for Functions {
    fn capacity(&self) -> usize {
        Functions::capacity(self)
    }

    fn run(&self, task: CallTask) {
        Functions::run(self, task);
    }
}
