//! The stacks and profiles of calls, functions and actors.

use std::time::Duration;

use faasm_api::profiles::ProfileMerger;
use faasm_api::stacks::StacksView;
use faasm_config::units::parse_duration;
use faasm_types::errno::Errno;
use faasm_types::id::FunctionKey;
use faasm_wire::actors::ActorKey;
use faasm_wire::inspection::{InspectionSubject, ProfileRequest};
use http::Uri;

use crate::admission::access::RequestPrincipal;
use crate::error::ApiError;
use crate::input::extract::{CallPath, EmptyQuery, FunctionPath};
use crate::input::query;
use crate::state::{self, Gateway, GatewayState, HandlerResult};

const DEFAULT_DURATION: Duration = Duration::from_secs(5);
/// Less than the lease of a profile on the nodes.
const MAX_DURATION: Duration = Duration::from_secs(20);

/// `GET /v1/calls/{id}/stack`: where a call and its descendants are, or were when they failed.
pub async fn call_stack(
    gateway: Gateway,
    principal: RequestPrincipal,
    CallPath(call): CallPath,
    _: EmptyQuery,
) -> HandlerResult {
    let view = stacks(&gateway, &principal, InspectionSubject::Call(call)).await;
    if view.groups.is_empty() && view.silent.is_empty() {
        // This reports a call that does not exist.
        gateway.handles.records.record(call).await?;
    }
    state::json_ok(&view)
}

/// `GET /v1/functions/{user}/{name}/stack`: where the running calls of a function are, or one actor
/// and its children.
pub async fn function_stack(
    gateway: Gateway,
    principal: RequestPrincipal,
    FunctionPath(key): FunctionPath,
    uri: Uri,
) -> HandlerResult {
    let actor = query::parse_single(uri.query(), "actor", |value| {
        query::parse_value::<ActorKey>("actor", value)
    })?;
    let subject = function_subject(&gateway, &key, actor.as_ref(), None)?;
    let mut view = stacks(&gateway, &principal, subject).await;
    let activation = view
        .groups
        .first()
        .filter(|_| actor.is_some())
        .and_then(|it| it.threads[0].call.parse().ok());
    if let Some(activation) = activation {
        view = stacks(&gateway, &principal, InspectionSubject::Call(activation)).await;
    }
    state::json_ok(&view)
}

/// `GET /v1/calls/{id}/profile`: samples a call and its descendants.
pub async fn call_profile(
    gateway: Gateway,
    principal: RequestPrincipal,
    CallPath(call): CallPath,
    uri: Uri,
) -> HandlerResult {
    let parameters = ProfileParameters::parse(uri.query(), false)?;
    if parameters.session.is_none() {
        gateway.handles.records.record(call).await?;
    }
    profile(&gateway, &principal, InspectionSubject::Call(call), &parameters).await
}

/// `GET /v1/functions/{user}/{name}/profile`: samples the calls of a function, one of its actors,
/// or the calls of one trace.
pub async fn function_profile(
    gateway: Gateway,
    principal: RequestPrincipal,
    FunctionPath(key): FunctionPath,
    uri: Uri,
) -> HandlerResult {
    let parameters = ProfileParameters::parse(uri.query(), true)?;
    let subject = function_subject(&gateway, &key, parameters.actor.as_ref(), parameters.trace)?;
    profile(&gateway, &principal, subject, &parameters).await
}

fn function_subject(
    gateway: &GatewayState,
    key: &FunctionKey,
    actor: Option<&ActorKey>,
    trace: Option<u128>,
) -> Result<InspectionSubject, ApiError> {
    if gateway.handles.consensus.function(key).is_none() {
        return Err(ApiError::new(Errno::NoEnt, format!("function {key} not found")));
    }
    Ok(match (actor, trace) {
        (None, None) => InspectionSubject::Function(key.to_string()),
        (Some(actor), None) => {
            InspectionSubject::Actor { function: key.to_string(), key: actor.as_str().to_owned() }
        }
        (None, Some(trace)) => InspectionSubject::Trace { user: key.user.to_string(), trace },
        (Some(_), Some(_)) => {
            return Err(query::invalid_parameter("trace", "cannot be combined with actor"));
        }
    })
}

async fn stacks(
    gateway: &GatewayState,
    principal: &RequestPrincipal,
    subject: InspectionSubject,
) -> StacksView {
    let responses = gateway.handles.monitor.stacks(subject).await;
    StacksView::new(&responses, |function| principal.scope_includes(function))
}

async fn profile(
    gateway: &GatewayState,
    principal: &RequestPrincipal,
    subject: InspectionSubject,
    parameters: &ProfileParameters,
) -> HandlerResult {
    let id = parameters.session.unwrap_or_else(rand::random);
    let mut request = ProfileRequest {
        id,
        subject,
        owner: principal.name.to_string(),
        is_last: parameters.is_last,
    };
    let is_visible = |function: &str| principal.scope_includes(function);
    let mut merger = ProfileMerger::default();
    merger.add_nodes(gateway.handles.monitor.profile(request.clone()).await, is_visible);
    if parameters.session.is_none() {
        tokio::time::sleep(parameters.duration.unwrap_or(DEFAULT_DURATION)).await;
        request.is_last = true;
        merger.add_nodes(gateway.handles.monitor.profile(request).await, is_visible);
    }
    state::json_ok(&merger.finish())
}

#[derive(Default)]
struct ProfileParameters {
    duration: Option<Duration>,
    session: Option<u128>,
    is_last: bool,
    actor: Option<ActorKey>,
    trace: Option<u128>,
}

impl ProfileParameters {
    fn parse(text: Option<&str>, is_for_function: bool) -> Result<Self, ApiError> {
        let mut parameters = Self::default();
        for (name, value) in query::parse(text)? {
            let invalid = |reason: &str| query::invalid_parameter(&name, reason);
            let id = || {
                u128::from_str_radix(&value, 16)
                    .map_err(|_| invalid("expected up to 32 hexadecimal digits"))
            };
            match name.as_str() {
                "duration" => {
                    let duration = parse_duration(&value)
                        .map_err(|reason| query::invalid_parameter(&name, reason))?;
                    if duration > MAX_DURATION {
                        let seconds = MAX_DURATION.as_secs();
                        return Err(invalid(&format!(
                            "must be at most {seconds}s; use `session` to sample for longer"
                        )));
                    }
                    parameters.duration = Some(duration);
                }
                "session" => parameters.session = Some(id()?),
                "last" => parameters.is_last = query::parse_bool(&name, &value)?,
                "actor" if is_for_function => {
                    parameters.actor = Some(query::parse_value(&name, &value)?)
                }
                "trace" if is_for_function => parameters.trace = Some(id()?),
                _ if is_for_function => {
                    return Err(query::unknown_parameter(
                        &name,
                        "duration, session, last, actor, trace",
                    ));
                }
                _ => return Err(query::unknown_parameter(&name, "duration, session, last")),
            }
        }
        match parameters.session {
            Some(_) if parameters.duration.is_some() => {
                Err(query::invalid_parameter("duration", "cannot be combined with session"))
            }
            None if parameters.is_last => Err(query::invalid_parameter("last", "requires session")),
            _ => Ok(parameters),
        }
    }
}
