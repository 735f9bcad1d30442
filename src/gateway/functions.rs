//! The function registry: `/v1/functions`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::HttpBody;
use axum::extract::Request;
use bytes::Bytes;
use http::header::HOST;
use http::uri::Authority;
use http::{HeaderMap, StatusCode, Uri};
use tokio::runtime::Handle;

use super::access::RequestPrincipal;
use super::error::ApiError;
use super::extract::{EmptyQuery, FunctionPath};
use super::state::{self, Gateway, GatewayState, HandlerResult};
use super::{body, request, upload};
use crate::api::calls::{DeletedView, FunctionView, FunctionsView};
use crate::clock::now_ms;
use crate::errno::Errno;
use crate::handles::NodeHandles;
use crate::id::{BlobHash, FunctionKey};
use crate::wire::consensus::{CommandResponse, ConsensusCommand};
use crate::wire::function::{FunctionEntry, FunctionPut, FunctionSettings};
use crate::wire::module::{InvalidModule, MAX_MODULE, check_program};

/// Sized for 128 MiB of code on one busy core.
const COMPILE_TIMEOUT: Duration = Duration::from_secs(1800);
/// Timeout for storing a module durably on a majority of its replicas.
const STORE_TIMEOUT: Duration = Duration::from_secs(60);
/// How often an upload checks whether its node was removed; well within the time for which a
/// removed node keeps serving.
const REMOVAL_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Much longer than a leader election.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);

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
    FunctionPath(key): FunctionPath,
    _: EmptyQuery,
    headers: HeaderMap,
) -> HandlerResult {
    let entry = gateway.handles.consensus.function(&key).ok_or_else(|| function_not_found(&key))?;
    state::json_ok(&view(&gateway, &headers, &key, &entry))
}

/// Describes a function, with its URL on this node if it is an endpoint.
fn view(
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

/// Returns once this node has been removed from the cluster, and so can no longer store a module.
/// Nothing has been registered at that point, so the client can safely repeat its upload.
async fn wait_for_node_removal(handles: &NodeHandles) -> ApiError {
    let (node, consensus, net) = (handles.node, &handles.consensus, &handles.net);
    while !consensus.membership().was_removed(node)
        && (consensus.session_is_live() || !net.was_removed())
    {
        tokio::time::sleep(REMOVAL_POLL_INTERVAL).await;
    }
    let detail = format!("node {node} was removed from the cluster; upload through another node");
    ApiError::new(Errno::Unavailable, detail)
}

/// `PUT /v1/functions/{user}/{name}`: uploads a function. Returns once the module is durable on a
/// majority of its replicas and every node with a live session has registered the function.
pub async fn put(
    gateway: Gateway,
    principal: RequestPrincipal,
    FunctionPath(key): FunctionPath,
    request: Request,
) -> HandlerResult {
    let (head, body) = request.into_parts();
    let (limits, options) = upload::parse(head.uri.query())?;
    let mut settings = upload::parse_settings(&head.headers)?;
    settings.stdout_is_output |= upload::wants_stdout(head.uri.query())?;
    settings.threads = upload::parse_threads(head.uri.query())?.unwrap_or(settings.threads);
    settings.snapshot = upload::parse_snapshot(head.uri.query())?.or(settings.snapshot);
    upload::parse_endpoint(head.uri.query(), &mut settings)?;
    upload::check_settings(&mut settings)?;
    let handles = &gateway.handles;
    upload::check_domains(&key.user, &settings.domains, &handles.consensus.users())?;
    let allowed =
        || handles.functions.network_rules(&handles.calls.node.consensus.network_policy(&key.user));
    upload::check_network(&key.user, &settings.network, allowed)?;
    upload::check_pins(&options.pin, || handles.consensus.members())?;
    let budget = gateway.budget.for_user(&principal.name);
    if body.size_hint().lower() > MAX_MODULE as u64 {
        return Err(upload::invalid_module_error(InvalidModule::TooLarge));
    }
    let buffered = body::read(body, gateway.options.body_bytes.min(MAX_MODULE), &budget).await?;
    let wasm = buffered.bytes.clone();
    upload::check_module(&wasm)?;
    let size = wasm.len() as u64;
    let hash = validate_and_hash(wasm.clone(), handles.net.runtime()).await?;
    let store = async {
        let compiling = handles.functions.compile(hash, wasm.clone());
        let compiled = tokio::time::timeout(COMPILE_TIMEOUT, compiling).await;
        compiled.map_err(|_| compile_timeout_error())??;
        handles.blobs.put(wasm, Instant::now() + STORE_TIMEOUT).await?;
        // The artifact then precedes the function in the log, so no first call has to compile.
        handles.functions.wait_for_artifact(&hash).await;
        Ok::<_, ApiError>(())
    };
    tokio::select! {
        biased;
        error = wait_for_node_removal(handles) => return Err(error),
        stored = store => stored?,
    }
    let mut entry = FunctionEntry {
        wasm: hash,
        size,
        version: 0,
        uploaded_ms: now_ms(),
        limits,
        options,
        settings: Arc::new(settings),
    };
    let (user, name, proposed) = (key.user.to_string(), key.name.to_string(), entry.clone());
    let command = match *entry.settings == FunctionSettings::default() {
        true => ConsensusCommand::PutFunction { user, name, entry: proposed },
        false => {
            let put =
                FunctionPut { user, name, entry: proposed, settings: entry.settings.to_json() };
            ConsensusCommand::PutFunctionWithSettings(Box::new(put))
        }
    };
    entry.version = commit_change(&gateway, &key, command).await?;
    tracing::info!(function = %key, hash = %hash, version = entry.version, "function uploaded");
    state::json_ok(&view(&gateway, &head.headers, &key, &entry))
}

/// `DELETE /v1/functions/{user}/{name}`
pub async fn delete(
    gateway: Gateway,
    FunctionPath(key): FunctionPath,
    _: EmptyQuery,
) -> HandlerResult {
    let (user, name) = (key.user.to_string(), key.name.to_string());
    commit_change(&gateway, &key, ConsensusCommand::DeleteFunction { user, name }).await?;
    tracing::info!(function = %key, "function deleted");
    state::json_ok(&DeletedView { deleted: key.to_string() })
}

/// Commits a registry change and waits until every live node has applied it. Returns its log index.
async fn commit_change(
    gateway: &GatewayState,
    key: &FunctionKey,
    command: ConsensusCommand,
) -> Result<u64, ApiError> {
    let consensus = &gateway.handles.consensus;
    let applied = consensus.propose(command, Instant::now() + PROPOSAL_TIMEOUT).await?;
    match applied.response {
        CommandResponse::Done | CommandResponse::Joined(_) | CommandResponse::Lock(_) => {}
        CommandResponse::NotFound => return Err(function_not_found(key)),
        CommandResponse::Rejected(reason) => return Err(ApiError::invalid(reason)),
        CommandResponse::OverQuota(reason) => {
            return Err(ApiError::new(Errno::Quota, reason).with_status(StatusCode::FORBIDDEN));
        }
    }
    gateway.wait_for_propagation(applied.index, &format!("the change to {key}")).await?;
    Ok(applied.index)
}

/// Validates and hashes a module on the blocking pool, so that no control thread is stalled.
async fn validate_and_hash(bytes: Bytes, control: &Handle) -> Result<BlobHash, ApiError> {
    let work = move || {
        check_program(&bytes).map(|()| BlobHash::of(&bytes)).map_err(upload::invalid_module_error)
    };
    let failed = |error| ApiError::internal(format!("failed to validate the module: {error}"));
    control.spawn_blocking(work).await.map_err(failed)?
}

fn function_not_found(key: &FunctionKey) -> ApiError {
    let detail =
        format!("function {key} not found; list functions with `faasm functions {}`", key.user);
    ApiError::new(Errno::NoEnt, detail)
}

fn compile_timeout_error() -> ApiError {
    let detail = format!("the module did not compile within {} s", COMPILE_TIMEOUT.as_secs());
    ApiError::new(Errno::TimedOut, detail)
}
