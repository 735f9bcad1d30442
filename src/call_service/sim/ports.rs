//! The simulated replacements of QUIC, Raft and WebAssembly.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_calls::ports::{
    CallPorts, CallTransport, ConsensusView, InstanceHost, PayloadFetchError,
};
use faasm_config::CallOptions;
use faasm_instance::CallTask;
use faasm_instance::network::NetworkPolicy;
use faasm_memory::NodeMemory;
use faasm_net::{PeerTable, RequestError, SendError};
use faasm_scheduler::Scheduler;
use faasm_types::errno::CallError;
use faasm_types::id::{CallId, FunctionKey, Incarnation, Name, NodeId};
use faasm_util::clock;
use faasm_wire::calls::{CallBulk, CallMessage, CallReply, CallRequest};
use faasm_wire::function::FunctionEntry;
use faasm_wire::protocol::ClusterVersion;
use faasm_wire::state::shards::ShardId;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use super::guests::{self, GuestProgram};
use super::network::CallPacketBody;
use super::process::SimNodeProcess;
use super::world::{CallFault, CallSimWorld};
use super::{functions, locks};

struct SimPorts {
    world: Arc<CallSimWorld>,
    process: Arc<SimNodeProcess>,
    peers: watch::Receiver<Arc<PeerTable>>,
}

/// Creates the ports of one process.
pub fn create(
    world: &Arc<CallSimWorld>,
    process: &Arc<SimNodeProcess>,
    table: &watch::Sender<Arc<PeerTable>>,
    scheduler: Scheduler,
) -> CallPorts {
    let node =
        SimPorts { world: world.clone(), process: process.clone(), peers: table.subscribe() };
    let node = Arc::new(node);
    let (spawner, drawer) = (process.clone(), world.clone());
    CallPorts {
        me: process.node,
        incarnation: process.incarnation,
        options: CallOptions { record_age: Duration::from_secs(90), ..CallOptions::default() },
        memory: NodeMemory::with_limit(32 << 30),
        scheduler,
        net: node.clone(),
        consensus: node.clone(),
        instances: node,
        state: None,
        files: None,
        objects: None,
        spans: None,
        spill: None,
        spawner: Box::new(move |task| spawner.spawn(task)),
        // Well distributed like random ids, but deterministic.
        random: Box::new(move || {
            u128::from(drawer.number()).wrapping_mul(0x9E37_79B9_7F4A_7C15_F39C)
        }),
    }
}

impl SimPorts {
    async fn exchange(
        &self,
        to: NodeId,
        what: impl FnOnce(u64) -> CallPacketBody,
        deadline: Instant,
    ) -> Result<Option<(CallReply, Bytes)>, RequestError> {
        let number = self.world.number();
        let down = || SendError::Down(to, "simulated".to_owned());
        let link = self.world.send(&self.process, to, what(number)).ok_or_else(down)?;
        let response = self.world.register_request(&self.process, number, link);
        match tokio::time::timeout_at(clock::at(deadline), response).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(_)) => Err(RequestError::Lost(to)),
            Err(_) => Err(RequestError::TimedOut(to)),
        }
    }
}

impl CallTransport for SimPorts {
    fn peers(&self) -> watch::Receiver<Arc<PeerTable>> {
        self.peers.clone()
    }

    fn send(&self, to: NodeId, message: &CallMessage, body: Bytes) -> Result<(), SendError> {
        let sent =
            self.world.send(&self.process, to, CallPacketBody::Message(message.clone(), body));
        sent.map(drop).ok_or_else(|| SendError::Down(to, "simulated".to_owned()))
    }

    fn request(
        &self,
        to: NodeId,
        request: CallRequest,
        body: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(CallReply, Bytes), RequestError>> {
        Box::pin(async move {
            let response = self
                .exchange(to, |number| CallPacketBody::Request(number, request, body), deadline)
                .await?;
            response.ok_or(RequestError::Lost(to))
        })
    }

    fn fetch(
        &self,
        from: NodeId,
        head: CallBulk,
        len: u64,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Bytes, PayloadFetchError>> {
        Box::pin(async move {
            let response =
                self.exchange(from, |number| CallPacketBody::Fetch(number, head), deadline).await;
            if matches!(head, CallBulk::Input(..)) && self.world.breaks_stream() {
                return Err(PayloadFetchError::Incomplete);
            }
            let bytes = response?;
            let bytes = bytes.ok_or(PayloadFetchError::Gone)?.1;
            (bytes.len() as u64 == len).then_some(bytes).ok_or(PayloadFetchError::WrongLength)
        })
    }
}

impl ConsensusView for SimPorts {
    fn function(&self, key: &FunctionKey) -> Option<Arc<FunctionEntry>> {
        functions::entry(key)
    }

    /// Simulated functions have no secrets.
    fn resolve_secrets(
        &self,
        _: &FunctionKey,
        entry: &Arc<FunctionEntry>,
    ) -> Option<Arc<FunctionEntry>> {
        Some(entry.clone())
    }

    fn fetch_and_resolve_secrets<'a>(
        &'a self,
        _: &'a FunctionKey,
        entry: &'a Arc<FunctionEntry>,
    ) -> BoxFuture<'a, Result<Arc<FunctionEntry>, CallError>> {
        Box::pin(async move { Ok(entry.clone()) })
    }

    fn cluster_version(&self) -> &ClusterVersion {
        self.world.version_of(self.process.node)
    }

    fn primary_of(&self, shard: ShardId) -> Option<NodeId> {
        Some(self.world.primary_of(shard))
    }

    fn session_is_live(&self) -> bool {
        let lasts = self.world.setup.injected_bug == Some(CallFault::SessionNeverExpires);
        lasts || self.world.state().sessions.is_live(&self.process)
    }

    fn sessions(&self) -> BTreeMap<NodeId, Incarnation> {
        self.world.state().sessions.known(self.process.node)
    }

    fn record_holders(&self) -> BTreeSet<NodeId> {
        self.sessions().into_keys().collect()
    }

    fn running_quota(&self, user: &Name) -> u32 {
        self.world.quota(user)
    }

    fn report_wait(&self, call: CallId, children: Vec<CallId>) {
        let party = locks::party(&self.world, &self.process, call);
        self.world.state().locks.awaits(party, children);
    }

    fn report_resume(&self, call: CallId) {
        let locks = &mut self.world.state().locks;
        locks
            .parties_of(&self.process, call)
            .into_iter()
            .for_each(|it| locks.awaits(it, Vec::new()));
    }

    fn release_locks(&self, call: CallId) -> Option<BoxFuture<'static, ()>> {
        let world = self.world.clone();
        let parties = world.state().locks.parties_of(&self.process, call);
        if parties.is_empty() || world.setup.injected_bug == Some(CallFault::LocksNotReleased) {
            return None;
        }
        Some(Box::pin(async move {
            tokio::time::sleep(locks::COMMIT_LATENCY).await;
            world.state().locks.end(|party| parties.contains(party));
        }))
    }

    fn network_policy(&self, _: &Name) -> NetworkPolicy {
        NetworkPolicy::default()
    }

    fn user_created_ms(&self, _: &Name) -> u64 {
        0
    }

    fn own_session(&self) -> Option<u64> {
        self.session_is_live().then(|| self.world.state().sessions.opened(self.process.node))
    }

    fn session_of(&self, node: NodeId) -> Option<u64> {
        self.world.state().sessions.known_session(self.process.node, node)
    }

    fn session_is_over(&self, node: NodeId, opened: u64) -> bool {
        self.world.state().sessions.is_over(self.process.node, node, opened)
    }
}

impl InstanceHost for SimPorts {
    fn capacity(&self) -> usize {
        self.world.size.1
    }

    fn run(&self, task: CallTask) {
        if task.rank.is_some() {
            return self.process.spawn(Box::pin(super::spawns::run_rank(task)));
        }
        let world = self.world.clone();
        let process = self.process.clone();
        // Look it up now, because a newer attempt may have replaced it when the task starts.
        let node = world.state().nodes.get(&process.node).cloned();
        let live = node.and_then(|node| node.service.calls.live(task.call.call));
        let root = live.as_ref().map(|live| live.spec.tree.root);
        self.process.spawn(Box::pin(async move {
            let execution = world.on_instance_start(&process, &task, live);
            let program = GuestProgram::from_input(&task.call.input);
            // Calls that wait for a lock would keep the few instances of `narrow` from its holder.
            let locks = program.takes_lock() && task.call.key.name.as_str() != "narrow";
            let lock = root
                .filter(|_| locks)
                .map(|root| locks::lock(&world, &process, task.call.call, root));
            let memory = program.memory().max(task.host.memory_needs().reserved);
            process.memory_used.fetch_add(memory, Ordering::SeqCst);
            if memory > 0 {
                task.host.on_memory(memory);
            }
            let outcome = guests::run(program, task.control, task.host, execution, lock).await;
            process.memory_used.fetch_sub(memory, Ordering::SeqCst);
            world.on_instance_exit(execution, &outcome);
            if world.setup.injected_bug == Some(CallFault::OutcomesDropped) && execution % 64 == 63
            {
                return;
            }
            (task.done)(outcome);
        }));
    }
}
