//! The JSON representation of errors.

use faasm_types::cause::{Applied, ErrorCause};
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
    /// Present if the code alone does not tell how to react.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<CauseView>,
}

/// The cause of an error, for programs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CauseView {
    /// Such as `actor-not-stored`. Later releases may add names.
    pub name: String,
    /// Whether the operation has taken effect: `no`, `possibly`, or `not-this-attempt` if only an
    /// earlier attempt with the same idempotency key or number may have.
    pub applied: String,
}

impl From<ErrorCause> for CauseView {
    fn from(cause: ErrorCause) -> Self {
        Self { name: cause.name().to_owned(), applied: cause.applied().name().to_owned() }
    }
}

impl ErrorView {
    /// Creates an error that has none of the optional fields.
    pub fn new(code: impl Into<String>, detail: impl Into<String>) -> Self {
        Self {
            code: code.into(),
            detail: detail.into(),
            call: None,
            limit: None,
            applied: None,
            cause: None,
        }
    }

    /// Whether the error leaves it open if an earlier attempt of the same message has applied.
    pub fn is_about_this_attempt_only(&self) -> bool {
        if let Some(cause) = &self.cause {
            return cause.applied == Applied::NotThisAttempt.name();
        }
        // A node of release 0.4 sends no cause.
        let code = Errno::ALL.iter().find(|code| code.name() == self.code);
        let cause = code.and_then(|code| CallError::from_released_form(*code, &self.detail).cause);
        cause.is_some_and(|cause| cause.applied() == Applied::NotThisAttempt)
    }
}

impl From<&CallError> for ErrorView {
    fn from(error: &CallError) -> Self {
        let is_too_slow = error.cause.is_some_and(ErrorCause::is_run_time_limit);
        Self {
            limit: is_too_slow.then(|| "run-time".to_owned()),
            cause: error.cause.map(CauseView::from),
            ..Self::new(error.code.name(), error.detail.as_str())
        }
    }
}

/// Splits a result into the return value and the error, of which exactly one is set.
pub fn split_result(result: &BriefResult) -> (Option<u8>, Option<ErrorView>) {
    if let Ok(value) = u8::try_from(result.code) {
        return (Some(value), None);
    }
    // A later build may have stored a code that this one does not know.
    let known = Errno::ALL.iter().copied().find(|errno| errno.code() == result.code);
    let error =
        CallError::from_released_form(known.unwrap_or(Errno::Failed), result.detail.as_str());
    (None, Some(ErrorView::from(&error)))
}
