//! The function registry: `/v1/functions`.

pub mod secrets;
pub mod versions;

use axum::body::HttpBody;
use axum::extract::Request;
use faasm_api::calls::{FunctionView, FunctionsView, OPEN_MODE_WARNING, SETTINGS_HEADER};
use faasm_api::schedules::DeletedFunctionView;
use faasm_deploy::{Committed, ConfigChange, DeployError, Deployed};
use faasm_types::id::FunctionKey;
use faasm_util::plural::counted;
use faasm_wire::function::FunctionEntry;
use faasm_wire::function::package::{InvalidPackage, MAX_PACKAGE};
use http::header::HOST;
use http::uri::Authority;
use http::{HeaderMap, Uri};

use crate::admission::access::RequestPrincipal;
use crate::audit::AuditNote;
use crate::calls::request;
use crate::error::ApiError;
use crate::input::body;
use crate::input::extract::{EmptyQuery, FunctionPath};
use crate::state::{self, Gateway, GatewayState, HandlerResult};

/// `GET /v1/functions`: lists the caller's functions, or all functions for an admin.
pub async fn list(
    gateway: Gateway,
    principal: RequestPrincipal,
    uri: Uri,
    headers: HeaderMap,
) -> HandlerResult {
    let user = request::parse_user_filter(uri.query())?;
    user.as_ref().map_or(Ok(()), |user| principal.authorize(user))?;
    let user = user.or(principal.user_filter().cloned());
    let functions = gateway.handles.consensus.functions(user.as_ref().map(|user| user.as_str()));
    let functions =
        functions.iter().map(|(key, entry)| view(&gateway, &headers, key, entry)).collect();
    state::json_ok(&FunctionsView { functions })
}

/// `GET /v1/functions/{user}/{name}`
pub async fn show(
    gateway: Gateway,
    principal: RequestPrincipal,
    FunctionPath(key): FunctionPath,
    _: EmptyQuery,
    headers: HeaderMap,
) -> HandlerResult {
    let entry = gateway.handles.consensus.function(&key);
    let entry = entry.ok_or_else(|| DeployError::NotFound(key.clone()))?;
    let mut view = view(&gateway, &headers, &key, &entry);
    if principal.function_filter().is_some() {
        // A token for invoking needs the limits, but must not learn the environment.
        view.settings = Default::default();
    }
    state::json_ok(&view)
}

/// Describes a function, with its URL on this node if it is an endpoint.
pub fn view(
    gateway: &GatewayState,
    headers: &HeaderMap,
    key: &FunctionKey,
    entry: &FunctionEntry,
) -> FunctionView {
    let url = gateway.web.filter(|_| entry.settings.http).map(|web| {
        let scheme = if web.is_tls { "https" } else { "http" };
        // A listener on all interfaces is reachable under the name that the client used here.
        let host = headers.get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
        match host.filter(|_| web.address.ip().is_unspecified()) {
            Some(host) => format!("{scheme}://{}:{}/{key}/", host.host(), web.address.port()),
            None => format!("{scheme}://{}/{key}/", web.address),
        }
    });
    FunctionView { url, ..FunctionView::new(key, entry) }
}

/// Describes the current version after a request to change it.
pub fn changed_view(
    gateway: &GatewayState,
    headers: &HeaderMap,
    key: &FunctionKey,
    committed: Committed,
) -> FunctionView {
    let Committed { entry, is_new, dropped, mut warnings } = committed;
    let is_open = gateway.directory.has_open_mode()
        && gateway.web.is_none_or(|web| web.address.ip().is_loopback())
        && !gateway.handles.consensus.users().requires_tokens();
    if is_open && entry.settings.http && !entry.settings.public {
        warnings.push(OPEN_MODE_WARNING.to_owned());
    }
    FunctionView { unchanged: !is_new, dropped, warnings, ..view(gateway, headers, key, &entry) }
}

/// `PUT /v1/functions/{user}/{name}`: uploads a function. Returns once the module and its layers
/// are durable on a majority of their replicas and every node with a live session has registered
/// the function.
pub async fn put(
    gateway: Gateway,
    principal: RequestPrincipal,
    FunctionPath(key): FunctionPath,
    request: Request,
) -> HandlerResult {
    let (head, body) = request.into_parts();
    let change = ConfigChange::parse(head.uri.query(), settings_header(&head.headers))?;
    faasm_deploy::check_upload(&gateway.handles, &key, &change).await?;
    let budget = gateway.budget.for_user(&principal.name);
    if body.size_hint().lower() > MAX_PACKAGE as u64 {
        return Err(DeployError::Package(InvalidPackage::TooLarge).into());
    }
    let buffered = body::read(body, gateway.options.body_bytes.min(MAX_PACKAGE), &budget).await?;
    let Deployed { committed, log, kept } =
        faasm_deploy::upload(&gateway.handles, &key, &change, buffered.bytes.clone()).await?;
    let view = changed_view(&gateway, &head.headers, &key, committed);
    change_response(&FunctionView { initialization_log: log, kept, ..view })
}

/// `PATCH /v1/functions/{user}/{name}`: changes the settings that the request names.
pub async fn patch(
    gateway: Gateway,
    FunctionPath(key): FunctionPath,
    request: Request,
) -> HandlerResult {
    let (head, body) = request.into_parts();
    let change = ConfigChange::parse_patch(head.uri.query(), settings_header(&head.headers))?;
    if body::read(body, 0, &gateway.budget).await.is_err() {
        return Err(ApiError::invalid(
            "this request takes no body; pass settings as query parameters or in the \
             Faasm-Settings header",
        ));
    }
    let Deployed { committed, log, .. } =
        faasm_deploy::reconfigure(&gateway.handles, &key, &change).await?;
    let view = changed_view(&gateway, &head.headers, &key, committed);
    change_response(&FunctionView { initialization_log: log, ..view })
}

fn settings_header(headers: &HeaderMap) -> Option<&[u8]> {
    headers.get(SETTINGS_HEADER).map(|value| value.as_bytes())
}

/// Responds to a change, and names the resulting version in the audit log.
pub fn change_response(view: &FunctionView) -> HandlerResult {
    let note = AuditNote(format!("version={} module={:.12}", view.version_number, view.hash));
    Ok(note.attach(state::json_ok(view)?))
}

/// `DELETE /v1/functions/{user}/{name}`
pub async fn delete(gateway: Gateway, FunctionPath(key): FunctionPath, uri: Uri) -> HandlerResult {
    let mut warnings = Vec::new();
    if request::parse_flag(uri.query(), "with_actors")? {
        let deleted = faasm_deploy::delete_with_actors(&gateway.handles, &key).await?;
        if deleted.failed_messages > 0 {
            let failed_messages = counted(deleted.failed_messages, "failed message");
            warnings.push(format!("its actors were deleted with {failed_messages}"));
        }
    } else {
        faasm_deploy::delete(&gateway.handles, &key).await?;
    }
    warnings.extend(crate::calls::schedules::warnings_after_deletion(&gateway, &key).await);
    state::json_ok(&DeletedFunctionView { deleted: key.to_string(), warnings })
}
