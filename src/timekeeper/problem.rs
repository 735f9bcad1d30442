//! What can be wrong with a node's system clock, as the operator reads it.

use faasm_util::plural::counted;

/// The file that an operator creates in the data directory to have a step accepted at once.
pub const ACCEPT_FILE: &str = "accept-clock";

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ClockProblem {
    #[error(
        "the system clock has jumped and is {} the node's time, so the node ignores it; correct \
         the clock, or if it is right, wait for up to an hour or create the file `{ACCEPT_FILE}` \
         in the node's data directory",
        distance(*.error_ms)
    )]
    Stepped { error_ms: i64 },
    #[error(
        "the system clock is {} the cluster's time, so the node ignores it; synchronize the \
         clocks of all nodes",
        distance(*.error_ms)
    )]
    Outvoted { error_ms: i64 },
    #[error(
        "the nodes' clocks disagree and no majority decides, so this node expires and fires \
         nothing; synchronize the clocks of all nodes"
    )]
    Disputed,
}

/// For example, `365 days ahead of`.
fn distance(error_ms: i64) -> String {
    let seconds = (error_ms.unsigned_abs() + 500) / 1000;
    let units = [(86_400, "day"), (3_600, "hour"), (60, "minute")];
    let (length, unit) =
        units.into_iter().find(|(length, _)| seconds >= 2 * length).unwrap_or((1, "second"));
    let count = (seconds + length / 2) / length;
    let direction = if error_ms > 0 { "ahead of" } else { "behind" };
    format!("{} {direction}", counted(count, unit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_distance_is_rounded_to_a_readable_unit() {
        assert_eq!(distance(365 * 86_400_000 - 1), "365 days ahead of");
        assert_eq!(distance(-3_600_000), "60 minutes behind");
        assert_eq!(distance(45_000), "45 seconds ahead of");
    }
}
