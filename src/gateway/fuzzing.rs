//! A harness for fuzzing the gateway's request parsers without a node. Its routes parse each
//! request completely and have no effect. Not part of the API.

use std::convert::Infallible;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, RawQuery, Request};
use axum::response::Response;
use axum::routing::{get, post};
use faasm_config::GatewayOptions;
use faasm_types::id::CallId;
use http::HeaderMap;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::actors::frames;
use crate::actors::request::{ActorsFilter, MessageBatch};
use crate::admission::access::UserDirectory;
use crate::admission::middleware::{AdmittedRoutes, MAX_HEAD_BYTES};
use crate::admission::user_limits::ConnectionUser;
use crate::calls::request::{self, InvocationRequest};
use crate::error::ApiError;
use crate::input::body::{self, BodyBudget};
use crate::input::extract::FunctionPath;

const MAX_BODY_BYTES: usize = 64 << 10;

/// The gateway's request parsers behind its admission control.
pub struct GatewayReaders {
    routes: Arc<AdmittedRoutes>,
    budget: BodyBudget,
}

impl Default for GatewayReaders {
    fn default() -> Self {
        let budget = BodyBudget::new(16 * MAX_BODY_BYTES);
        let options = GatewayOptions { requests: 16, ..GatewayOptions::default() };
        let routes = AdmittedRoutes::new(
            router(&budget),
            Arc::new(UserDirectory::new(tokio::sync::watch::channel(Arc::default()).1, true)),
            &options,
        );
        Self { routes, budget }
    }
}

impl GatewayReaders {
    /// Serves one connection on which the client sends `bytes` and then half-closes. Returns the
    /// response bytes. Needs a runtime with timers.
    pub async fn serve(&self, bytes: &[u8]) -> Vec<u8> {
        let (mut client, server) = tokio::io::duplex(bytes.len().max(1));
        let routes = self.routes.clone();
        let connection_user = Arc::new(ConnectionUser::default());
        let service = service_fn(move |request: http::Request<Incoming>| {
            let routes = routes.clone();
            let connection = connection_user.clone();
            async move {
                let response = routes.handle(&connection, request.map(Body::new)).await;
                Ok::<Response, Infallible>(response)
            }
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            // Otherwise hyper would not respond to requests that precede the half-close.
            .half_close(true)
            .max_headers(100)
            .max_header_size(MAX_HEAD_BYTES)
            .serve_connection(TokioIo::new(server), service);
        let exchange = async {
            let mut response = Vec::new();
            // The server may close the connection at any point.
            let _ = client.write_all(bytes).await;
            let _ = client.shutdown().await;
            let _ = client.read_to_end(&mut response).await;
            response
        };
        tokio::join!(async { drop(connection.await) }, exchange).1
    }

    /// Bytes still reserved from the body budget.
    pub fn reserved_bytes(&self) -> usize {
        16 * MAX_BODY_BYTES - self.budget.available()
    }
}

fn router(budget: &BodyBudget) -> Router {
    let read = {
        let budget = budget.clone();
        move |body: Body| {
            let budget = budget.clone();
            async move { body::read(body, MAX_BODY_BYTES, &budget).await }
        }
    };
    let (read_input, read_batch, read_module) = (read.clone(), read.clone(), read);
    let put = move |FunctionPath(_): FunctionPath, RawQuery(query): RawQuery, request: Request| async move {
        faasm_deploy::parse_limits(query.as_deref())?;
        faasm_deploy::check_module(&read_module(request.into_body()).await?.bytes)
            .map_err(ApiError::from)
    };
    let invoke = move |FunctionPath(key): FunctionPath,
                       RawQuery(query): RawQuery,
                       headers: HeaderMap,
                       r: Request| async move {
        InvocationRequest::parse(key, query.as_deref(), &headers, |_| Vec::new())?;
        Ok::<_, ApiError>(read_input(r.into_body()).await?.bytes)
    };
    let messages = move |FunctionPath(key): FunctionPath, request: Request| async move {
        MessageBatch::parse(key, request.uri().query(), request.headers(), |_| Vec::new())?;
        frames::parse(read_batch(request.into_body()).await?.bytes).map(drop)
    };
    let actors =
        |RawQuery(query): RawQuery| async move { ActorsFilter::parse(query.as_deref()).map(drop) };
    let show = |FunctionPath(_): FunctionPath, RawQuery(q): RawQuery| async move {
        crate::input::query::require_empty(q.as_deref())
    };
    let call = |Path(id): Path<String>, RawQuery(query): RawQuery| async move {
        id.parse::<CallId>()?;
        request::parse_wait(query.as_deref()).map(drop)
    };
    let calls = |RawQuery(query): RawQuery| async move {
        request::parse_calls_filter(query.as_deref()).map(drop)
    };
    let functions = |RawQuery(query): RawQuery| async move {
        request::parse_user_filter(query.as_deref()).map(drop)
    };
    Router::new()
        .route("/v1/functions/{user}/{name}/invoke", post(invoke))
        .route("/v1/functions/{user}/{name}/messages", post(messages))
        .route("/v1/actors", get(actors))
        .route("/v1/functions/{user}/{name}", get(show).put(put))
        .route("/v1/functions", get(functions))
        .route("/v1/calls", get(calls))
        .route("/v1/calls/{id}", get(call))
}
