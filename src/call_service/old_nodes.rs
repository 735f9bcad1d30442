//! Adds the remedy to the error of a call that needs more than a node of release 0.3 provides.

use faasm_types::errno::{CallError, Errno};
use faasm_types::id::NodeId;

/// That release cannot know which imports and modules a later one accepts. A module that it finds
/// invalid has passed the validation of the node that received the upload.
pub fn explain(error: CallError, node: NodeId) -> CallError {
    let prefix = match error.code {
        Errno::NoSys => "the host does not provide the import `faasm::",
        Errno::Failed => "invalid module: ",
        _ => return error,
    };
    if !error.detail.starts_with(prefix) {
        return error;
    }
    let remedy = "upgrade all nodes, and then run `faasm upgrade finalize`";
    CallError::new(error.code, format!("{}; if {node} runs release 0.3, {remedy}", error.detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_that_an_upgrade_may_fix_name_it() {
        for (code, detail, is_named) in [
            (Errno::NoSys, "the host does not provide the import `faasm::object_put`", true),
            (Errno::NoSys, "the host does not provide the import `env::missing`", false),
            (Errno::Failed, "invalid module: too many memories", true),
            (Errno::Failed, "the function trapped", false),
        ] {
            let error = explain(CallError::new(code, detail), NodeId(3));
            assert_eq!(error.detail.contains("faasm upgrade finalize"), is_named, "{error}");
        }
    }
}
