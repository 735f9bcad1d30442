//! Looks up the record, output and log of a call, from any node.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;

use super::Records;
use super::ledger::deadline_for;
use super::row_bytes::decode_end;
use super::stored::StoredRecord;
use crate::backoff::Backoff;
use crate::calls::MAX_DEADLINE;
use crate::calls::completion::CallPayload;
use crate::clock;
use crate::errno::{CallError, Errno};
use crate::id::{CallId, Name, NodeId};
use crate::wire::calls::{CallRecord, CallReply, CallRequest, INLINE_MAX, PayloadKind, PayloadRef};
use crate::wire::records::CallRow;

/// How long to wait for one node before also asking the others.
const SOON: Duration = Duration::from_millis(500);
/// The initial and maximum polling interval while waiting for a call on another node.
const POLL: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(200));

impl Records {
    /// Returns the record of a call from whichever node has it. Fails with `FAASM_ENOENT` if none
    /// does.
    pub async fn record(&self, call: CallId) -> Result<CallRecord, CallError> {
        self.stored(call).await.map(|stored| stored.record)
    }

    /// Waits at most `timeout` for a call to complete, and returns its record at that time.
    pub async fn wait(&self, call: CallId, wait: Duration) -> Result<CallRecord, CallError> {
        self.wait_stored(call, wait).await.map(|stored| stored.record)
    }

    /// Returns the output of a completed call, or its error if it failed.
    pub async fn output(&self, call: CallId) -> Result<Bytes, CallError> {
        let stored = self.stored(call).await?;
        stored.record.result.clone().transpose()?;
        self.payload(&stored, PayloadKind::Output).await
    }

    /// Returns the output of a completed call, even if it failed.
    pub async fn last_output(&self, call: CallId) -> Result<Bytes, CallError> {
        self.payload(&self.stored(call).await?, PayloadKind::Output).await
    }

    /// Returns the log of a completed call.
    pub async fn log(&self, call: CallId) -> Result<Bytes, CallError> {
        self.payload(&self.stored(call).await?, PayloadKind::Log).await
    }

    /// Checks that a call belongs to `user`. Another user's call is treated like one that does not
    /// exist, with the same error and after querying the same nodes, so that its existence does not
    /// leak. The same applies to calls from before `since_ms` (milliseconds since 1970), which
    /// belonged to an earlier user of the same name.
    pub async fn owned_by(
        &self,
        call: CallId,
        user: &Name,
        since_ms: u64,
    ) -> Result<(), CallError> {
        let mine = |stored: &StoredRecord| {
            stored.record.user == user.as_str() && stored.record.requested_us / 1000 >= since_ms
        };
        if self.lookup_here(call).as_ref().is_some_and(mine) {
            return Ok(());
        }
        let row = self.rows.get(call).await;
        if matches!(&row, Ok(Some((row, _))) if mine(&StoredRecord::of_row(row))) {
            return Ok(());
        }
        let (answered, found) = self.ask_others(call).await;
        if found.iter().any(mine) {
            return Ok(());
        }
        Err(row.err().map_or_else(|| self.not_found(call, &answered), CallError::from))
    }

    /// Looks up a call without contacting other nodes.
    pub fn lookup_here(&self, call: CallId) -> Option<StoredRecord> {
        let node = &self.calls.node;
        if let Some(root) = self.root(call) {
            return (!root.may_be_outdated(&self.calls)).then(|| root.record(&self.calls).into());
        }
        if let Some(live) = self.calls.live(call).filter(|live| live.spec.tree.depth > 0) {
            return Some(StoredRecord::of_living_child(node, &live));
        }
        self.copies.get(call).or_else(|| {
            let end =
                self.calls.recent.lock().get(call, node.options.record_age, clock::now())?.clone();
            Some(StoredRecord::of_ended_child(node, &end))
        })
    }

    /// Whether a row has a coordinator whose session is not known to have ended.
    pub(super) fn has_home(&self, row: &CallRow) -> bool {
        row.session != 0 && !self.calls.node.registry.session_is_over(row.home, row.session)
    }

    pub(super) async fn wait_stored(
        &self,
        call: CallId,
        wait: Duration,
    ) -> Result<StoredRecord, CallError> {
        let until = clock::now() + wait.min(MAX_DEADLINE);
        let mut backoff = Backoff::new(POLL.0, POLL.1);
        loop {
            if let Some(root) = self.root(call) {
                // The record shows whether the call completed or the wait timed out.
                let _ = tokio::time::timeout_at(clock::at(until), root.settled.wait()).await;
            }
            let found = self.stored(call).await;
            let is_final = match &found {
                Ok(stored) => stored.has_ended(),
                // The shard of its row may be failing over.
                Err(error) => {
                    error.code != Errno::Unavailable || !self.calls.node.registry.session_is_live()
                }
            };
            if is_final || clock::now() >= until {
                return found;
            }
            tokio::time::sleep(backoff.pause().min(clock::left(until))).await;
        }
    }

    /// Fetches the output or log of a record for a client.
    pub(super) async fn payload(
        &self,
        stored: &StoredRecord,
        kind: PayloadKind,
    ) -> Result<Bytes, CallError> {
        if !stored.has_ended() {
            return Err(CallError::new(Errno::Again, "the call has not completed; wait for it"));
        }
        let call = stored.record.call;
        let user = Name::new(&stored.record.user);
        let user = user.map_err(|error| CallError::new(Errno::NoEnt, error.to_string()))?;
        let (place, inline) = match kind {
            PayloadKind::Output => (stored.record.output, &stored.output),
            PayloadKind::Log => (stored.record.log, &stored.log),
        };
        let bytes = async {
            match place {
                PayloadRef::Inline(_) => Ok(inline.clone()),
                PayloadRef::At(at) => {
                    let until = deadline_for(at.len);
                    self.calls.payloads.get(call, kind, &CallPayload::At(at), until).await
                }
                PayloadRef::Recorded(at) => Ok(self.rows.read_end(call, at.from, at.len).await?),
            }
        };
        self.for_client(&user, call, place.len(), bytes).await
    }

    /// Counts a large payload against the user's memory budget until the client has read it, which
    /// may never happen. Small payloads are bounded by the number of connections.
    pub(super) async fn for_client(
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
        let share = accounts.budget.take(&accounts.user(user), len as usize).map_err(|error| {
            let detail = format!("{}; {call} has completed, so request it again", error.detail);
            CallError::new(error.code, detail)
        })?;
        Ok(share.around(bytes.await?))
    }

    /// Returns the record of a call with its inline payloads: from the row of a durable call, or
    /// else from whichever node has it in memory.
    pub(super) async fn stored(&self, call: CallId) -> Result<StoredRecord, CallError> {
        let node = &self.calls.node;
        // A coordinator whose session has ended does not know the outcome of its call.
        let is_lost = |stored: &StoredRecord| {
            let CallRecord { home, home_session, .. } = stored.record;
            !stored.has_ended() && node.registry.session_is_over(home, home_session)
        };
        if let Some(stored) = self.lookup_here(call)
            && (stored.has_ended() || (stored.record.home == node.me && !is_lost(&stored)))
        {
            return Ok(stored);
        }
        let mut accepted = pin!(self.accepted_call(call));
        let (accepted, (answered, mut found)) =
            match tokio::time::timeout(SOON, &mut accepted).await {
                Ok(Ok(Some(stored))) => return Ok(stored),
                Ok(accepted) => (accepted, self.ask_others(call).await),
                // The call store is slow, and other nodes may have the record.
                Err(_) => futures_util::join!(accepted, self.ask_others(call)),
            };
        found.extend(self.lookup_here(call));
        match (accepted, found.into_iter().max_by_key(|stored| stored.record.phase as u8)) {
            (Ok(Some(stored)), _) => Ok(stored),
            (_, Some(stored)) if !is_lost(&stored) => Ok(stored),
            // It may be a durable call, which only its row can declare lost.
            (Err(error), _) => Err(error),
            (Ok(None), Some(stored)) => Ok(stored.lost()),
            (Ok(None), None) => Err(self.not_found(call, &answered)),
        }
    }

    /// Returns the record of a durable call, or `None` if it has no row.
    async fn accepted_call(&self, call: CallId) -> Result<Option<StoredRecord>, CallError> {
        let Some((row, end)) = self.rows.get(call).await? else { return Ok(None) };
        if row.is_over() {
            return decode_end(&end).map(Some);
        }
        // Only the coordinator knows whether the call has started, and where.
        let node = &self.calls.node;
        let known = if self.has_home(&row) && row.home != node.me {
            let asked = tokio::time::timeout(SOON, node.ask(row.home, CallRequest::Lookup(call)));
            asked.await.ok().flatten().and_then(|(reply, body)| record_in(reply, body))
        } else {
            self.lookup_here(call)
        };
        let current = known.filter(|it| it.record.home_session == row.session && !it.has_ended());
        Ok(Some(current.unwrap_or_else(|| StoredRecord::of_row(&row))))
    }

    /// Returns the nodes that responded, and the records that they have of a call.
    async fn ask_others(&self, call: CallId) -> (Vec<NodeId>, Vec<StoredRecord>) {
        let answers = self.calls.node.ask_all(&CallRequest::Lookup(call)).await;
        let answered = answers.iter().map(|(node, ..)| *node).collect();
        let found = answers.into_iter().filter_map(|(_, reply, body)| record_in(reply, body));
        (answered, found.filter(|stored| stored.record.call == call).collect())
    }

    /// The error for a call that no node knows. It is `FAASM_ENOENT` only if all nodes that would
    /// hold the record have responded.
    fn not_found(&self, call: CallId, answered: &[NodeId]) -> CallError {
        let node = &self.calls.node;
        if !node.registry.session_is_live() {
            return CallError::new(
                Errno::Unavailable,
                "failed to look up the call: this node has no session with a majority of the \
                 cluster; try again, or use another node",
            );
        }
        let is_silent = |other: &NodeId| *other != node.me && !answered.contains(other);
        let Some(silent) = self.copies.keepers(call).into_iter().find(is_silent) else {
            let detail = "call not found: the id is wrong, or the record has expired";
            return CallError::new(Errno::NoEnt, detail);
        };
        let detail = format!(
            "failed to look up the call: node {silent}, which would hold its record, is not \
             responding; try again"
        );
        CallError::new(Errno::Unavailable, detail)
    }
}

fn record_in(reply: CallReply, body: Bytes) -> Option<StoredRecord> {
    match reply {
        CallReply::Record(record) => StoredRecord::from_wire(*record, body),
        _ => None,
    }
}
