//! Derives the outcome of a job from the outcomes of its ranks. Pure.

use std::collections::BTreeMap;

use faasm_types::cause::ErrorCause;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::NodeId;
use faasm_wire::jobs::{
    JobAbort, JobTraffic, MAX_RANKS_FOR_RANK_TRAFFIC, RankExitReport, SentTraffic,
};
use rangemap::RangeMap;

/// If there are more pairs, the record keeps those with the most bytes.
const MAX_TRAFFIC_PAIRS: usize = 1024;
/// The maximum number of ranks that a message lists for one MPI function.
const MAX_LISTED_RANKS: usize = 8;

/// How a rank failed.
#[derive(Debug, Clone, PartialEq, Eq)]
enum RankFault {
    /// It exited normally with a nonzero code.
    ExitCode(u8),
    /// It exited with this code without calling `MPI_Finalize`.
    NotFinalized(u8),
    /// It trapped, was aborted, or was lost.
    Failed(CallError),
}

/// The outcomes of a job's ranks so far.
#[derive(Debug, Default)]
pub struct OutcomeTally {
    /// The node of each rank that has started.
    nodes: RangeMap<u32, NodeId>,
    /// The first rank whose own failure determines the job's outcome.
    first_fault: Option<(u32, RankFault)>,
    /// Failures after which the other ranks continued, because the job handles errors itself.
    tolerated: Vec<(u32, RankFault)>,
    /// A surviving rank handled the failures of others.
    handled: bool,
    aborted: Option<JobAbort>,
    /// The error of a rank that reached its node after the job had ended there. That is the effect
    /// of another failure, so it counts only if no other is reported.
    late_start: Option<CallError>,
    is_aborting: bool,
    sent: BTreeMap<(u64, u64), (u64, u64)>,
}

/// What the launcher does after a rank has terminated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobAction {
    Continue,
    Terminate,
}

impl OutcomeTally {
    /// `nodes` has the node of each rank.
    pub fn new(nodes: &[NodeId]) -> Self {
        let mut tally = Self::default();
        tally.add_ranks(0, nodes);
        tally
    }

    /// Adds consecutive ranks. If they are now too many, the traffic so far is summed by node.
    pub fn add_ranks(&mut self, first: u32, nodes: &[NodeId]) {
        let was_by_node = self.by_node();
        for (rank, node) in (first..).zip(nodes) {
            self.nodes.insert(rank..rank + 1, *node);
        }
        if self.by_node() && !was_by_node {
            for ((from, to), (messages, bytes)) in std::mem::take(&mut self.sent) {
                self.add_traffic(from as u32, &SentTraffic { to: to as u32, messages, bytes });
            }
        }
    }

    pub fn node_of(&self, rank: u32) -> Option<NodeId> {
        self.nodes.get(&rank).copied()
    }

    /// The number of ranks that have started on each node.
    pub fn ranks_by_node(&self) -> BTreeMap<NodeId, u32> {
        let mut counts = BTreeMap::new();
        for (ranks, node) in self.nodes.iter() {
            *counts.entry(*node).or_default() += ranks.end - ranks.start;
        }
        counts
    }

    /// Records that the launcher is aborting the remaining ranks, whose outcomes are then not
    /// failures.
    pub fn begin_abort(&mut self) {
        self.is_aborting = true;
    }

    /// Adds the outcome of a rank. If `tolerant`, the job survives a rank that fails or exits
    /// without `MPI_Finalize`.
    pub fn add_outcome(
        &mut self,
        rank: u32,
        result: &Result<u8, CallError>,
        report: Option<&RankExitReport>,
        tolerant: bool,
    ) -> JobAction {
        if let (Err(CallError { code: Errno::Stale, detail, .. }), None) = (result, report) {
            self.late_start = Some(CallError::new(Errno::Stale, format!("rank {rank}: {detail}")));
            return if tolerant { JobAction::Continue } else { JobAction::Terminate };
        }
        let none = RankExitReport::default();
        let report = report.unwrap_or(&none);
        report.sent.iter().for_each(|sent| self.add_traffic(rank, sent));
        if self.is_aborting {
            if self.late_start.is_some() && self.aborted.is_none() {
                self.aborted.clone_from(&report.aborted);
            }
            self.record_late_cause(rank, result, report);
            return JobAction::Terminate;
        }
        if let Some(aborted) = &report.aborted {
            let known = self.aborted.get_or_insert_with(|| aborted.clone());
            // The rank terminated because of another rank, or called `MPI_Abort` itself.
            let is_induced = matches!(result, Err(error) if is_due_to(error, &aborted.reason));
            if is_induced || (known.code.is_some() && !report.finalized) {
                return JobAction::Terminate;
            }
        }
        let not_finalized = report.initialized && !report.finalized;
        self.handled |= report.handled_failures && !not_finalized && result.is_ok();
        let fault = match result {
            Err(error) => RankFault::Failed(error.clone()),
            Ok(code) if not_finalized => RankFault::NotFinalized(*code),
            Ok(0) => return JobAction::Continue,
            Ok(code) => RankFault::ExitCode(*code),
        };
        let action = match fault {
            RankFault::ExitCode(_) => JobAction::Continue,
            // The deadline applies to all ranks.
            RankFault::Failed(CallError { code: Errno::TimedOut, .. }) => JobAction::Terminate,
            _ if tolerant => {
                self.tolerated.push((rank, fault));
                return JobAction::Continue;
            }
            _ => JobAction::Terminate,
        };
        self.first_fault.get_or_insert((rank, fault));
        action
    }

    /// Records the cause of an abort, whose report may arrive after those of the ranks it aborted.
    fn record_late_cause(
        &mut self,
        rank: u32,
        result: &Result<u8, CallError>,
        report: &RankExitReport,
    ) {
        let Some(aborted) = self.aborted.as_ref().filter(|_| !self.is_cause_known()) else {
            return;
        };
        // Nodes that notice a failure at the same time each abort with a reason of their own.
        let local = report.aborted.as_ref().filter(|it| it.code.is_none());
        let is_induced = |error: &CallError| {
            local.into_iter().chain([aborted]).any(|it| is_due_to(error, &it.reason))
        };
        let fault = match result {
            Err(error) if is_induced(error) => return,
            Err(error) if error.code == Errno::Cancelled => return,
            Err(error) => RankFault::Failed(error.clone()),
            Ok(code) if report.initialized && !report.finalized => RankFault::NotFinalized(*code),
            Ok(_) => return,
        };
        self.first_fault = Some((rank, fault));
    }

    /// Whether it is known which rank caused the job to terminate.
    pub fn is_cause_known(&self) -> bool {
        self.fault().is_some() || self.abort_code().is_some()
    }

    /// Whether the job failed because a node was lost, and so may be retried. This includes an
    /// abort whose cause was never reported.
    pub fn has_lost_node(&self) -> bool {
        match self.fault() {
            Some((_, RankFault::Failed(error))) => error.code == Errno::HostLost,
            Some(_) => false,
            None => self.aborted.is_some() && !self.is_cause_known(),
        }
    }

    /// Whether the first failure was a rank that reached the job's deadline.
    pub fn is_timed_out(&self) -> bool {
        let is_timeout = |error: &CallError| error.code == Errno::TimedOut;
        matches!(&self.first_fault, Some((_, RankFault::Failed(error))) if is_timeout(error))
    }

    /// The code that a rank passed to `MPI_Abort`.
    fn abort_code(&self) -> Option<i32> {
        self.aborted.as_ref().and_then(|aborted| aborted.code)
    }

    /// The job's result, once all ranks have terminated.
    pub fn result(&self) -> Result<u8, CallError> {
        if let Some(code) = self.abort_code() {
            return Ok(code.to_le_bytes()[0]);
        }
        match (self.fault(), &self.aborted) {
            (None, None) => self.late_start.clone().filter(|_| !self.handled).map_or(Ok(0), Err),
            (None, Some(aborted)) => Err(CallError::new(Errno::HostLost, &aborted.reason)),
            (Some((_, RankFault::ExitCode(code))), _) => Ok(*code),
            (Some((rank, RankFault::NotFinalized(0))), _) => {
                let detail = format!("rank {rank} exited without MPI_Finalize");
                Err(CallError::new(Errno::Failed, detail))
            }
            (Some((_, RankFault::NotFinalized(code))), _) => Ok(*code),
            (Some((rank, RankFault::Failed(error))), _) => {
                Err(error.with_detail(format!("rank {rank}: {}", error.detail)))
            }
        }
    }

    /// The failure that determines the outcome. Tolerated failures do not count if a surviving rank
    /// handled them. Merely receiving an error, which it may have ignored, is not enough.
    fn fault(&self) -> Option<&(u32, RankFault)> {
        let counts = |_: &&(u32, RankFault)| !self.handled || self.aborted.is_some();
        self.first_fault.as_ref().or_else(|| self.tolerated.first().filter(counts))
    }

    /// Describes the failure for users; empty if the job succeeded.
    pub fn failure_message(&self) -> String {
        match (self.abort_code(), self.fault(), &self.aborted) {
            (None, Some((rank, fault)), _) => self.describe(*rank, fault),
            (_, _, Some(aborted)) => aborted.reason.clone(),
            _ => self.result().err().map(|error| error.detail).unwrap_or_default(),
        }
    }

    fn describe(&self, rank: u32, fault: &RankFault) -> String {
        let node = self.node_of(rank).expect("only a rank that has started can fail");
        let what = match fault {
            RankFault::ExitCode(code) => format!("exited with code {code}"),
            RankFault::NotFinalized(code) => {
                format!("exited with code {code} without MPI_Finalize")
            }
            RankFault::Failed(error) => format!("failed: {error}"),
        };
        format!("rank {rank} on {node} {what}")
    }

    fn add_traffic(&mut self, rank: u32, sent: &SentTraffic) {
        let (from, to) = match self.by_node() {
            false => (u64::from(rank), u64::from(sent.to)),
            true => (self.node_number(rank), self.node_number(sent.to)),
        };
        if self.node_of(sent.to).is_none() {
            return;
        }
        let (messages, bytes) = self.sent.entry((from, to)).or_default();
        *messages = messages.saturating_add(sent.messages);
        *bytes = bytes.saturating_add(sent.bytes);
    }

    fn by_node(&self) -> bool {
        self.nodes.last_range_value().is_some_and(|(it, _)| it.end > MAX_RANKS_FOR_RANK_TRAFFIC)
    }

    fn node_number(&self, rank: u32) -> u64 {
        self.node_of(rank).map_or(0, |node| node.0)
    }

    /// Returns the traffic per pair, and whether the pairs are nodes instead of ranks.
    pub fn traffic(&self) -> (Vec<JobTraffic>, bool) {
        let row = |(&(from, to), &(messages, bytes))| JobTraffic { from, to, messages, bytes };
        let mut rows: Vec<_> = self.sent.iter().map(row).collect();
        if rows.len() > MAX_TRAFFIC_PAIRS {
            rows.sort_unstable_by_key(|row| std::cmp::Reverse(row.bytes));
            rows.truncate(MAX_TRAFFIC_PAIRS);
            rows.sort_unstable_by_key(|row| (row.from, row.to));
        }
        (rows, self.by_node())
    }
}

/// Summarises where aborted ranks were waiting, grouped by MPI function. Parses the suffix that
/// [`faasm_wire::jobs::rank_location_suffix`] adds to their errors.
pub fn summarize_waits<'e>(errors: impl Iterator<Item = (u32, &'e CallError)>) -> String {
    let mut calls: BTreeMap<&str, Vec<u32>> = BTreeMap::new();
    for (rank, error) in errors {
        if let Some((_, call)) = error.detail.rsplit_once(" waited in ") {
            calls.entry(call).or_default().push(rank);
        }
    }
    let mut summary = String::new();
    for (call, ranks) in calls {
        let listed: Vec<_> = ranks.iter().take(MAX_LISTED_RANKS).map(u32::to_string).collect();
        let more = match ranks.len().saturating_sub(MAX_LISTED_RANKS) {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        let word = if ranks.len() == 1 { "rank" } else { "ranks" };
        summary.push_str(&format!("; {word} {}{more} waited in {call}", listed.join(", ")));
    }
    summary
}

/// Whether a rank has failed only because its job was aborted for this reason.
fn is_due_to(error: &CallError, abort_reason: &str) -> bool {
    match error.cause {
        Some(cause) => cause == ErrorCause::JobAborted,
        // A node of release 0.4 sends no cause.
        None => error.detail.starts_with(abort_reason),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(2)];

    fn rank_report(finalized: bool, code: Option<Option<i32>>) -> RankExitReport {
        let aborted = code.map(|code| JobAbort { code, reason: "rank 1 did it".to_owned() });
        RankExitReport {
            initialized: true,
            finalized,
            handled_failures: false,
            aborted,
            sent: Vec::new(),
        }
    }

    fn induced() -> Result<u8, CallError> {
        Err(CallError::new(Errno::Failed, "rank 1 did it"))
    }

    fn lost() -> Result<u8, CallError> {
        Err(CallError::new(Errno::HostLost, "n2 was lost"))
    }

    #[test]
    fn a_job_succeeds_if_all_ranks_do() {
        let mut tally = OutcomeTally::new(&NODES);
        for rank in 0..3 {
            assert_eq!(
                tally.add_outcome(rank, &Ok(0), Some(&rank_report(true, None)), false),
                JobAction::Continue
            );
        }
        assert_eq!((tally.result(), tally.failure_message()), (Ok(0), String::new()));
    }

    #[test]
    fn the_first_nonzero_code_wins_and_other_ranks_continue() {
        let mut tally = OutcomeTally::new(&NODES);
        assert_eq!(
            tally.add_outcome(2, &Ok(7), Some(&rank_report(true, None)), false),
            JobAction::Continue
        );
        assert_eq!(
            tally.add_outcome(0, &Ok(9), Some(&rank_report(true, None)), false),
            JobAction::Continue
        );
        assert_eq!(tally.result(), Ok(7));
    }

    #[test]
    fn an_abort_sets_the_code_in_any_report_order() {
        for order in [[0, 1, 2], [1, 0, 2], [2, 0, 1]] {
            let mut tally = OutcomeTally::new(&NODES);
            for rank in order {
                let result = if rank == 1 { Ok(3) } else { induced() };
                let end = rank_report(false, Some(Some(3)));
                assert_eq!(
                    tally.add_outcome(rank, &result, Some(&end), true),
                    JobAction::Terminate
                );
            }
            assert_eq!(
                (tally.result(), tally.failure_message()),
                (Ok(3), "rank 1 did it".to_owned())
            );
        }
        // The code is truncated to 8 bits, like the exit code of a process.
        let mut tally = OutcomeTally::new(&NODES);
        tally.add_outcome(1, &lost(), Some(&rank_report(false, Some(Some(258)))), false);
        assert_eq!(tally.result(), Ok(2));
    }

    #[test]
    fn a_rank_that_starts_after_an_abort_is_not_its_cause() {
        for (tolerant, is_cause_late) in [(false, false), (true, false), (false, true)] {
            let mut tally = OutcomeTally::new(&NODES);
            let rejected = Err(CallError::new(Errno::Stale, "the attempt has finished"));
            tally.add_outcome(0, &rejected, None, tolerant);
            assert!(tally.result().is_err() && !tally.is_cause_known());
            assert_eq!(tally.failure_message(), "rank 0: the attempt has finished");
            if is_cause_late {
                tally.begin_abort();
            }
            tally.add_outcome(1, &Ok(9), Some(&rank_report(false, Some(None))), tolerant);
            assert_eq!(tally.result(), Ok(9));
        }
    }

    #[test]
    fn the_cause_is_reported_instead_of_its_effects() {
        let mut tally = OutcomeTally::new(&NODES);
        let end = rank_report(false, Some(None));
        assert_eq!(tally.add_outcome(0, &induced(), Some(&end), false), JobAction::Terminate);
        let error = tally.result().unwrap_err();
        assert_eq!((error.code, &*error.detail), (Errno::HostLost, "rank 1 did it"));
        assert!(
            !tally.is_cause_known() && tally.has_lost_node(),
            "as long as nothing else is known"
        );
        let trap = Err(CallError::new(Errno::Failed, "unreachable"));
        tally.add_outcome(1, &trap, Some(&end), false);
        tally.begin_abort();
        let cancelled = Err(CallError::new(Errno::Cancelled, "the call was cancelled"));
        tally.add_outcome(2, &cancelled, Some(&end), false);
        assert_eq!(tally.result().unwrap_err().detail, "rank 1: unreachable");
        assert!(
            tally.failure_message().starts_with("rank 1 on n2 failed"),
            "{}",
            tally.failure_message()
        );
    }

    #[test]
    fn the_cause_is_reported_even_if_it_arrives_last() {
        let trap = || Err(CallError::new(Errno::Failed, "unreachable"));
        for (result, says) in [(lost(), "rank 1: n2 was lost"), (trap(), "rank 1: unreachable")] {
            let mut tally = OutcomeTally::new(&NODES);
            tally.add_outcome(0, &induced(), Some(&rank_report(false, Some(None))), false);
            tally.begin_abort();
            let cancelled = Err(CallError::new(Errno::Cancelled, "the call was cancelled"));
            tally.add_outcome(2, &cancelled, Some(&rank_report(false, Some(None))), false);
            assert!(!tally.is_cause_known());
            tally.add_outcome(1, &result, Some(&rank_report(false, None)), false);
            assert_eq!(tally.has_lost_node(), result == lost());
            assert_eq!(tally.result().unwrap_err().detail, says);
        }
        // A late failure is not the cause if the job was aborted for another reason.
        let mut tally = OutcomeTally::new(&NODES);
        tally.begin_abort();
        tally.add_outcome(1, &lost(), None, false);
        assert!(!tally.is_cause_known());
    }

    #[test]
    fn a_late_rank_that_its_own_node_aborted_is_not_the_cause() {
        let mut tally = OutcomeTally::new(&NODES);
        tally.add_outcome(0, &induced(), Some(&rank_report(false, Some(None))), false);
        tally.begin_abort();
        let reason = "MPI_Allreduce: MPIX_ERR_PROC_FAILED";
        let aborted = Some(JobAbort { code: None, reason: reason.to_owned() });
        let report = RankExitReport { aborted, ..rank_report(false, None) };
        tally.add_outcome(2, &Err(CallError::new(Errno::Failed, reason)), Some(&report), false);
        assert!(tally.has_lost_node(), "{}", tally.failure_message());
        tally.add_outcome(1, &lost(), None, false);
        assert_eq!(tally.result().unwrap_err().detail, "rank 1: n2 was lost");
    }

    #[test]
    fn ranks_that_waited_in_one_call_are_named_together() {
        let ends: Vec<_> = (0..12)
            .map(|rank| {
                let call = if rank == 3 { None } else { Some("MPI_Recv") };
                let detail =
                    format!("time is up{}", faasm_wire::jobs::rank_location_suffix(rank, call));
                (rank, CallError::new(Errno::TimedOut, detail))
            })
            .collect();
        let said = summarize_waits(ends.iter().map(|(rank, error)| (*rank, error)));
        let expected = "; ranks 0, 1, 2, 4, 5, 6, 7, 8 and 3 more waited in MPI_Recv\
                        ; rank 3 waited in non-MPI code";
        assert_eq!(said, expected);
        assert_eq!(summarize_waits(std::iter::once((0, &CallError::new(Errno::Failed, "x")))), "");
    }

    #[test]
    fn a_rank_that_leaves_without_finalize_fails_the_job_even_with_0() {
        let mut tally = OutcomeTally::new(&NODES);
        assert_eq!(
            tally.add_outcome(0, &Ok(0), Some(&rank_report(false, None)), false),
            JobAction::Terminate
        );
        assert_eq!(tally.result().unwrap_err().code, Errno::Failed);
        // A rank that never called MPI_Init is exempt.
        let mut tally = OutcomeTally::new(&NODES);
        let never = RankExitReport::default();
        assert_eq!(tally.add_outcome(0, &Ok(0), Some(&never), false), JobAction::Continue);
        assert_eq!(tally.result(), Ok(0));
    }

    #[test]
    fn a_lost_rank_fails_the_job_unless_the_others_handle_it() {
        let mut tally = OutcomeTally::new(&NODES);
        assert_eq!(tally.add_outcome(1, &lost(), None, false), JobAction::Terminate);
        assert!(tally.has_lost_node());
        assert_eq!(tally.result().unwrap_err().code, Errno::HostLost);
        let mut tally = OutcomeTally::new(&NODES);
        assert_eq!(tally.add_outcome(1, &lost(), None, true), JobAction::Continue);
        tally.add_outcome(0, &Ok(0), Some(&rank_report(true, None)), true);
        assert_eq!(tally.result().unwrap_err().code, Errno::HostLost, "no rank handled it");
        assert!(tally.has_lost_node() && tally.failure_message().contains("rank 1 on n2 failed"));
        let deals = RankExitReport { handled_failures: true, ..rank_report(true, None) };
        tally.add_outcome(2, &Ok(0), Some(&deals), true);
        assert_eq!((tally.result(), tally.failure_message()), (Ok(0), String::new()));
        // No rank survives to handle the failures.
        let mut tally = OutcomeTally::new(&NODES);
        (0..3).for_each(|rank| {
            assert_eq!(tally.add_outcome(rank, &lost(), None, true), JobAction::Continue)
        });
        assert_eq!(tally.result().unwrap_err().code, Errno::HostLost);
        // A timeout is never tolerated.
        let late = || Err(CallError::new(Errno::TimedOut, "too late"));
        let mut tally = OutcomeTally::new(&NODES);
        assert_eq!(tally.add_outcome(1, &late(), None, true), JobAction::Terminate);
        tally.begin_abort();
        tally.add_outcome(0, &Ok(0), Some(&deals), true);
        assert_eq!(tally.result().unwrap_err().code, Errno::TimedOut);
    }

    #[test]
    fn traffic_is_summed_by_node_once_spawns_have_added_many_ranks() {
        let mut tally = OutcomeTally::new(&NODES);
        let sent = |to| SentTraffic { to, messages: 1, bytes: 5 };
        let report = RankExitReport { sent: vec![sent(1), sent(2)], ..rank_report(true, None) };
        tally.add_outcome(0, &Ok(0), Some(&report), false);
        tally.add_ranks(3, &[NodeId(3); 30]);
        let row = JobTraffic { from: 1, to: 2, messages: 2, bytes: 10 };
        assert_eq!(tally.traffic(), (vec![row], true));
    }

    #[test]
    fn traffic_is_by_ranks_and_for_many_ranks_by_nodes() {
        let sent = |to, bytes| SentTraffic { to, messages: 1, bytes };
        let mut tally = OutcomeTally::new(&NODES);
        let end = RankExitReport { sent: vec![sent(2, 10), sent(9, 1)], ..rank_report(true, None) };
        tally.add_outcome(0, &Ok(0), Some(&end), false);
        let row = JobTraffic { from: 0, to: 2, messages: 1, bytes: 10 };
        assert_eq!(tally.traffic(), (vec![row], false), "there is no rank 9");
        let nodes: Vec<_> = (0..40).map(|rank| NodeId(1 + rank % 2)).collect();
        let mut tally = OutcomeTally::new(&nodes);
        for rank in [0, 2] {
            let end = RankExitReport { sent: vec![sent(1, 5), sent(3, 5)], ..end.clone() };
            tally.add_outcome(rank, &Ok(0), Some(&end), false);
        }
        let row = JobTraffic { from: 1, to: 2, messages: 4, bytes: 20 };
        assert_eq!(tally.traffic(), (vec![row], true));
    }
}
