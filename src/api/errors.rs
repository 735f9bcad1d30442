//! The JSON representation of errors.

use faasm_types::errno::{CallError, Errno};
use faasm_wire::calls::record_details::BriefResult;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An error code with an explanation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ErrorView {
    /// The error code, such as `FAASM_ENOENT`.
    pub code: String,
    /// The cause and, if there is one, the remedy.
    pub detail: String,
    /// The id of the call that has failed, or whose outcome is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub call: Option<String>,
    /// `run-time` if the call exceeded that limit of its function; otherwise absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<String>,
    /// `false` if the node knows that the request changed nothing, although its code leaves that
    /// open; otherwise absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied: Option<bool>,
}

impl ErrorView {
    /// Creates an error that has none of the optional fields.
    pub fn new(code: impl Into<String>, detail: impl Into<String>) -> Self {
        Self { code: code.into(), detail: detail.into(), call: None, limit: None, applied: None }
    }
}

impl From<&CallError> for ErrorView {
    fn from(error: &CallError) -> Self {
        // The error of an actor that fails to start has a prefix.
        let CallError { code, detail } = CallError::run_time_limit();
        let limit =
            (error.code == code && error.detail.ends_with(&detail)).then(|| "run-time".to_owned());
        Self { limit, ..Self::new(error.code.name(), error.detail.as_str()) }
    }
}

/// Splits a result into the return value and the error, of which exactly one is set.
pub fn split_result(result: &BriefResult) -> (Option<u8>, Option<ErrorView>) {
    if let Ok(value) = u8::try_from(result.code) {
        return (Some(value), None);
    }
    // A later build may have stored a code that this one does not know.
    let known = Errno::ALL.iter().copied().find(|errno| errno.code() == result.code);
    let error = CallError::new(known.unwrap_or(Errno::Failed), result.detail.as_str());
    (None, Some(ErrorView::from(&error)))
}
