//! HTTP endpoints: functions that serve requests with CGI (RFC 3875). They have a listener of their
//! own, because the web UI keeps its token in the origin of the API.
//!
//! A request is matched to a function by its [`target`], passes [`admission`], and becomes a call
//! with CGI [`variables`] and its [`body`] as stdin. [`response`] turns the call's output into the
//! HTTP response. [`crate::calls::endpoint`] carries both bodies to the node that runs the call.

mod admission;
mod body;
mod response;
mod target;
mod variables;

use std::sync::Arc;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use http::request::Parts;
use http::{Method, Request};

use self::admission::{EndpointAdmission, EndpointPermits};
use self::body::BodyReader;
use self::response::EndpointResponse;
use self::target::RequestTarget;
use self::variables::CgiRequest;
use super::access::{RequestPrincipal, UserDirectory, unauthorized};
use super::error::ApiError;
use super::invoke::check_not_draining;
use super::metrics::{HttpMetrics, RouteKind};
use super::middleware::check_head_size;
use super::request::parse_trace_context;
use super::service::{ClientConnection, HttpService};
use super::state::{GatewayState, WebListener};
use crate::config::WebOptions;
use crate::records::InvokeRequest;

/// Serves the requests of the web listener.
pub struct EndpointService {
    gateway: Arc<GatewayState>,
    listener: WebListener,
    options: WebOptions,
    directory: Arc<UserDirectory>,
    admission: EndpointAdmission,
    metrics: HttpMetrics,
}

impl HttpService for EndpointService {
    fn metrics(&self) -> &HttpMetrics {
        &self.metrics
    }

    async fn respond(
        self: Arc<Self>,
        connection: &ClientConnection,
        request: Request<Body>,
    ) -> Response {
        let timed = self.metrics.begin(RouteKind::Endpoint);
        let (mut head, body) = request.into_parts();
        let response = self.serve(connection, &mut head, body).await;
        let mut response = response.unwrap_or_else(IntoResponse::into_response);
        if head.method == Method::HEAD {
            *response.body_mut() = Body::empty();
        }
        timed.complete(response.status().as_u16());
        response
    }
}

impl EndpointService {
    pub fn new(
        gateway: Arc<GatewayState>,
        listener: WebListener,
        options: WebOptions,
        directory: Arc<UserDirectory>,
    ) -> Arc<Self> {
        let (admission, metrics) = (EndpointAdmission::new(&gateway.options), HttpMetrics::new());
        Arc::new(Self { gateway, listener, options, directory, admission, metrics })
    }

    async fn serve(
        &self,
        connection: &ClientConnection,
        head: &mut Parts,
        body: Body,
    ) -> Result<Response, ApiError> {
        check_head_size(&head.uri, &head.headers)?;
        let consensus = &self.gateway.handles.consensus;
        let target = RequestTarget::parse(head, |host| consensus.function_for_host(host))?;
        let entry = consensus.function(&target.key).filter(|entry| entry.settings.http);
        let entry = entry.ok_or_else(|| target::not_found(consensus.session_is_live()))?;
        let caller = match entry.settings.public {
            true => None,
            false if admission::is_preflight(head) => return Ok(admission::allow_preflight(head)),
            false => Some(self.directory.authenticate(&head.headers)?),
        };
        caller.as_ref().map_or(Ok(()), |caller| caller.authorize_endpoint(&target.key))?;
        check_not_draining(&self.gateway)?;
        let users = consensus.users();
        admission::remove_tokens(&mut head.headers, &users, caller.is_some());
        let admitted = self.admission.admit(&target.key.user, &users, &connection.user).await;
        let request = CgiRequest {
            head: &*head,
            target: &target,
            caller: caller.as_ref().map(|caller| &caller.name),
            peer: connection.peer,
            listener: self.listener,
        };
        let served = match (admitted, &caller) {
            (Err(error), _) => Err(error),
            (Ok(permits), None) => self.call(&request, body, permits, None).await,
            (Ok(permits), Some(caller)) => tokio::select! {
                biased;
                () = self.directory.wait_for_revocation(caller) => {
                    Err(unauthorized("the token was revoked or expired during the request"))
                }
                served = self.call(&request, body, permits, Some(caller)) => served,
            },
        };
        served.map_err(|error| if caller.is_some() { error } else { response::redact(error) })
    }

    /// Runs the function until the head of its response.
    async fn call(
        &self,
        request: &CgiRequest<'_>,
        body: Body,
        permits: EndpointPermits,
        caller: Option<&RequestPrincipal>,
    ) -> Result<Response, ApiError> {
        let (handles, key) = (&self.gateway.handles, &request.target.key);
        let runtime = handles.net.runtime();
        let reader = BodyReader::new(body, &self.options, runtime.clone())?;
        let spooled = reader.spool(&self.gateway.budget.for_user(&key.user)).await?;
        let http = request.to_endpoint_request(spooled.length, spooled.rest.is_some());
        let (trace, caller_span) = parse_trace_context(&request.head.headers);
        let invoke = InvokeRequest {
            key: key.clone(),
            input: spooled.start,
            args: Vec::new(),
            timeout: None,
            policy: None,
            pin: Vec::new(),
            idempotency: None,
            trace,
            caller_span,
            job: None,
        };
        let started = handles.invoker.start_endpoint(invoke, http, spooled.rest).await;
        let mut call = started.map_err(|error| response::api_error(error.into()))?;
        let head = call.head().await;
        let head = head.map_err(|failure| response::api_error(failure).with_call(call.id()))?;
        let token = caller.map(|caller| (self.directory.clone(), caller.clone()));
        let response = EndpointResponse { call, token, _permits: permits };
        Ok(response.into_http(head, &request.head.method, runtime).await)
    }
}
