//! Extractors that parse ids from the path and authorize access to them. Another user's function
//! results in 403, and another user's call in 404. An invalid id gets a JSON error response.

use std::sync::Arc;

use axum::extract::{FromRequestParts, RawPathParams};
use faasm_types::id::{CallId, FunctionKey, Name, NodeId};
use faasm_wire::calls::CallRecord;
use http::request::Parts;

use super::query;
use crate::admission::access::RequestPrincipal;
use crate::error::ApiError;
use crate::state::GatewayState;

/// Longest path segment quoted in an error.
const MAX_QUOTED: usize = 80;

/// A `{user}/{name}` that the caller may access.
#[derive(Debug)]
pub struct FunctionPath(pub FunctionKey);

/// The `{id}` of a call that the caller may access.
#[derive(Debug)]
pub struct CallPath(pub CallId);

/// The `{user}` of an admin route.
#[derive(Debug)]
pub struct UserPath(pub Name);

/// The `{token}` of an admin route.
#[derive(Debug)]
pub struct TokenPath(pub String);

/// Rejects a request that has any query parameter.
#[derive(Debug)]
pub struct EmptyQuery;

impl<S: Send + Sync> FromRequestParts<S> for EmptyQuery {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, ApiError> {
        query::require_empty(parts.uri.query()).map(|()| Self)
    }
}

impl<S: Send + Sync> FromRequestParts<S> for FunctionPath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let (user, name) = (id_param(parts, "user").await?, id_param(parts, "name").await?);
        let key = FunctionKey::new(&user, &name)?;
        RequestPrincipal::from_request_parts(parts, state).await?.authorize_function(&key)?;
        Ok(Self(key))
    }
}

/// The `{id}` of a node.
#[derive(Debug)]
pub struct NodePath(pub NodeId);

impl<S: Send + Sync> FromRequestParts<S> for NodePath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, ApiError> {
        Ok(Self(id_param(parts, "id").await?.parse()?))
    }
}

impl FromRequestParts<Arc<GatewayState>> for CallPath {
    type Rejection = ApiError;

    async fn from_request_parts(
        parts: &mut Parts,
        gateway: &Arc<GatewayState>,
    ) -> Result<Self, ApiError> {
        let call = call_id(parts).await?;
        let principal = RequestPrincipal::from_request_parts(parts, gateway).await?;
        if principal.user_filter().is_some() || principal.function_filter().is_some() {
            // Older calls belonged to an earlier user of the same name.
            let is_visible = |record: &CallRecord| {
                principal.user_filter().is_none_or(|user| {
                    record.user == user.as_str() && record.requested_us / 1000 >= principal.since_ms
                }) && principal.scope_includes(&format!("{}/{}", record.user, record.name))
            };
            gateway.handles.records.check_visible(call, is_visible).await?;
        }
        Ok(Self(call))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for UserPath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, ApiError> {
        Ok(Self(Name::new(&id_param(parts, "user").await?)?))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for TokenPath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, ApiError> {
        id_param(parts, "token").await.map(Self)
    }
}

/// Parses the call id without checking ownership. The handler must filter its results by user.
pub async fn call_id(parts: &mut Parts) -> Result<CallId, ApiError> {
    Ok(id_param(parts, "id").await?.parse()?)
}

/// Returns a path parameter, or an empty string (never a valid id) if there is none.
pub async fn path_param(parts: &mut Parts, name: &str) -> Result<String, ApiError> {
    let params = RawPathParams::from_request_parts(parts, &()).await;
    let params = params.map_err(|error| ApiError::invalid(format!("invalid path: {error}")))?;
    let value = params.iter().find(|(key, _)| *key == name).map_or("", |(_, value)| value);
    Ok(value.to_owned())
}

/// Like [`path_param`], but truncates an overlong id for quoting in an error. It remains invalid.
pub async fn id_param(parts: &mut Parts, name: &str) -> Result<String, ApiError> {
    Ok(path_param(parts, name).await?.chars().take(MAX_QUOTED).collect())
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::body::Body;
    use axum::routing::get;
    use faasm_api::calls::ErrorBody;
    use faasm_wire::users::UserRole;
    use http::Request;
    use http_body_util::BodyExt;
    use tower::ServiceExt;

    use super::*;
    use crate::admission::access::RequestCaller;

    /// Skips the ownership check, which needs a node.
    struct AnyCallPath(CallId);

    impl<S: Send + Sync> FromRequestParts<S> for AnyCallPath {
        type Rejection = ApiError;

        async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, ApiError> {
            call_id(parts).await.map(Self)
        }
    }

    async fn ask_as(role: UserRole, path: &str) -> (u16, String) {
        let router: Router = Router::new()
            .route(
                "/f/{user}/{name}",
                get(|FunctionPath(key): FunctionPath| async move { key.to_string() }),
            )
            .route(
                "/c/{id}",
                get(|AnyCallPath(call): AnyCallPath| async move { call.to_string() }),
            );
        let mut request = Request::get(path).body(Body::empty()).unwrap();
        let caller = RequestPrincipal::for_test("alice", role);
        request.extensions_mut().insert(RequestCaller(Ok(caller)));
        let response = router.oneshot(request).await.unwrap();
        let status = response.status().as_u16();
        let bytes = response.into_body().collect().await.unwrap().to_bytes();
        (status, String::from_utf8(bytes.to_vec()).unwrap())
    }

    async fn ask(path: &str) -> (u16, String) {
        ask_as(UserRole::User, path).await
    }

    #[tokio::test]
    async fn ids_are_taken_from_the_path() {
        assert_eq!(ask("/f/alice/a%2Eb").await, (200, "alice/a.b".to_owned()));
        let id = "0123456789abcdef0123456789abcdef";
        assert_eq!(ask(&format!("/c/{id}")).await, (200, id.to_owned()));
    }

    #[tokio::test]
    async fn invalid_ids_get_json_errors() {
        let long = format!("/f/alice/{}", "x".repeat(1000));
        for path in ["/f/a%2Fb/c", "/f/..%2F/c", "/f/%ff/c", "/c/zz", &long] {
            let (status, body) = ask(path).await;
            let body: ErrorBody = serde_json::from_str(&body).unwrap();
            assert_eq!((status, body.error.code.as_str()), (400, "FAASM_EINVAL"), "{path}");
            assert!(body.error.detail.len() < 300, "{path}");
        }
    }

    #[tokio::test]
    async fn functions_of_others_are_for_admins_only() {
        let (status, text) = ask("/f/bob/a").await;
        assert_eq!(status, 403, "{text}");
        assert_eq!(ask("/f/Alice/a").await.0, 403, "names tell upper case from lower case");
        assert_eq!(ask("/f/nobody/a").await, (403, text), "the same for a user that is none");
        assert_eq!(ask_as(UserRole::Admin, "/f/bob/a").await, (200, "bob/a".to_owned()));
    }
}
