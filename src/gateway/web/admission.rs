//! Decides which requests reach a function, and which credentials it may see.

use std::sync::Arc;
use std::time::Instant;

use axum::body::Body;
use axum::response::Response;
use faasm_config::GatewayOptions;
use faasm_consensus::membership::users::UserTable;
use faasm_types::errno::Errno;
use faasm_types::id::Name;
use faasm_util::budget::{ByteBudget, ByteShare};
use faasm_util::clock::now_ms;
use faasm_wire::consensus::members::TokenHash;
use faasm_wire::users::UserRole;
use faasm_wire::users::token;
use http::header::{self, HeaderMap, HeaderValue};
use http::request::Parts;
use http::{Method, StatusCode};

use crate::admission::access::RequestPrincipal;
use crate::admission::user_limits::{ConnectionUser, UserLimits, UserRequestPermit};
use crate::error::ApiError;

/// Applies the limits of the node and of an endpoint's owner. They are counted separately from
/// those of the API, so that a flood on a public endpoint cannot lock its owner out.
pub struct EndpointAdmission {
    in_flight: Arc<ByteBudget>,
    owners: UserLimits,
}

/// Counts a request until it is dropped.
pub struct EndpointPermits {
    _node: ByteShare,
    _owner: UserRequestPermit,
}

impl EndpointAdmission {
    pub fn new(options: &GatewayOptions) -> Self {
        let in_flight = ByteBudget::new(options.requests as u64);
        Self { in_flight, owners: UserLimits::new(options) }
    }

    /// Admits a request to an endpoint of `owner`. Under a flood, a rejection is delayed.
    pub async fn admit(
        &self,
        owner: &Name,
        users: &UserTable,
        connection: &ConnectionUser,
    ) -> Result<EndpointPermits, ApiError> {
        let node = self.in_flight.share(1).ok_or_else(|| {
            let limit = self.in_flight.limit();
            let detail = format!("this node has reached its limit on requests in flight ({limit})");
            ApiError::new(Errno::Full, detail)
        })?;
        let principal = RequestPrincipal {
            name: owner.clone(),
            role: UserRole::User,
            // An admin can upload functions under a name that belongs to no user.
            quotas: users.get(owner.as_str()).map(|user| user.quotas).unwrap_or_default(),
            since_ms: 0,
            bearer_token_hash: None,
            scope: None,
        };
        let now = Instant::now();
        let assigned = connection.assign_to(&self.owners, owner, now);
        match assigned.and_then(|()| self.owners.admit_request(&principal, now)) {
            Ok(permit) => Ok(EndpointPermits { _node: node, _owner: permit }),
            Err(rejection) => {
                drop(node);
                tokio::time::sleep(rejection.delay).await;
                Err(rejection.error)
            }
        }
    }
}

/// Removes `Authorization` if it has authenticated the request, or if it has a token of the
/// cluster. Any other credentials are the function's own.
pub fn remove_tokens(headers: &mut HeaderMap, users: &UserTable, is_authenticated: bool) {
    let is_token = |word: &str| {
        word.starts_with(token::PREFIX)
            || users.authenticate(TokenHash::of(word), now_ms()).is_some()
    };
    let has_token = |value: &HeaderValue| {
        String::from_utf8_lossy(value.as_bytes()).split([' ', '\t', ',']).any(is_token)
    };
    if is_authenticated || headers.get_all(header::AUTHORIZATION).iter().any(has_token) {
        headers.remove(header::AUTHORIZATION);
    }
}

/// Whether a browser asks if it may send a cross-origin request. It never sends a token with that.
pub fn is_preflight(head: &Parts) -> bool {
    head.method == Method::OPTIONS
        && head.headers.contains_key(header::ORIGIN)
        && head.headers.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD)
        && !head.headers.contains_key(header::AUTHORIZATION)
}

/// Answers the preflight for an endpoint that needs a token, without running the function. That
/// grants nothing: the actual request still needs the token, and the page can read the response
/// only if the function allows its origin.
pub fn allow_preflight(head: &Parts) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    let headers = response.headers_mut();
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
    for (requested, allowed) in [
        (header::ACCESS_CONTROL_REQUEST_METHOD, header::ACCESS_CONTROL_ALLOW_METHODS),
        (header::ACCESS_CONTROL_REQUEST_HEADERS, header::ACCESS_CONTROL_ALLOW_HEADERS),
    ] {
        if let Some(value) = head.headers.get(requested) {
            headers.insert(allowed, value.clone());
        }
    }
    response
}
