//! The route table: paths, methods and access levels.

use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::handler::Handler;
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, MethodRouter, any, on};
use faasm_types::errno::Errno;
use http::Uri;

use crate::admission::access::{RouteAccess, UserDirectory};
use crate::admission::guard::guard;
use crate::calls::{inspection, invoke, schedules};
use crate::cluster::{
    backup, certs, damage, gc, join, links, monitor, nodes, removal, replicas, restore_notice,
    upgrade,
};
use crate::error::ApiError;
use crate::functions::{secrets, versions};
use crate::state::{self, GatewayState, HandlerResult};
use crate::{actors, audit, calls, files, functions, objects, openapi, page, users, values};

/// One method of one path.
pub struct RouteRow<S> {
    path: &'static str,
    method: &'static str,
    access: RouteAccess,
    handler: MethodRouter<S>,
}

/// Every route of a node. Each must declare its access level.
fn table() -> Vec<RouteRow<Arc<GatewayState>>> {
    tenant_routes().into_iter().chain(cluster_routes()).collect()
}

/// The functions, calls and data of users.
fn tenant_routes() -> Vec<RouteRow<Arc<GatewayState>>> {
    use RouteAccess::User;
    vec![
        row("POST", "/v1/functions/{user}/{name}/invoke", User, invoke::invoke),
        row("POST", "/v1/functions/{user}/{name}/call", User, invoke::call),
        row("POST", "/v1/functions/{user}/{name}/messages", User, actors::messages::send),
        row("GET", "/v1/functions/{user}/{name}", User, functions::show),
        row("PUT", "/v1/functions/{user}/{name}", User, functions::put),
        row("DELETE", "/v1/functions/{user}/{name}", User, functions::delete),
        row("PATCH", "/v1/functions/{user}/{name}", User, functions::patch),
        row("GET", "/v1/functions/{user}/{name}/versions", User, versions::list),
        row("POST", "/v1/functions/{user}/{name}/rollback", User, versions::rollback),
        row("GET", "/v1/functions/{user}/{name}/module", User, versions::download),
        row("GET", "/v1/functions/{user}/{name}/stack", User, inspection::function_stack),
        row("GET", "/v1/functions/{user}/{name}/profile", User, inspection::function_profile),
        row("GET", "/v1/functions", User, functions::list),
        row("GET", "/v1/function-activity", User, monitor::activity),
        row("GET", "/v1/actors", User, actors::list),
        row("GET", "/v1/actors/{user}/{name}", User, actors::show),
        row("DELETE", "/v1/actors/{user}/{name}", User, actors::delete),
        row("POST", "/v1/actors/{user}/{name}/upgrade", User, actors::maintenance::upgrade),
        row("POST", "/v1/actors/{user}/{name}/export", User, actors::maintenance::export),
        row("POST", "/v1/actors/{user}/{name}/import", User, actors::maintenance::import),
        row("GET", "/v1/actors/{user}/{name}/failed", User, actors::failed::list),
        row("GET", "/v1/actors/{user}/{name}/failed/input", User, actors::failed::input),
        row("POST", "/v1/actors/{user}/{name}/failed/retry", User, actors::failed::retry),
        row("POST", "/v1/actors/{user}/{name}/failed/discard", User, actors::failed::discard),
        row("GET", "/v1/schedules", User, schedules::list),
        row("PUT", "/v1/schedules/{user}/{name}", User, schedules::put),
        row("DELETE", "/v1/schedules/{user}/{name}", User, schedules::delete),
        row("POST", "/v1/schedules/{user}/{name}/run", User, schedules::run),
        row("POST", "/v1/schedules/{user}/{name}/pause", User, schedules::pause),
        row("POST", "/v1/schedules/{user}/{name}/resume", User, schedules::resume),
        row("GET", "/v1/calls", User, calls::list),
        row("GET", "/v1/calls/{id}", User, calls::show),
        row("DELETE", "/v1/calls/{id}", User, calls::cancel),
        row("POST", "/v1/calls/{id}/retry", User, calls::retry),
        row("POST", "/v1/calls/{id}/suspend", User, calls::suspend),
        row("POST", "/v1/calls/{id}/resume", User, calls::resume),
        row("POST", "/v1/calls/{id}/continue", User, calls::continue_job),
        row("POST", "/v1/calls/{id}/signal", User, calls::signal),
        row("GET", "/v1/calls/{id}/request", User, calls::request),
        row("GET", "/v1/calls/{id}/input", User, calls::input),
        row("GET", "/v1/calls/{id}/output", User, calls::output),
        row("GET", "/v1/calls/{id}/logs", User, calls::logs),
        row("GET", "/v1/calls/{id}/stack", User, inspection::call_stack),
        row("GET", "/v1/calls/{id}/profile", User, inspection::call_profile),
        row("PUT", "/v1/calls/{id}/stdin", User, calls::stdin),
        row("GET", "/v1/calls/{id}/files", User, files::jobs::list),
        row("DELETE", "/v1/calls/{id}/files", User, files::jobs::delete_all),
        row("GET", "/v1/calls/{id}/files/{*path}", User, files::jobs::get),
        row("PUT", "/v1/calls/{id}/files/{*path}", User, files::jobs::put),
        row("DELETE", "/v1/calls/{id}/files/{*path}", User, files::jobs::delete),
        row("GET", "/v1/calls/{id}/wanted", User, files::lazy_upload::wanted),
        row("PUT", "/v1/calls/{id}/wanted/{part}", User, files::lazy_upload::put),
        row("POST", "/v1/calls/{id}/wanted/{part}", User, files::lazy_upload::offer),
        row("GET", "/v1/calls/{id}/tree", User, monitor::tree),
        row("GET", "/v1/jobs", User, monitor::jobs),
        row("GET", "/v1/state/{user}", User, values::list),
        row("GET", "/v1/state/{user}/{*key}", User, values::get),
        row("PUT", "/v1/state/{user}/{*key}", User, values::put),
        row("DELETE", "/v1/state/{user}/{*key}", User, values::delete),
        row("GET", "/v1/value-content/{user}/{*key}", User, values::content),
        row("GET", "/v1/value-info/{user}/{*key}", User, values::info),
        row("GET", "/v1/files/{user}", User, files::get),
        row("PUT", "/v1/files/{user}", User, files::put),
        row("GET", "/v1/files/{user}/", User, files::get),
        row("PUT", "/v1/files/{user}/", User, files::put),
        row("GET", "/v1/files/{user}/{*path}", User, files::get),
        row("PUT", "/v1/files/{user}/{*path}", User, files::put),
        row("DELETE", "/v1/files/{user}/{*path}", User, files::delete),
        row("POST", "/v1/files/{user}/{*path}", User, files::post),
        row("GET", "/v1/secrets", User, secrets::list),
        row("PUT", "/v1/secrets/{user}/{name}", User, secrets::put),
        row("DELETE", "/v1/secrets/{user}/{name}", User, secrets::delete),
        row("GET", "/v1/file-content/{user}/{*path}", User, files::views::content),
        row("GET", "/v1/file-info/{user}/{*path}", User, files::views::info),
        row("GET", "/v1/file-usage/{user}/{*path}", User, files::views::usage),
        row("GET", "/v1/file-archive/{user}/{*path}", User, files::views::archive),
        row("GET", "/v1/file-list/{user}", User, files::views::list),
        row("GET", "/v1/file-list/{user}/{*path}", User, files::views::list),
        row("GET", "/v1/locks", User, values::locks),
        row("POST", "/v1/object-sessions/{user}/{session}/objects", User, objects::put),
        row("PUT", "/v1/object-sessions/{user}/{session}", User, objects::renew_session),
        row("PUT", "/v1/object-sessions/{user}/{session}/hold", User, objects::hold_session),
        row("DELETE", "/v1/object-sessions/{user}/{session}", User, objects::close_session),
        row("GET", "/v1/objects/{user}/{object}", User, objects::get),
        row("DELETE", "/v1/objects/{user}/{object}", User, objects::release),
        row("POST", "/v1/object-releases/{user}", User, objects::release_many),
    ]
}

/// The status and the administration of the cluster.
fn cluster_routes() -> Vec<RouteRow<Arc<GatewayState>>> {
    use RouteAccess::{Admin, Open, User};
    vec![
        row("GET", "/v1/shards", User, values::shards),
        row("GET", "/v1/whoami", User, users::whoami),
        row("GET", "/v1/users", Admin, users::list),
        row("PUT", "/v1/users/{user}", Admin, users::add),
        row("PATCH", "/v1/users/{user}", Admin, users::set),
        row("DELETE", "/v1/users/{user}", Admin, users::remove),
        row("POST", "/v1/users/{user}/tokens", Admin, users::create_token),
        row("DELETE", "/v1/users/{user}/tokens", Admin, users::revoke_all),
        row("DELETE", "/v1/users/{user}/tokens/{token}", Admin, users::revoke),
        row("GET", "/v1/backup", Admin, backup::download),
        row("PUT", "/v1/backup/stored", Admin, backup::stored),
        row("GET", "/v1/restore", Admin, backup::restore_status),
        row("PUT", "/v1/restore", Admin, backup::restore),
        row("DELETE", "/v1/restore", Admin, backup::abandon_restore),
        row("GET", "/v1/nodes", User, nodes::list),
        row("GET", "/v1/nodes/redundancy", User, nodes::redundancy),
        row("GET", "/v1/nodes/replicas", User, replicas::get),
        row("PUT", "/v1/nodes/replicas", Admin, replicas::set),
        row("GET", "/v1/nodes/usage", User, monitor::usage),
        row("GET", "/v1/nodes/demand", User, monitor::demand),
        row("POST", "/v1/nodes/join", Open, join::join),
        row("GET", "/v1/nodes/self", Admin, join::show_self),
        row("GET", "/v1/nodes/tokens", Admin, join::list_tokens),
        row("POST", "/v1/nodes/tokens", Admin, join::create_token),
        row("DELETE", "/v1/nodes/tokens/{name}", Admin, join::revoke_token),
        row("DELETE", "/v1/nodes/{id}", Admin, join::remove),
        row("PUT", "/v1/nodes/{id}/drain", Admin, join::drain),
        row("DELETE", "/v1/nodes/{id}/drain", Admin, join::undrain),
        row("POST", "/v1/nodes/{id}/measure", Admin, links::measure),
        row("GET", "/v1/upgrade", Admin, upgrade::status),
        row("POST", "/v1/upgrade/finalize", Admin, upgrade::finalize),
        row("POST", "/v1/gc", Admin, gc::collect),
        row("POST", "/v1/shards/verify", Admin, damage::verify),
        row("GET", "/v1/shards/damage", Admin, damage::list),
        row("GET", "/v1/audit", Admin, audit::query::list),
        row("GET", "/v1/certs", Admin, certs::list),
        row("GET", "/v1/certs/ca", Open, certs::ca_certificates),
        row("GET", "/v1/certs/ca/proof/{token}", Open, certs::ca_proof),
        row("POST", "/v1/certs/rotate", Admin, certs::rotate),
        row("GET", "/metrics", Admin, nodes::metrics),
        row("GET", "/healthz", Open, nodes::health),
        row("GET", "/readyz", Open, nodes::ready),
        row("GET", "/v1/openapi.json", Open, openapi_document),
        row("GET", "/", Open, page::index),
        row("GET", "/page/{file}", Open, page::file),
    ]
}

/// `GET /v1/openapi.json`: the OpenAPI document for the route table.
async fn openapi_document() -> HandlerResult {
    static DOCUMENT: LazyLock<serde_json::Value> = LazyLock::new(|| {
        openapi::document(table().iter().map(|row| (row.method, row.path, row.access)))
    });
    state::json_ok(&*DOCUMENT)
}

pub(super) fn row<S, T: 'static>(
    method: &'static str,
    path: &'static str,
    access: RouteAccess,
    handler: impl Handler<T, S>,
) -> RouteRow<S>
where
    S: Clone + Send + Sync + 'static,
{
    let filter = match method {
        "POST" => MethodFilter::POST,
        "PUT" => MethodFilter::PUT,
        "PATCH" => MethodFilter::PATCH,
        "DELETE" => MethodFilter::DELETE,
        _ => MethodFilter::GET,
    };
    RouteRow { path, method, access, handler: on(filter, handler) }
}

/// The method and the path of every route.
pub fn paths() -> Vec<(&'static str, &'static str)> {
    table().iter().map(|row| (row.method, row.path)).collect()
}

pub fn router(gateway: Arc<GatewayState>) -> Router {
    let directory = gateway.directory.clone();
    let restore_notice = from_fn_with_state(gateway.clone(), restore_notice::add_header);
    let mut rows = table();
    for row in rows.iter_mut().filter(|row| removal::is_guarded(row.method, row.path)) {
        let guard = from_fn_with_state(gateway.clone(), removal::guard_write);
        row.handler = std::mem::take(&mut row.handler).route_layer(guard);
    }
    build(rows, directory).layer(restore_notice).with_state(gateway)
}

/// Builds a router that enforces each route's access level. Unknown paths also require a user, so
/// that unauthenticated clients get 401 instead of 404.
pub(super) fn build<S: Clone + Send + Sync + 'static>(
    rows: Vec<RouteRow<S>>,
    directory: Arc<UserDirectory>,
) -> Router<S> {
    let mut paths: Vec<(&'static str, String, MethodRouter<S>)> = Vec::new();
    for RouteRow { path, method, access, handler } in rows {
        let handler = handler.route_layer(from_fn_with_state((directory.clone(), access), guard));
        match paths.iter_mut().find(|(known, ..)| *known == path) {
            Some((_, allow, methods)) => {
                *allow = format!("{allow}, {}", allow_header_value(method));
                *methods = std::mem::take(methods).merge(handler);
            }
            None => paths.push((path, allow_header_value(method).to_owned(), handler)),
        }
    }
    let mut router = Router::new();
    for (path, allow, methods) in paths {
        let reject_method = move || async move { ApiError::method_not_allowed(&allow) };
        router = router.route(path, methods.fallback(reject_method));
    }
    let users = from_fn_with_state((directory, RouteAccess::User), guard);
    let fallback: MethodRouter = any(not_found);
    router.fallback_service(fallback.layer(users))
}

/// Formats a method for the `Allow` header. GET implies HEAD.
fn allow_header_value(method: &str) -> &str {
    if method == "GET" { "GET, HEAD" } else { method }
}

async fn not_found(uri: Uri) -> Response {
    let path: String = uri.path().chars().take(80).collect();
    let detail = format!("path {path} not found; functions are at /v1/functions/USER/NAME");
    ApiError::new(Errno::NoEnt, detail).into_response()
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use faasm_api::calls::ErrorBody;
    use faasm_wire::users::UserRole;
    use http::{Request, StatusCode};
    use http_body_util::BodyExt;
    use tokio::sync::watch;
    use tower::ServiceExt;

    use super::*;
    use crate::admission::access::{RequestCaller, RequestPrincipal, unauthorized};

    /// The same routes over handlers that need no node: each answers 299.
    fn routes() -> Vec<RouteRow<()>> {
        let reached = async || StatusCode::from_u16(299).unwrap();
        table().into_iter().map(|r| row(r.method, r.path, r.access, reached)).collect()
    }

    fn routed() -> Router {
        build(routes(), Arc::new(UserDirectory::unguarded()))
    }

    async fn ask(role: Option<UserRole>, method: &str, path: &str) -> Response {
        let mut request = Request::builder().method(method).uri(path).body(Body::empty()).unwrap();
        let known = role.map(|role| RequestPrincipal::for_test("alice", role));
        let caller = known.ok_or_else(|| unauthorized("the request has no token"));
        request.extensions_mut().insert(RequestCaller(caller));
        routed().oneshot(request).await.unwrap()
    }

    async fn status(role: Option<UserRole>, method: &str, path: &str) -> u16 {
        ask(role, method, path).await.status().as_u16()
    }

    #[tokio::test]
    async fn every_route_is_behind_the_access_it_declares() {
        for route in table() {
            let (method, path) = (route.method, route.path.replace(['{', '}'], ""));
            let reached = (
                status(None, method, &path).await,
                status(Some(UserRole::User), method, &path).await,
                status(Some(UserRole::Admin), method, &path).await,
            );
            let expected = match route.access {
                RouteAccess::Open => (299, 299, 299),
                RouteAccess::User => (401, 299, 299),
                RouteAccess::Admin => (401, 403, 299),
            };
            assert_eq!(reached, expected, "{method} {path}");
        }
    }

    #[test]
    fn what_is_open_or_for_admins_is_written_down_here_too() {
        let of = |access: RouteAccess| -> Vec<String> {
            let rows = table().into_iter().filter(|row| row.access == access);
            rows.map(|row| format!("{} {}", row.method, row.path)).collect()
        };
        // A joining node presents a join token, the CA certificate is public, and the web UI and
        // the OpenAPI document are the same for all clusters.
        let open = [
            "POST /v1/nodes/join",
            "GET /v1/certs/ca",
            "GET /v1/certs/ca/proof/{token}",
            "GET /healthz",
            "GET /readyz",
            "GET /v1/openapi.json",
            "GET /",
            "GET /page/{file}",
        ];
        assert_eq!(of(RouteAccess::Open), open);
        let users = of(RouteAccess::User);
        for path in ["/v1/users", "/metrics"] {
            assert!(!users.iter().any(|route| route.contains(path)), "{path} is for admins");
        }
    }

    #[test]
    fn no_response_in_the_openapi_document_is_both_json_and_bytes() {
        let document = openapi::document(table().iter().map(|r| (r.method, r.path, r.access)));
        for RouteRow { method, path, .. } in table() {
            let operation = &document["paths"][path.replace("{*", "{")][method.to_lowercase()];
            for (status, response) in operation["responses"].as_object().unwrap() {
                let Some(types) = response["content"].as_object() else { continue };
                let is_mixed = types.contains_key("application/json") && types.len() > 1;
                assert!(!is_mixed, "{method} {path}: give each form of {status} its own route");
            }
        }
    }

    #[tokio::test]
    async fn unknown_paths_and_methods_are_answered_as_json_to_users() {
        let body = async |response: Response| -> ErrorBody {
            let bytes = response.into_body().collect().await.unwrap().to_bytes();
            serde_json::from_slice(&bytes).unwrap()
        };
        let fallback = ask(Some(UserRole::User), "GET", "/v2/nodes").await;
        assert_eq!(fallback.status(), 404);
        let fallback = body(fallback).await;
        assert!(
            fallback.error.code == "FAASM_ENOENT" && fallback.error.detail.contains("/v2/nodes")
        );
        assert_eq!(status(None, "GET", "/v2/nodes").await, 401);
        let wrong = ask(Some(UserRole::User), "POST", "/v1/users/x").await;
        assert_eq!(wrong.status(), 405);
        assert_eq!(wrong.headers()["allow"], "PUT, PATCH, DELETE");
        let wrong = ask(Some(UserRole::User), "POST", "/v1/state/x/k").await;
        assert_eq!(wrong.headers()["allow"], "GET, HEAD, PUT, DELETE");
        assert_eq!(body(wrong).await.error.code, "FAASM_ENOSYS");
    }

    #[tokio::test]
    async fn tricks_with_the_path_reach_no_other_route() {
        for path in [
            "//v1/users",
            "/v1//users",
            "/v1/users/",
            "/V1/users",
            "/v1/%75sers",
            "/v1/./users",
            "/v1/nodes/../users",
            "/metrics/",
            "//metrics",
            "/healthz/../metrics",
            "/v1/users%2f",
            "/healthz/%2e%2e/metrics",
        ] {
            let reached = status(Some(UserRole::User), "GET", path).await;
            assert!(matches!(reached, 403..=405), "{path}: {reached}");
            assert_eq!(status(None, "GET", path).await, 401, "{path}");
        }
    }

    #[tokio::test]
    async fn a_request_that_waits_is_cut_off_when_its_token_is_revoked() {
        let (users, known) = watch::channel(Arc::default());
        let hold = row("GET", "/wait", RouteAccess::User, std::future::pending::<()>);
        let router: Router = build(vec![hold], Arc::new(UserDirectory::new(known, true)));
        let mut request = Request::get("/wait").body(Body::empty()).unwrap();
        let token = Some(faasm_wire::consensus::members::TokenHash::of("x"));
        let caller = RequestPrincipal {
            bearer_token_hash: token,
            ..RequestPrincipal::for_test("alice", UserRole::User)
        };
        request.extensions_mut().insert(RequestCaller(Ok(caller)));
        let response = router.oneshot(request).await.unwrap();
        assert_eq!(response.status(), 401);
        drop(users);
    }
}
