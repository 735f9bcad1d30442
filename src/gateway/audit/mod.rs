//! Records requests in the audit log, and serves `GET /v1/audit`.
//!
//! [`service`] wraps a listener's service and observes each request and its response. `actions`
//! derives from the route table which requests are recorded and under what name, so a new route is
//! audited unless it is excluded there. Neither reads a body, or a header other than the token.

mod actions;
pub mod query;
pub mod service;

/// A handler adds this to its response to name something that the request does not, such as the id
/// of a new token. It must not be confidential.
#[derive(Debug, Clone)]
pub struct AuditNote(pub String);

impl AuditNote {
    pub fn attach(self, mut response: axum::response::Response) -> axum::response::Response {
        response.extensions_mut().insert(self);
        response
    }
}
