//! Errors of the HTTP API: each has a status, a code and a detail, and is sent as JSON.
//!
//! | code | status | | code | status |
//! |---|---|---|---|---|
//! | `FAASM_EINVAL` | 400 | | `FAASM_EPERM` | 403 |
//! | `FAASM_ENOENT` | 404 | | `FAASM_ELOCKED` | 423 |
//! | `FAASM_EEXIST` | 409 | | `FAASM_ELOCKLOST` | 409 |
//! | `FAASM_ENOMEM` | 503 | | `FAASM_EDEADLK` | 409 |
//! | `FAASM_EFULL` | 503, Retry-After | | `FAASM_ESTALE` | 409 |
//! | `FAASM_ETIMEDOUT` | 504 | | `FAASM_EAGAIN` | 503, Retry-After |
//! | `FAASM_ECANCELLED` | 409 | | `FAASM_ETOOBIG` | 413 |
//! | `FAASM_EHOSTLOST` | 502 | | `FAASM_EUNAVAILABLE` | 503, Retry-After |
//! | `FAASM_EFAILED` | 500 | | `FAASM_EIO` | 500 |
//! | `FAASM_ELIMIT` | 422 | | `FAASM_ENOSYS` | 501 |
//! | `FAASM_EQUOTA` | 429, Retry-After | | | |
//!
//! Where HTTP has a more specific status, it is used: 405 (`FAASM_ENOSYS`, with `Allow`), 408 for a
//! slow request (`FAASM_ETIMEDOUT`), 414 and 431 for an oversized head (`FAASM_ETOOBIG`), 401
//! without a valid token (`FAASM_EPERM`), 507 for full disks (`FAASM_EFULL`), 412 for a failed
//! precondition (`FAASM_EEXIST`), and 416 for an unsatisfiable range (`FAASM_EINVAL`).
//! `FAASM_EQUOTA` is 403 where retrying cannot help: for the quotas on functions and on state.

use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use faasm_actor_store::ActorStoreError;
use faasm_api::calls::{CALL_HEADER, ErrorBody, ErrorView};
use faasm_api::query::QueryError;
use faasm_backup::BackupError;
use faasm_blobs::BlobError;
use faasm_consensus::ProposeError;
use faasm_consensus::protocol::VersionNotAdopted;
use faasm_consensus::secrets::SecretError;
use faasm_deploy::{DeployError, SettingsError};
use faasm_handles::ComponentError;
use faasm_membership::MembershipError;
use faasm_records::InvokeError;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, IdError};
use http::header::{ALLOW, CONNECTION, CONTENT_TYPE, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use http::status::StatusCode;

/// The default `Retry-After`, which is longer than a typical leader election.
const DEFAULT_RETRY_SECONDS: u32 = 1;

/// An error response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiError {
    status: StatusCode,
    error: CallError,
    call: Option<CallId>,
    allow: Option<Box<str>>,
    retry_after: Option<u32>,
    closes_connection: bool,
    is_without_effect: bool,
}

impl ApiError {
    /// Creates an error with the default status for `code`.
    pub fn new(code: Errno, detail: impl Into<String>) -> Self {
        CallError::new(code, detail).into()
    }

    /// A 400 error.
    pub fn invalid(detail: impl Into<String>) -> Self {
        Self::new(Errno::Inval, detail)
    }

    /// A 500 error.
    pub fn internal(cause: impl std::fmt::Display) -> Self {
        Self::new(Errno::Failed, cause.to_string())
    }

    pub fn with_status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    /// Replaces the explanation.
    pub fn with_detail(self, detail: &str) -> Self {
        Self { error: self.error.with_detail(detail), ..self }
    }

    /// Attaches the id of the call that the request created.
    pub fn with_call(self, call: CallId) -> Self {
        Self { call: Some(call), ..self }
    }

    /// A 405 error; `allow` is the value of the `Allow` header.
    pub fn method_not_allowed(allow: &str) -> Self {
        let detail = format!("method not allowed for this path; use {allow}");
        let error = Self::new(Errno::NoSys, detail);
        Self { status: StatusCode::METHOD_NOT_ALLOWED, allow: Some(allow.into()), ..error }
    }

    /// Sets `Retry-After`, rounded up to whole seconds.
    pub fn retry_after(mut self, wait: Duration) -> Self {
        let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
        self.retry_after = Some(u32::try_from(seconds.max(1)).unwrap_or(u32::MAX));
        self
    }

    /// The value of `Retry-After`, if the error is retryable.
    pub fn retry_seconds(&self) -> Option<u32> {
        let retryable = is_retryable(self.error.code) && self.status != StatusCode::FORBIDDEN;
        self.retry_after.or(retryable.then_some(DEFAULT_RETRY_SECONDS))
    }

    /// Closes the connection after the response.
    pub fn with_connection_close(self) -> Self {
        Self { closes_connection: true, ..self }
    }

    /// Tells the client that the request changed nothing, so that it can repeat a write.
    pub fn without_effect(self) -> Self {
        Self { is_without_effect: true, ..self }
    }

    pub fn status(&self) -> StatusCode {
        self.status
    }

    pub fn error(&self) -> &CallError {
        &self.error
    }

    /// The JSON response body.
    pub fn body(&self) -> String {
        let mut view = ErrorView::from(&self.error);
        view.call = self.call.map(|call| call.to_string());
        view.applied = self.is_without_effect.then_some(false);
        serde_json::to_string(&ErrorBody { error: view }).expect("strings always serialize")
    }
}

/// The default HTTP status for an error code.
pub fn status_of(code: Errno) -> StatusCode {
    match code {
        Errno::Inval => StatusCode::BAD_REQUEST,
        Errno::NoEnt => StatusCode::NOT_FOUND,
        Errno::Perm => StatusCode::FORBIDDEN,
        Errno::Locked => StatusCode::LOCKED,
        Errno::TooBig => StatusCode::PAYLOAD_TOO_LARGE,
        Errno::Limit => StatusCode::UNPROCESSABLE_ENTITY,
        Errno::Quota => StatusCode::TOO_MANY_REQUESTS,
        Errno::Failed | Errno::Io => StatusCode::INTERNAL_SERVER_ERROR,
        Errno::NoSys => StatusCode::NOT_IMPLEMENTED,
        Errno::HostLost => StatusCode::BAD_GATEWAY,
        Errno::TimedOut => StatusCode::GATEWAY_TIMEOUT,
        Errno::NoMem | Errno::Full | Errno::Again | Errno::Unavailable => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        Errno::Exist | Errno::Cancelled | Errno::LockLost | Errno::DeadLk | Errno::Stale => {
            StatusCode::CONFLICT
        }
    }
}

fn is_retryable(code: Errno) -> bool {
    matches!(code, Errno::Full | Errno::Again | Errno::Unavailable | Errno::Quota)
}

impl From<CallError> for ApiError {
    fn from(error: CallError) -> Self {
        let status = status_of(error.code);
        Self {
            status,
            error,
            call: None,
            allow: None,
            retry_after: None,
            closes_connection: false,
            is_without_effect: false,
        }
    }
}

impl From<InvokeError> for ApiError {
    fn from(InvokeError { error, call }: InvokeError) -> Self {
        Self { call, ..error.into() }
    }
}

/// Converts errors through another type, which knows their codes.
macro_rules! convert_through {
    ($through:ty: $($source:ty),*) => {$(
        impl From<$source> for ApiError {
            fn from(error: $source) -> Self {
                <$through>::from(error).into()
            }
        }
    )*};
}

convert_through!(ComponentError: IdError, BlobError, ProposeError, SecretError, VersionNotAdopted);
convert_through!(DeployError: SettingsError);
convert_through!(CallError: ActorStoreError);

impl From<QueryError> for ApiError {
    fn from(error: QueryError) -> Self {
        Self::invalid(error.to_string())
    }
}

impl From<ComponentError> for ApiError {
    fn from(error: ComponentError) -> Self {
        let status = match error {
            ComponentError::Blob(BlobError::Full(_)) => StatusCode::INSUFFICIENT_STORAGE,
            // Retrying cannot help.
            ComponentError::OverQuota(_) | ComponentError::Secret(SecretError::OverQuota(_)) => {
                StatusCode::FORBIDDEN
            }
            _ => status_of(error.code()),
        };
        Self::new(error.code(), error.to_string()).with_status(status)
    }
}

impl From<DeployError> for ApiError {
    fn from(error: DeployError) -> Self {
        let plain = Self::new(error.code(), error.to_string());
        match error {
            DeployError::Component(cause) => cause.into(),
            DeployError::Initialization { call, .. } => plain.with_call(call),
            _ => plain,
        }
    }
}

impl From<BackupError> for ApiError {
    fn from(error: BackupError) -> Self {
        let (code, detail) = (error.code(), error.to_string());
        match error {
            BackupError::Component(cause) => cause.into(),
            BackupError::About(_, cause) => Self::from(*cause).with_detail(&detail),
            BackupError::Input(_) if code == Errno::TimedOut => {
                Self::new(code, detail).with_status(StatusCode::REQUEST_TIMEOUT)
            }
            _ => Self::new(code, detail),
        }
    }
}

impl From<MembershipError> for ApiError {
    fn from(error: MembershipError) -> Self {
        let plain = Self::new(error.code(), error.to_string());
        match error {
            MembershipError::Component(cause) => cause.into(),
            MembershipError::NotDrained { .. }
            | MembershipError::StillDraining { .. }
            | MembershipError::OnlyReplica { .. } => plain.with_status(StatusCode::CONFLICT),
            _ => plain,
        }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let mut response = Response::new(Body::from(self.body()));
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        if let Some(seconds) = self.retry_seconds() {
            headers.insert(RETRY_AFTER, HeaderValue::from(seconds));
        }
        if let Some(Ok(allow)) = self.allow.as_deref().map(HeaderValue::try_from) {
            headers.insert(ALLOW, allow);
        }
        if self.status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer realm=\"faasm\""));
        }
        // Unauthenticated clients, and those over a connection limit, may not keep the connection.
        if self.closes_connection || self.status == StatusCode::UNAUTHORIZED {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        if let Some(Ok(call)) = self.call.map(|call| HeaderValue::try_from(call.to_string())) {
            headers.insert(CALL_HEADER, call);
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_has_a_status_of_failure_and_the_table_says_which() {
        let table: String =
            include_str!("error.rs").lines().take_while(|line| line.starts_with("//!")).collect();
        for code in Errno::ALL {
            let status = status_of(*code);
            assert!(status.is_client_error() || status.is_server_error(), "{code}: {status}");
            let retry = if is_retryable(*code) { ", Retry-After" } else { "" };
            let cell = format!("| `{code}` | {}{retry} |", status.as_u16());
            assert!(table.contains(&cell), "the table lacks {cell}");
        }
    }

    #[test]
    fn a_failed_invocation_names_the_call_that_may_run() {
        let error = CallError::new(Errno::Unavailable, "unconfirmed");
        let error = ApiError::from(InvokeError { error, call: Some(CallId(1)) });
        let body: ErrorBody = serde_json::from_str(&error.body()).unwrap();
        assert_eq!(body.error.call, Some(CallId(1).to_string()));
    }

    #[test]
    fn an_error_is_json_with_code_detail_and_call() {
        let error = ApiError::new(Errno::Failed, "it \"trapped\"").with_call(CallId(1));
        let body: ErrorBody = serde_json::from_str(&error.body()).unwrap();
        assert_eq!(body.error.code, "FAASM_EFAILED");
        assert_eq!(body.error.detail, "it \"trapped\"");
        assert_eq!(body.error.call, Some(CallId(1).to_string()));
        let response = error.into_response();
        assert_eq!(response.status(), 500);
        assert_eq!(response.headers()[CALL_HEADER], CallId(1).to_string());
        assert_eq!(response.headers()[CONTENT_TYPE], "application/json");
    }

    #[test]
    fn wrapped_errors_keep_their_specific_status() {
        let quota = || ComponentError::OverQuota("too many".into());
        assert_eq!(ApiError::from(DeployError::from(quota())).status(), 403);
        let error = ApiError::from(BackupError::About("f".into(), Box::new(quota().into())));
        assert_eq!((error.status().as_u16(), &*error.error().detail), (403, "f: too many"));
        let slow = BackupError::Input(CallError::new(Errno::TimedOut, "too slow"));
        assert_eq!(ApiError::from(slow).status(), 408);
    }

    #[test]
    fn errors_set_retry_after_and_allow() {
        let response = ApiError::from(ProposeError::NoQuorum("x".into())).into_response();
        assert_eq!(
            (response.status().as_u16(), &response.headers()[RETRY_AFTER]),
            (503, &HeaderValue::from(DEFAULT_RETRY_SECONDS))
        );
        let response = ApiError::method_not_allowed("GET, PUT").into_response();
        assert_eq!(
            (response.status().as_u16(), &response.headers()[ALLOW]),
            (405, &HeaderValue::from_static("GET, PUT"))
        );
    }
}
