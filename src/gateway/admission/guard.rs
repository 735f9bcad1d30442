//! The middleware in front of every route.

use std::sync::Arc;

use axum::extract::{MatchedPath, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use super::access::{RequestCaller, RouteAccess, UserDirectory, require_admin, unauthorized};
use super::revocation::run_while_authorized;
use super::scope::{self, RoutedRequest};

/// Enforces a route's access level and the token's scope, and ends the request if its caller loses
/// access meanwhile.
pub async fn guard(
    State((directory, access)): State<(Arc<UserDirectory>, RouteAccess)>,
    request: Request,
    next: Next,
) -> Response {
    if access == RouteAccess::Open {
        return next.run(request).await;
    }
    let principal = match request.extensions().get::<RequestCaller>() {
        Some(RequestCaller(Ok(principal))) => principal.clone(),
        Some(RequestCaller(Err(error))) => return error.clone().into_response(),
        None => return unauthorized("the request has no token").into_response(),
    };
    let is_for_admins = access == RouteAccess::Admin;
    if let Some(scope) = &principal.scope {
        let route = request.extensions().get::<MatchedPath>().map_or("", MatchedPath::as_str);
        let method = request.method();
        let query = request.uri().query();
        if let Err(error) =
            scope::check_request(scope, RoutedRequest { method, route, is_for_admins, query })
        {
            return error.into_response();
        }
    }
    if is_for_admins && let Err(error) = require_admin(&principal) {
        return error.into_response();
    }
    run_while_authorized(directory, principal, request, next).await
}
