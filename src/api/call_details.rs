//! JSON types for the children and the input of a call. Fields are only ever added.

use faasm_wire::calls::record_details::{ChildSummary, FailedChild};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::errors::{ErrorView, split_result};

/// The outcomes of the calls that a call has chained directly, in its current attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChildrenView {
    /// The number that returned 0.
    pub succeeded: u32,
    /// The number that returned another value or failed with an error.
    pub failed: u32,
    /// The number that are queued or running, or were when their parent completed.
    pub unfinished: u32,
    /// The first ten that failed.
    pub failures: Vec<FailedChildView>,
}

/// A chained call that failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FailedChildView {
    /// The call id.
    pub call: String,
    /// The function, as `user/name`, or `user/name@index` for a call through a function pointer.
    pub function: String,
    /// The node that ran it.
    pub node: String,
    /// The function's return value, 1 to 255, if it returned.
    pub result: Option<u8>,
    /// The error otherwise. A long explanation is truncated.
    pub error: Option<ErrorView>,
}

impl ChildrenView {
    /// `user` owns the parent, and therefore its children.
    pub fn new(user: &str, summary: &ChildSummary) -> Self {
        let view = |child: &FailedChild| {
            let (result, error) = split_result(&child.result);
            let function = format!("{user}/{}", child.function);
            let (call, node) = (child.call.to_string(), child.node.to_string());
            FailedChildView { call, function, node, result, error }
        };
        let ChildSummary { succeeded, failed, unfinished, ref failures } = *summary;
        Self { succeeded, failed, unfinished, failures: failures.iter().map(view).collect() }
    }
}

/// How a root call was invoked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CallRequestView {
    /// The function, as `user/name`.
    pub function: String,
    /// The arguments of `main`.
    pub args: Vec<String>,
    /// The size of the input in bytes.
    pub input_bytes: u64,
}
