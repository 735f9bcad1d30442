//! The metrics of the timekeeper.

use metrics::{describe_gauge, gauge};

use crate::estimate::TimeEstimate;

pub const TRUSTED: &str = "faasm_clock_trusted";
pub const OFFSET: &str = "faasm_clock_offset_seconds";
pub const UNVERIFIED: &str = "faasm_clock_unverified_seconds";

/// Registers the metric descriptions. Call it after the recorder is installed.
pub fn describe() {
    describe_gauge!(TRUSTED, "0 if the system clock has jumped or is far from the other nodes'");
    describe_gauge!(OFFSET, "How far the system clock is ahead of the time that the node uses");
    describe_gauge!(UNVERIFIED, "Downtime and clock steps that do not yet count towards retention");
}

pub(crate) fn update(estimate: &TimeEstimate) {
    gauge!(TRUSTED).set(f64::from(estimate.problem().is_none()));
    gauge!(OFFSET).set(estimate.system_error_ms() as f64 / 1000.0);
    gauge!(UNVERIFIED).set(estimate.expiry_time().unverified_ms as f64 / 1000.0);
}
