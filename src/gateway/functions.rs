//! The function registry: `/v1/functions`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::HttpBody;
use axum::extract::Request;
use http::header::HOST;
use http::uri::Authority;
use http::{HeaderMap, StatusCode, Uri};

use super::access::RequestPrincipal;
use super::error::ApiError;
use super::extract::{EmptyQuery, FunctionPath};
use super::snapshots::{self, TakenSnapshot};
use super::state::{self, Gateway, GatewayState, HandlerResult};
use super::upload::package::{self, CheckedPackage};
use super::{body, request, upload};
use crate::api::calls::{FunctionView, FunctionsView};
use crate::clock::now_ms;
use crate::consensus::check_function_quota;
use crate::errno::Errno;
use crate::handles::NodeHandles;
use crate::id::FunctionKey;
use crate::wire::consensus::{CommandResponse, ConsensusCommand};
use crate::wire::function::{FunctionEntry, StoredBlob};
use crate::wire::package::{InvalidPackage, MAX_PACKAGE};
use crate::wire::versions::{PutCondition, put_command};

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
    principal: RequestPrincipal,
    FunctionPath(key): FunctionPath,
    _: EmptyQuery,
    headers: HeaderMap,
) -> HandlerResult {
    let entry = gateway.handles.consensus.function(&key).ok_or_else(|| function_not_found(&key))?;
    let mut view = view(&gateway, &headers, &key, &entry);
    if principal.function_filter().is_some() {
        // A token for invoking needs the limits, but must not learn the environment.
        view.settings = Default::default();
    }
    state::json_ok(&view)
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
    handles.consensus.secrets().check_references(&key.user, &settings)?;
    let budget = gateway.budget.for_user(&principal.name);
    if body.size_hint().lower() > MAX_PACKAGE as u64 {
        return Err(package::invalid_package_error(InvalidPackage::TooLarge));
    }
    let buffered = body::read(body, gateway.options.body_bytes.min(MAX_PACKAGE), &budget).await?;
    upload::check_module(&buffered.bytes)?;
    let package = CheckedPackage::check(handles, &key.user, buffered.bytes.clone()).await?;
    package.apply_to(&mut settings);
    let StoredBlob { hash, size } = package.module;
    let mut entry = FunctionEntry {
        wasm: hash,
        size,
        version: 0,
        uploaded_ms: 0,
        limits,
        options,
        settings: Arc::new(settings),
        meta: Default::default(),
    };
    let snapshot = tokio::select! {
        biased;
        error = wait_for_node_removal(handles) => return Err(error),
        stored = store(&gateway, &key, &entry, &package) => stored?,
    };
    let settings = Arc::make_mut(&mut entry.settings);
    (settings.image, settings.image_key) = (snapshot.image, snapshot.image_key);
    handles.consensus.encrypt_settings(&key.user, settings).await?;
    entry.uploaded_ms = now_ms();
    entry.meta.defaults = package.defaults.clone();
    let command = put_command(&key, &entry, PutCondition::Always);
    entry.version = package.pins.register(&entry, commit_change(&gateway, &key, command)).await?;
    tracing::info!(function = %key, hash = %hash, version = entry.version, "function uploaded");
    state::json_ok(&FunctionView {
        warnings: snapshot.warning.into_iter().collect(),
        initialization_log: snapshot.log,
        ..view(&gateway, &head.headers, &key, &entry)
    })
}

/// Stores the blobs of a function, including its snapshot if it is to have one.
async fn store(
    gateway: &GatewayState,
    key: &FunctionKey,
    entry: &FunctionEntry,
    package: &CheckedPackage,
) -> Result<TakenSnapshot, ApiError> {
    // The registration checks the quota again, but by then the blobs have been stored.
    let consensus = &gateway.handles.consensus;
    let own = consensus.functions(Some(key.user.as_str()));
    let own = own.iter().map(|(key, entry)| (key, &**entry));
    check_function_quota(&consensus.users(), own, key, entry).map_err(quota_error)?;
    package.store(&gateway.handles).await?;
    let requested = entry.settings.snapshot;
    match requested.unwrap_or(package.defaults.snapshot) {
        true => snapshots::take(gateway, key, entry, requested.is_some(), &package.pins).await,
        false => Ok(TakenSnapshot::default()),
    }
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
    super::schedules::after_function_deleted(&gateway, &key).await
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
        CommandResponse::Done
        | CommandResponse::Joined(_)
        | CommandResponse::Lock(_)
        | CommandResponse::Version(_) => {}
        CommandResponse::NotFound => return Err(function_not_found(key)),
        CommandResponse::Rejected(reason) => return Err(ApiError::invalid(reason)),
        CommandResponse::OverQuota(reason) => return Err(quota_error(reason)),
    }
    gateway.wait_for_propagation(applied.index, &format!("the change to {key}")).await?;
    Ok(applied.index)
}

fn quota_error(reason: String) -> ApiError {
    ApiError::new(Errno::Quota, reason).with_status(StatusCode::FORBIDDEN)
}

fn function_not_found(key: &FunctionKey) -> ApiError {
    let detail =
        format!("function {key} not found; list functions with `faasm functions {}`", key.user);
    ApiError::new(Errno::NoEnt, detail)
}
