//! The clients, which perform random operations through the real client and check the results.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_harness::{Violation, violation};
use faasm_types::id::{CallId, NodeId};
use faasm_util::clock;
use faasm_wire::calls::records::{
    CallRow, RowOp, RowPhase, RowRequest, RowResponse, row_key, row_shard,
};
use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{
    ByteExtent, CHUNK, OpRejection, OwnerResponse, PullOp, PushOp, ValueOp, WriteCondition, WriteOp,
};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{Rng, RngCore};

use super::executor::SimExecutor;
use super::history::{OpId, OpOutcome, ValueHistory};
use super::model::{ModelOp, ModelOutput, ModelPush};
use super::node::RunningNode;
use crate::client::StateClient;
use crate::global::{Destination, GlobalTier, StateError};

const USER: &str = "alice";
/// A value with this many pending operations gets no further ones.
const MAX_PENDING: usize = 4;
/// A value with this many indeterminate writes is replaced by a new one, and then only read.
const MAX_INDETERMINATE: usize = 2;
const MAX_ROWS: usize = 40;

#[derive(Default)]
pub struct WorkloadState {
    pub histories: BTreeMap<StateKey, ValueHistory>,
    /// The values that are being written.
    active: Vec<StateKey>,
    /// The specs of the durable calls that were acknowledged.
    pub rows: BTreeMap<CallId, Bytes>,
    last_id: OpId,
    pub is_paused: bool,
    pub in_flight: usize,
    /// The number of operations that have returned a result.
    pub completed: u64,
    pub violation: Option<Violation>,
}

pub struct Workload {
    executor: Arc<SimExecutor>,
    shards: u16,
    pub state: Mutex<WorkloadState>,
}

/// An operation in flight. If its node dies, it is indeterminate.
struct Invocation<'a> {
    workload: &'a Workload,
    key: &'a StateKey,
    id: OpId,
    description: String,
    outcome: OpOutcome,
}

impl Drop for Invocation<'_> {
    fn drop(&mut self) {
        let Self { key, id, description, outcome, .. } = self;
        tracing::debug!(%key, id, description, ?outcome, "completed an operation");
        let mut state = self.workload.state.lock();
        state.in_flight -= 1;
        state.completed += u64::from(matches!(outcome, OpOutcome::Returned(_)));
        let history = state.histories.get_mut(key).expect("an invoked operation has a history");
        if let Err(possible) = history.complete(*id, *outcome) {
            let found = violation!(
                "not linearizable: {description} of {key} gave {outcome:?}, not one of {possible:?}"
            );
            state.violation.get_or_insert(found);
        }
    }
}

impl Workload {
    pub fn new(executor: &Arc<SimExecutor>, shards: u16, values: usize) -> Arc<Self> {
        let workload = Self { executor: executor.clone(), shards, state: Mutex::default() };
        let active = (0..values).map(|_| workload.new_key()).collect();
        workload.state.lock().active = active;
        Arc::new(workload)
    }

    /// A key that no operation has used, in one of the shards that exist.
    pub fn new_key(&self) -> StateKey {
        let mut state = self.state.lock();
        loop {
            state.last_id += 1;
            let key = StateKey { user: USER.into(), key: state.last_id.to_string() };
            if key.shard().0 < self.shards {
                state.histories.insert(key.clone(), ValueHistory::default());
                return key;
            }
        }
    }

    fn choose_key(&self, rng: &mut StdRng) -> Option<StateKey> {
        let state = self.state.lock();
        let slot = rng.random_range(0..state.active.len());
        let key = state.active[slot].clone();
        let history = &state.histories[&key];
        if state.is_paused || history.pending() >= MAX_PENDING {
            return None;
        }
        if history.indeterminate() < MAX_INDETERMINATE {
            return Some(key);
        }
        drop(state);
        let key = self.new_key();
        self.state.lock().active[slot] = key.clone();
        Some(key)
    }

    /// Runs one client until its node dies. It waits up to `think_ms` between operations.
    pub async fn run_client(
        self: Arc<Self>,
        node: Arc<RunningNode>,
        think_ms: u64,
        lock_share: f64,
    ) {
        let mut rng = self.executor.fork_rng();
        loop {
            tokio::time::sleep(Duration::from_millis(rng.random_range(1..=think_ms))).await;
            let Some(key) = self.choose_key(&mut rng) else { continue };
            let patience = Duration::from_millis([30, 1_000, 7_000, 7_000][rng.random_range(0..4)]);
            let mut to = destination(&key, patience);
            match rng.random_range(0..40) {
                0 => self.accept_call(&node.client, patience, &mut rng).await,
                1 => {
                    let call = self.state.lock().rows.keys().copied().choose(&mut rng);
                    if let Some(call) = call {
                        let _may_fail = self.check_call(&node.client, call, patience).await;
                    }
                }
                _ if rng.random_bool(lock_share) => {
                    to.proof = node.consensus.try_lock(&key);
                    let _checked = self.perform(&node.client, &to, random_op(&mut rng)).await;
                    if let Some(proof) = to.proof {
                        self.executor.delay([0, 1_500][rng.random_range(0..2)]).await;
                        node.consensus.unlock(proof);
                    }
                }
                _ => drop(self.perform(&node.client, &to, random_op(&mut rng)).await),
            }
        }
    }

    /// Performs an operation, and checks its result against the history.
    pub async fn perform(
        &self,
        client: &StateClient,
        to: &Destination,
        op: ModelOp,
    ) -> Result<ModelOutput, StateError> {
        let mut invocation = {
            let mut state = self.state.lock();
            state.last_id += 1;
            state.in_flight += 1;
            let id = state.last_id;
            state.histories.get_mut(&to.key).expect("a key has a history").invoke(id, op.clone());
            let (description, outcome) = (op.describe(), OpOutcome::Indeterminate);
            Invocation { workload: self, key: &to.key, id, description, outcome }
        };
        let result = match send(client, to, op).await {
            Err(StateError::Rejected(OpRejection::Missing)) => Ok(ModelOutput::Missing),
            Err(StateError::Rejected(OpRejection::Exists)) => Ok(ModelOutput::Exists),
            result => result,
        };
        invocation.outcome = match &result {
            Ok(output) => OpOutcome::Returned(*output),
            Err(StateError::Indeterminate(_)) => OpOutcome::Indeterminate,
            // An earlier attempt may have been logged before the lock was lost.
            Err(StateError::Rejected(OpRejection::LockLost)) => OpOutcome::Fenced,
            Err(error) => {
                tracing::debug!(id = invocation.id, %error, "an operation has failed");
                OpOutcome::NoEffect
            }
        };
        result
    }

    async fn accept_call(&self, client: &StateClient, patience: Duration, rng: &mut StdRng) {
        if self.state.lock().rows.len() >= MAX_ROWS {
            return;
        }
        let mut calls = std::iter::repeat_with(|| CallId(rng.random()));
        let call =
            calls.find(|call| row_shard(*call).0 < self.shards).expect("the iterator is endless");
        let len = rng.random_range(1..3_000);
        let spec = random_bytes(len, rng);
        let op = RowOp::Accept(Box::new(waiting_call(call)));
        if let Ok((RowResponse::Done(_), _)) =
            request_row(client, call, op, spec.clone(), patience).await
        {
            self.state.lock().rows.insert(call, spec);
        }
    }

    /// Reads the spec of an acknowledged call, which must be unchanged.
    pub async fn check_call(
        &self,
        client: &StateClient,
        call: CallId,
        patience: Duration,
    ) -> Result<(), StateError> {
        let read = RowOp::Read { spec: true, offset: 0 };
        let (response, spec) = request_row(client, call, read, Bytes::new(), patience).await?;
        let mut state = self.state.lock();
        if spec != state.rows[&call] {
            state.violation.get_or_insert(violation!("the spec of {call} is wrong: {response:?}"));
        }
        Ok(())
    }
}

pub fn destination(key: &StateKey, patience: Duration) -> Destination {
    Destination { key: Arc::new(key.clone()), proof: None, deadline: clock::now() + patience }
}

pub fn random_bytes(len: u64, rng: &mut StdRng) -> Bytes {
    let mut bytes = vec![0; len as usize];
    rng.fill_bytes(&mut bytes);
    bytes.into()
}

fn random_op(rng: &mut StdRng) -> ModelOp {
    match rng.random_range(0..100) {
        0..2 => ModelOp::Create { len: rng.random_range(0..3 * CHUNK) },
        2..42 => ModelOp::Push(random_push(rng)),
        42..62 => {
            let count = [1, 1, 1, 3, 50][rng.random_range(0..5)];
            let element = |_| random_bytes(rng.random_range(0..600 / count), rng);
            ModelOp::Append((0..count).map(element).collect())
        }
        62 => ModelOp::Clear,
        63 => ModelOp::Delete,
        64..70 => ModelOp::Stat,
        70..90 => ModelOp::Read,
        _ => ModelOp::ReadElements,
    }
}

fn random_push(rng: &mut StdRng) -> ModelPush {
    let mut parts = Vec::new();
    let is_aligned = rng.random_ratio(1, 4);
    let mut end = 0;
    for _ in 0..rng.random_range(1..=3) {
        // The largest are not sent back to the node that has written them.
        let max_len = [16, 16, 300, 300, 300, CHUNK, 2 * CHUNK, 5 * CHUNK][rng.random_range(0..8)];
        let len = rng.random_range(1..=max_len);
        let off = if is_aligned {
            u64::next_multiple_of(end, CHUNK)
        } else {
            rng.random_range(0..3 * CHUNK)
        };
        end = end.max(off + len);
        parts.push((off, random_bytes(len, rng)));
    }
    let staged = if rng.random_ratio(1, if is_aligned { 2 } else { 6 }) {
        rng.random_range(1..=parts.len())
    } else {
        0
    };
    let len = rng.random_ratio(1, 8).then(|| end + rng.random_range(0..CHUNK));
    ModelPush { parts, staged, len, replace: rng.random_ratio(1, if is_aligned { 3 } else { 30 }) }
}

fn split(parts: &[(u64, Bytes)]) -> (Vec<ByteExtent>, Bytes) {
    let extents = parts.iter().map(|(off, data)| ByteExtent { off: *off, len: data.len() as u64 });
    (extents.collect(), parts.iter().map(|(_, data)| &data[..]).collect::<Vec<_>>().concat().into())
}

async fn send(
    client: &StateClient,
    to: &Destination,
    op: ModelOp,
) -> Result<ModelOutput, StateError> {
    let write = async |write, body| {
        client
            .write(to.clone(), write, body)
            .await
            .map(|(_, outcome)| ModelOutput::Len(outcome.len))
    };
    let read = async |op| match client.read(to.clone(), op).await? {
        (OwnerResponse::Stat(stat), _) => Ok(ModelOutput::Len(stat.len)),
        (_, bytes) => Ok(ModelOutput::data(&bytes)),
    };
    match op {
        ModelOp::Create { len } => write(WriteOp::Create { len }, Bytes::new()).await,
        ModelOp::Push(push) => {
            let mut staged = None;
            for part in push.parts[..push.staged].chunks(1) {
                let (extents, body) = split(part);
                let stage = WriteOp::Stage { push: staged.unwrap_or(0), extents };
                let written = client.write(to.clone(), stage, body).await;
                // Staging alone does not change the value.
                staged.get_or_insert(
                    written.map_err(|it| StateError::Unavailable(it.to_string()))?.0,
                );
            }
            let (extents, body) = split(&push.parts[push.staged..]);
            let ModelPush { len, replace, .. } = push;
            let condition = WriteCondition::Any;
            let push = PushOp { staged, extents, len, create: len.is_none(), replace, condition };
            write(WriteOp::Push(push), body).await
        }
        ModelOp::Append(elements) => {
            let lengths: Vec<u32> = elements.iter().map(|element| element.len() as u32).collect();
            let op =
                if lengths.len() == 1 { WriteOp::Append } else { WriteOp::AppendBatch { lengths } };
            write(op, elements.concat().into()).await
        }
        ModelOp::Clear => write(WriteOp::ClearAppended, Bytes::new()).await,
        ModelOp::Delete => {
            write(WriteOp::Delete { condition: WriteCondition::Any }, Bytes::new()).await
        }
        ModelOp::Stat => read(ValueOp::Stat).await,
        ModelOp::Read => {
            let range = ByteExtent { off: 0, len: u64::MAX };
            read(ValueOp::Pull(PullOp { range, since: None, extra_chunks: Vec::new(), at: None }))
                .await
        }
        ModelOp::ReadElements => {
            read(ValueOp::Appended { limit: u64::MAX, off: 0, at: None }).await
        }
    }
}

async fn request_row(
    client: &StateClient,
    call: CallId,
    op: RowOp,
    body: Bytes,
    patience: Duration,
) -> Result<(RowResponse, Bytes), StateError> {
    let request = ValueOp::Row(Box::new(RowRequest { call, user: USER.into(), op }));
    match client.request(&destination(&row_key(call), patience), request, body).await? {
        (OwnerResponse::Row(response), bytes) => Ok((*response, bytes)),
        (other, _) => panic!("{other:?} does not answer a request for a row"),
    }
}

fn waiting_call(call: CallId) -> CallRow {
    CallRow {
        call,
        user: USER.into(),
        name: "function".into(),
        schedule: String::new(),
        requested_us: 1,
        phase: RowPhase::Waiting,
        fencing_token: 1,
        prior_attempts: 0,
        coordinator: NodeId(0),
        session: 0,
        due_ms: u64::MAX,
        ended_ms: 0,
        retention_ms: 0,
        code: 0,
        node: NodeId(0),
        spec_len: 0,
        outcome_len: 0,
    }
}
