//! Turns the lock requests of this node's calls into proposals, as a pure state machine.
//!
//! Proposals can be reordered on their way to the leader, so each call has only one in flight: an
//! acquisition must not enter the log after its own withdrawal. Releases are the exception and are
//! pipelined. An acquisition that overtakes a release may be rejected as a deadlock, so it is
//! retried once the releases have been applied.

use std::collections::{BTreeMap, VecDeque};

use faasm_types::id::CallId;
use faasm_wire::consensus::locks::{LockCommand, LockMode, LockOwner, LockResponse};
use faasm_wire::consensus::{CommandResponse, SessionId};
use faasm_wire::state::shards::StateKey;

use super::request::{LockError, LockEvent, LockGrant, LockRequest};
use super::table::{LockChange, LockReleaseCause, LockTable};

/// Maximum number of lock proposals in flight. It is below the node's limit on open proposals, to
/// leave capacity for other commands.
pub const MAX_IN_FLIGHT_PROPOSALS: usize = 384;
/// Maximum number of calls with lock state. Requests from further calls fail with `Full`.
pub const MAX_CALLERS: usize = 20_000;

#[derive(Debug, Clone, PartialEq, Eq)]
struct PendingLockRequest {
    ticket: u64,
    key: StateKey,
    mode: LockMode,
    /// Before it is proposed: whether it must wait for the call's releases. Afterwards: whether no
    /// release was in flight, which makes a deadlock response final.
    after_releases: bool,
    /// Whether the deadline has passed, so that the request is withdrawn if the lock is not free.
    is_expired: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum LockOp {
    Acquire(PendingLockRequest),
    Withdraw(StateKey),
    Release(StateKey, LockMode),
    Await(Vec<CallId>),
    Resume(u64),
    End(u64),
}

/// The acquisition that a call has proposed and that is not yet resolved.
#[derive(Debug)]
struct CurrentAcquisition {
    request: PendingLockRequest,
    /// Whether the request is in the lock's queue. Until then, its proposal is in flight.
    is_queued: bool,
    /// False once the call has withdrawn the request or has completed.
    is_wanted: bool,
}

#[derive(Debug, Default)]
struct LockCaller {
    /// Operations that have not been proposed yet.
    ops: VecDeque<LockOp>,
    /// Number of proposals in flight other than releases: at most one.
    in_flight: usize,
    releases_in_flight: usize,
    current: Option<CurrentAcquisition>,
    /// The mode of each held lock, and the ticket of the request that acquired it.
    held: BTreeMap<StateKey, (LockMode, u64)>,
    awaiting: bool,
}

impl LockCaller {
    fn is_idle(&self) -> bool {
        let has_proposals = self.in_flight > 0 || self.releases_in_flight > 0;
        !has_proposals && self.has_no_lock_state() && self.ops.is_empty()
    }

    /// Whether the call has an unresolved acquisition that it has not withdrawn.
    fn is_acquiring(&self) -> bool {
        let is_wanted = self.current.as_ref().is_some_and(|current| current.is_wanted);
        is_wanted || self.ops.iter().any(|op| matches!(op, LockOp::Acquire(_)))
    }

    fn can_propose(&self, op: &LockOp) -> bool {
        let none_in_flight = self.in_flight == 0 && self.releases_in_flight == 0;
        match op {
            LockOp::Acquire(request) if request.after_releases => none_in_flight,
            LockOp::End(_) if self.has_no_lock_state() => none_in_flight,
            LockOp::Await(_) | LockOp::Resume(_) => none_in_flight,
            _ => self.in_flight == 0,
        }
    }

    fn has_no_lock_state(&self) -> bool {
        self.current.is_none() && self.held.is_empty() && !self.awaiting
    }
}

/// The lock state of this node's calls.
#[derive(Debug, Default)]
pub struct LockClient {
    callers: BTreeMap<CallId, LockCaller>,
    /// The proposals in flight, by number. `None` if the session has ended since.
    in_flight: BTreeMap<u64, Option<(CallId, LockOp)>>,
    /// Calls that may have an operation to propose.
    ready: VecDeque<CallId>,
    events: Vec<LockEvent>,
}

impl LockClient {
    /// Drains the events that have been produced for calls.
    pub fn take_events(&mut self) -> Vec<LockEvent> {
        std::mem::take(&mut self.events)
    }

    /// Accepts a call's request. `session` is this node's current session.
    pub fn submit(&mut self, lock_request: LockRequest, session: Option<SessionId>) {
        match lock_request {
            LockRequest::Lock { ticket, call, key, mode } => {
                let is_full =
                    self.callers.len() >= MAX_CALLERS && !self.callers.contains_key(&call);
                let is_acquiring = self.callers.get(&call).is_some_and(LockCaller::is_acquiring);
                let error = match session {
                    None => LockError::Lost,
                    Some(_) if is_full => LockError::Full,
                    Some(_) if is_acquiring => LockError::Deadlock,
                    Some(_) => {
                        let (after_releases, is_expired) = (false, false);
                        let request =
                            PendingLockRequest { ticket, key, mode, after_releases, is_expired };
                        return self.push(call, LockOp::Acquire(request));
                    }
                };
                let result = Err(error);
                self.events.push(LockEvent::Response { ticket, call, key, mode, result });
            }
            LockRequest::Expire { ticket, call } => self.expire(ticket, call),
            LockRequest::Withdraw { ticket, call } => self.withdraw(ticket, call),
            LockRequest::Unlock { call, key, mode } => {
                let held = self.callers.get_mut(&call).and_then(|c| c.held.remove(&key));
                if held.is_some() {
                    self.push(call, LockOp::Release(key, mode));
                }
            }
            LockRequest::Await { .. } if session.is_none() => {}
            LockRequest::Await { call, children } => self.push(call, LockOp::Await(children)),
            LockRequest::Resume { ticket, call } => {
                let Some(caller) = self.callers.get_mut(&call) else {
                    return self.events.push(LockEvent::Done(ticket));
                };
                if matches!(caller.ops.back(), Some(LockOp::Await(_))) {
                    caller.ops.pop_back();
                    return self.events.push(LockEvent::Done(ticket));
                }
                self.push(call, LockOp::Resume(ticket));
            }
            LockRequest::End { ticket, call } => {
                let Some(caller) = self.callers.get_mut(&call) else {
                    return self.events.push(LockEvent::Done(ticket));
                };
                // `End` releases all locks of the call, and nothing waits for its other requests.
                // The exception is an `End` of an earlier attempt, which still needs its response.
                caller.ops.retain(|op| matches!(op, LockOp::Release(..) | LockOp::End(_)));
                caller.current.iter_mut().for_each(|current| current.is_wanted = false);
                self.push(call, LockOp::End(ticket));
            }
        }
    }

    fn push(&mut self, call: CallId, op: LockOp) {
        self.callers.entry(call).or_default().ops.push_back(op);
        self.ready.push_back(call);
    }

    fn expire(&mut self, ticket: u64, call: CallId) {
        let Some(caller) = self.callers.get_mut(&call) else { return };
        let waiting = caller.ops.iter_mut().filter_map(|op| match op {
            LockOp::Acquire(request) => Some(request),
            _ => None,
        });
        let requests = waiting.chain(caller.current.iter_mut().map(|current| &mut current.request));
        for request in requests.filter(|request| request.ticket == ticket) {
            request.is_expired = true;
        }
        self.time_out_if_queued(call);
    }

    /// Fails and withdraws the call's request if it is queued and its deadline has passed.
    fn time_out_if_queued(&mut self, call: CallId) {
        let current = self.callers.get(&call).and_then(|caller| caller.current.as_ref());
        let is_timed_out =
            |c: &&CurrentAcquisition| c.is_queued && c.is_wanted && c.request.is_expired;
        let Some(current) = current.filter(is_timed_out) else { return };
        let PendingLockRequest { ticket, key, mode, .. } = current.request.clone();
        let result = Err(LockError::TimedOut);
        self.events.push(LockEvent::Response { ticket, call, key, mode, result });
        self.withdraw(ticket, call);
    }

    fn withdraw(&mut self, ticket: u64, call: CallId) {
        let Some(caller) = self.callers.get_mut(&call) else { return };
        caller.ops.retain(|op| !matches!(op, LockOp::Acquire(request) if request.ticket == ticket));
        if let Some(current) = caller.current.as_mut().filter(|c| c.request.ticket == ticket) {
            if std::mem::replace(&mut current.is_wanted, false) {
                let key = current.request.key.clone();
                caller.ops.push_front(LockOp::Withdraw(key));
            }
        } else if let Some((key, (mode, _))) =
            caller.held.extract_if(.., |_, (_, granted)| *granted == ticket).next()
        {
            self.events.push(LockEvent::Revoked { call, key: key.clone(), mode });
            caller.ops.push_back(LockOp::Release(key, mode));
        }
        self.ready.push_back(call);
    }

    /// Proposes every operation that is ready. `propose` returns the proposal's number, or `None`
    /// if too many proposals are open.
    pub fn propose_ready(
        &mut self,
        session: Option<SessionId>,
        mut propose: impl FnMut(LockCommand) -> Option<u64>,
    ) {
        let Some(session) = session else { return };
        while self.in_flight.len() < MAX_IN_FLIGHT_PROPOSALS {
            let Some(call) = self.ready.pop_front() else { return };
            let Some(caller) = self.callers.get_mut(&call) else { continue };
            while let Some(op) = caller.ops.front()
                && caller.can_propose(op)
                && self.in_flight.len() < MAX_IN_FLIGHT_PROPOSALS
            {
                if let LockOp::End(ticket) = op
                    && caller.has_no_lock_state()
                {
                    self.events.push(LockEvent::Done(*ticket));
                    caller.ops.pop_front();
                    continue;
                }
                let Some(number) = propose(to_command(op, LockOwner { call, session })) else {
                    self.ready.push_front(call);
                    return;
                };
                let op = caller.ops.pop_front().expect("the operation was just peeked");
                match &op {
                    LockOp::Release(..) => caller.releases_in_flight += 1,
                    _ => caller.in_flight += 1,
                }
                caller.awaiting |= matches!(op, LockOp::Await(_));
                if let LockOp::Acquire(request) = &op {
                    let after_releases = caller.releases_in_flight == 0;
                    let request = PendingLockRequest { after_releases, ..request.clone() };
                    caller.current =
                        Some(CurrentAcquisition { request, is_queued: false, is_wanted: true });
                }
                debug_assert!(caller.in_flight <= 1, "a call's proposals could be reordered");
                let previous = self.in_flight.insert(number, Some((call, op)));
                debug_assert!(previous.is_none(), "proposal number {number} was reused");
            }
            if caller.is_idle() {
                self.callers.remove(&call);
            } else if caller.ops.front().is_some_and(|op| caller.can_propose(op)) {
                self.ready.push_back(call);
            }
        }
    }

    /// Handles the response to a proposal, and returns whether it was a lock proposal. `epoch`
    /// returns the epoch of a key's shard.
    pub fn on_response(
        &mut self,
        number: u64,
        response: &CommandResponse,
        epoch: impl Fn(&StateKey) -> u64,
    ) -> bool {
        let Some(proposal) = self.in_flight.remove(&number) else { return false };
        let Some((call, op)) = proposal else { return true };
        debug_assert!(self.callers.contains_key(&call), "dropped a call with an open proposal");
        let Some(caller) = self.callers.get_mut(&call) else { return true };
        match op {
            LockOp::Release(..) => caller.releases_in_flight -= 1,
            _ => caller.in_flight -= 1,
        }
        match op {
            LockOp::Release(..) => {}
            LockOp::Acquire(_) => {
                let outcome = match response {
                    CommandResponse::Lock(outcome) => Ok(**outcome),
                    CommandResponse::Rejected(_) => Err(LockError::Lost),
                    _ => Err(LockError::Unavailable(
                        "unexpected response to the lock request".into(),
                    )),
                };
                self.on_acquire_response(call, outcome, epoch);
            }
            LockOp::Withdraw(_) => caller.current = None,
            // A wait that the cluster did not record does not need to be withdrawn.
            LockOp::Await(_) => caller.awaiting = *response == lock_response(LockResponse::Queued),
            LockOp::Resume(ticket) => {
                caller.awaiting = false;
                self.events.push(LockEvent::Done(ticket));
            }
            LockOp::End(ticket) => {
                (caller.current, caller.awaiting) = (None, false);
                for (key, (mode, _)) in std::mem::take(&mut caller.held) {
                    self.events.push(LockEvent::Revoked { call, key, mode });
                }
                self.events.push(LockEvent::Done(ticket));
            }
        }
        self.ready.push_back(call);
        true
    }

    fn on_acquire_response(
        &mut self,
        call: CallId,
        outcome: Result<LockResponse, LockError>,
        epoch: impl Fn(&StateKey) -> u64,
    ) {
        let Some(caller) = self.callers.get_mut(&call) else { return };
        debug_assert!(
            caller.current.as_ref().is_some_and(|current| !current.is_queued),
            "an acquisition was resolved before the response to its proposal"
        );
        let Some(mut current) = caller.current.take() else { return };
        let error = match outcome {
            Ok(LockResponse::Granted(token)) => {
                let epoch = epoch(&current.request.key);
                return self.complete_granted(call, current, LockGrant { token, epoch });
            }
            Ok(LockResponse::Queued) => {
                current.is_queued = true;
                if current.is_wanted && !current.request.is_expired {
                    self.events.push(LockEvent::Queued(call));
                }
                caller.current = Some(current);
                return self.time_out_if_queued(call);
            }
            Ok(LockResponse::Deadlock) if !current.request.after_releases && current.is_wanted => {
                let retry = PendingLockRequest { after_releases: true, ..current.request };
                return caller.ops.push_front(LockOp::Acquire(retry));
            }
            Ok(LockResponse::Deadlock) => LockError::Deadlock,
            Ok(LockResponse::Full) => LockError::Full,
            Ok(LockResponse::NotHeld) => LockError::NotHeld,
            Err(error) => error,
        };
        self.complete_rejected(call, current, error);
    }

    fn complete_granted(&mut self, call: CallId, current: CurrentAcquisition, grant: LockGrant) {
        let Some(caller) = self.callers.get_mut(&call) else { return };
        if !current.is_wanted {
            // A `Withdraw` or `End` follows, which releases the lock.
            caller.current = Some(current);
            return;
        }
        let PendingLockRequest { ticket, key, mode, .. } = current.request;
        caller.held.insert(key.clone(), (mode, ticket));
        self.events.push(LockEvent::Response { ticket, call, key, mode, result: Ok(grant) });
    }

    /// Completes a request that was not granted. A withdrawal that has not been proposed yet is
    /// dropped, because it could release a lock that the call already held.
    fn complete_rejected(&mut self, call: CallId, current: CurrentAcquisition, error: LockError) {
        if let Some(caller) = self.callers.get_mut(&call) {
            caller.ops.retain(|op| !matches!(op, LockOp::Withdraw(_)));
        }
        if current.is_wanted {
            let PendingLockRequest { ticket, key, mode, .. } = current.request;
            self.events.push(LockEvent::Response { ticket, call, key, mode, result: Err(error) });
        }
    }

    /// Handles a change to a lock of this node's current session.
    pub fn on_change(&mut self, change: &LockChange, epoch: impl Fn(&StateKey) -> u64) {
        let (LockChange::Granted { key, holder, .. }
        | LockChange::Released { key, holder, .. }
        | LockChange::Rejected { key, holder }) = change;
        let call = holder.call;
        let Some(caller) = self.callers.get_mut(&call) else { return };
        let is_queued = |c: &mut CurrentAcquisition| c.is_queued && c.request.key == **key;
        match change {
            LockChange::Granted { token, .. } => {
                // A request whose proposal is still in flight is resolved by the response.
                if let Some(current) = caller.current.take_if(is_queued) {
                    let grant = LockGrant { token: *token, epoch: epoch(key) };
                    self.complete_granted(call, current, grant);
                }
            }
            LockChange::Rejected { .. } => {
                if let Some(current) = caller.current.take_if(is_queued) {
                    self.complete_rejected(call, current, LockError::Deadlock);
                }
            }
            LockChange::Released { mode, cause, .. } => {
                if *cause != LockReleaseCause::Unlock && caller.held.remove(&**key).is_some() {
                    let key = StateKey::clone(key);
                    self.events.push(LockEvent::Revoked { call, key, mode: *mode });
                }
            }
        }
        self.ready.push_back(call);
    }

    /// Revokes all locks and fails all requests, because this node's session has ended.
    pub fn on_session_end(&mut self) {
        self.ready.clear();
        let proposals: Vec<_> = self.in_flight.values_mut().filter_map(Option::take).collect();
        for (call, op) in proposals {
            // Acquisitions are failed below, where it is known whether they were withdrawn.
            if !matches!(op, LockOp::Acquire(_)) {
                self.fail_op(call, op);
            }
        }
        for (call, caller) in std::mem::take(&mut self.callers) {
            for (key, (mode, _)) in caller.held {
                self.events.push(LockEvent::Revoked { call, key, mode });
            }
            let current = caller.current.filter(|current| current.is_wanted);
            let current = current.map(|current| LockOp::Acquire(current.request));
            for op in current.into_iter().chain(caller.ops) {
                self.fail_op(call, op);
            }
        }
    }

    fn fail_op(&mut self, call: CallId, op: LockOp) {
        match op {
            LockOp::Acquire(PendingLockRequest { ticket, key, mode, .. }) => {
                let result = Err(LockError::Lost);
                self.events.push(LockEvent::Response { ticket, call, key, mode, result });
            }
            LockOp::Resume(ticket) | LockOp::End(ticket) => {
                self.events.push(LockEvent::Done(ticket))
            }
            LockOp::Withdraw(_) | LockOp::Release(..) | LockOp::Await(_) => {}
        }
    }

    /// Recovers the outcome of requests from the lock table. This is needed after a snapshot is
    /// installed or the driver restarts, because the client has not seen the entries in between.
    pub fn reconcile(
        &mut self,
        locks: &LockTable,
        session: Option<SessionId>,
        epoch: impl Fn(&StateKey) -> u64,
    ) {
        let Some(session) = session else { return };
        let calls: Vec<CallId> = self.callers.keys().copied().collect();
        for call in calls {
            let holder = LockOwner { call, session };
            let Some(caller) = self.callers.get_mut(&call) else { continue };
            let Some(current) = caller.current.take_if(|c| c.is_queued) else { continue };
            let key = current.request.key.clone();
            if let Some((_, token)) = locks.held(&key, &holder) {
                let grant = LockGrant { token, epoch: epoch(&key) };
                self.complete_granted(call, current, grant);
            } else if locks.is_queued(&key, &holder) {
                caller.current = Some(current);
            } else {
                self.complete_rejected(call, current, LockError::Deadlock);
            }
            self.ready.push_back(call);
        }
        for (key, mode, call) in locks.held_in_session(session) {
            let caller = self.callers.entry(call).or_default();
            let releases = |op: &LockOp| matches!(op, LockOp::Release(of, _) if of == key);
            let is_known = caller.held.contains_key(key)
                || caller.ops.iter().any(releases)
                || caller.releases_in_flight > 0
                || caller.in_flight > 0
                || caller.current.is_some();
            if !is_known {
                caller.held.insert(key.clone(), (mode, 0));
            }
        }
    }
}

fn to_command(op: &LockOp, holder: LockOwner) -> LockCommand {
    match op.clone() {
        LockOp::Acquire(PendingLockRequest { key, mode, .. }) => {
            LockCommand::Acquire { key, mode, holder }
        }
        LockOp::Withdraw(key) => LockCommand::Withdraw { key, holder },
        LockOp::Release(key, mode) => LockCommand::Release { key, mode, holder },
        LockOp::Await(children) => LockCommand::AwaitAny { holder, children },
        LockOp::Resume(_) => LockCommand::Await { holder, child: None },
        LockOp::End(_) => LockCommand::End { holders: vec![holder] },
    }
}

fn lock_response(outcome: LockResponse) -> CommandResponse {
    CommandResponse::Lock(Box::new(outcome))
}

#[cfg(test)]
#[path = "client_tests.rs"]
mod tests;
