//! Turns the lock requests of this node's calls into proposals, as a pure state machine.
//!
//! Proposals can be reordered on their way to the leader, so each call has only one in flight: an
//! acquisition must not enter the log after its own withdrawal. Releases are the exception and are
//! pipelined. An acquisition that overtakes a release may be rejected as a deadlock, so it is
//! retried once the releases have been applied.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::request::{LockError, LockGrant, LockNews, LockRequest};
use super::table::{LockChange, LockEnd, LockTable};
use crate::id::CallId;
use crate::wire::consensus::{CommandResponse, SessionId};
use crate::wire::locks::{LockAnswer, LockCommand, LockMode, LockOwner};
use crate::wire::shards::StateKey;

/// Maximum number of lock proposals in flight. It is below the node's limit on open proposals, to
/// leave capacity for other commands.
pub const MAX_FLYING: usize = 384;
/// Maximum number of calls with lock state. Requests from further calls fail with `Full`.
pub const MAX_CALLERS: usize = 20_000;

#[derive(Debug, Clone, PartialEq, Eq)]
struct PendingLockRequest {
    ticket: u64,
    key: StateKey,
    mode: LockMode,
    /// Before it is proposed: whether it must wait for the call's releases. Afterwards: whether no
    /// release was in flight, which makes a deadlock response final.
    last: bool,
    /// Whether the deadline has passed, so that the request is withdrawn if the lock is not free.
    late: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum LockOp {
    Acquire(PendingLockRequest),
    GiveUp(StateKey),
    Release(StateKey, LockMode),
    Await(Vec<CallId>),
    Resume(u64),
    End(u64),
}

/// The acquisition that a call has proposed and that is not yet resolved.
#[derive(Debug)]
struct CurrentLockOp {
    request: PendingLockRequest,
    /// Whether the request is in the lock's queue. Until then, its proposal is in flight.
    in_line: bool,
    /// False once the call has withdrawn the request or has completed.
    wanted: bool,
}

#[derive(Debug, Default)]
struct LockCaller {
    /// Operations that have not been proposed yet.
    ops: VecDeque<LockOp>,
    /// Number of proposals in flight other than releases: at most one.
    flying: usize,
    releasing: usize,
    current: Option<CurrentLockOp>,
    /// The mode of each held lock, and the ticket of the request that acquired it.
    held: BTreeMap<StateKey, (LockMode, u64)>,
    awaiting: bool,
}

impl LockCaller {
    fn is_idle(&self) -> bool {
        let flies = self.flying > 0 || self.releasing > 0;
        let has = self.current.is_some() || !self.held.is_empty() || self.awaiting;
        !flies && !has && self.ops.is_empty()
    }

    /// Whether the call has an unresolved acquisition that it has not withdrawn.
    fn asks(&self) -> bool {
        let wanted = self.current.as_ref().is_some_and(|current| current.wanted);
        wanted || self.ops.iter().any(|op| matches!(op, LockOp::Acquire(_)))
    }

    fn may_go(&self, op: &LockOp) -> bool {
        let alone = self.flying == 0 && self.releasing == 0;
        match op {
            LockOp::Release(..) | LockOp::GiveUp(_) => self.flying == 0,
            LockOp::Acquire(request) if request.last => alone,
            LockOp::Acquire(_) => self.flying == 0,
            LockOp::End(_) if self.has_nothing() => alone,
            LockOp::End(_) => self.flying == 0,
            LockOp::Await(_) | LockOp::Resume(_) => alone,
        }
    }

    fn has_nothing(&self) -> bool {
        self.current.is_none() && self.held.is_empty() && !self.awaiting
    }
}

/// The lock state of this node's calls.
#[derive(Debug, Default)]
pub struct LockClient {
    callers: BTreeMap<CallId, LockCaller>,
    /// The proposals in flight, by number. `None` if the session has ended since.
    flying: BTreeMap<u64, Option<(CallId, LockOp)>>,
    /// Calls that may have an operation to propose.
    ready: VecDeque<CallId>,
    told: Vec<LockNews>,
}

impl LockClient {
    /// Drains the events that have been produced for calls.
    pub fn take_told(&mut self) -> Vec<LockNews> {
        std::mem::take(&mut self.told)
    }

    /// Accepts a call's request. `session` is this node's current session.
    pub fn ask(&mut self, ask: LockRequest, session: Option<SessionId>) {
        match ask {
            LockRequest::Lock { ticket, call, key, mode } => {
                let full = self.callers.len() >= MAX_CALLERS && !self.callers.contains_key(&call);
                let asks = self.callers.get(&call).is_some_and(LockCaller::asks);
                let error = match session {
                    None => LockError::Lost,
                    Some(_) if full => LockError::Full,
                    Some(_) if asks => LockError::Deadlock,
                    Some(_) => {
                        let request =
                            PendingLockRequest { ticket, key, mode, last: false, late: false };
                        return self.push(call, LockOp::Acquire(request));
                    }
                };
                self.told.push(LockNews::Answer { ticket, call, key, mode, result: Err(error) });
            }
            LockRequest::Late { ticket, call } => self.late(ticket, call),
            LockRequest::GiveUp { ticket, call } => self.give_up(ticket, call),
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
                    return self.told.push(LockNews::Done(ticket));
                };
                if matches!(caller.ops.back(), Some(LockOp::Await(_))) {
                    caller.ops.pop_back();
                    return self.told.push(LockNews::Done(ticket));
                }
                self.push(call, LockOp::Resume(ticket));
            }
            LockRequest::End { ticket, call } => {
                let Some(caller) = self.callers.get_mut(&call) else {
                    return self.told.push(LockNews::Done(ticket));
                };
                let ops = std::mem::take(&mut caller.ops);
                // `End` releases all locks of the call, and nothing waits for its other requests.
                caller.ops =
                    ops.into_iter().filter(|op| matches!(op, LockOp::Release(..))).collect();
                caller.current.iter_mut().for_each(|current| current.wanted = false);
                self.push(call, LockOp::End(ticket));
            }
        }
    }

    fn push(&mut self, call: CallId, op: LockOp) {
        self.callers.entry(call).or_default().ops.push_back(op);
        self.ready.push_back(call);
    }

    fn late(&mut self, ticket: u64, call: CallId) {
        let Some(caller) = self.callers.get_mut(&call) else { return };
        let waiting = caller.ops.iter_mut().filter_map(|op| match op {
            LockOp::Acquire(request) => Some(request),
            _ => None,
        });
        let requests = waiting.chain(caller.current.iter_mut().map(|current| &mut current.request));
        requests.filter(|request| request.ticket == ticket).for_each(|request| request.late = true);
        self.time_out(call);
    }

    /// Fails and withdraws the call's request if it is queued and its deadline has passed.
    fn time_out(&mut self, call: CallId) {
        let current = self.callers.get(&call).and_then(|caller| caller.current.as_ref());
        let over = |c: &&CurrentLockOp| c.in_line && c.wanted && c.request.late;
        let Some(current) = current.filter(over) else { return };
        let PendingLockRequest { ticket, key, mode, .. } = current.request.clone();
        let result = Err(LockError::TimedOut);
        self.told.push(LockNews::Answer { ticket, call, key, mode, result });
        self.give_up(ticket, call);
    }

    fn give_up(&mut self, ticket: u64, call: CallId) {
        let Some(caller) = self.callers.get_mut(&call) else { return };
        let asked =
            |op: &LockOp| matches!(op, LockOp::Acquire(request) if request.ticket == ticket);
        caller.ops.retain(|op| !asked(op));
        if let Some(current) = caller.current.as_mut().filter(|c| c.request.ticket == ticket) {
            if std::mem::replace(&mut current.wanted, false) {
                let key = current.request.key.clone();
                caller.ops.push_front(LockOp::GiveUp(key));
            }
        } else if let Some((key, mode)) = caller
            .held
            .iter()
            .find(|(_, (_, granted))| *granted == ticket)
            .map(|(key, (mode, _))| (key.clone(), *mode))
        {
            caller.held.remove(&key);
            self.told.push(LockNews::Ended { call, key: key.clone(), mode });
            caller.ops.push_back(LockOp::Release(key, mode));
        }
        self.ready.push_back(call);
    }

    /// Proposes every operation that is ready. `propose` returns the proposal's number, or `None`
    /// if too many proposals are open.
    pub fn pump(
        &mut self,
        session: Option<SessionId>,
        mut propose: impl FnMut(LockCommand) -> Option<u64>,
    ) {
        let Some(session) = session else { return };
        while self.flying.len() < MAX_FLYING {
            let Some(call) = self.ready.pop_front() else { return };
            let Some(caller) = self.callers.get_mut(&call) else { continue };
            while let Some(op) = caller.ops.front()
                && caller.may_go(op)
                && self.flying.len() < MAX_FLYING
            {
                if let LockOp::End(ticket) = op
                    && caller.has_nothing()
                {
                    self.told.push(LockNews::Done(*ticket));
                    caller.ops.pop_front();
                    continue;
                }
                let Some(number) = propose(command(op, LockOwner { call, session })) else {
                    self.ready.push_front(call);
                    return;
                };
                let op = caller.ops.pop_front().expect("the operation was just peeked");
                match &op {
                    LockOp::Release(..) => caller.releasing += 1,
                    LockOp::Acquire(request) => {
                        caller.flying += 1;
                        let request =
                            PendingLockRequest { last: caller.releasing == 0, ..request.clone() };
                        caller.current =
                            Some(CurrentLockOp { request, in_line: false, wanted: true });
                    }
                    LockOp::Await(_) => {
                        caller.flying += 1;
                        caller.awaiting = true;
                    }
                    _ => caller.flying += 1,
                }
                debug_assert!(caller.flying <= 1, "a call's proposals could be reordered");
                let previous = self.flying.insert(number, Some((call, op)));
                debug_assert!(previous.is_none(), "proposal number {number} was reused");
            }
            if caller.is_idle() {
                self.callers.remove(&call);
            } else if caller.ops.front().is_some_and(|op| caller.may_go(op)) {
                self.ready.push_back(call);
            }
        }
    }

    /// Handles the response to a proposal, and returns whether it was a lock proposal. `epoch`
    /// returns the epoch of a key's shard.
    pub fn settled(
        &mut self,
        number: u64,
        response: &CommandResponse,
        epoch: impl Fn(&StateKey) -> u64,
    ) -> bool {
        let Some(flying) = self.flying.remove(&number) else { return false };
        let Some((call, op)) = flying else { return true };
        debug_assert!(self.callers.contains_key(&call), "dropped a call with an open proposal");
        let Some(caller) = self.callers.get_mut(&call) else { return true };
        match op {
            LockOp::Release(..) => caller.releasing -= 1,
            LockOp::Acquire(_) => {
                caller.flying -= 1;
                let answer = match response {
                    CommandResponse::Lock(answer) => Ok(**answer),
                    CommandResponse::Refused(_) => Err(LockError::Lost),
                    _ => Err(LockError::Unavailable(
                        "unexpected response to the lock request".into(),
                    )),
                };
                self.acquired(call, answer, epoch);
            }
            LockOp::GiveUp(_) => {
                caller.flying -= 1;
                caller.current = None;
            }
            LockOp::Await(_) => {
                caller.flying -= 1;
                // A wait that the cluster did not record does not need to be withdrawn.
                caller.awaiting = *response == lock(LockAnswer::Queued);
            }
            LockOp::Resume(ticket) => {
                caller.flying -= 1;
                caller.awaiting = false;
                self.told.push(LockNews::Done(ticket));
            }
            LockOp::End(ticket) => {
                caller.flying -= 1;
                (caller.current, caller.awaiting) = (None, false);
                for (key, (mode, _)) in std::mem::take(&mut caller.held) {
                    self.told.push(LockNews::Ended { call, key, mode });
                }
                self.told.push(LockNews::Done(ticket));
            }
        }
        self.ready.push_back(call);
        true
    }

    fn acquired(
        &mut self,
        call: CallId,
        answer: Result<LockAnswer, LockError>,
        epoch: impl Fn(&StateKey) -> u64,
    ) {
        let Some(caller) = self.callers.get_mut(&call) else { return };
        debug_assert!(
            caller.current.as_ref().is_some_and(|current| !current.in_line),
            "an acquisition was resolved before the response to its proposal"
        );
        let Some(mut current) = caller.current.take() else { return };
        let error = match answer {
            Ok(LockAnswer::Granted(token)) => {
                let epoch = epoch(&current.request.key);
                return self.granted(call, current, LockGrant { token, epoch });
            }
            Ok(LockAnswer::Queued) => {
                current.in_line = true;
                if current.wanted && !current.request.late {
                    self.told.push(LockNews::Queued(call));
                }
                caller.current = Some(current);
                return self.time_out(call);
            }
            Ok(LockAnswer::Deadlock) if !current.request.last && current.wanted => {
                caller.ops.push_front(LockOp::Acquire(PendingLockRequest {
                    last: true,
                    ..current.request
                }));
                return;
            }
            Ok(LockAnswer::Deadlock) => LockError::Deadlock,
            Ok(LockAnswer::Full) => LockError::Full,
            Ok(LockAnswer::NotHeld) => LockError::NotHeld,
            Err(error) => error,
        };
        self.refused(call, current, error);
    }

    fn granted(&mut self, call: CallId, current: CurrentLockOp, grant: LockGrant) {
        let Some(caller) = self.callers.get_mut(&call) else { return };
        if !current.wanted {
            // A `Withdraw` or `End` follows, which releases the lock.
            caller.current = Some(current);
            return;
        }
        let PendingLockRequest { ticket, key, mode, .. } = current.request;
        caller.held.insert(key.clone(), (mode, ticket));
        self.told.push(LockNews::Answer { ticket, call, key, mode, result: Ok(grant) });
    }

    /// Completes a request that was not granted. A withdrawal that has not been proposed yet is
    /// dropped, because it could release a lock that the call already held.
    fn refused(&mut self, call: CallId, current: CurrentLockOp, error: LockError) {
        if let Some(caller) = self.callers.get_mut(&call) {
            caller.ops.retain(|op| !matches!(op, LockOp::GiveUp(_)));
        }
        if current.wanted {
            let PendingLockRequest { ticket, key, mode, .. } = current.request;
            self.told.push(LockNews::Answer { ticket, call, key, mode, result: Err(error) });
        }
    }

    /// Handles a change to a lock of this node's current session.
    pub fn changed(&mut self, change: &LockChange, epoch: impl Fn(&StateKey) -> u64) {
        let (LockChange::Granted { key, holder, .. }
        | LockChange::Ended { key, holder, .. }
        | LockChange::Refused { key, holder }) = change;
        let call = holder.call;
        let Some(caller) = self.callers.get_mut(&call) else { return };
        let of_line = |c: &mut CurrentLockOp| c.in_line && c.request.key == **key;
        match change {
            LockChange::Granted { token, .. } => {
                // A request whose proposal is still in flight is resolved by the response.
                if let Some(current) = caller.current.take_if(of_line) {
                    let grant = LockGrant { token: *token, epoch: epoch(key) };
                    self.granted(call, current, grant);
                }
            }
            LockChange::Refused { .. } => {
                if let Some(current) = caller.current.take_if(of_line) {
                    self.refused(call, current, LockError::Deadlock);
                }
            }
            LockChange::Ended { mode, how, .. } => {
                if *how != LockEnd::Released && caller.held.remove(&**key).is_some() {
                    self.told.push(LockNews::Ended {
                        call,
                        key: StateKey::clone(key),
                        mode: *mode,
                    });
                }
            }
        }
        self.ready.push_back(call);
    }

    /// Revokes all locks and fails all requests, because this node's session has ended.
    pub fn session_over(&mut self) {
        self.ready.clear();
        let flying: Vec<_> = self.flying.values_mut().filter_map(Option::take).collect();
        for (call, op) in flying {
            // Acquisitions are failed below, where it is known whether they were withdrawn.
            if !matches!(op, LockOp::Acquire(_)) {
                self.lost(call, op);
            }
        }
        for (call, caller) in std::mem::take(&mut self.callers) {
            for (key, (mode, _)) in caller.held {
                self.told.push(LockNews::Ended { call, key, mode });
            }
            let current = caller.current.filter(|current| current.wanted);
            let current = current.map(|current| LockOp::Acquire(current.request));
            for op in current.into_iter().chain(caller.ops) {
                self.lost(call, op);
            }
        }
    }

    fn lost(&mut self, call: CallId, op: LockOp) {
        match op {
            LockOp::Acquire(PendingLockRequest { ticket, key, mode, .. }) => {
                let result = Err(LockError::Lost);
                self.told.push(LockNews::Answer { ticket, call, key, mode, result });
            }
            LockOp::Resume(ticket) | LockOp::End(ticket) => self.told.push(LockNews::Done(ticket)),
            LockOp::GiveUp(_) | LockOp::Release(..) | LockOp::Await(_) => {}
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
        let calls: BTreeSet<CallId> = self.callers.keys().copied().collect();
        for call in calls {
            let holder = LockOwner { call, session };
            let Some(caller) = self.callers.get_mut(&call) else { continue };
            let Some(current) = caller.current.take_if(|current| current.in_line) else { continue };
            let key = current.request.key.clone();
            if let Some((_, token)) = locks.held(&key, &holder) {
                let grant = LockGrant { token, epoch: epoch(&key) };
                self.granted(call, current, grant);
            } else if locks.waits(&key, &holder) {
                caller.current = Some(current);
            } else {
                self.refused(call, current, LockError::Deadlock);
            }
            self.ready.push_back(call);
        }
        for (key, mode, call) in locks.held_in(session) {
            let caller = self.callers.entry(call).or_default();
            let releases = |op: &LockOp| matches!(op, LockOp::Release(of, _) if of == key);
            let known = caller.held.contains_key(key)
                || caller.ops.iter().any(releases)
                || caller.releasing > 0
                || caller.flying > 0
                || caller.current.is_some();
            if !known {
                caller.held.insert(key.clone(), (mode, 0));
            }
        }
    }
}

fn command(op: &LockOp, holder: LockOwner) -> LockCommand {
    match op {
        LockOp::Acquire(PendingLockRequest { key, mode, .. }) => {
            LockCommand::Acquire { key: key.clone(), mode: *mode, holder }
        }
        LockOp::GiveUp(key) => LockCommand::GiveUp { key: key.clone(), holder },
        LockOp::Release(key, mode) => {
            LockCommand::Release { key: key.clone(), mode: *mode, holder }
        }
        LockOp::Await(children) => LockCommand::AwaitAny { holder, children: children.clone() },
        LockOp::Resume(_) => LockCommand::Await { holder, child: None },
        LockOp::End(_) => LockCommand::End { holders: vec![holder] },
    }
}

fn lock(answer: LockAnswer) -> CommandResponse {
    CommandResponse::Lock(Box::new(answer))
}

#[cfg(test)]
#[path = "client_tests.rs"]
mod tests;
