//! The state shared by all handlers, and helpers that build responses.

use std::io::Write;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use faasm_backup::RestoreWatch;
use faasm_calls::function_metrics::FunctionSeries;
use faasm_config::GatewayOptions;
use faasm_handles::NodeHandles;
use http::StatusCode;
use http::header::{CONTENT_TYPE, HeaderValue};
use metrics_exporter_prometheus::PrometheusHandle;
use serde::Serialize;

use crate::admission::access::UserDirectory;
use crate::error::ApiError;
use crate::input::body::BodyBudget;

/// Extracts the shared state in a handler.
pub type Gateway = State<Arc<GatewayState>>;

faasm_util::thread_safe! {
    pub struct GatewayState {
        pub handles: NodeHandles,
        pub options: GatewayOptions,
        /// Renders `/metrics`.
        pub recorder: PrometheusHandle,
        pub function_series: parking_lot::Mutex<FunctionSeries>,
        pub restore: RestoreWatch,
        /// Memory for request bodies.
        pub budget: BodyBudget,
        pub directory: Arc<UserDirectory>,
        /// Where this node serves endpoints, if it does.
        pub web: Option<WebListener>,
    }
}

/// The listener for endpoints.
#[derive(Debug, Clone, Copy)]
pub struct WebListener {
    /// The bound address.
    pub address: SocketAddr,
    pub is_tls: bool,
}

impl WebListener {
    pub fn url(&self) -> String {
        format!("{}://{}", if self.is_tls { "https" } else { "http" }, self.address)
    }
}

impl GatewayState {
    pub fn new(
        handles: NodeHandles,
        options: GatewayOptions,
        recorder: PrometheusHandle,
        directory: Arc<UserDirectory>,
        web: Option<WebListener>,
    ) -> Arc<Self> {
        let budget = BodyBudget::of(handles.memory.budgets.bodies.clone());
        Arc::new(Self {
            handles,
            options,
            recorder,
            function_series: Default::default(),
            restore: RestoreWatch::default(),
            budget,
            directory,
            web,
        })
    }
}

pub type HandlerResult = Result<Response, ApiError>;

/// A JSON response with status 200.
pub fn json_ok<T: Serialize>(value: &T) -> HandlerResult {
    json(StatusCode::OK, value)
}

pub fn json<T: Serialize>(status: StatusCode, value: &T) -> HandlerResult {
    let body = serde_json::to_string(value).map_err(|error| {
        ApiError::internal(format!("failed to serialize the response: {error}"))
    })?;
    let content_type = HeaderValue::from_static("application/json");
    Ok((status, [(CONTENT_TYPE, content_type)], body).into_response())
}

/// A binary response.
pub fn bytes(bytes: bytes::Bytes) -> Response {
    let content_type = HeaderValue::from_static("application/octet-stream");
    ([(CONTENT_TYPE, content_type)], bytes).into_response()
}

/// Formats an id as a header value without an intermediate `String`.
pub fn id_header(id: impl std::fmt::Display) -> HeaderValue {
    let mut buffer = [0; 40];
    let mut rest = &mut buffer[..];
    let written = write!(rest, "{id}");
    debug_assert!(written.is_ok(), "ids have at most 32 characters");
    let unused = rest.len();
    let used = buffer.len() - unused;
    HeaderValue::from_bytes(&buffer[..used]).unwrap_or(HeaderValue::from_static(""))
}
