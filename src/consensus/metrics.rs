//! Metric names and descriptions.

use metrics::{Unit, describe_counter, describe_gauge, describe_histogram};

pub const TERM: &str = "faasm_consensus_term";
pub const COMMIT: &str = "faasm_consensus_commit_index";
pub const APPLIED: &str = "faasm_consensus_applied_index";
pub const IS_LEADER: &str = "faasm_consensus_is_leader";
pub const PENDING: &str = "faasm_consensus_pending_proposals";
pub const LAG: &str = "faasm_consensus_lag_entries";
pub const APPLY_SECONDS: &str = "faasm_consensus_apply_seconds";
pub const SNAPSHOTS: &str = "faasm_consensus_snapshots_total";
pub const DROPPED: &str = "faasm_consensus_dropped_messages_total";
pub const DISK_SECONDS: &str = "faasm_consensus_disk_seconds";
/// These two are described and rendered at each scrape, so that removed members disappear.
pub const HAS_SESSION: &str = "faasm_consensus_has_session";
pub const MEMBER_UP: &str = "faasm_consensus_member_up";
pub const AUDIT_DROPPED: &str = "faasm_audit_dropped_total";

/// Registers the metric descriptions with the recorder.
pub fn describe() {
    describe_gauge!(TERM, "Current Raft term");
    describe_gauge!(COMMIT, "Raft commit index");
    describe_gauge!(APPLIED, "Raft applied index");
    describe_gauge!(IS_LEADER, "1 if this node is the Raft leader, otherwise 0");
    describe_gauge!(PENDING, "Pending proposals submitted by this node");
    describe_gauge!(LAG, "Log entries by which the slowest live node lags (leader only)");
    describe_histogram!(
        APPLY_SECONDS,
        Unit::Seconds,
        "Time from submitting a proposal on this node until this node applies it"
    );
    describe_histogram!(DISK_SECONDS, Unit::Seconds, "Time to write a batch to the Raft log");
    describe_counter!(AUDIT_DROPPED, "Events that could not be added to the audit log");
    // An alert on an increase needs the series to start at zero.
    metrics::counter!(AUDIT_DROPPED).increment(0);
    describe_counter!(SNAPSHOTS, "Snapshots written, including those received from the leader");
    describe_counter!(DROPPED, "Peer messages dropped because the consensus inbox was full");
}
