//! What an attempt accumulates from its completed children: their work and their outcomes. Pure.

use std::time::Instant;

use faasm_types::id::CallId;
use faasm_wire::calls::FunctionWork;
use faasm_wire::calls::record_details::{ChildSummary, FailedChild, MAX_LISTED_FAILURES};

use super::completion::CallOutcome;

#[derive(Default)]
pub(super) struct ChildTotals {
    pub work: Vec<FunctionWork>,
    /// Its count of unfinished children is not maintained.
    pub outcomes: ChildSummary,
    /// When the last child of an actor completed that may have left objects on another node.
    pub last_remote_child: Option<Instant>,
}

impl ChildTotals {
    /// Counts a child's outcome. Returns whether it is one of the failures that are listed.
    pub fn count(
        &mut self,
        call: CallId,
        function: impl FnOnce() -> String,
        outcome: &CallOutcome,
    ) -> bool {
        let ChildSummary { succeeded, failed, failures, .. } = &mut self.outcomes;
        if outcome.result == Ok(0) {
            *succeeded += 1;
            return false;
        }
        *failed += 1;
        let is_listed = failures.len() < MAX_LISTED_FAILURES;
        if is_listed {
            let (node, result) = (outcome.node, (&outcome.result).into());
            failures.push(FailedChild { call, function: function(), node, result });
        }
        is_listed
    }
}

/// Completes the summary of an attempt that has chained `chained` calls; `None` if there are none.
pub(super) fn summarise(outcomes: ChildSummary, chained: u32) -> Option<Box<ChildSummary>> {
    let completed = outcomes.succeeded + outcomes.failed;
    debug_assert!(completed <= chained, "a child completed before it was chained");
    (chained > 0).then(|| {
        Box::new(ChildSummary { unfinished: chained.saturating_sub(completed), ..outcomes })
    })
}

/// The maximum number of work totals for a tree. Further functions are summed under one name.
const MAX_WORK_ROWS: usize = 256;

/// Adds `rows` to the totals in `sum`, by node and function.
pub(super) fn add_work(sum: &mut Vec<FunctionWork>, rows: &[FunctionWork]) {
    for row in rows {
        let same = |w: &FunctionWork| w.node == row.node && w.function == row.function;
        let index = match sum.iter().position(same) {
            Some(at) => at,
            None if sum.len() < MAX_WORK_ROWS => {
                sum.push(row.clone());
                continue;
            }
            None => {
                sum[MAX_WORK_ROWS - 1].function = "(others)".to_owned();
                MAX_WORK_ROWS - 1
            }
        };
        sum[index].calls = sum[index].calls.saturating_add(row.calls);
        sum[index].busy_us = sum[index].busy_us.saturating_add(row.busy_us);
    }
}

#[cfg(test)]
mod tests {
    use faasm_types::errno::{CallError, Errno};
    use faasm_types::id::{Attempt, NodeId};

    use super::*;

    fn work(node: u64, function: &str, calls: u64) -> FunctionWork {
        FunctionWork { node: NodeId(node), function: function.into(), calls, busy_us: calls * 10 }
    }

    #[test]
    fn all_children_are_counted_and_the_first_failures_are_listed() {
        let trapped = CallError::new(Errno::Failed, "trapped");
        let mut totals = ChildTotals::default();
        let mut listed = Vec::new();
        for call in 0..300 {
            let mut outcome = CallOutcome::failed(NodeId(2), Attempt(0), trapped.clone());
            if call % 3 < 2 {
                outcome.result = Ok((call % 3) as u8);
            }
            if totals.count(CallId(call), || "f".into(), &outcome) {
                listed.push(CallId(call));
            }
        }
        let summary = summarise(totals.outcomes, 305).unwrap();
        assert_eq!((summary.succeeded, summary.failed, summary.unfinished), (100, 200, 5));
        assert_eq!(listed, [1, 2, 4, 5, 7, 8, 10, 11, 13, 14].map(CallId));
        assert_eq!(summary.failures.iter().map(|it| it.call).collect::<Vec<_>>(), listed);
        assert_eq!(summary.failures[0].result.code, 1);
        assert_eq!(summary.failures[1].result.detail, "trapped");
        assert_eq!(summarise(ChildSummary::default(), 0), None);
    }

    #[test]
    fn work_is_summed_by_node_and_function() {
        let mut sum = vec![work(1, "f", 1)];
        add_work(&mut sum, &[work(1, "f", 2), work(2, "f", 1), work(1, "g", 1)]);
        assert_eq!(sum, [work(1, "f", 3), work(2, "f", 1), work(1, "g", 1)]);
    }

    #[test]
    fn the_rows_of_work_are_bounded_and_no_call_is_lost() {
        let mut sum = Vec::new();
        for function in 0..1000 {
            add_work(&mut sum, &[work(1, &function.to_string(), 1)]);
        }
        assert_eq!(sum.len(), MAX_WORK_ROWS);
        assert_eq!(sum.iter().map(|w| w.calls).sum::<u64>(), 1000);
    }
}
