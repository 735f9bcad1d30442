//! Looks up the record, output and log of a call, from any node.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use faasm_calls::MAX_JOB_DEADLINE;
use faasm_calls::completion::CallPayload;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, Name, NodeId};
use faasm_util::backoff::Backoff;
use faasm_util::clock;
use faasm_wire::calls::records::CallRow;
use faasm_wire::calls::{CallRecord, CallReply, CallRequest, INLINE_MAX, PayloadKind, PayloadRef};

use super::Records;
use super::call_store::deadline_for;
use super::encoding::decode_outcome;
use super::stored::StoredRecord;

/// How long to wait for one node before also asking the others.
pub(super) const HEDGE_DELAY: Duration = Duration::from_millis(500);
/// The initial and maximum polling interval while waiting for a call on another node.
const POLL_BACKOFF: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(200));

impl Records {
    /// Returns the record of a call from whichever node has it, or fails with `FAASM_ENOENT`.
    pub async fn record(&self, call: CallId) -> Result<CallRecord, CallError> {
        self.with_continuation(self.find_record(call).await?.record).await
    }

    /// Waits at most `timeout` for a call to complete, and returns its record at that time.
    pub async fn wait(&self, call: CallId, timeout: Duration) -> Result<CallRecord, CallError> {
        self.with_continuation(self.wait_for_record(call, timeout).await?.record).await
    }

    /// Returns the output of a completed call, or its error if it failed.
    pub async fn output(&self, call: CallId) -> Result<Bytes, CallError> {
        let stored = self.find_record(call).await?;
        stored.record.result.clone().transpose()?;
        self.payload(&stored, PayloadKind::Output).await
    }

    /// Returns the output of a completed call, even if it failed.
    pub async fn output_of_any_result(&self, call: CallId) -> Result<Bytes, CallError> {
        self.payload(&self.find_record(call).await?, PayloadKind::Output).await
    }

    /// Returns the log of a completed call or a suspended job.
    pub async fn log(&self, call: CallId) -> Result<Bytes, CallError> {
        let stored = self.find_record(call).await?;
        let history = stored.record.details.checkpoints.as_ref().filter(|it| it.suspended);
        let (Some(history), Some(store)) = (history, self.jobs.store()) else {
            return self.payload(&stored, PayloadKind::Log).await;
        };
        let (user, len) = (owner(&stored)?, history.last.map_or(0, |last| last.log_offset));
        let log = self.jobs.saved_log(store.job(user.as_str(), history.storage.unwrap_or(call)));
        self.charge_to_user(&user, call, len, log).await
    }

    /// Checks that a call's record satisfies `is_visible`. Any other call is treated like one that
    /// does not exist, with the same error and after querying the same nodes, so that its existence
    /// does not leak.
    pub async fn check_visible(
        &self,
        call: CallId,
        is_visible: impl Fn(&CallRecord) -> bool + Send + Sync,
    ) -> Result<(), CallError> {
        let is_own = |stored: &StoredRecord| is_visible(&stored.record);
        if self.lookup_here(call).as_ref().is_some_and(is_own) {
            return Ok(());
        }
        let row = self.rows.get(call).await;
        if matches!(&row, Ok(Some((row, _))) if is_own(&StoredRecord::from_row(row))) {
            return Ok(());
        }
        let (responded, found) = self.lookup_on_peers(call).await;
        if found.iter().any(is_own) {
            return Ok(());
        }
        Err(row.err().map_or_else(|| self.not_found(call, &responded), CallError::from))
    }

    /// Looks up a call without contacting other nodes.
    pub fn lookup_here(&self, call: CallId) -> Option<StoredRecord> {
        let node = &self.calls.node;
        if let Some(root) = self.root(call) {
            return (!root.may_be_outdated(&self.calls)).then(|| {
                let mut record = root.record(&self.calls);
                record.details.wait_reason =
                    self.calls.live(call).and_then(|it| it.wait_reason(node));
                record.into()
            });
        }
        if let Some(live) = self.calls.live(call).filter(|live| live.spec.tree.depth > 0) {
            return Some(StoredRecord::from_live_child(node, &live));
        }
        self.in_memory.get(call).or_else(|| {
            let recent = self.calls.recent_outcomes.lock();
            let outcome = recent.get(call, node.options.record_age, clock::now())?.clone();
            drop(recent);
            Some(StoredRecord::from_completed_child(node, &outcome))
        })
    }

    /// Whether a row has a coordinator whose session is not known to have ended.
    pub(super) fn has_coordinator(&self, row: &CallRow) -> bool {
        row.session != 0 && !self.calls.node.consensus.session_is_over(row.coordinator, row.session)
    }

    pub(super) async fn wait_for_record(
        &self,
        call: CallId,
        timeout: Duration,
    ) -> Result<StoredRecord, CallError> {
        let deadline = clock::now() + timeout.min(MAX_JOB_DEADLINE);
        let mut backoff = Backoff::new(POLL_BACKOFF.0, POLL_BACKOFF.1);
        loop {
            if let Some(root) = self.root(call) {
                // The record shows whether the call completed or the wait timed out.
                let _ = tokio::time::timeout_at(clock::at(deadline), root.settled.wait()).await;
            }
            let found = self.find_record(call).await;
            let is_final = match &found {
                Ok(stored) => stored.is_complete(),
                // The shard of its row may be failing over.
                Err(error) => {
                    error.code != Errno::Unavailable || !self.calls.node.consensus.session_is_live()
                }
            };
            if is_final || clock::now() >= deadline {
                return found;
            }
            tokio::time::sleep(backoff.next_delay().min(clock::remaining(deadline))).await;
        }
    }

    /// Fetches the output or log of a record for a client.
    pub(super) async fn payload(
        &self,
        stored: &StoredRecord,
        kind: PayloadKind,
    ) -> Result<Bytes, CallError> {
        if !stored.is_complete() {
            return Err(CallError::new(Errno::Again, "the call has not completed; wait for it"));
        }
        let (call, user) = (stored.record.call, owner(stored)?);
        let (reference, inline) = match kind {
            PayloadKind::Output => (stored.record.output, &stored.output),
            PayloadKind::Log => (stored.record.log, &stored.log),
        };
        let bytes = async {
            match reference {
                PayloadRef::Inline(_) => Ok(inline.clone()),
                PayloadRef::Remote(at) => {
                    let deadline = deadline_for(at.len);
                    self.calls.payloads.get(call, kind, &CallPayload::Stored(at), deadline).await
                }
                PayloadRef::Recorded(at) => {
                    Ok(self.rows.read_outcome(call, at.offset, at.len).await?)
                }
            }
        };
        self.charge_to_user(&user, call, reference.len(), bytes).await
    }

    /// Counts a large payload against the user's memory budget until the client has read it, which
    /// may never happen. Small payloads are bounded by the number of connections.
    pub(super) async fn charge_to_user(
        &self,
        user: &Name,
        call: CallId,
        len: u64,
        bytes: impl Future<Output = Result<Bytes, CallError>>,
    ) -> Result<Bytes, CallError> {
        if len <= INLINE_MAX as u64 {
            return bytes.await;
        }
        let accounts = &self.calls.accounts;
        let share = accounts.budget.reserve(&accounts.user(user), len as usize);
        let share = share.map_err(|error| {
            let detail = format!("{}; {call} has completed, so request it again", error.detail);
            error.with_detail(detail)
        })?;
        Ok(share.attach_to(bytes.await?))
    }

    /// Returns the record of a call with its inline payloads: from the row of a durable call, or
    /// else from whichever node has it in memory.
    pub(super) async fn find_record(&self, call: CallId) -> Result<StoredRecord, CallError> {
        let node = &self.calls.node;
        // A coordinator whose session has ended does not know the outcome of its call.
        let is_lost = |stored: &StoredRecord| {
            let CallRecord { coordinator, coordinator_session, .. } = stored.record;
            !stored.is_complete()
                && node.consensus.session_is_over(coordinator, coordinator_session)
        };
        if let Some(stored) = self.lookup_here(call)
            && (stored.is_complete() || (stored.record.coordinator == node.me && !is_lost(&stored)))
        {
            return Ok(stored);
        }
        let mut durable = pin!(self.durable_record(call));
        let (durable, (responded, mut found)) =
            match tokio::time::timeout(HEDGE_DELAY, &mut durable).await {
                Ok(Ok(Some(stored))) => return Ok(stored),
                Ok(durable) => (durable, self.lookup_on_peers(call).await),
                // The call store is slow, and other nodes may have the record.
                Err(_) => futures_util::join!(durable, self.lookup_on_peers(call)),
            };
        found.extend(self.lookup_here(call));
        // The copies of an interim record have no wait reason.
        let latest = found.into_iter().max_by_key(|StoredRecord { record, .. }| {
            (record.phase as u8, record.details.wait_reason.is_some())
        });
        match (durable, latest) {
            (Ok(Some(stored)), _) => Ok(stored),
            (_, Some(stored)) if !is_lost(&stored) => Ok(stored),
            // It may be a durable call, which only its row can declare lost.
            (Err(error), _) => Err(error),
            (Ok(None), Some(stored)) => Ok(stored.into_lost()),
            (Ok(None), None) => Err(self.not_found(call, &responded)),
        }
    }

    /// Returns the record of a durable call, or `None` if it has no row.
    async fn durable_record(&self, call: CallId) -> Result<Option<StoredRecord>, CallError> {
        let Some((row, outcome)) = self.rows.get(call).await? else { return Ok(None) };
        if row.is_completed() {
            return decode_outcome(&outcome).map(Some);
        }
        // Only the coordinator knows whether the call has started, and where.
        let node = &self.calls.node;
        let known = if self.has_coordinator(&row) && row.coordinator != node.me {
            let request = node.request(row.coordinator, CallRequest::Lookup(call));
            let response = tokio::time::timeout(HEDGE_DELAY, request).await;
            response.ok().flatten().and_then(|(reply, body)| parse_record_reply(reply, body))
        } else {
            self.lookup_here(call)
        };
        let current =
            known.filter(|it| it.record.coordinator_session == row.session && !it.is_complete());
        if current.is_some() {
            return Ok(current);
        }
        let mut stored = StoredRecord::from_row(&row);
        stored.record.details.checkpoints = self.stored_history(&row).await?;
        Ok(Some(stored))
    }

    /// Returns the nodes that responded, and the records that they have of a call.
    async fn lookup_on_peers(&self, call: CallId) -> (Vec<NodeId>, Vec<StoredRecord>) {
        let replies = self.calls.node.request_all(&CallRequest::Lookup(call)).await;
        let responded = replies.iter().map(|(node, ..)| *node).collect();
        let found =
            replies.into_iter().filter_map(|(_, reply, body)| parse_record_reply(reply, body));
        (responded, found.filter(|stored| stored.record.call == call).collect())
    }

    /// The error for a call that no node knows. It is `FAASM_ENOENT` only if all nodes that would
    /// hold the record have responded.
    fn not_found(&self, call: CallId, responded: &[NodeId]) -> CallError {
        let node = &self.calls.node;
        if !node.consensus.session_is_live() {
            let detail = "failed to look up the call: this node has no session with a majority of \
                          the cluster; try again, or use another node";
            return CallError::new(Errno::Unavailable, detail);
        }
        let is_unresponsive = |other: &NodeId| *other != node.me && !responded.contains(other);
        let Some(unresponsive) = self.in_memory.holders(call).into_iter().find(is_unresponsive)
        else {
            let detail = "call not found: the id is wrong, the call was never stored, or its \
                          record has expired";
            return CallError::new(Errno::NoEnt, detail);
        };
        let detail = format!(
            "failed to look up the call: node {unresponsive}, which would hold its record, is not \
             responding; try again"
        );
        CallError::new(Errno::Unavailable, detail)
    }
}

fn owner(stored: &StoredRecord) -> Result<Name, CallError> {
    Name::new(&stored.record.user).map_err(|error| CallError::new(Errno::NoEnt, error.to_string()))
}

fn parse_record_reply(reply: CallReply, body: Bytes) -> Option<StoredRecord> {
    match reply {
        CallReply::Record(record) => StoredRecord::from_wire(*record, body),
        CallReply::EndpointRecord(record, http) => {
            StoredRecord::from_wire(CallRecord { http: Some(http), ..*record }, body)
        }
        _ => None,
    }
}
