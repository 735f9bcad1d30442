//! Derives the outcome of a job from the outcomes of its ranks. Pure.

use std::collections::BTreeMap;

use crate::errno::{CallError, Errno};
use crate::id::NodeId;
use crate::wire::jobs::{JobAbort, JobTraffic, RankEnd, SentTraffic};

/// Up to this many ranks, traffic is recorded per pair of ranks; above it, per pair of nodes.
const BY_RANK: usize = 32;
/// If there are more pairs, the record keeps those with the most bytes.
const PAIRS: usize = 1024;
/// The maximum number of ranks that a message lists for one MPI function.
const NAMED: usize = 8;

/// How a rank failed.
#[derive(Debug, Clone, PartialEq, Eq)]
enum RankFault {
    /// It exited normally with a nonzero code.
    Code(u8),
    /// It exited with this code without calling `MPI_Finalize`.
    Unfinished(u8),
    /// It trapped, was aborted, or was lost.
    Stopped(CallError),
}

/// The outcomes of a job's ranks so far.
#[derive(Debug)]
pub struct EndTally {
    nodes: Vec<NodeId>,
    /// The first rank whose own failure determines the job's outcome.
    first: Option<(u32, RankFault)>,
    /// Failures after which the other ranks continued, because the job handles errors itself.
    borne: Vec<(u32, RankFault)>,
    /// A surviving rank handled the failures of others.
    dealt: bool,
    aborted: Option<JobAbort>,
    ending: bool,
    sent: BTreeMap<(u64, u64), (u64, u64)>,
}

/// What the launcher does after a rank has terminated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AfterRankEnd {
    /// Let the other ranks continue.
    RunOn,
    /// Terminate the job.
    End,
}

impl EndTally {
    /// `nodes` has the node of each rank.
    pub fn new(nodes: &[NodeId]) -> Self {
        Self {
            nodes: nodes.to_vec(),
            first: None,
            borne: Vec::new(),
            dealt: false,
            aborted: None,
            ending: false,
            sent: BTreeMap::new(),
        }
    }

    /// Records that the launcher is aborting the remaining ranks, whose outcomes are then not
    /// failures.
    pub fn ends(&mut self) {
        self.ending = true;
    }

    /// Adds the outcome of a rank. If `tolerant`, the job survives a rank that fails or exits
    /// without `MPI_Finalize`.
    pub fn ended(
        &mut self,
        rank: u32,
        result: &Result<u8, CallError>,
        end: Option<&RankEnd>,
        tolerant: bool,
    ) -> AfterRankEnd {
        let none = RankEnd::default();
        let end = end.unwrap_or(&none);
        end.sent.iter().for_each(|sent| self.count(rank, sent));
        if self.ending {
            self.explain(rank, result, end);
            return AfterRankEnd::End;
        }
        if let Some(aborted) = &end.aborted {
            let known = self.aborted.get_or_insert_with(|| aborted.clone());
            // The rank terminated because of another rank, or called `MPI_Abort` itself.
            let led = matches!(result, Err(error) if error.detail.starts_with(&aborted.why));
            if led || (known.code.is_some() && !end.finalized) {
                return AfterRankEnd::End;
            }
        }
        let unfinished = end.begun && !end.finalized;
        self.dealt |= end.dealt && !unfinished && result.is_ok();
        let fault = match result {
            Err(error) => RankFault::Stopped(error.clone()),
            Ok(code) if unfinished => RankFault::Unfinished(*code),
            Ok(0) => return AfterRankEnd::RunOn,
            Ok(code) => RankFault::Code(*code),
        };
        match fault {
            RankFault::Code(_) => {
                self.first.get_or_insert((rank, fault));
                AfterRankEnd::RunOn
            }
            // The deadline applies to all ranks.
            RankFault::Stopped(CallError { code: Errno::TimedOut, .. }) => {
                self.first.get_or_insert((rank, fault));
                AfterRankEnd::End
            }
            RankFault::Unfinished(_) | RankFault::Stopped(_) if tolerant => {
                self.borne.push((rank, fault));
                AfterRankEnd::RunOn
            }
            RankFault::Unfinished(_) | RankFault::Stopped(_) => {
                self.first.get_or_insert((rank, fault));
                AfterRankEnd::End
            }
        }
    }

    /// Records the cause of an abort, whose report may arrive after those of the ranks it aborted.
    fn explain(&mut self, rank: u32, result: &Result<u8, CallError>, end: &RankEnd) {
        let Some(aborted) = self.aborted.as_ref().filter(|_| !self.knows_why()) else { return };
        let fault = match result {
            Err(error) if error.detail.starts_with(&aborted.why) => return,
            Err(error) if error.code == Errno::Cancelled => return,
            Err(error) => RankFault::Stopped(error.clone()),
            Ok(code) if end.begun && !end.finalized => RankFault::Unfinished(*code),
            Ok(_) => return,
        };
        self.first = Some((rank, fault));
    }

    /// Whether it is known which rank caused the job to terminate.
    pub fn knows_why(&self) -> bool {
        self.fault().is_some() || self.code().is_some()
    }

    /// Whether the job failed because a node was lost, and so may be retried. This includes an
    /// abort whose cause was never reported.
    pub fn lost_a_node(&self) -> bool {
        match self.fault() {
            Some((_, RankFault::Stopped(error))) => error.code == Errno::HostLost,
            Some(_) => false,
            None => self.aborted.is_some() && !self.knows_why(),
        }
    }

    /// Whether the first failure was a rank that reached the job's deadline.
    pub fn is_late(&self) -> bool {
        let late = |error: &CallError| error.code == Errno::TimedOut;
        matches!(&self.first, Some((_, RankFault::Stopped(error))) if late(error))
    }

    /// The code that a rank passed to `MPI_Abort`.
    fn code(&self) -> Option<i32> {
        self.aborted.as_ref().and_then(|aborted| aborted.code)
    }

    /// The job's result, once all ranks have terminated.
    pub fn result(&self) -> Result<u8, CallError> {
        if let Some(code) = self.code() {
            return Ok(code.to_le_bytes()[0]);
        }
        match (self.fault(), &self.aborted) {
            (None, None) => Ok(0),
            (None, Some(aborted)) => Err(CallError::new(Errno::HostLost, &aborted.why)),
            (Some((_, RankFault::Code(code))), _) => Ok(*code),
            (Some((rank, RankFault::Unfinished(0))), _) => {
                let detail = format!("rank {rank} exited without MPI_Finalize");
                Err(CallError::new(Errno::Failed, detail))
            }
            (Some((_, RankFault::Unfinished(code))), _) => Ok(*code),
            (Some((rank, RankFault::Stopped(error))), _) => {
                Err(CallError::new(error.code, format!("rank {rank}: {}", error.detail)))
            }
        }
    }

    /// The failure that determines the outcome. Tolerated failures do not count if a surviving rank
    /// handled them. Merely receiving an error, which it may have ignored, is not enough.
    fn fault(&self) -> Option<&(u32, RankFault)> {
        let counts = |_: &&(u32, RankFault)| !self.dealt || self.aborted.is_some();
        self.first.as_ref().or_else(|| self.borne.first().filter(counts))
    }

    /// Describes the failure for users; empty if the job succeeded.
    pub fn says(&self) -> String {
        match (self.code(), self.fault(), &self.aborted) {
            (None, Some((rank, fault)), _) => self.describe(*rank, fault),
            (_, _, Some(aborted)) => aborted.why.clone(),
            _ => String::new(),
        }
    }

    fn describe(&self, rank: u32, fault: &RankFault) -> String {
        let node = self.nodes[rank as usize];
        let what = match fault {
            RankFault::Code(code) => format!("exited with code {code}"),
            RankFault::Unfinished(code) => {
                format!("exited with code {code} without MPI_Finalize")
            }
            RankFault::Stopped(error) => format!("failed: {error}"),
        };
        format!("rank {rank} on {node} {what}")
    }

    fn count(&mut self, rank: u32, sent: &SentTraffic) {
        let (from, to) = match self.by_node() {
            false => (u64::from(rank), u64::from(sent.to)),
            true => (self.number_of(rank), self.number_of(sent.to)),
        };
        if sent.to as usize >= self.nodes.len() {
            return;
        }
        let (messages, bytes) = self.sent.entry((from, to)).or_default();
        *messages = messages.saturating_add(sent.messages);
        *bytes = bytes.saturating_add(sent.bytes);
    }

    fn by_node(&self) -> bool {
        self.nodes.len() > BY_RANK
    }

    fn number_of(&self, rank: u32) -> u64 {
        self.nodes.get(rank as usize).map_or(0, |node| node.0)
    }

    /// Returns the traffic per pair, and whether the pairs are nodes instead of ranks.
    pub fn traffic(&self) -> (Vec<JobTraffic>, bool) {
        let row = |(&(from, to), &(messages, bytes))| JobTraffic { from, to, messages, bytes };
        let mut rows: Vec<_> = self.sent.iter().map(row).collect();
        if rows.len() > PAIRS {
            rows.sort_unstable_by_key(|row| std::cmp::Reverse(row.bytes));
            rows.truncate(PAIRS);
            rows.sort_unstable_by_key(|row| (row.from, row.to));
        }
        (rows, self.by_node())
    }
}

/// Summarises where aborted ranks were waiting, grouped by MPI function. Parses the suffix that
/// [`waited`](crate::wire::jobs::waited) adds to their errors.
pub fn where_waited<'e>(ends: impl Iterator<Item = (u32, &'e CallError)>) -> String {
    let mut calls: BTreeMap<&str, Vec<u32>> = BTreeMap::new();
    for (rank, error) in ends {
        if let Some((_, call)) = error.detail.rsplit_once(" waited in ") {
            calls.entry(call).or_default().push(rank);
        }
    }
    let mut says = String::new();
    for (call, ranks) in calls {
        let some: Vec<_> = ranks.iter().take(NAMED).map(u32::to_string).collect();
        let more = match ranks.len().saturating_sub(NAMED) {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        let word = if ranks.len() == 1 { "rank" } else { "ranks" };
        says.push_str(&format!("; {word} {}{more} waited in {call}", some.join(", ")));
    }
    says
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(2)];

    fn end(finalized: bool, code: Option<Option<i32>>) -> RankEnd {
        let aborted = code.map(|code| JobAbort { code, why: "rank 1 did it".to_owned() });
        RankEnd { begun: true, finalized, dealt: false, aborted, sent: Vec::new() }
    }

    fn led() -> Result<u8, CallError> {
        Err(CallError::new(Errno::Failed, "rank 1 did it"))
    }

    fn lost() -> Result<u8, CallError> {
        Err(CallError::new(Errno::HostLost, "n2 was lost"))
    }

    #[test]
    fn a_job_of_ranks_that_end_with_0_ends_with_0() {
        let mut tally = EndTally::new(&NODES);
        for rank in 0..3 {
            assert_eq!(
                tally.ended(rank, &Ok(0), Some(&end(true, None)), false),
                AfterRankEnd::RunOn
            );
        }
        assert_eq!((tally.result(), tally.says()), (Ok(0), String::new()));
    }

    #[test]
    fn the_first_code_is_the_jobs_and_the_others_run_on() {
        let mut tally = EndTally::new(&NODES);
        assert_eq!(tally.ended(2, &Ok(7), Some(&end(true, None)), false), AfterRankEnd::RunOn);
        assert_eq!(tally.ended(0, &Ok(9), Some(&end(true, None)), false), AfterRankEnd::RunOn);
        assert_eq!(tally.result(), Ok(7));
    }

    #[test]
    fn an_abort_ends_all_with_its_code_whoever_is_heard_first() {
        for order in [[0, 1, 2], [1, 0, 2], [2, 0, 1]] {
            let mut tally = EndTally::new(&NODES);
            for rank in order {
                let result = if rank == 1 { Ok(3) } else { led() };
                let end = end(false, Some(Some(3)));
                assert_eq!(tally.ended(rank, &result, Some(&end), true), AfterRankEnd::End);
            }
            assert_eq!((tally.result(), tally.says()), (Ok(3), "rank 1 did it".to_owned()));
        }
        // The code is truncated to 8 bits, like the exit code of a process.
        let mut tally = EndTally::new(&NODES);
        tally.ended(1, &lost(), Some(&end(false, Some(Some(258)))), false);
        assert_eq!(tally.result(), Ok(2));
    }

    #[test]
    fn the_cause_is_told_and_not_what_followed_from_it() {
        let mut tally = EndTally::new(&NODES);
        let end = end(false, Some(None));
        assert_eq!(tally.ended(0, &led(), Some(&end), false), AfterRankEnd::End);
        let error = tally.result().unwrap_err();
        assert_eq!((error.code, &*error.detail), (Errno::HostLost, "rank 1 did it"));
        assert!(!tally.knows_why() && tally.lost_a_node(), "as long as nothing else is known");
        let trap = Err(CallError::new(Errno::Failed, "unreachable"));
        tally.ended(1, &trap, Some(&end), false);
        tally.ends();
        let cancelled = Err(CallError::new(Errno::Cancelled, "the call was cancelled"));
        tally.ended(2, &cancelled, Some(&end), false);
        assert_eq!(tally.result().unwrap_err().detail, "rank 1: unreachable");
        assert!(tally.says().starts_with("rank 1 on n2 failed"), "{}", tally.says());
    }

    #[test]
    fn what_the_others_ended_for_explains_it_also_when_it_is_heard_last() {
        let trap = || Err(CallError::new(Errno::Failed, "unreachable"));
        for (result, says) in [(lost(), "rank 1: n2 was lost"), (trap(), "rank 1: unreachable")] {
            let mut tally = EndTally::new(&NODES);
            tally.ended(0, &led(), Some(&end(false, Some(None))), false);
            tally.ends();
            let cancelled = Err(CallError::new(Errno::Cancelled, "the call was cancelled"));
            tally.ended(2, &cancelled, Some(&end(false, Some(None))), false);
            assert!(!tally.knows_why());
            tally.ended(1, &result, Some(&end(false, None)), false);
            assert_eq!(tally.lost_a_node(), result == lost());
            assert_eq!(tally.result().unwrap_err().detail, says);
        }
        // A late failure is not the cause if the job was aborted for another reason.
        let mut tally = EndTally::new(&NODES);
        tally.ends();
        tally.ended(1, &lost(), None, false);
        assert!(!tally.knows_why());
    }

    #[test]
    fn ranks_that_waited_in_one_call_are_named_together() {
        let ends: Vec<_> = (0..12)
            .map(|rank| {
                let call = if rank == 3 { None } else { Some("MPI_Recv") };
                let detail = format!("time is up{}", crate::wire::jobs::waited(rank, call));
                (rank, CallError::new(Errno::TimedOut, detail))
            })
            .collect();
        let said = where_waited(ends.iter().map(|(rank, error)| (*rank, error)));
        let expected = "; ranks 0, 1, 2, 4, 5, 6, 7, 8 and 3 more waited in MPI_Recv\
                        ; rank 3 waited in non-MPI code";
        assert_eq!(said, expected);
        assert_eq!(where_waited(std::iter::once((0, &CallError::new(Errno::Failed, "x")))), "");
    }

    #[test]
    fn a_rank_that_leaves_without_finalize_fails_the_job_even_with_0() {
        let mut tally = EndTally::new(&NODES);
        assert_eq!(tally.ended(0, &Ok(0), Some(&end(false, None)), false), AfterRankEnd::End);
        assert_eq!(tally.result().unwrap_err().code, Errno::Failed);
        // A rank that never called MPI_Init is exempt.
        let mut tally = EndTally::new(&NODES);
        let never = RankEnd::default();
        assert_eq!(tally.ended(0, &Ok(0), Some(&never), false), AfterRankEnd::RunOn);
        assert_eq!(tally.result(), Ok(0));
    }

    #[test]
    fn a_lost_rank_ends_the_job_unless_the_others_bear_it() {
        let mut tally = EndTally::new(&NODES);
        assert_eq!(tally.ended(1, &lost(), None, false), AfterRankEnd::End);
        assert!(tally.lost_a_node());
        assert_eq!(tally.result().unwrap_err().code, Errno::HostLost);
        let mut tally = EndTally::new(&NODES);
        assert_eq!(tally.ended(1, &lost(), None, true), AfterRankEnd::RunOn);
        tally.ended(0, &Ok(0), Some(&end(true, None)), true);
        assert_eq!(tally.result().unwrap_err().code, Errno::HostLost, "no rank handled it");
        assert!(tally.lost_a_node() && tally.says().contains("rank 1 on n2 failed"));
        let deals = RankEnd { dealt: true, ..end(true, None) };
        tally.ended(2, &Ok(0), Some(&deals), true);
        assert_eq!((tally.result(), tally.says()), (Ok(0), String::new()));
        // No rank survives to handle the failures.
        let mut tally = EndTally::new(&NODES);
        (0..3).for_each(|rank| {
            assert_eq!(tally.ended(rank, &lost(), None, true), AfterRankEnd::RunOn)
        });
        assert_eq!(tally.result().unwrap_err().code, Errno::HostLost);
        // A timeout is never tolerated.
        let late = || Err(CallError::new(Errno::TimedOut, "too late"));
        let mut tally = EndTally::new(&NODES);
        assert_eq!(tally.ended(1, &late(), None, true), AfterRankEnd::End);
        tally.ends();
        tally.ended(0, &Ok(0), Some(&deals), true);
        assert_eq!(tally.result().unwrap_err().code, Errno::TimedOut);
    }

    #[test]
    fn traffic_is_by_ranks_and_for_many_ranks_by_nodes() {
        let sent = |to, bytes| SentTraffic { to, messages: 1, bytes };
        let mut tally = EndTally::new(&NODES);
        let end = RankEnd { sent: vec![sent(2, 10), sent(9, 1)], ..end(true, None) };
        tally.ended(0, &Ok(0), Some(&end), false);
        let row = JobTraffic { from: 0, to: 2, messages: 1, bytes: 10 };
        assert_eq!(tally.traffic(), (vec![row], false), "there is no rank 9");
        let nodes: Vec<_> = (0..40).map(|rank| NodeId(1 + rank % 2)).collect();
        let mut tally = EndTally::new(&nodes);
        for rank in [0, 2] {
            let end = RankEnd { sent: vec![sent(1, 5), sent(3, 5)], ..end.clone() };
            tally.ended(rank, &Ok(0), Some(&end), false);
        }
        let row = JobTraffic { from: 1, to: 2, messages: 4, bytes: 20 };
        assert_eq!(tally.traffic(), (vec![row], true));
    }
}
