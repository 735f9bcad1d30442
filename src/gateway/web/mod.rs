//! HTTP endpoints: functions that serve requests with CGI (RFC 3875). They have a listener of their
//! own, because the web UI keeps its token in the origin of the API.
//!
//! A request is matched to a function by its [`target`], passes [`admission`], and becomes a call
//! with CGI [`variables`] and its [`body`] as stdin. [`response`] turns the call's output into the
//! HTTP response. [`faasm_calls::endpoint`] carries both bodies to the node that runs the call.
//! [`call`] handles a client that disconnects. [`proxy`] and [`health`] serve reverse proxies.
//! [`own_account`] recognizes the user of a temporary node.

mod admission;
mod body;
mod call;
mod health;
mod own_account;
mod proxy;
mod response;
mod target;
mod variables;

use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use faasm_config::WebOptions;
use faasm_records::InvokeRequest;
use faasm_wire::calls::endpoint::OnDisconnect;
use faasm_wire::calls::scheduling::SchedulingOptions;
use faasm_wire::function::{FunctionEntry, FunctionSettings};
use http::request::Parts;
use http::{HeaderMap, Method, Request, StatusCode};

use self::admission::{EndpointAdmission, EndpointPermits};
use self::body::BodyReader;
use self::call::{FinishOnDrop, ServedCall};
use self::own_account::OwnAccountCheck;
use self::proxy::RequestOrigin;
use self::target::RequestTarget;
use self::variables::CgiRequest;
use crate::admission::access::{RequestPrincipal, UserDirectory, revoked, unauthorized};
use crate::admission::middleware::check_head_size;
use crate::calls::request::parse_trace_context;
use crate::error::ApiError;
use crate::metrics::{HttpMetrics, RouteKind};
use crate::server::service::{ClientConnection, HttpService};
use crate::state::{GatewayState, WebListener};

/// Serves the requests of the web listener.
pub struct EndpointService {
    gateway: Arc<GatewayState>,
    listener: WebListener,
    options: WebOptions,
    directory: Arc<UserDirectory>,
    /// Restricts open mode, on a temporary node.
    own_account: Option<OwnAccountCheck>,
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
        let mut response = match health::probe(&self.gateway, &head).await {
            Some(response) => response,
            None => self.route(connection, &mut head, body).await,
        };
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
        let runtime = gateway.handles.net.runtime().clone();
        let own_account =
            options.admits_own_account.then(|| OwnAccountCheck::new(listener.address, runtime));
        Arc::new(Self { gateway, listener, options, directory, own_account, admission, metrics })
    }

    /// Passes a request to its endpoint, and counts the response.
    async fn route(&self, connection: &ClientConnection, head: &mut Parts, body: Body) -> Response {
        let proxy_retries = proxy::take_retry_offer(&mut head.headers);
        let (target, entry) = match self.find_endpoint(head) {
            Ok(found) => found,
            Err(error) => return response::from_error(error, proxy_retries),
        };
        let served = self.serve(connection, (head, body), &target, &entry.settings).await;
        let response = served.unwrap_or_else(|error| response::from_error(error, proxy_retries));
        if !(proxy_retries && response.status() == StatusCode::MISDIRECTED_REQUEST) {
            self.gateway
                .handles
                .monitor
                .responses()
                .record(&target.key, response.status().as_u16());
        }
        response
    }

    fn find_endpoint(
        &self,
        head: &mut Parts,
    ) -> Result<(RequestTarget, Arc<FunctionEntry>), ApiError> {
        check_head_size(&head.uri, &head.headers)?;
        let consensus = &self.gateway.handles.consensus;
        let not_found = || target::not_found(consensus.session_is_live());
        let target = RequestTarget::parse(head, |host| consensus.function_for_host(host));
        // A node that is out of date may also lack the request's domain.
        let target = target.map_err(|error| {
            if error.status() == StatusCode::NOT_FOUND { not_found() } else { error }
        })?;
        let entry = consensus.function(&target.key).filter(|entry| entry.settings.http);
        Ok((target, entry.ok_or_else(not_found)?))
    }

    /// Open mode trusts the users of this machine, but not those of a proxy that runs on it.
    async fn authenticate(
        &self,
        connection: &ClientConnection,
        headers: &HeaderMap,
    ) -> Result<RequestPrincipal, ApiError> {
        let caller = self.directory.authenticate(headers)?;
        if caller.bearer_token_hash.is_some() {
            return Ok(caller);
        }
        if proxy::is_forwarded(headers) {
            return Err(unauthorized("a request through a proxy needs a token"));
        }
        if let Some(own_account) = &self.own_account {
            own_account.check(connection).await?;
        }
        Ok(caller)
    }

    async fn serve(
        &self,
        connection: &ClientConnection,
        (head, body): (&mut Parts, Body),
        target: &RequestTarget,
        settings: &FunctionSettings,
    ) -> Result<Response, ApiError> {
        let caller = match settings.public {
            true => None,
            false if admission::is_preflight(head) => return Ok(admission::allow_preflight(head)),
            false => Some(self.authenticate(connection, &head.headers).await?),
        };
        caller.as_ref().map_or(Ok(()), |caller| caller.authorize_endpoint(&target.key))?;
        let users = self.gateway.handles.consensus.users();
        admission::remove_tokens(&mut head.headers, &users, caller.is_some());
        let admitted = self.admission.admit(&target.key.user, &users, &connection.user).await;
        let mut origin = RequestOrigin {
            client: connection.peer,
            is_tls: self.listener.is_tls,
            authority: target.authority.clone(),
        };
        origin.apply_forwarded(&mut head.headers, |ip| self.options.trusted_proxies.contains(ip));
        let on_disconnect = settings.on_disconnect.unwrap_or(OnDisconnect::Cancel);
        let request = CgiRequest {
            head: &*head,
            target,
            caller: caller.as_ref().map(|caller| &caller.name),
            origin,
            listener: self.listener,
        };
        let served = match (admitted, &caller) {
            (Err(error), _) => Err(error),
            (Ok(permits), None) => self.call((&request, body), permits, None, on_disconnect).await,
            (Ok(permits), Some(caller)) => tokio::select! {
                biased;
                () = self.directory.wait_for_revocation(caller) => Err(revoked(caller)),
                served = self.call((&request, body), permits, Some(caller), on_disconnect) => served,
            },
        };
        served.map_err(|error| if caller.is_some() { error } else { response::redact(error) })
    }

    /// Runs the function until the head of its response.
    async fn call(
        &self,
        (request, body): (&CgiRequest<'_>, Body),
        permits: EndpointPermits,
        caller: Option<&RequestPrincipal>,
        on_disconnect: OnDisconnect,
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
            actor: None,
            scheduling: SchedulingOptions::default(),
        };
        let token = caller.map(|caller| (self.directory.clone(), caller.clone()));
        let (invoker, rest) = (handles.invoker.clone(), spooled.rest);
        let (_connected, client) = tokio::sync::oneshot::channel();
        let start = Box::pin(async move {
            let started = invoker.start_endpoint(invoke, http, rest).await;
            let call = started.map_err(|error| response::api_error(error.into()))?;
            let mut served = ServedCall { call, token, _permits: permits };
            match served.head(client).await {
                Ok(head) => Ok((served, head)),
                Err(failure) => Err(response::api_error(failure).with_call(served.call.id())),
            }
        });
        let (served, head) = match on_disconnect {
            OnDisconnect::Finish => FinishOnDrop::new(start, runtime.clone()).await?,
            OnDisconnect::Cancel => start.await?,
        };
        Ok(response::from_call(served, head, &request.head.method, on_disconnect, runtime).await)
    }
}
