//! [`Consensus`], the handle through which the rest of the node uses this component.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_net::Net;
use faasm_types::id::{BlobHash, FunctionKey, Incarnation, NodeId};
use faasm_wire::consensus::members::{ClusterMember, KeyHash};
use faasm_wire::consensus::{
    ArtifactRecord, CommandResponse, ConsensusCommand, ConsensusRequest, ConsensusResponse,
    SessionId,
};
use faasm_wire::function::FunctionEntry;
use faasm_wire::function::domain;
use futures_util::future::try_join_all;
use parking_lot::Mutex;
use ractor::ActorRef;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout_at;

use super::actor::SupervisorEvent;
use super::entry::MAX_ENTRY_BYTES;
use super::inbox::{RaftDriverInbox, RaftDriverInput};
use super::membership::members::MemberTable;
use super::membership::users::UserTable;
use super::published::PublishedVersions;
use super::raft::proposals::ProposalsFull;
use super::raft::transport::RaftTransport;
use super::shared::LocalReplica;
use super::{
    AppliedCommand, ConsensusSetup, ConsensusStartError, MemberView, ProposeError, RaftStatus,
};

/// How long a lagging node may delay its response to `WaitApplied`. The request is then repeated,
/// so that one stalled connection cannot use up the whole deadline.
const WAIT_APPLIED_TIMEOUT: Duration = Duration::from_millis(500);
/// The delay before a `WaitApplied` request is repeated.
const WAIT_APPLIED_RETRY_DELAY: Duration = Duration::from_millis(50);

/// A handle to the consensus component. Cheap to clone.
#[derive(Clone)]
pub struct Consensus {
    pub(super) inner: Arc<ConsensusInner>,
}

pub(super) struct ConsensusInner {
    pub me: NodeId,
    /// The members in the configuration file, used until the cluster is bootstrapped.
    pub configured: Vec<ClusterMember>,
    /// The IP addresses behind the DNS names of members.
    pub resolved: Mutex<Vec<IpAddr>>,
    pub shared: Arc<LocalReplica>,
    pub inbox: RaftDriverInbox,
    pub transport: Arc<dyn RaftTransport>,
    pub runtime: tokio::runtime::Handle,
    pub actor: ActorRef<SupervisorEvent>,
    /// The supervisor's task, taken by the first caller of `stop`.
    pub supervisor_task: Mutex<Option<JoinHandle<()>>>,
}

impl Consensus {
    /// Loads the log, registers the network service and starts the driver, which participates in
    /// Raft and maintains the node's session. Does not wait for a leader.
    pub async fn start(setup: ConsensusSetup, net: &Net) -> Result<Self, ConsensusStartError> {
        setup.start(net).await
    }

    /// Proposes a command and waits until it is applied on *this* node. The command is applied at
    /// most once, even if it is resent to a new leader. A command that is too large for the log
    /// gets [`CommandResponse::Rejected`].
    pub async fn propose(
        &self,
        command: ConsensusCommand,
        deadline: Instant,
    ) -> Result<AppliedCommand, ProposeError> {
        let bytes = faasm_wire::encode(&command).len();
        if bytes > MAX_ENTRY_BYTES {
            let reason = format!(
                "the change is too large: {bytes} bytes, but the limit is {MAX_ENTRY_BYTES}"
            );
            let index = self.status().applied;
            return Ok(AppliedCommand { index, response: CommandResponse::Rejected(reason) });
        }
        let (reply, response) = oneshot::channel();
        self.submit(RaftDriverInput::Propose(command, bytes, deadline, reply))?;
        self.await_reply(response, deadline).await
    }

    /// Waits until this node has applied every entry that was committed before the call (Raft's
    /// ReadIndex). Returns the applied index.
    pub async fn read_barrier(&self, deadline: Instant) -> Result<u64, ProposeError> {
        let (reply, response) = oneshot::channel();
        self.submit(RaftDriverInput::Read(deadline, reply))?;
        self.await_reply(response, deadline).await
    }

    /// Fails if the driver has failed or the node is stopping.
    pub(super) fn check_running(&self) -> Result<(), ProposeError> {
        if self.inner.shared.is_stopping() {
            return Err(ProposeError::Stopping);
        }
        let Some(reason) = self.inner.shared.failure() else { return Ok(()) };
        Err(ProposeError::NoQuorum(format!("consensus is down on this node: {reason}")))
    }

    pub(super) fn submit(&self, input: RaftDriverInput) -> Result<(), ProposeError> {
        self.check_running()?;
        if self.inner.inbox.try_push(input) { Ok(()) } else { Err(ProposeError::Full) }
    }

    async fn await_reply<T>(
        &self,
        response: oneshot::Receiver<Result<T, ProposalsFull>>,
        deadline: Instant,
    ) -> Result<T, ProposeError> {
        match timeout_at(deadline.into(), response).await {
            Ok(Ok(Ok(done))) => Ok(done),
            Ok(Ok(Err(ProposalsFull))) => Err(ProposeError::Full),
            Ok(Err(_)) if self.inner.shared.is_stopping() => Err(ProposeError::Stopping),
            Ok(Err(_)) | Err(_) => Err(ProposeError::NoQuorum(format!(
                "no quorum: {}; changes are unavailable until a majority of the voters is \
                 reachable",
                self.describe_quorum()
            ))),
        }
    }

    /// Describes the leader and the reachability of each voter, for an error message.
    fn describe_quorum(&self) -> String {
        let leader = match self.status().leader {
            _ if self.inner.shared.failure().is_some() => "consensus is down on this node".into(),
            Some(leader) => format!("leader {leader} did not respond in time"),
            None => "no leader is known".into(),
        };
        let voter = |node: NodeId| match self.inner.transport.unreachable_reason(node) {
            _ if node == self.inner.me => format!("{node} is this node"),
            None => format!("{node} is reachable"),
            Some(reason) => format!("{node} is not reachable ({reason})"),
        };
        let voters: Vec<String> = self.status().voters.into_iter().map(voter).collect();
        format!("{leader}; voters: {}", voters.join(", "))
    }

    /// Waits until every node with a live session has applied `index` or has lost its session.
    pub async fn wait_applied_everywhere(
        &self,
        index: u64,
        deadline: Instant,
    ) -> Result<(), ProposeError> {
        if !self.wait_applied(index, deadline).await {
            return Err(self.lagging_error(self.inner.me, index, "the local node is lagging"));
        }
        let sessions = self.inner.shared.sessions();
        let others = sessions.values().filter(|session| session.id.node != self.inner.me);
        try_join_all(others.map(|other| self.wait_applied_or_expired(other.id, index, deadline)))
            .await?;
        Ok(())
    }

    /// Whether a node confirms before the deadline that it has applied `index`.
    pub async fn has_applied(&self, node: NodeId, index: u64, deadline: Instant) -> bool {
        match node == self.inner.me {
            true => self.wait_applied(index, deadline).await,
            false => self.poll_applied(node, index, deadline).await.is_ok(),
        }
    }

    async fn wait_applied_or_expired(
        &self,
        session: SessionId,
        index: u64,
        deadline: Instant,
    ) -> Result<(), ProposeError> {
        tokio::select! {
            () = self.wait_session_end(session) => Ok(()),
            result = self.poll_applied(session.node, index, deadline) => result,
        }
    }

    /// Completes when this node has applied the end of `session`.
    async fn wait_session_end(&self, session: SessionId) {
        let is_over = |_: &u64| {
            let sessions = self.inner.shared.sessions();
            sessions.get(&session.node).is_none_or(|current| current.id != session)
        };
        // The channel stays open as long as this handle exists.
        let _ = self.watch_applied().wait_for(is_over).await;
    }

    async fn poll_applied(
        &self,
        node: NodeId,
        index: u64,
        deadline: Instant,
    ) -> Result<(), ProposeError> {
        loop {
            let until = deadline.min(Instant::now() + 2 * WAIT_APPLIED_TIMEOUT);
            let wait_ms = u64::try_from(WAIT_APPLIED_TIMEOUT.as_millis()).unwrap_or(u64::MAX);
            let request = ConsensusRequest::WaitApplied { index, wait_ms };
            let reason = match self.inner.transport.request(node, request, until).await {
                Ok(ConsensusResponse::Applied(applied)) if applied >= index => return Ok(()),
                Ok(ConsensusResponse::Applied(at)) => format!("its applied index is {at}"),
                Ok(other) => format!("unexpected response {other:?}"),
                Err(error) => error.to_string(),
            };
            if Instant::now() + WAIT_APPLIED_RETRY_DELAY >= deadline {
                return Err(self.lagging_error(node, index, &reason));
            }
            tokio::time::sleep(WAIT_APPLIED_RETRY_DELAY).await;
        }
    }

    fn lagging_error(&self, node: NodeId, index: u64, reason: &str) -> ProposeError {
        let what = format!("node {node} has not applied log index {index} in time ({reason})");
        ProposeError::NoQuorum(format!("{what}; the change itself is committed"))
    }

    /// Looks up a function in the local replica. This is on the path of every call.
    pub fn function(&self, key: &FunctionKey) -> Option<Arc<FunctionEntry>> {
        self.inner.shared.function(key)
    }

    /// The retained versions of a function, oldest first. The last is the current one.
    pub fn function_versions(&self, key: &FunctionKey) -> Vec<Arc<FunctionEntry>> {
        self.inner.shared.versions.lock().get(key).map_or_else(Vec::new, Vec::clone)
    }

    /// The retained versions of all functions at one instant, sorted by key.
    pub fn all_function_versions(&self) -> Vec<(FunctionKey, Vec<Arc<FunctionEntry>>)> {
        let versions = self.inner.shared.versions.lock();
        versions.iter().map(|(key, list)| (key.clone(), list.clone())).collect()
    }

    /// The modules, layers and snapshots of all retained versions.
    pub fn retained_blobs<Set: FromIterator<BlobHash>>(&self) -> Set {
        let functions = self.all_function_versions();
        let versions = functions.iter().flat_map(|(_, versions)| versions);
        versions.flat_map(|entry| entry.blobs()).map(|blob| blob.hash).collect()
    }

    /// Subscribes to changes of functions and of their retained versions.
    pub fn watch_functions(&self) -> watch::Receiver<()> {
        self.inner.shared.functions_changed.subscribe()
    }

    /// The endpoint that serves the domain in a `Host` header, if any. Takes no lock.
    pub fn function_for_host(&self, host: &str) -> Option<FunctionKey> {
        let domains = self.inner.shared.domains.load();
        if domains.is_empty() {
            return None;
        }
        domains.get(&domain::from_host(host)).cloned()
    }

    /// All functions, or those of `user`, sorted by key.
    pub fn functions(&self, user: Option<&str>) -> Vec<(FunctionKey, Arc<FunctionEntry>)> {
        self.inner.shared.functions(user)
    }

    /// The artifact hash recorded for a module and an engine.
    pub fn artifact(&self, wasm: &BlobHash, engine: u64) -> Option<BlobHash> {
        self.inner.shared.artifacts.get(&(*wasm, engine)).map(|artifact| *artifact)
    }

    /// All recorded artifacts, in no particular order.
    pub fn artifacts(&self) -> Vec<ArtifactRecord> {
        let all = self.inner.shared.artifacts.iter().map(|record| (*record.key(), *record.value()));
        all.map(|((wasm, engine), artifact)| ArtifactRecord { wasm, engine, artifact }).collect()
    }

    /// The function versions that this node has handed out.
    pub fn published_versions(&self) -> &PublishedVersions {
        &self.inner.shared.published
    }

    /// The IP addresses of the members, including those that their names resolve to.
    pub fn member_addresses(&self) -> Vec<IpAddr> {
        let texts = self.members().into_iter().flat_map(|member| [member.quic, member.http]);
        let literal = texts.filter_map(|text| Some(text.parse::<SocketAddr>().ok()?.ip()));
        literal.chain(self.inner.resolved.lock().iter().copied()).collect()
    }

    /// Sets the IP addresses that the members' names resolve to on this node.
    pub fn set_resolved_addresses(&self, addresses: Vec<IpAddr>) {
        *self.inner.resolved.lock() = addresses;
    }

    /// The members and their sessions. Until the cluster is bootstrapped, these are the members in
    /// the configuration file.
    pub fn members(&self) -> Vec<MemberView> {
        let sessions = self.inner.shared.sessions();
        let members = self.membership();
        let status = self.status();
        let view = |member: &ClusterMember| {
            let session = sessions.get(&member.node);
            MemberView {
                node: member.node,
                voter: status.voters.contains(&member.node),
                leader: status.leader == Some(member.node),
                caught_up: status.caught_up.as_ref().map(|all| all.contains(&member.node)),
                quic: member.quic.clone(),
                http: session.map_or_else(|| member.http.clone(), |s| s.http.clone()),
                keys: member.keys.clone(),
                draining: member.draining,
                worker: members.is_worker(member.node),
                session: session.map(|session| session.id.incarnation),
            }
        };
        if members.is_bootstrapped() {
            members.all().values().map(view).collect()
        } else {
            self.inner.configured.iter().map(view).collect()
        }
    }

    /// The id and incarnation of each member with a live session, and whether it is to hold replicas.
    /// Cheaper than `members`, because it is on the path of every call.
    pub fn live_members(&self) -> Vec<(NodeId, Incarnation, bool)> {
        let (sessions, members) = (self.inner.shared.sessions(), self.membership());
        let all = members.all().values();
        let live = all.filter_map(|member| Some((member, sessions.get(&member.node)?)));
        let stores_data =
            |member: &ClusterMember| !member.draining && !members.is_worker(member.node);
        live.map(|(member, session)| (member.node, session.id.incarnation, stores_data(member)))
            .collect()
    }

    /// The local replica of the member table. It is empty until the first leader bootstraps it.
    pub fn membership(&self) -> Arc<MemberTable> {
        self.inner.shared.members.borrow().clone()
    }

    pub fn watch_membership(&self) -> watch::Receiver<Arc<MemberTable>> {
        self.inner.shared.members.subscribe()
    }

    /// Sets the public key with which this node opens its next session.
    pub fn set_key(&self, key: KeyHash) {
        *self.inner.shared.key.lock() = Some(key);
    }

    /// The local replica of the user table.
    pub fn users(&self) -> Arc<UserTable> {
        self.inner.shared.users.borrow().clone()
    }

    pub fn watch_users(&self) -> watch::Receiver<Arc<UserTable>> {
        self.inner.shared.users.subscribe()
    }

    /// Whether this node holds an unexpired session lease. Without one, a node starts no calls and
    /// reports no results. Takes no lock.
    pub fn session_is_live(&self) -> bool {
        self.inner.shared.session_is_live()
    }

    /// The log index that opened this node's session, according to the local replica. The lease may
    /// have expired: see [`Consensus::session_is_live`].
    pub fn session(&self) -> Option<u64> {
        self.session_of(self.inner.me)
    }

    /// The log index that opened the session of `node`, according to the local replica.
    pub fn session_of(&self, node: NodeId) -> Option<u64> {
        self.inner.shared.sessions().get(&node).map(|session| session.id.opened)
    }

    /// Whether the session that `node` opened at this log index is known to have ended.
    pub fn has_session_ended(&self, node: NodeId, opened: u64) -> bool {
        // In the other order, a session that opens between the two reads would seem to have ended.
        let is_applied = self.applied_index() >= opened;
        self.session_of(node).map_or(is_applied, |newest| newest > opened)
    }

    /// Subscribes to the applied index.
    pub fn watch_applied(&self) -> watch::Receiver<u64> {
        self.inner.shared.applied()
    }

    pub fn status(&self) -> RaftStatus {
        RaftStatus::clone(&self.inner.shared.status.load())
    }

    /// The fatal error that stopped consensus on this node, such as a disk failure or a lost log.
    /// Consensus stays down until the node restarts.
    pub fn failure(&self) -> Option<String> {
        self.inner.shared.failure()
    }

    /// Stops the driver and flushes its log. The session lease is given up immediately. The cluster
    /// closes the session too if a majority responds within `grace`.
    pub async fn stop(&self, grace: Duration) {
        self.inner.shared.stop();
        // If the inbox is full, the driver notices at its next tick.
        let _ = self.inner.inbox.try_push(RaftDriverInput::Wake);
        if self.inner.shared.failure().is_some() {
            self.inner.actor.stop(None);
        }
        let supervisor_task = self.inner.supervisor_task.lock().take();
        if let Some(supervisor_task) = supervisor_task
            && tokio::time::timeout(grace, supervisor_task).await.is_err()
        {
            tracing::warn!("consensus driver did not stop in time; its disk may be stalled");
        }
    }
}
