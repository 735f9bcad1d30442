//! Builds requests and their query strings.

use std::fmt::Display;
use std::time::Duration;

use faasm_api::calls::ErrorView;
use faasm_api::query::encode;

/// Default timeout for a response to begin.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Added to the timeout of a request that asks the node to wait.
pub const TIMEOUT_MARGIN: Duration = Duration::from_secs(10);

/// A request that is not yet addressed to a node.
pub struct ClientRequest<'a> {
    pub method: &'static str,
    /// The path and the query, percent-encoded.
    pub path: String,
    pub body: &'a [u8],
    /// Timeout for the response to begin.
    pub timeout: Duration,
    /// Headers other than the token.
    pub headers: Vec<(&'static str, String)>,
    pub repetition: Repetition,
}

/// When a request may be sent again, to another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repetition {
    /// Always, because a second request cannot destroy what another client has written since the
    /// first.
    Idempotent,
    /// Always, because all requests name the same durable call. One that fails may have stored it.
    KeyedCall,
    /// Always, and even after its call has failed, because the actor discards a duplicate.
    KeyedMessage,
    /// If it was not sent, or if the node rejected it without naming a call.
    SynchronousCall,
    /// If it was not sent, or after a node's 503. For a value, a node responds with 504 if the
    /// write may have been applied.
    ValueWrite,
    /// If it was not sent, or if the node says that it had no effect. A node that only reports that
    /// the cluster is unavailable may have made the change already.
    AtMostOnce,
}

impl Repetition {
    /// Whether the request may be repeated after this error response.
    pub fn allows_after(self, status: u16, error: &ErrorView) -> bool {
        let code = error.code.as_str();
        let had_no_effect = error.applied == Some(false)
            || matches!(code, "FAASM_EFULL" | "FAASM_EAGAIN" | "FAASM_ENOMEM");
        let is_safe = match self {
            Self::Idempotent | Self::KeyedCall | Self::KeyedMessage | Self::SynchronousCall => true,
            Self::ValueWrite => had_no_effect || code == "FAASM_EUNAVAILABLE",
            Self::AtMostOnce => had_no_effect,
        };
        status == 503 && is_safe && (error.call.is_none() || self == Self::KeyedMessage)
    }
}

/// Creates a request with an empty body and the default timeout. Only a GET is taken to be
/// idempotent: a PUT or DELETE that is applied twice undoes what others have written in between.
pub fn request<'a>(method: &'static str, path: impl Into<String>) -> ClientRequest<'a> {
    let (path, headers) = (path.into(), Vec::new());
    let repetition = if method == "GET" { Repetition::Idempotent } else { Repetition::AtMostOnce };
    ClientRequest { method, path, body: &[], timeout: RESPONSE_TIMEOUT, headers, repetition }
}

impl<'a> ClientRequest<'a> {
    pub fn body(self, body: &'a [u8]) -> Self {
        Self { body, ..self }
    }

    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    pub fn repetition(self, repetition: Repetition) -> Self {
        Self { repetition, ..self }
    }

    pub fn idempotent(self) -> Self {
        self.repetition(Repetition::Idempotent)
    }

    pub fn header(mut self, name: &'static str, value: Option<String>) -> Self {
        self.headers.extend(value.map(|value| (name, value)));
        self
    }

    /// Appends text that is already encoded to the query, unless it is empty.
    pub fn query(mut self, text: &str) -> Self {
        if !text.is_empty() {
            let separator = if self.path.contains('?') { '&' } else { '?' };
            self.path.push(separator);
            self.path.push_str(text);
        }
        self
    }

    /// Appends a parameter without a value if `is_set`.
    pub fn flag(self, name: &str, is_set: bool) -> Self {
        if is_set { self.query(name) } else { self }
    }

    /// Appends the parameter once for each value, so `None` omits it. Values are percent-encoded.
    pub fn param(self, name: &str, values: impl IntoIterator<Item = impl Display>) -> Self {
        let pairs =
            values.into_iter().map(|value| format!("{name}={}", encode(&value.to_string())));
        pairs.fold(self, |request, pair| request.query(&pair))
    }

    /// Appends a duration in milliseconds.
    pub fn duration(self, name: &str, value: Option<Duration>) -> Self {
        self.param(name, value.map(|value| format!("{}ms", value.as_millis())))
    }

    /// Appends a comma-separated list of identifiers, which need no encoding, unless it is empty.
    pub fn list(self, name: &str, items: impl IntoIterator<Item = impl Display>) -> Self {
        let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
        self.flag(&format!("{name}={}", items.join(",")), !items.is_empty())
    }
}
