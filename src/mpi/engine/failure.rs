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

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::failed_collectives::FailedCollectives;
use super::inbox::{MessageBody, PostedReceive, UnexpectedMessage};
use super::world::{LocalRank, RankWorld, fail_all};
use super::{MatchPattern, remote_ranks};
use crate::id::NodeId;
use crate::instance::{CallControl, EndReason};
use crate::mpi::constants as c;
use crate::mpi::contexts;
use crate::wire::jobs::waited;
use crate::wire::mpi::{MAX_WHY, MpiTold};

/// The limit on revoked communicators, registered communicators and acknowledgements, each per job.
const MOST_CONTEXTS: usize = 1 << 16;

/// The exits, failures, revocations and abort of a job, as far as this node knows.
#[derive(Debug, Default)]
pub struct KnownEnds {
    /// The ranks that have exited, with `true` for those that failed.
    pub gone: BTreeMap<u32, bool>,
    revoked: BTreeSet<u64>,
    /// The exit code and the reason, if the job was aborted.
    pub aborted: Option<(i32, String)>,
    /// The world ranks of each communicator, and how many local ranks hold it. A communicator
    /// without an entry is assumed to contain all ranks.
    members: HashMap<u64, (Arc<[u32]>, usize)>,
    /// The failures that have been acknowledged, by rank and context.
    acknowledged: HashMap<(u32, u64), BTreeSet<u32>>,
    pub left_collectives: FailedCollectives,
}

impl KnownEnds {
    fn failed(&self) -> impl Iterator<Item = u32> {
        self.gone.iter().filter(|(_, failed)| **failed).map(|(rank, _)| *rank)
    }

    /// Whether this is the collective context of a communicator with a failed rank. Such a
    /// collective cannot complete on all ranks, so no rank may wait in one.
    fn is_broken(&self, context: u64) -> bool {
        let members = self.members.get(&(context & !1));
        let of = |failed: u32| members.is_none_or(|(members, _)| members.contains(&failed));
        is_collective(context) && self.failed().any(of)
    }

    /// Whether a communicator has a failed rank that `rank` has not acknowledged.
    fn unknown(&self, rank: u32, context: u64) -> bool {
        let members = self.members.get(&(context & !1));
        let acknowledged = self.acknowledged.get(&(rank, context & !1));
        self.failed().any(|failed| {
            members.is_none_or(|(members, _)| members.contains(&failed))
                && acknowledged.is_none_or(|known| !known.contains(&failed))
        })
    }

    /// Returns an error class if the job was aborted or the communicator was revoked.
    fn is_over(&self, context: u64) -> Option<i32> {
        match &self.aborted {
            Some(_) => Some(c::MPI_ERR_PROC_ABORTED),
            None => self.revoked.contains(&(context & !1)).then_some(c::MPIX_ERR_REVOKED),
        }
    }

    /// Returns an error class if no further message can match this pattern.
    fn no_receive(&self, pattern: &MatchPattern) -> Option<i32> {
        if let Some(class) = self.is_over(pattern.context) {
            return Some(class);
        }
        let gone = pattern.world_source.is_some_and(|source| self.gone.contains_key(&source));
        let lost = gone && !self.is_in_vain(pattern);
        let failed = (lost || self.is_broken(pattern.context)).then_some(c::MPIX_ERR_PROC_FAILED);
        failed.or_else(|| self.left_collectives.no_receive(pattern))
    }

    /// Whether a point-to-point receive of the program names a source that has finalized. Such a
    /// receive stays posted, because the program may still cancel it.
    fn is_in_vain(&self, pattern: &MatchPattern) -> bool {
        let finalized = |source: u32| self.gone.get(&source) == Some(&false);
        let own = pattern.context & 1 == 0 && pattern.context >> contexts::BEGIN == 0;
        own && pattern.world_source.is_some_and(finalized)
    }

    /// Whether this is a receive from `MPI_ANY_SOURCE` in a communicator with a failure that `rank`
    /// has not acknowledged.
    fn is_doubtful(&self, rank: u32, pattern: &MatchPattern) -> bool {
        pattern.source.is_none() && self.unknown(rank, pattern.context)
    }
}

/// Whether this is the collective context of a communicator: odd, and not an internal one.
pub fn is_collective(context: u64) -> bool {
    context & 1 == 1 && context >> contexts::BEGIN == 0
}

impl RankWorld {
    /// Returns an error class if a message cannot be sent. If the receiver is local, call this with
    /// its inbox locked.
    pub(super) fn no_send(&self, to: u32, context: u64) -> Option<i32> {
        if !self.trouble.load(Ordering::Acquire) {
            return None;
        }
        let fate = self.fate.lock();
        let lost = || fate.gone.contains_key(&to) || fate.is_broken(context);
        fate.is_over(context).or_else(|| lost().then_some(c::MPIX_ERR_PROC_FAILED))
    }

    /// Whether a message from another node can never be received. This ignores failed members of
    /// its communicator, because the local ranks may not have registered that communicator yet.
    pub(super) fn no_arrival(&self, to: u32, context: u64) -> bool {
        if !self.trouble.load(Ordering::Acquire) {
            return false;
        }
        let fate = self.fate.lock();
        fate.is_over(context).is_some() || fate.gone.contains_key(&to)
    }

    /// Returns an error class if nothing can be received in a context, not even a message that has
    /// already arrived.
    pub(super) fn is_over(&self, context: u64) -> Option<i32> {
        if !self.trouble.load(Ordering::Acquire) {
            return None;
        }
        self.fate.lock().is_over(context)
    }

    /// Returns an error class if no further message can match. Call this with the inbox locked.
    pub(super) fn no_receive(&self, pattern: &MatchPattern) -> Option<i32> {
        if !self.trouble.load(Ordering::Acquire) {
            return None;
        }
        self.fate.lock().no_receive(pattern)
    }

    /// See [`FailureState::is_source_finalized`]. Call this with the inbox locked.
    pub(super) fn is_in_vain(&self, pattern: &MatchPattern) -> bool {
        self.trouble.load(Ordering::Acquire) && self.fate.lock().is_in_vain(pattern)
    }

    /// See [`FailureState::has_pending_failure`]. Call this with the inbox locked.
    pub(super) fn is_doubtful(&self, rank: u32, pattern: &MatchPattern) -> bool {
        self.trouble.load(Ordering::Acquire) && self.fate.lock().is_doubtful(rank, pattern)
    }

    pub(super) fn places_here(&self) -> impl Iterator<Item = (u32, &Arc<LocalRank>)> {
        self.ranks_of(self.me).filter_map(|rank| Some((rank, self.here(rank)?)))
    }

    /// Records that a rank on any node has exited, and fails the requests that depend on it.
    /// Messages from it whose payloads have already arrived can still be received.
    pub(super) fn ended(self: &Arc<Self>, rank: u32, finalized: bool, why: &str) {
        {
            let mut fate = self.fate.lock();
            if fate.gone.contains_key(&rank) {
                return;
            }
            fate.gone.insert(rank, !finalized);
            self.trouble.store(true, Ordering::Release);
        }
        let class = c::MPIX_ERR_PROC_FAILED;
        self.meetings.rank_failed(rank, class);
        if let Some(place) = self.here(rank) {
            let mut inbox = place.inbox.lock();
            let (posted, sent) = (inbox.drain_posted(|_| true), inbox.drain_unexpected(|_| true));
            drop(inbox);
            fail_all(posted, sent, class);
        }
        for (receiver, place) in self.places_here() {
            let mut inbox = place.inbox.lock();
            let fate = self.fate.lock();
            let lost = |posted: &PostedReceive| fate.no_receive(&posted.pattern).is_some();
            let stays = |message: &UnexpectedMessage| matches!(message.body, MessageBody::Host(_));
            let posted = inbox.drain_posted(lost);
            let doubtful = inbox.posted().filter(|p| fate.is_doubtful(receiver, &p.pattern));
            doubtful.for_each(|posted| posted.request.doubts());
            let vain = inbox.posted().filter(|posted| fate.is_in_vain(&posted.pattern));
            vain.for_each(|posted| posted.request.in_vain());
            let broken = |m: &UnexpectedMessage| fate.is_broken(m.envelope.context);
            let sent = inbox.drain_unexpected(|m| match m.from == rank {
                true => !stays(m),
                false => m.request.is_some() && broken(m),
            });
            drop((fate, inbox));
            fail_all(posted, sent, class);
            place.inbox.stir();
        }
        if let Some(remote) = &self.remote {
            let fate = self.fate.lock();
            let lost = |to: u32| to == rank;
            remote.fail_sends(
                |sending| lost(sending.to) || lost(sending.from) || fate.is_broken(sending.context),
                class,
            );
        }
        if !finalized {
            self.judge(why);
        }
    }

    /// Aborts the job after a rank failure, unless a running local rank handles errors. A node
    /// without running ranks leaves the decision to the others.
    fn judge(self: &Arc<Self>, why: &str) {
        let running = self.running();
        let survives = |rank: &u32| {
            self.here(*rank).is_some_and(|place| place.survives.load(Ordering::Acquire))
        };
        if !running.is_empty() && !running.iter().any(survives) {
            self.abort(c::MPIX_ERR_PROC_FAILED, why, None);
        }
    }

    /// Applies earlier failures and an earlier abort to a rank that has just started.
    pub(super) fn seated(self: &Arc<Self>, control: &CallControl) {
        let failed = self.failed().first().copied();
        if let Some(rank) = failed {
            self.judge(&format!("rank {rank} of the MPI job exited without MPI_Finalize"));
        }
        if let Some((_, why)) = &self.fate.lock().aborted {
            control.end_because(EndReason::JobAborted, why);
        }
    }

    /// Fails all ranks of a lost node.
    pub(super) fn node_lost(self: &Arc<Self>, node: NodeId) {
        for rank in self.ranks_of(node) {
            self.ended(
                rank,
                false,
                &format!("rank {rank} of the MPI job was lost with its node {node}"),
            );
        }
    }

    /// Aborts the job on all nodes. `initiator` is the rank that requested it, which exits by
    /// itself.
    pub(super) fn abort(self: &Arc<Self>, code: i32, why: &str, but: Option<u32>) {
        if self.is_aborted_now(code, why) {
            // Send the abort before any local rank exits, or the other nodes would see that exit as
            // the cause.
            let cut = remote_ranks::cut(why, MAX_WHY).to_owned();
            self.tell_all(&MpiTold::Abort(code, cut));
            self.end_all(why, but);
        }
    }

    /// Handles an abort that another node has initiated.
    pub(super) fn aborted(self: &Arc<Self>, code: i32, why: &str) {
        if self.is_aborted_now(code, why) {
            self.end_all(why, None);
        }
    }

    /// Returns `false` if the job was already aborted.
    fn is_aborted_now(&self, code: i32, why: &str) -> bool {
        let mut fate = self.fate.lock();
        if fate.aborted.is_some() {
            return false;
        }
        fate.aborted = Some((code, why.to_owned()));
        self.trouble.store(true, Ordering::Release);
        true
    }

    /// Terminates the local ranks except `initiator`, and fails all pending requests.
    fn end_all(&self, why: &str, but: Option<u32>) {
        for (rank, place) in self.places_here() {
            if Some(rank) != but
                && let Some(control) = place.control.get()
            {
                let at = waited(rank, *place.waits_in.lock());
                control.end_because(EndReason::JobAborted, &format!("{why}{at}"));
            }
        }
        self.sweep(|_| true, c::MPI_ERR_PROC_ABORTED);
        (0..self.size()).for_each(|rank| self.meetings.rank_failed(rank, c::MPI_ERR_PROC_ABORTED));
    }

    /// Revokes a communicator on this node. Returns `Some(false)` if it was already revoked, and
    /// `None` at the limit.
    pub(super) fn revoked(self: &Arc<Self>, context: u64) -> Option<bool> {
        {
            let mut fate = self.fate.lock();
            if fate.revoked.contains(&(context & !1)) {
                return Some(false);
            }
            if fate.revoked.len() >= MOST_CONTEXTS {
                return None;
            }
            fate.revoked.insert(context & !1);
            self.trouble.store(true, Ordering::Release);
        }
        self.sweep(|of| of & !1 == context & !1, c::MPIX_ERR_REVOKED);
        self.meetings.context_failed(context | 1, c::MPIX_ERR_REVOKED);
        Some(true)
    }

    /// Fails all pending sends and receives in the contexts that `is_affected` selects.
    fn sweep(&self, over: impl Fn(u64) -> bool, class: i32) {
        for (_, place) in self.places_here() {
            let mut inbox = place.inbox.lock();
            let posted = inbox.drain_posted(|posted| over(posted.pattern.context));
            let sent = inbox.drain_unexpected(|message| over(message.envelope.context));
            drop(inbox);
            fail_all(posted, sent, class);
            place.inbox.stir();
        }
        if let Some(remote) = &self.remote {
            remote.fail_sends(|sending| over(sending.context), class);
        }
    }

    pub(super) fn failed(&self) -> Vec<u32> {
        self.fate.lock().failed().collect()
    }

    pub(super) fn is_revoked(&self, context: u64) -> bool {
        self.fate.lock().revoked.contains(&(context & !1))
    }

    /// Records the members of a communicator, so that failures of other ranks do not affect it.
    pub(super) fn has_members(&self, context: u64, members: &[u32]) {
        let mut fate = self.fate.lock();
        let room = fate.members.len() < MOST_CONTEXTS;
        match fate.members.get_mut(&(context & !1)) {
            Some((_, uses)) => *uses += 1,
            None if room => drop(fate.members.insert(context & !1, (members.into(), 1))),
            None => {}
        }
    }

    /// Forgets the members of a communicator once all local ranks have freed it.
    pub(super) fn forgets_members(&self, context: u64) {
        let mut fate = self.fate.lock();
        if let Some((_, uses)) = fate.members.get_mut(&(context & !1)) {
            *uses -= 1;
            if *uses == 0 {
                fate.members.remove(&(context & !1));
            }
        }
    }

    /// Acknowledges the failures in a communicator for one rank, and returns the failed ranks.
    pub(super) fn acknowledge(&self, rank: u32, context: u64) -> Vec<u32> {
        let inbox = self.here(rank).map(|place| place.inbox.lock());
        let mut fate = self.fate.lock();
        let members = fate.members.get(&(context & !1)).cloned();
        let of =
            |failed: &u32| members.as_ref().is_none_or(|(members, _)| members.contains(failed));
        let failed: BTreeSet<u32> = fate.failed().filter(of).collect();
        let known = failed.iter().copied().collect();
        if fate.acknowledged.len() < MOST_CONTEXTS {
            fate.acknowledged.insert((rank, context & !1), failed);
        }
        let all = inbox.iter().flat_map(|inbox| inbox.posted());
        let sure = all.filter(|posted| !fate.is_doubtful(rank, &posted.pattern));
        sure.for_each(|posted| posted.request.trusts());
        known
    }
}
