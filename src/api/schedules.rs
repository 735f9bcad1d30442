//! JSON types for schedules. Fields are only ever added.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::errors::ErrorView;

/// A schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ScheduleView {
    /// The schedule's name, as `user/name`.
    pub schedule: String,
    /// The function that it calls, as `user/name`.
    pub function: String,
    /// Minute, hour, day of the month, month and weekday; optionally the second before them and
    /// the year after them.
    pub cron: String,
    /// The time zone of the cron expression.
    pub zone: String,
    /// When it is due next, in milliseconds since 1970; 0 while it is paused.
    pub next_ms: u64,
    /// Whether it is paused.
    #[serde(default)]
    pub paused: bool,
    /// The latest of its calls that has completed; absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_run: Option<LastRunView>,
    /// Its next three due times, or fewer if it ends before; only in the response to a `PUT`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub upcoming_ms: Vec<u64>,
}

/// A completed call of a schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LastRunView {
    /// The call id. The call's record may have expired.
    pub call: String,
    /// When it was due or was started by hand, in milliseconds since 1970.
    pub due_ms: u64,
    /// When it completed, in milliseconds since 1970.
    pub ended_ms: u64,
    /// The function's return value, 0 to 255, if it returned.
    pub result: Option<u8>,
    /// The error, if the call failed. A long explanation is truncated.
    pub error: Option<ErrorView>,
}

/// A page of schedules.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SchedulesView {
    /// The schedules on this page.
    pub schedules: Vec<ScheduleView>,
    /// The `after` parameter for the next page; absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// The response to the deletion of a function.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeletedFunctionView {
    /// The function, as `user/name`.
    pub deleted: String,
    /// One warning for each schedule that still calls the function.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}
