//! The interface between the [server](crate::server) and what it serves: the API, or endpoints.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use http::Request;
use tokio::sync::OnceCell;

use crate::admission::user_limits::ConnectionUser;
use crate::metrics::HttpMetrics;

/// What the requests of one connection share.
#[derive(Debug)]
pub struct ClientConnection {
    pub peer: SocketAddr,
    pub user: ConnectionUser,
    /// The user id of a client on this machine, once it has been looked up.
    pub account: OnceCell<u32>,
}

impl ClientConnection {
    pub fn new(peer: SocketAddr) -> Self {
        Self { peer, user: ConnectionUser::default(), account: OnceCell::new() }
    }
}

pub trait HttpService: Send + Sync + 'static {
    fn metrics(&self) -> &HttpMetrics;

    /// Handles a request. Dropping the future or the response's body cancels it.
    fn respond(
        self: Arc<Self>,
        connection: &ClientConnection,
        request: Request<Body>,
    ) -> impl Future<Output = Response> + Send;
}
