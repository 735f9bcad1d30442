//! Outputs and logs that are too large for a message. They stay on the node that produced them and
//! are fetched on demand. A node that shuts down hands them over to other nodes.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{Attempt, CallId, NodeId};
use faasm_util::{clock, rendezvous};
use faasm_wire::calls::{
    CallBulk, CallReply, CallRequest, INLINE_MAX, OutputReader, PayloadKey, PayloadKind,
    PayloadLocation, PayloadRef,
};
use faasm_wire::function::FunctionLimits;
use futures_util::StreamExt;
use parking_lot::Mutex;

use super::FAILURE_RETENTION;
use super::completion::{CallOutcome, CallPayload};
use super::output_store::OutputStore;
use super::pinned_outputs::{PinnedOutput, PinnedOutputs, StoredPayload};
use super::ports::CallPorts;
use super::spec::CallSpec;
use super::unfetched_outputs::UnfetchedOutputs;

/// How long the handover at shutdown may take.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of payloads that a node hands over, or takes over, concurrently.
const MAX_CONCURRENT_HANDOVERS: usize = 4;
/// The number of nodes that may take over a payload: the first by rendezvous hashing of its call.
const MAX_SUCCESSORS: usize = 3;

/// The large payloads on this node.
pub struct PayloadStore {
    node: Arc<CallPorts>,
    /// Payloads that are evicted by age and size.
    store: Mutex<OutputStore<PayloadKey>>,
    /// The logs of failed root calls, whose records outlive others.
    failure_logs: Mutex<OutputStore<PayloadKey>>,
    /// Outputs that running parents may still request.
    pinned: Mutex<PinnedOutputs>,
    unfetched: Mutex<UnfetchedOutputs>,
    /// Payloads that are being fetched from a node that is shutting down.
    arriving: Mutex<HashSet<PayloadKey>>,
}

impl PayloadStore {
    pub(super) fn new(node: Arc<CallPorts>) -> Arc<Self> {
        let budgets = &node.memory.budgets;
        let store = OutputStore::new(node.options.record_age, budgets.records.limit() as usize / 2);
        let unfetched = Mutex::new(UnfetchedOutputs::new(budgets.unfetched_outputs.clone()));
        let failure_bytes = budgets.failures.limit() as usize / 2;
        let failure_logs = Mutex::new(OutputStore::new(FAILURE_RETENTION, failure_bytes));
        let (pinned, arriving) = Default::default();
        Arc::new(Self { node, store: Mutex::new(store), failure_logs, pinned, unfetched, arriving })
    }

    /// The size limit of the evictable payloads, in bytes.
    pub fn capacity(&self) -> u64 {
        self.node.memory.budgets.records.limit() / 2
    }

    /// Returns the reference and the inline bytes of a call's output and log.
    pub fn to_wire(&self, spec: &CallSpec, outcome: &CallOutcome) -> [(PayloadRef, Bytes); 2] {
        [PayloadKind::Output, PayloadKind::Log].map(|kind| {
            let key = PayloadKey { call: spec.call, attempt: outcome.attempt, kind };
            self.store_if_large(spec.key.user.as_str(), key, outcome.payload(kind)).to_wire()
        })
    }

    /// Keeps a large output until its first fetch, even if the cache evicts it.
    pub(super) fn expect_fetch(&self, call: CallId, outcome: &CallOutcome) {
        if let CallPayload::InMemory(bytes) = &outcome.output
            && bytes.len() > INLINE_MAX
        {
            let key = PayloadKey { call, attempt: outcome.attempt, kind: PayloadKind::Output };
            self.unfetched.lock().insert(key, bytes.clone(), clock::now());
        }
    }

    /// Retains the log of a failed root call, unless it is small enough to be part of its record.
    pub(super) fn retain_failure_log(&self, spec: &CallSpec, attempt: Attempt, log: &Bytes) {
        let capacity = self.node.memory.budgets.failures.limit() as usize / 2;
        if log.len() > INLINE_MAX && log.len() <= capacity {
            let key = PayloadKey { call: spec.call, attempt, kind: PayloadKind::Log };
            self.failure_logs.lock().insert(spec.key.user.as_str(), key, log.clone(), clock::now());
        }
    }

    /// Returns a payload for another node.
    pub(super) fn serve(&self, key: PayloadKey) -> Option<StoredPayload> {
        let unfetched = self.unfetched.lock().take(key);
        unfetched.map(StoredPayload::Memory).or_else(|| self.get_local(key))
    }

    /// Stores a payload here if it is too large for a message, and returns its location instead.
    pub fn store_if_large(
        &self,
        user: &str,
        key: PayloadKey,
        payload: &CallPayload,
    ) -> CallPayload {
        match payload {
            CallPayload::InMemory(bytes) if bytes.len() > INLINE_MAX => {
                self.store.lock().insert(user, key, bytes.clone(), clock::now());
                self.location(key, bytes.len())
            }
            other => other.clone(),
        }
    }

    /// Keeps an output here until [`Self::release`] is called for its reader.
    pub(super) fn pin(&self, key: PayloadKey, output: PinnedOutput) -> CallPayload {
        let location = self.location(key, output.payload.size());
        self.pinned.lock().pin(key, output);
        location
    }

    /// The calls for which outputs are pinned, by their node.
    pub(super) fn readers(&self) -> BTreeMap<NodeId, Vec<CallId>> {
        self.pinned.lock().readers()
    }

    pub(super) fn release(&self, reader: OutputReader) {
        // Free the outputs after the lock is released.
        let released = self.pinned.lock().release(reader);
        drop(released);
    }

    /// Frees an output whose parent has released its handle.
    pub fn unpin(&self, call: CallId, attempt: Attempt) {
        let key = PayloadKey { call, attempt, kind: PayloadKind::Output };
        let released = self.pinned.lock().unpin(key);
        drop(released);
    }

    fn location(&self, key: PayloadKey, len: usize) -> CallPayload {
        let (node, incarnation, attempt) = (self.node.me, self.node.incarnation, key.attempt);
        CallPayload::Stored(PayloadLocation { node, incarnation, attempt, len: len as u64 })
    }

    /// Returns the bytes of a payload: from this node, the node that produced it, or a successor.
    pub async fn get(
        &self,
        call: CallId,
        kind: PayloadKind,
        payload: &CallPayload,
        deadline: Instant,
    ) -> Result<Bytes, CallError> {
        let PayloadLocation { node, len, attempt, .. } = match payload {
            CallPayload::InMemory(bytes) => return Ok(bytes.clone()),
            CallPayload::Stored(at) => *at,
        };
        if len > FunctionLimits::MAX_OUTPUT {
            return Err(CallError::new(Errno::TooBig, "the output exceeds the size limit"));
        }
        let key = PayloadKey { call, attempt, kind };
        let local = || self.get_local(key).filter(|stored| stored.size() as u64 == len);
        let successors = self.successors(call).into_iter().filter(|successor| *successor != node);
        let expired = || "the data has expired".to_owned();
        let mut reason = (node == self.node.me).then(expired);
        for from in [node].into_iter().chain(successors).filter(|from| *from != self.node.me) {
            if local().is_some() {
                break;
            }
            match self.node.net.fetch(from, CallBulk::Payload(key), len, deadline).await {
                Ok(bytes) => return Ok(bytes),
                Err(error) => reason = reason.or_else(|| Some(error.to_string())),
            }
        }
        let reason = match local() {
            Some(stored) => match stored.read().await {
                Ok(bytes) => return Ok(bytes),
                Err(error) => error.to_string(),
            },
            None => reason.unwrap_or_else(expired),
        };
        let detail = format!("failed to fetch {len} bytes of output from node {node}: {reason}");
        Err(CallError::new(Errno::HostLost, detail))
    }

    /// Hands the payloads over to other nodes: first the outputs that remote parents may request,
    /// then the rest, newest first. A handover is complete when the other node confirms that it has
    /// stored the payload.
    pub async fn hand_over(&self) {
        let deadline = clock::now() + HANDOVER_TIMEOUT;
        let mut requests = Vec::new();
        for (key, PinnedOutput { user, reader, payload }) in self.pinned.lock().entries() {
            if reader.node != self.node.me {
                let len = payload.size() as u64;
                requests
                    .push((key.call, CallRequest::TakeOverPinned(user.clone(), key, len, *reader)));
            }
        }
        for (user, key, len) in self.store.lock().entries().into_iter().rev() {
            requests.push((key.call, CallRequest::TakeOver(user.to_string(), key, len as u64)));
        }
        let requests = futures_util::stream::iter(requests);
        let handovers = requests.for_each_concurrent(MAX_CONCURRENT_HANDOVERS, |(call, request)| async move {
            for successor in self.successors(call) {
                if self.node.poll_until_done(successor, || request.clone(), deadline).await {
                    return;
                }
            }
            tracing::debug!(%call, "failed to hand over a call's output or log to another node");
        });
        handovers.await;
    }

    /// Takes over a payload from a node that is shutting down. Replies `Done` once it is stored.
    pub fn take_over(
        self: &Arc<Self>,
        from: NodeId,
        user: String,
        key: PayloadKey,
        len: u64,
    ) -> CallReply {
        if len > self.capacity() {
            return CallReply::Unknown;
        }
        let payloads = self.clone();
        self.fetch_for_take_over(from, key, len, move |bytes| async move {
            payloads.store.lock().insert(&user, key, bytes, clock::now());
        })
    }

    /// Fetches a payload in the background and passes it to `keep`. Replies `Done` once stored.
    pub(super) fn fetch_for_take_over<F: Future<Output = ()> + Send>(
        self: &Arc<Self>,
        from: NodeId,
        key: PayloadKey,
        len: u64,
        keep: impl FnOnce(Bytes) -> F + Send + 'static,
    ) -> CallReply {
        if !self.node.scheduler.is_accepting() || len > FunctionLimits::MAX_OUTPUT {
            return CallReply::Unknown;
        }
        let mut arriving = self.arriving.lock();
        if self.get_local(key).is_some() {
            return CallReply::Done;
        }
        if arriving.len() < MAX_CONCURRENT_HANDOVERS && arriving.insert(key) {
            let payloads = self.clone();
            self.node.spawn(async move {
                let deadline = clock::now() + HANDOVER_TIMEOUT;
                let fetch = payloads.node.net.fetch(from, CallBulk::Payload(key), len, deadline);
                if let Ok(bytes) = fetch.await {
                    keep(bytes).await;
                }
                payloads.arriving.lock().remove(&key);
            });
        }
        CallReply::Pending
    }

    fn get_local(&self, key: PayloadKey) -> Option<StoredPayload> {
        let pinned = self.pinned.lock().get(key);
        let found = pinned.or_else(|| self.store.lock().get(key).map(StoredPayload::Memory));
        found.or_else(|| self.failure_logs.lock().get(key).map(StoredPayload::Memory))
    }

    pub(super) fn trim(&self) {
        self.store.lock().trim(clock::now());
        self.failure_logs.lock().trim(clock::now());
        self.unfetched.lock().trim(clock::now());
    }

    fn successors(&self, call: CallId) -> Vec<NodeId> {
        let weight = |node| rendezvous::call_weight(call, node);
        let mut nodes = rendezvous::ranked(self.node.connected().into_keys(), weight);
        nodes.sort_by_key(|node| self.node.consensus.is_active_worker(*node));
        nodes.truncate(MAX_SUCCESSORS);
        nodes
    }
}
