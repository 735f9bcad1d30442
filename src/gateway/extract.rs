//! Extractors that parse ids from the path and authorize access to them. Another user's function
//! results in 403, and another user's call in 404. An invalid id gets a JSON error response.

use std::sync::Arc;

use axum::extract::{FromRequestParts, RawPathParams};
use http::request::Parts;

use super::access::RequestPrincipal;
use super::error::ApiError;
use super::state::GatewayState;
use crate::id::{CallId, FunctionKey, Name, NodeId};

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

impl<S: Send + Sync> FromRequestParts<S> for FunctionPath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let params = params(parts, state).await?;
        let key = FunctionKey::new(&param(&params, "user"), &param(&params, "name"))?;
        RequestPrincipal::from_request_parts(parts, state).await?.authorize(&key.user)?;
        Ok(Self(key))
    }
}

/// The `{id}` of a node.
#[derive(Debug)]
pub struct NodePath(pub NodeId);

impl<S: Send + Sync> FromRequestParts<S> for NodePath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let params = params(parts, state).await?;
        Ok(Self(param(&params, "id").parse()?))
    }
}

impl FromRequestParts<Arc<GatewayState>> for CallPath {
    type Rejection = ApiError;

    async fn from_request_parts(
        parts: &mut Parts,
        gateway: &Arc<GatewayState>,
    ) -> Result<Self, ApiError> {
        let call = call_id(parts, gateway).await?;
        let principal = RequestPrincipal::from_request_parts(parts, gateway).await?;
        if let Some(user) = principal.user_filter() {
            gateway.handles.records.check_owner(call, user, principal.since_ms).await?;
        }
        Ok(Self(call))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for UserPath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        Ok(Self(Name::new(&param(&params(parts, state).await?, "user"))?))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for TokenPath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        Ok(Self(param(&params(parts, state).await?, "token")))
    }
}

/// Parses the call id without checking ownership. The handler must filter its results by user.
pub async fn call_id<S: Send + Sync>(parts: &mut Parts, state: &S) -> Result<CallId, ApiError> {
    Ok(param(&params(parts, state).await?, "id").parse()?)
}

async fn params<S: Send + Sync>(parts: &mut Parts, state: &S) -> Result<RawPathParams, ApiError> {
    RawPathParams::from_request_parts(parts, state)
        .await
        .map_err(|error| ApiError::invalid(format!("invalid path: {error}")))
}

/// Returns a path parameter, or an empty string (never a valid id) if there is none. An overlong
/// value is truncated for quoting in an error, and remains invalid.
fn param(params: &RawPathParams, name: &str) -> String {
    let value = params.iter().find(|(key, _)| *key == name).map_or("", |(_, value)| value);
    value.chars().take(MAX_QUOTED).collect()
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::body::Body;
    use axum::routing::get;
    use http::Request;
    use http_body_util::BodyExt;
    use tower::ServiceExt;

    use super::*;
    use crate::api::calls::ErrorBody;
    use crate::gateway::access::RequestCaller;
    use crate::wire::users::{UserQuotas, UserRole};

    /// Skips the ownership check, which needs a node.
    struct AnyCallPath(CallId);

    impl<S: Send + Sync> FromRequestParts<S> for AnyCallPath {
        type Rejection = ApiError;

        async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
            call_id(parts, state).await.map(Self)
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
        let (name, quotas) = (Name::new("alice").unwrap(), UserQuotas::default());
        let caller = RequestPrincipal { name, role, quotas, since_ms: 0, bearer_token_hash: None };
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
