//! Keeps the output of a chained call for as long as its parent runs.
//!
//! A small output is held in memory by the parent's node, and so is any output of a child on that
//! node. A large output of a remote child is pinned on the child's node. Once a user's calls hold
//! much memory on a node, further outputs are spilled to its disk and pinned there. A child keeps its
//! permits until its output is written, so a slow disk slows the children down.
//!
//! A node with pinned outputs periodically asks the parents' nodes which parents have completed.
//! Unlike a release message, that needs no state at the parent and survives lost connections.

use std::sync::Arc;

use bytes::Bytes;
use faasm_spill::SpillError;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, Name, NodeId};
use faasm_wire::calls::{
    CallMessage, CallReply, CallRequest, OutputReader, PayloadKey, PayloadKind,
};
use faasm_wire::protocol::PROTOCOL_0_4;
use futures_util::future::join_all;

use super::Calls;
use super::accounts::UserAccount;
use super::completion::{CallOutcome, CallPayload, Completion};
use super::pinned_outputs::{PinnedOutput, StoredPayload};
use super::spec::CallSpec;

/// Limits a request to 160 kB.
const MAX_PARENTS_PER_REQUEST: usize = 10_000;

impl Calls {
    /// Whether an output of this size should go to disk rather than stay in memory.
    pub(super) fn should_spill(&self, user: &UserAccount, len: usize) -> bool {
        len > 0 && self.accounts.budget.is_under_pressure(user, len) && self.node.spill.is_some()
    }

    /// Moves the output of a child to disk. If that fails, the output stays in the returned
    /// outcome.
    pub(super) async fn spill(
        &self,
        spec: &CallSpec,
        reader: OutputReader,
        outcome: CallOutcome,
    ) -> CallOutcome {
        let CallPayload::InMemory(bytes) = &outcome.output else { return outcome };
        match self.write_to_disk(&spec.user, bytes.clone()).await {
            Some(payload) => self.pin(spec, reader, outcome, payload),
            None => outcome,
        }
    }

    /// Pins the output of a child in memory. If there is no capacity, the child fails.
    pub(super) fn pin_in_memory(
        &self,
        spec: &CallSpec,
        reader: OutputReader,
        outcome: CallOutcome,
    ) -> CallOutcome {
        let CallPayload::InMemory(bytes) = &outcome.output else { return outcome };
        match self.accounts.budget.reserve(&spec.user, bytes.len()) {
            Ok(share) => {
                let payload = StoredPayload::Memory(share.attach_to(bytes.clone()));
                self.pin(spec, reader, outcome, payload)
            }
            Err(error) => outcome.with_error(output_dropped_error(&error)),
        }
    }

    /// Takes over a pinned output from a node that is shutting down. Replies `Done` once it is
    /// stored here.
    pub fn take_over_pinned(
        self: &Arc<Self>,
        from: NodeId,
        user: &str,
        (key, len): (PayloadKey, u64),
        reader: OutputReader,
    ) -> CallReply {
        let Ok(user) = Name::new(user) else { return CallReply::Unknown };
        let (calls, user) = (self.clone(), self.accounts.user(&user));
        self.payloads.fetch_for_take_over(from, key, len, move |bytes| async move {
            let spilled = match calls.should_spill(&user, bytes.len()) {
                true => calls.write_to_disk(&user, bytes.clone()).await,
                false => None,
            };
            let in_memory = || {
                let share = calls.accounts.budget.reserve(&user, bytes.len()).ok()?;
                Some(StoredPayload::Memory(share.attach_to(bytes)))
            };
            // Without capacity, the takeover is never confirmed to the other node.
            if let Some(payload) = spilled.or_else(in_memory) {
                let user = user.name.to_string();
                calls.payloads.pin(key, PinnedOutput { user, reader, payload });
            }
        })
    }

    /// Frees a child's pinned output, now or when it completes, while its parent keeps running.
    pub(super) fn release_output(self: &Arc<Self>, call: CallId, completion: Arc<Completion>) {
        let Some(outcome) = completion.outcome() else {
            let calls = self.clone();
            return self.node.spawn(async move {
                completion.wait().await;
                calls.release_output(call, completion);
            });
        };
        let CallPayload::Stored(at) = outcome.output else { return };
        if at.node == self.node.me {
            self.payloads.unpin(call, at.attempt);
        } else if self.node.consensus.cluster_version().allows(PROTOCOL_0_4) {
            self.node.notify(at.node, &CallMessage::ReleaseOutput(call, at.attempt));
        }
    }

    /// Returns those of `calls` that are neither queued nor running on this node.
    pub fn completed_among(&self, mut calls: Vec<CallId>) -> Vec<CallId> {
        self.read(|tree| calls.retain(|call| tree.live(*call).is_none()));
        calls
    }

    /// Starts a background round that releases the pinned outputs of completed parents.
    pub fn release_outputs(self: &Arc<Self>) {
        let Ok(round) = self.release_round.clone().try_acquire_owned() else { return };
        let readers = self.payloads.readers();
        if readers.is_empty() {
            return;
        }
        let calls = self.clone();
        self.node.spawn(async move {
            let requests =
                readers.iter().map(|(node, parents)| calls.release_outputs_of(*node, parents));
            join_all(requests).await;
            drop(round);
        });
    }

    async fn release_outputs_of(&self, node: NodeId, parents: &[CallId]) {
        let consensus = &self.node.consensus;
        let has_lost_session =
            || consensus.session_is_live() && consensus.session_of(node).is_none();
        for parents in parents.chunks(MAX_PARENTS_PER_REQUEST).map(<[_]>::to_vec) {
            let completed = if node == self.node.me {
                self.completed_among(parents)
            } else {
                match self.node.request(node, CallRequest::Completed(parents.clone())).await {
                    Some((CallReply::Completed(completed), _)) => completed,
                    // A node that has lost its session has aborted its calls.
                    _ if has_lost_session() => parents,
                    _ => return,
                }
            };
            completed
                .into_iter()
                .for_each(|call| self.payloads.release(OutputReader { node, call }));
        }
    }

    async fn write_to_disk(&self, user: &UserAccount, bytes: Bytes) -> Option<StoredPayload> {
        match self.node.spill.as_ref()?.write(&user.spilled, bytes).await {
            Ok(file) => return Some(StoredPayload::Disk(Arc::new(file))),
            Err(SpillError::Io(error)) => tracing::warn!(%error, "failed to spill an output"),
            Err(error) => tracing::debug!(%error, "skipped spilling an output"),
        }
        None
    }

    fn pin(
        &self,
        spec: &CallSpec,
        reader: OutputReader,
        outcome: CallOutcome,
        payload: StoredPayload,
    ) -> CallOutcome {
        let key =
            PayloadKey { call: spec.call, attempt: outcome.attempt, kind: PayloadKind::Output };
        let user = spec.key.user.to_string();
        let output = self.payloads.pin(key, PinnedOutput { user, reader, payload });
        CallOutcome { output, ..outcome }
    }
}

/// The error of a child whose output fits neither in memory nor on disk.
pub(super) fn output_dropped_error(memory: &CallError) -> CallError {
    let detail =
        format!("failed to spill the output to disk (`calls.spill_bytes`), and {}", memory.detail);
    CallError::new(Errno::NoMem, detail)
}
