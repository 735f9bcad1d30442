//! Outputs and logs that are too large for a message. They stay on the node that made them until
//! somebody asks; a node that stops hands them to others.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt;
use parking_lot::Mutex;

use super::completion::{CallEnd, CallPayload};
use super::output_store::OutputStore;
use super::ports::CallPorts;
use super::spec::CallSpec;
use crate::errno::{CallError, Errno};
use crate::id::{CallId, NodeId};
use crate::wire::calls::{
    CallBulk, CallReply, CallRequest, INLINE_MAX, PayloadKey, PayloadKind, PayloadLocation,
    PayloadRef,
};
use crate::wire::function::FunctionLimits;
use crate::{clock, rendezvous};

/// How long a node that stops may take to hand over.
const HAND_OVER: Duration = Duration::from_secs(5);
/// Payloads that a node hands over, or takes over, at the same time.
const AT_ONCE: usize = 4;
/// How many nodes may have taken a payload over: the first by rendezvous hashing of its call.
const HEIRS: usize = 3;

/// The large payloads on a node.
pub struct KeptPayloads {
    node: Arc<CallPorts>,
    store: Mutex<OutputStore<PayloadKey>>,
    /// Those that are on their way from a node that stops.
    arriving: Mutex<HashSet<PayloadKey>>,
}

impl KeptPayloads {
    pub(super) fn new(node: Arc<CallPorts>) -> Arc<Self> {
        let store = OutputStore::new(node.options.record_age, node.options.record_bytes / 2);
        Arc::new(Self { node, store: Mutex::new(store), arriving: Mutex::default() })
    }

    /// Most bytes that are kept.
    pub fn capacity(&self) -> u64 {
        self.node.options.record_bytes as u64 / 2
    }

    /// Output and log of a call as a message names them, each with the bytes that go beside it.
    pub fn to_wire(&self, spec: &CallSpec, end: &CallEnd) -> [(PayloadRef, Bytes); 2] {
        [PayloadKind::Output, PayloadKind::Log].map(|kind| {
            let key = PayloadKey { call: spec.call, attempt: end.attempt, kind };
            self.keep_large(spec.key.user.as_str(), key, end.payload(kind)).to_wire()
        })
    }

    /// Keeps bytes here if they are too large for a message, which then names this node instead.
    pub fn keep_large(&self, user: &str, key: PayloadKey, payload: &CallPayload) -> CallPayload {
        match payload {
            CallPayload::Here(bytes) if bytes.len() > INLINE_MAX => {
                self.store.lock().keep(user, key, bytes.clone(), clock::now());
                CallPayload::At(PayloadLocation {
                    node: self.node.me,
                    incarnation: self.node.incarnation,
                    attempt: key.attempt,
                    len: bytes.len() as u64,
                })
            }
            other => other.clone(),
        }
    }

    /// The bytes of a payload, from wherever they are.
    pub async fn get(
        &self,
        call: CallId,
        kind: PayloadKind,
        payload: &CallPayload,
        deadline: Instant,
    ) -> Result<Bytes, CallError> {
        let PayloadLocation { node, len, attempt, .. } = match payload {
            CallPayload::Here(bytes) => return Ok(bytes.clone()),
            CallPayload::At(at) => *at,
        };
        if len > FunctionLimits::MAX_OUTPUT {
            return Err(CallError::new(Errno::TooBig, "the output is larger than allowed"));
        }
        let key = PayloadKey { call, attempt, kind };
        let here = || self.here(key).filter(|bytes| bytes.len() as u64 == len);
        let heirs = self.heirs(call).into_iter().filter(|heir| *heir != node);
        let mut why = (node == self.node.me).then(|| "they were kept long enough".to_owned());
        for from in [node].into_iter().chain(heirs).filter(|from| *from != self.node.me) {
            if let Some(bytes) = here() {
                return Ok(bytes);
            }
            match self.node.net.fetch(from, CallBulk::Kept(key), len, deadline).await {
                Ok(bytes) => return Ok(bytes),
                Err(error) => why = why.or(Some(error)),
            }
        }
        here().ok_or_else(|| {
            let why = why.unwrap_or_default();
            let detail = format!("the {len} bytes kept by {node} cannot be had: {why}");
            CallError::new(Errno::HostLost, detail)
        })
    }

    /// Hands what is kept here to other nodes, the newest first. A payload counts as handed over
    /// when the other node says that it keeps it.
    pub async fn hand_over(&self) {
        let until = clock::now() + HAND_OVER;
        let kept = self.store.lock().entries();
        let kept = futures_util::stream::iter(kept.into_iter().rev());
        kept.for_each_concurrent(AT_ONCE, |(user, key, len)| async move {
            for heir in self.heirs(key.call) {
                let request = || CallRequest::TakeOver(user.to_string(), key, len as u64);
                if self.node.insist(heir, request, until).await {
                    return;
                }
            }
            tracing::debug!(call = %key.call, "no node takes over the output or log of a call");
        })
        .await;
    }

    /// Takes a payload over from a node that stops; `Done` once it is kept here.
    pub fn take_over(
        self: &Arc<Self>,
        from: NodeId,
        user: String,
        key: PayloadKey,
        len: u64,
    ) -> CallReply {
        if !self.node.scheduler.accepting() || len > self.capacity().min(FunctionLimits::MAX_OUTPUT)
        {
            return CallReply::Unknown;
        }
        let mut arriving = self.arriving.lock();
        if self.here(key).is_some() {
            return CallReply::Done;
        }
        if arriving.len() < AT_ONCE && arriving.insert(key) {
            let payloads = self.clone();
            self.node.spawn(async move {
                let until = clock::now() + HAND_OVER;
                let fetched = payloads.node.net.fetch(from, CallBulk::Kept(key), len, until).await;
                if let Ok(bytes) = fetched {
                    payloads.store.lock().keep(&user, key, bytes, clock::now());
                }
                payloads.arriving.lock().remove(&key);
            });
        }
        CallReply::NotYet
    }

    pub(super) fn here(&self, key: PayloadKey) -> Option<Bytes> {
        self.store.lock().get(key)
    }

    pub(super) fn trim(&self) {
        self.store.lock().trim(clock::now());
    }

    fn heirs(&self, call: CallId) -> Vec<NodeId> {
        let weight = |node| rendezvous::call_weight(call, node);
        let mut nodes = rendezvous::ranked(self.node.connected().into_keys(), weight);
        nodes.truncate(HEIRS);
        nodes
    }
}
