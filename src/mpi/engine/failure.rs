//! Failed ranks and nodes, revoked communicators and aborted jobs, with the semantics of User-Level
//! Failure Mitigation (ULFM).
//!
//! A rank has failed if it exits without `MPI_Finalize` or its node is lost. Requests that depend
//! on it complete with `MPIX_ERR_PROC_FAILED`, as do all collectives of its communicators. A
//! receive from `MPI_ANY_SOURCE` stays posted, but reports `MPIX_ERR_PROC_FAILED_PENDING` until its
//! rank acknowledges the failure. A node aborts the job unless one of its running ranks handles
//! errors.
//!
//! No request waits for a failure that has already been handled: an event is recorded before the
//! inboxes are swept, and a new request checks for events with its inbox locked. Either the check
//! sees the event, or the sweep sees the request.
//!
//! Aborts and revocations use eager reliable broadcast: every node forwards them before its ranks
//! can see them. The exits that they cause therefore never reach a node before their cause.

use std::collections::{BTreeSet, HashMap};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use faasm_instance::{CallControl, TerminationReason};
use faasm_types::id::NodeId;
use faasm_wire::jobs::rank_location_suffix;
use faasm_wire::mpi::{MAX_ABORT_REASON, MpiMessageKind};
use parking_lot::MutexGuard;
use rangemap::RangeSet;

use super::MatchPattern;
use super::failed_collectives::FailedCollectives;
use super::inbox::{MessageBody, PostedReceive, UnexpectedMessage};
use super::remote_ranks::PendingRemoteSend;
use super::world::{RankWorld, fail_all};
use crate::constants as c;
use crate::context_ids;

/// The limit on revoked communicators, registered communicators and acknowledgements, each per job.
const MAX_CONTEXTS: usize = 1 << 16;

/// The exits, failures, revocations and abort of a job, as far as this node knows.
#[derive(Debug, Default)]
pub struct FailureState {
    pub exited: ExitedRanks,
    revoked: BTreeSet<u64>,
    /// The revoked contexts whose pending requests are still being failed.
    revoking: BTreeSet<u64>,
    /// The exit code and the reason, if the job was aborted.
    pub aborted: Option<(i32, String)>,
    /// The world ranks of each communicator, and how many local ranks hold it. A communicator
    /// without an entry is assumed to contain all ranks.
    members: HashMap<u64, (Arc<[u32]>, usize)>,
    /// The failures that have been acknowledged, by rank and context.
    acknowledged: HashMap<(u32, u64), BTreeSet<u32>>,
    pub abandoned_collectives: FailedCollectives,
}

/// The ranks that have exited. A job may spawn very many, so they are stored as ranges.
#[derive(Debug, Default)]
pub struct ExitedRanks {
    all: RangeSet<u32>,
    /// Those that did not finalize.
    failed: BTreeSet<u32>,
}

impl ExitedRanks {
    pub fn contains(&self, rank: u32) -> bool {
        self.all.contains(&rank)
    }

    pub fn insert_finalized(&mut self, ranks: Range<u32>) {
        if !ranks.is_empty() {
            self.all.insert(ranks);
        }
    }

    fn insert(&mut self, rank: u32, finalized: bool) {
        self.all.insert(rank..rank + 1);
        self.failed.extend((!finalized).then_some(rank));
    }
}

impl FailureState {
    /// Says why a job whose state is not empty cannot have a checkpoint.
    pub fn describe(&self) -> String {
        match (&self.aborted, self.exited.all.first(), self.revoked.first()) {
            (Some((_, reason)), ..) => reason.clone(),
            (_, Some(exited), _) => format!("rank {} has exited", exited.start),
            (_, _, Some(context_ids::FAILED_FLUSHES..)) => {
                "a rank has failed to store its writes to an MPI file".to_owned()
            }
            (_, _, Some(_)) => "a rank has revoked a communicator".to_owned(),
            (_, _, None) => "a collective has failed on a rank".to_owned(),
        }
    }

    /// Returns the members of a communicator that a local rank has registered.
    pub fn members_of(&self, context: u64) -> Vec<u32> {
        #[rustfmt::skip]
        let Self {
            members,
            // A job stops for a checkpoint only if these are empty.
            exited: _, revoked: _, revoking: _, aborted: _, acknowledged: _, abandoned_collectives: _,
        } = self;
        members[&(context & !1)].0.to_vec()
    }

    fn failed_ranks(&self) -> impl Iterator<Item = u32> {
        self.exited.failed.iter().copied()
    }

    /// Whether this is the collective context of a communicator with a failed rank. Such a
    /// collective cannot complete on all ranks, so no rank may wait in one.
    fn is_broken_collective(&self, context: u64) -> bool {
        let members = self.members.get(&(context & !1));
        let is_member = |failed: u32| members.is_none_or(|(members, _)| members.contains(&failed));
        is_collective(context) && self.failed_ranks().any(is_member)
    }

    /// Whether a communicator has a failed rank that `rank` has not acknowledged.
    fn has_unacknowledged_failure(&self, rank: u32, context: u64) -> bool {
        let members = self.members.get(&(context & !1));
        let acknowledged = self.acknowledged.get(&(rank, context & !1));
        self.failed_ranks().any(|failed| {
            members.is_none_or(|(members, _)| members.contains(&failed))
                && acknowledged.is_none_or(|known| !known.contains(&failed))
        })
    }

    /// Returns an error class if the job was aborted or the communicator was revoked.
    fn context_error(&self, context: u64) -> Option<i32> {
        match &self.aborted {
            Some(_) => Some(c::MPI_ERR_PROC_ABORTED),
            None => self.revoked.contains(&(context & !1)).then_some(c::MPIX_ERR_REVOKED),
        }
    }

    /// Returns an error class if no further message can match this pattern.
    fn receive_error(&self, pattern: &MatchPattern) -> Option<i32> {
        if let Some(class) = self.context_error(pattern.context) {
            return Some(class);
        }
        let has_exited = pattern.world_source.is_some_and(|source| self.exited.contains(source));
        let lost = has_exited && !self.is_source_finalized(pattern);
        let failed =
            (lost || self.is_broken_collective(pattern.context)).then_some(c::MPIX_ERR_PROC_FAILED);
        failed.or_else(|| self.abandoned_collectives.receive_error(pattern))
    }

    /// Whether a point-to-point receive of the program names a source that has finalized. Such a
    /// receive stays posted, because the program may still cancel it.
    fn is_source_finalized(&self, pattern: &MatchPattern) -> bool {
        let finalized =
            |source: u32| self.exited.contains(source) && !self.exited.failed.contains(&source);
        let is_point_to_point =
            pattern.context & 1 == 0 && pattern.context >> context_ids::KIND_SHIFT == 0;
        is_point_to_point && pattern.world_source.is_some_and(finalized)
    }

    /// Whether this is a receive from `MPI_ANY_SOURCE` in a communicator with a failure that `rank`
    /// has not acknowledged.
    fn has_pending_failure(&self, rank: u32, pattern: &MatchPattern) -> bool {
        pattern.source.is_none() && self.has_unacknowledged_failure(rank, pattern.context)
    }
}

/// Whether this is the collective context of a communicator: odd, and not an internal one.
pub fn is_collective(context: u64) -> bool {
    context & 1 == 1 && context >> context_ids::KIND_SHIFT == 0
}

impl RankWorld {
    /// Locks the failure state, or returns `None` without locking if it is still empty.
    pub(super) fn lock_failures(&self) -> Option<MutexGuard<'_, FailureState>> {
        self.has_failures.load(Ordering::Acquire).then(|| self.failures.lock())
    }

    /// Returns an error class if a message cannot be sent. If the receiver is local, call this with
    /// its inbox locked.
    pub(super) fn send_error(&self, to: u32, context: u64) -> Option<i32> {
        let failures = self.lock_failures()?;
        let lost = || failures.exited.contains(to) || failures.is_broken_collective(context);
        failures.context_error(context).or_else(|| lost().then_some(c::MPIX_ERR_PROC_FAILED))
    }

    /// Whether a message from another node can never be received. This ignores failed members of
    /// its communicator, because the local ranks may not have registered that communicator yet.
    pub(super) fn should_discard(&self, to: u32, context: u64) -> bool {
        let Some(failures) = self.lock_failures() else { return false };
        failures.context_error(context).is_some() || failures.exited.contains(to)
    }

    /// Returns an error class if nothing can be received in a context, not even a message that has
    /// already arrived.
    pub(super) fn context_error(&self, context: u64) -> Option<i32> {
        self.lock_failures()?.context_error(context)
    }

    /// Returns an error class if no further message can match. Call this with the inbox locked.
    pub(super) fn receive_error(&self, pattern: &MatchPattern) -> Option<i32> {
        self.lock_failures()?.receive_error(pattern)
    }

    /// See [`FailureState::is_source_finalized`]. Call this with the inbox locked.
    pub(super) fn is_source_finalized(&self, pattern: &MatchPattern) -> bool {
        self.lock_failures().is_some_and(|failures| failures.is_source_finalized(pattern))
    }

    /// See [`FailureState::has_pending_failure`]. Call this with the inbox locked.
    pub(super) fn has_pending_failure(&self, rank: u32, pattern: &MatchPattern) -> bool {
        self.lock_failures().is_some_and(|failures| failures.has_pending_failure(rank, pattern))
    }

    /// Records that a rank on any node has exited, and fails the requests that depend on it.
    /// Messages from it whose payloads have already arrived can still be received.
    pub(super) fn on_rank_exit(self: &Arc<Self>, rank: u32, finalized: bool, reason: &str) {
        // The exit may be the effect of a revocation, which the other ranks must see first.
        let revoking = self.failures.lock().revoking.clone();
        revoking.into_iter().for_each(|context| self.fail_revoked(context));
        {
            let mut failures = self.failures.lock();
            if failures.exited.contains(rank) {
                return;
            }
            failures.exited.insert(rank, finalized);
            failures.acknowledged.retain(|(holder, _), _| *holder != rank);
            self.has_failures.store(true, Ordering::Release);
        }
        // This comes first, so that an aborted rank does not wake to a failed request, and loses
        // neither its place nor its peer.
        if !finalized {
            self.abort_unless_tolerated(reason);
        }
        let class = c::MPIX_ERR_PROC_FAILED;
        self.collectives.on_rank_exit(rank, class);
        self.windows.on_rank_exit(rank);
        if let Some(local) = self.local_rank(rank) {
            let mut inbox = local.mailbox.lock();
            let (posted, sent) = (inbox.drain_posted(|_| true), inbox.drain_unexpected(|_| true));
            drop(inbox);
            fail_all(posted, sent, class);
        }
        for (receiver, local) in self.local_ranks() {
            let mut inbox = local.mailbox.lock();
            let failures = self.failures.lock();
            let lost =
                |posted: &PostedReceive| failures.receive_error(&posted.pattern) == Some(class);
            let has_payload =
                |message: &UnexpectedMessage| matches!(message.body, MessageBody::Host(_));
            let posted = inbox.drain_posted(lost);
            let pending_failures =
                inbox.posted().filter(|p| failures.has_pending_failure(receiver, &p.pattern));
            pending_failures.for_each(|posted| posted.request.mark_pending_failure());
            let from_finalized =
                inbox.posted().filter(|posted| failures.is_source_finalized(&posted.pattern));
            from_finalized.for_each(|posted| posted.request.mark_source_finalized());
            let broken = |m: &UnexpectedMessage| failures.is_broken_collective(m.envelope.context);
            let sent = inbox.drain_unexpected(|m| match m.from == rank {
                true => !has_payload(m),
                false => m.request.is_some() && broken(m),
            });
            drop((failures, inbox));
            fail_all(posted, sent, class);
            local.mailbox.wake_probes();
        }
        if let Some(remote) = &self.remote {
            let failures = self.failures.lock();
            let is_lost = |send: &PendingRemoteSend| {
                send.to == rank || send.from == rank || failures.is_broken_collective(send.context)
            };
            remote.fail_sends(is_lost, class);
        }
        if self.is_spawned(rank) {
            self.retire(rank);
        }
    }

    /// Aborts the job after a rank failure, unless a running local rank handles errors. A node
    /// without running ranks leaves the decision to the others.
    fn abort_unless_tolerated(self: &Arc<Self>, reason: &str) {
        let running = self.running_ranks();
        let is_fault_tolerant = |rank: &u32| {
            self.local_rank(*rank)
                .is_some_and(|local| local.is_fault_tolerant.load(Ordering::Acquire))
        };
        if !running.is_empty() && !running.iter().any(is_fault_tolerant) {
            self.abort(c::MPIX_ERR_PROC_FAILED, reason, None);
        }
    }

    /// Applies earlier failures and an earlier abort to a rank that has just started.
    pub(super) fn on_rank_start(self: &Arc<Self>, rank: u32, control: &CallControl) {
        // The ranks that spawned this one may have done so to replace those that failed.
        let failed = self.failed_ranks().first().copied().filter(|_| !self.is_spawned(rank));
        if let Some(rank) = failed {
            let reason = format!("rank {rank} of the MPI job exited without MPI_Finalize");
            self.abort_unless_tolerated(&reason);
        }
        if let Some((_, reason)) = &self.failures.lock().aborted {
            control.terminate_with_message(TerminationReason::JobAborted, reason);
        }
    }

    /// Fails all ranks of a lost node.
    pub(super) fn on_node_lost(self: &Arc<Self>, node: NodeId) {
        for (rank, _) in self.unfinished_ranks().into_iter().filter(|it| it.1 == node) {
            let reason = format!("rank {rank} of the MPI job was lost with its node {node}");
            self.on_rank_exit(rank, false, &reason);
        }
    }

    /// Aborts the job on all nodes. `initiator` is the rank that requested it, which exits by
    /// itself.
    pub(super) fn abort(self: &Arc<Self>, code: i32, reason: &str, initiator: Option<u32>) {
        {
            let mut failures = self.failures.lock();
            if failures.aborted.is_some() {
                return;
            }
            let truncated = reason[..reason.floor_char_boundary(MAX_ABORT_REASON)].to_owned();
            self.broadcast(&MpiMessageKind::Abort(code, truncated));
            failures.aborted = Some((code, reason.to_owned()));
            self.has_failures.store(true, Ordering::Release);
        }
        self.terminate_local_ranks(reason, initiator);
    }

    /// Terminates the local ranks except `initiator`, and fails all pending requests.
    fn terminate_local_ranks(self: &Arc<Self>, reason: &str, initiator: Option<u32>) {
        for (rank, local) in self.local_ranks() {
            if Some(rank) != initiator
                && let Some(control) = local.control.get()
            {
                let blocked_in = rank_location_suffix(rank, *local.blocked_call.lock());
                let message = format!("{reason}{blocked_in}");
                control.terminate_with_message(TerminationReason::JobAborted, &message);
            }
        }
        self.fail_requests_in(|_| true, c::MPI_ERR_PROC_ABORTED);
        for (rank, _) in self.unfinished_ranks() {
            self.collectives.on_rank_exit(rank, c::MPI_ERR_PROC_ABORTED);
        }
    }

    /// Revokes a communicator on all nodes. Returns `false` at the limit.
    pub(super) fn revoke(self: &Arc<Self>, context: u64) -> bool {
        {
            let mut failures = self.failures.lock();
            if failures.revoked.contains(&(context & !1)) {
                return true;
            }
            if failures.revoked.len() >= MAX_CONTEXTS {
                return false;
            }
            self.broadcast(&MpiMessageKind::Revoke(context));
            failures.revoked.insert(context & !1);
            failures.revoking.insert(context);
            self.has_failures.store(true, Ordering::Release);
        }
        self.fail_revoked(context);
        self.failures.lock().revoking.remove(&context);
        true
    }

    fn fail_revoked(self: &Arc<Self>, context: u64) {
        let barriers = context_ids::stoppable_barriers(context);
        let is_affected = |other| other & !1 == context & !1 || other == barriers;
        self.fail_requests_in(is_affected, c::MPIX_ERR_REVOKED);
        self.collectives.fail_context(context | 1, c::MPIX_ERR_REVOKED);
    }

    /// Fails all pending sends and receives in the contexts that `is_affected` selects.
    fn fail_requests_in(self: &Arc<Self>, is_affected: impl Fn(u64) -> bool, class: i32) {
        self.fail_windows(&is_affected, class);
        for (rank, local) in self.local_ranks() {
            let mut inbox = local.mailbox.lock();
            let posted = inbox.drain_posted(|posted| is_affected(posted.pattern.context));
            let sent = inbox.drain_unexpected(|message| is_affected(message.envelope.context));
            drop(inbox);
            // Other communicators share the credit of the discarded messages.
            for message in sent.iter().filter(|message| message.credit > 0) {
                self.release_credit(rank, message.from, message.credit);
            }
            fail_all(posted, sent, class);
            local.mailbox.wake_probes();
        }
        if let Some(remote) = &self.remote {
            remote.fail_sends(|pending| is_affected(pending.context), class);
        }
    }

    pub(super) fn failed_ranks(&self) -> Vec<u32> {
        self.failures.lock().failed_ranks().collect()
    }

    pub(super) fn is_revoked(&self, context: u64) -> bool {
        self.failures.lock().revoked.contains(&(context & !1))
    }

    pub(super) fn revoked_contexts(&self, range: RangeInclusive<u64>) -> Vec<u64> {
        let Some(failures) = self.lock_failures() else { return Vec::new() };
        failures.revoked.range(range).copied().collect()
    }

    /// Records the members of a communicator, so that failures of other ranks do not affect it.
    /// Returns `false` at the limit.
    pub(super) fn register_members(&self, context: u64, members: &[u32]) -> bool {
        let mut failures = self.failures.lock();
        let has_capacity = failures.members.len() < MAX_CONTEXTS;
        match failures.members.get_mut(&(context & !1)) {
            Some((_, uses)) => *uses += 1,
            None if has_capacity => {
                drop(failures.members.insert(context & !1, (members.into(), 1)))
            }
            None => return false,
        }
        true
    }

    /// Forgets the members of a communicator once all local ranks have freed it.
    pub(super) fn unregister_members(&self, context: u64) {
        let mut failures = self.failures.lock();
        if let Some((_, uses)) = failures.members.get_mut(&(context & !1)) {
            *uses -= 1;
            if *uses == 0 {
                failures.members.remove(&(context & !1));
            }
        }
    }

    /// Acknowledges the failures in a communicator for one rank, and returns the failed ranks.
    pub(super) fn acknowledge_failures(&self, rank: u32, context: u64) -> Vec<u32> {
        let local = self.local_rank(rank);
        let inbox = local.as_ref().map(|local| local.mailbox.lock());
        let mut failures = self.failures.lock();
        let members = failures.members.get(&(context & !1)).cloned();
        let is_member =
            |failed: &u32| members.as_ref().is_none_or(|(members, _)| members.contains(failed));
        let failed: BTreeSet<u32> = failures.failed_ranks().filter(is_member).collect();
        let known = failed.iter().copied().collect();
        if failures.acknowledged.len() < MAX_CONTEXTS {
            failures.acknowledged.insert((rank, context & !1), failed);
        }
        let all = inbox.iter().flat_map(|inbox| inbox.posted());
        let cleared = all.filter(|posted| !failures.has_pending_failure(rank, &posted.pattern));
        cleared.for_each(|posted| posted.request.clear_pending_failure());
        known
    }
}
